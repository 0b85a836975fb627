//! Creates tasks and explanations of services from short texts, for the tests in this directory.

use model::engine_api::problem::{Problem, ServiceState, ServiceVerdict};
use model::engine_api::service::{Explanation, ServiceStatus, SlotTask, UpdateStatus};
use model::engine_api::task::Task;
use model::object::TaskState;
use model::time::Timestamp;
use serde_json::json;

pub const START: Timestamp = Timestamp(1_795_161_600_000_000_000);

pub fn at(seconds: u64) -> Timestamp {
    Timestamp(START.0 + seconds * 1_000_000_000)
}

/// Creates a task from a text with the form `id slot desired state since[: error]`, where `since` is a number of
/// seconds after `START`.
pub fn task(text: &str) -> Task {
    let (text, error) = text.split_once(": ").unwrap_or((text, ""));
    let words: Vec<&str> = text.split(' ').collect();
    let [id, slot, desired, state, since] = words[..] else { panic!("five words in {text:?}") };
    let since = at(since.parse().expect("seconds")).to_rfc3339();
    serde_json::from_value(json!({
        "ID": id, "Slot": slot.parse::<u64>().expect("a slot"), "DesiredState": desired, "NodeID": "n1",
        "CreatedAt": since, "Status": {"State": state, "Timestamp": since, "Err": error},
    }))
    .expect("a task")
}

/// Creates the explanation of a service that should run `desired` tasks. Each task is a text with the form
/// `slot state[: error]`.
pub fn explanation(state: ServiceState, desired: u64, tasks: &[&str]) -> Explanation {
    let slot_task = |text: &&str| {
        let (text, error) = text.split_once(": ").unwrap_or((text, ""));
        let (slot, state) = text.split_once(' ').expect("two words");
        let cause = if error.is_empty() { "" } else { "other" };
        SlotTask {
            slot: slot.parse().ok(),
            hostname: slot.into(),
            state: state.parse().expect("a task state"),
            error: error.into(),
            cause: cause.into(),
            ..SlotTask::default()
        }
    };
    let tasks: Vec<SlotTask> = tasks.iter().map(slot_task).collect();
    let count = |state: TaskState| tasks.iter().filter(|task| task.state == state).count() as u64;
    Explanation {
        name: "web".into(),
        service_status: ServiceStatus {
            running_tasks: count(TaskState::Running),
            desired_tasks: desired,
            completed_tasks: count(TaskState::Complete),
        },
        verdict: ServiceVerdict { state, ..ServiceVerdict::default() },
        slots: tasks.len() as u64,
        tasks,
        ..Explanation::default()
    }
}

/// Returns the status of an update in the state `state`.
pub fn update(state: &str) -> Option<UpdateStatus> {
    Some(UpdateStatus {
        state: Some(state.parse().expect("an update state")),
        message: "the message".into(),
        ..UpdateStatus::default()
    })
}

pub fn cause(kind: &str, summary: &str) -> Problem {
    Problem { kind: kind.into(), summary: summary.into(), ..Problem::default() }
}
