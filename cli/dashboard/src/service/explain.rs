//! The state of the service's tasks and updates as sentences. `swarm service explain` prints the same facts.

use std::collections::BTreeMap;

use askama::Template;
use model::object::TaskState;
use model::object::service::UpdateState;
use model::time::Timestamp;

use super::{ServiceData, nanoseconds};
use crate::component::{CommandLine, Mark, Shape, Tone};
use crate::page::PageContext;
use crate::part::Part;
use crate::text;

#[derive(Template)]
#[template(path = "service/explain.html")]
struct Explain {
    sentences: Vec<Sentence>,
    command: CommandLine,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Sentence {
    mark: Mark,
    text: String,
}

fn sentence(shape: Shape, tone: Tone, text: impl Into<String>) -> Sentence {
    Sentence { mark: Mark::new(shape, tone), text: text.into() }
}

pub fn part(data: &ServiceData, context: &PageContext) -> Part {
    let command = CommandLine::new("Explain", format!("swarm service explain {}", data.name()));
    Part::new("explain", &Explain { sentences: sentences(data, context.now), command })
}

fn sentences(data: &ServiceData, now: Timestamp) -> Vec<Sentence> {
    let age = text::age(&data.explanation.verdict.since, now);
    let (mark, state) = data.state();
    let state = Sentence {
        mark,
        text: if age.is_empty() { format!("{state}.") } else { format!("{state} for {age}.") },
    };
    let scaling = data.explanation.scaling.iter().map(|text| sentence(Shape::DashedRing, Tone::Busy, text));
    [state].into_iter().chain(update(data, now)).chain(scaling).chain(waiting(data)).collect()
}

fn update(data: &ServiceData, now: Timestamp) -> Option<Sentence> {
    let status = data.explanation.update_status.as_ref()?;
    let ago =
        status.completed_at.as_ref().map(|at| format!(" {} ago", text::age(at, now))).unwrap_or_default();
    Some(match data.update_state()? {
        UpdateState::Updating => sentence(Shape::HalfCircle, Tone::Busy, next_tasks(data, "update")),
        UpdateState::RollbackStarted => {
            let text = format!("{}. {}", text::capitalized(&status.message), next_tasks(data, "rollback"));
            sentence(Shape::HalfCircle, Tone::Busy, text)
        }
        // The section `causes` contains the reason.
        state @ (UpdateState::Paused | UpdateState::RollbackPaused) => {
            let kind = if state.is_rollback() { "rollback" } else { "update" };
            let text = format!("The {kind} stays paused until somebody resumes it or changes the service.");
            sentence(Shape::Bars, Tone::Warn, text)
        }
        UpdateState::Completed => sentence(Shape::Check, Tone::Ok, format!("The last update finished{ago}.")),
        UpdateState::RollbackCompleted => {
            sentence(Shape::Triangle, Tone::Warn, format!("The last update was rolled back{ago}."))
        }
    })
}

/// Describes how many tasks the update or rollback must still replace, and how fast. `kind` is `update` or `rollback`.
pub fn next_tasks(data: &ServiceData, kind: &str) -> String {
    let config = data.update_config();
    let updated = data.explanation.update_progress.as_ref().map_or(0, |progress| progress.updated_tasks);
    let left = data.explanation.service_status.desired_tasks.saturating_sub(updated);
    if left == 0 {
        return format!(
            "All tasks are replaced. The {kind} finishes when they have been running long enough."
        );
    }
    let pace = match config.parallelism {
        0 => "all at once".into(),
        parallelism => format!("{} at a time", parallelism.min(left)),
    };
    let delay = match nanoseconds(config.delay) {
        delay if delay.is_zero() => String::new(),
        delay => format!(", with a pause of {}", text::duration(delay)),
    };
    format!("The {kind} replaces {}, {pace}{delay}.", text::count(left, "more task"))
}

/// Describes the tasks that have not started, grouped by their reason.
fn waiting(data: &ServiceData) -> Vec<Sentence> {
    let mut groups: BTreeMap<(bool, &str), u64> = BTreeMap::new();
    for task in &data.explanation.waiting {
        *groups.entry((task.state != TaskState::Pending, &task.reason)).or_default() += 1;
    }
    let omitted = data.explanation.waiting_tasks.saturating_sub(data.explanation.waiting.len() as u64);
    let groups = groups.into_iter().map(|((is_starting, reason), tasks)| {
        let (shape, tone) =
            if is_starting { (Shape::HalfCircle, Tone::Busy) } else { (Shape::DashedRing, Tone::Warn) };
        let verb = match (is_starting, tasks) {
            (true, 1) => "task is starting",
            (true, _) => "tasks are starting",
            (false, 1) => "task is pending",
            (false, _) => "tasks are pending",
        };
        let reason = reason.trim_end_matches('.');
        match reason.strip_prefix("the ") {
            // A reason that starts with `the` is not a state, but what the task waits for, such as `the restart delay`.
            Some(_) => sentence(shape, tone, format!("{} waiting for {reason}.", text::count(tasks, "task"))),
            None => sentence(shape, tone, format!("{tasks} {verb}: {reason}.")),
        }
    });
    let omitted = (omitted > 0).then(|| {
        sentence(Shape::DashedRing, Tone::Warn, format!("{} waiting.", text::count(omitted, "more task")))
    });
    groups.chain(omitted).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;
    use crate::sample::NOW;

    fn texts(data: &ServiceData) -> Vec<String> {
        sentences(data, NOW).into_iter().map(|sentence| sentence.text).collect()
    }

    #[test]
    fn sentences_describe_tasks_and_updates() {
        #[rustfmt::skip]
        let cases = [
            (sample::running(),  vec!["Works for 6 d.", "The last update finished 6 d ago."]),
            (sample::updating(), vec!["Updating to 1.5 for 3 min.", "The update replaces 9 more tasks, 2 at a time, with a pause of 10 s."]),
            (sample::pending(),  vec!["Degraded for 12 min.", "1 task is pending: no suitable node (insufficient resources on 3 nodes)."]),
            (sample::failing(),  vec!["Failing for 5 s."]),
        ];
        for (data, expected) in cases {
            assert_eq!(texts(&data), expected);
        }
    }

    #[test]
    fn omitted_tasks_are_counted() {
        let mut data = sample::pending();
        data.explanation.waiting_tasks = 10_000;
        assert_eq!(texts(&data).last().map(String::as_str), Some("9999 more tasks waiting."));
        data.explanation.waiting_tasks = 1;
        data.explanation.waiting[0].reason = "the restart delay (4 s left)".into();
        assert_eq!(texts(&data)[1], "1 task waiting for the restart delay (4 s left).");
    }
}
