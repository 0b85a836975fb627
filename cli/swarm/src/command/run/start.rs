//! Waits until a one-off task runs, and shows what it is waiting for.

use std::time::Duration;

use model::engine_api::task::Task;
use model::object::TaskState;

use super::OneOffService;
use crate::client::{ApiClient, ClientError};
use crate::command::service::convergence_check::{ConvergenceCheck, ServiceObservation};
use crate::command::service::observe;
use crate::exit::{CommandFailure, ExitReason};
use crate::parse::filter::{FilterOption, with_filters};
use crate::polling::StatePolling;
use crate::progress::WaitPurpose;
use crate::progress::show::{ProgressDisplay, ProgressLine, shorten_error};

/// Waits until the task of `service` runs or has ended, and returns the task. Fails if the task cannot start.
pub async fn wait(client: &ApiClient, service: &OneOffService, quiet: bool) -> anyhow::Result<Task> {
    let mut check = ConvergenceCheck::new(WaitPurpose::Apply);
    let mut polling = StatePolling::new(None);
    let mut display = ProgressDisplay::on_stderr();
    let is_terminal = display.is_terminal();
    let mut show = |text: String| {
        if !quiet {
            display.show(vec![ProgressLine::new(&service.name, text)]);
        }
    };
    loop {
        match observe_task(client, &service.id).await {
            Ok((observed, task)) => {
                polling.note_response();
                if let Some(task) = &task {
                    if has_run(task) {
                        if is_terminal {
                            show(task.status.state.to_string()); // replaces the last message
                        }
                        return Ok(task.clone());
                    }
                    if matches!(task.status.state, TaskState::Failed | TaskState::Rejected) {
                        let text = describe_failure(service, &task.status.err);
                        return Err(CommandFailure::new(ExitReason::Failed, text).into());
                    }
                    show(match task.status.err.as_str() {
                        "" => task.status.state.to_string(),
                        reason => format!("{}: {}", task.status.state, shorten_error(reason)),
                    });
                }
                if let Some(Err(failure)) = check.result(&observed, false) {
                    return Err(CommandFailure::new(failure.exit, failure.reason).into());
                }
            }
            Err(error) if polling.tolerates(&error) => show("no manager responds".into()),
            Err(error) => return Err(error.into()),
        }
        polling.pause(Duration::MAX, &service.name).await?;
    }
}

/// Requests the state of a service and its newest task. A task can be replaced before it has started, for example because
/// its node has failed.
async fn observe_task(
    client: &ApiClient,
    service: &str,
) -> Result<(ServiceObservation, Option<Task>), ClientError> {
    let observed = observe(client, service).await?;
    let filter = FilterOption { key: "service".into(), value: service.into() };
    let tasks: Vec<Task> = client.get(&with_filters("/tasks", &[filter])).await?;
    Ok((observed, tasks.into_iter().max_by(|left, right| left.created_at.cmp(&right.created_at))))
}

/// Explains why the task of a service did not start.
fn describe_failure(service: &OneOffService, reason: &str) -> String {
    let image = match service.image.as_str() {
        "" => String::new(),
        image => format!(" with the image {image}"),
    };
    let hint = match &service.like_without_separator {
        Some(like) => format!(". To run a command with the image of {like}, write `--` before the command"),
        None => String::new(),
    };
    format!("{} did not start{image}: {reason}{hint}", service.name)
}

pub fn has_ended(task: &Task) -> bool {
    task.status.state.is_final()
}

/// Returns `true` if the command of the task has started, and has possibly ended.
fn has_run(task: &Task) -> bool {
    match task.status.state {
        TaskState::Running | TaskState::Complete => true,
        TaskState::Failed => exit_code(task) != 0,
        _ => false,
    }
}

/// Returns the exit code of a task, or 0 if it has none.
pub fn exit_code(task: &Task) -> i64 {
    task.status.container_status.as_ref().map_or(0, |container| container.exit_code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_name_the_image() {
        #[rustfmt::skip]
        let cases = [ // image, service in `--like`, expected text
            ("nosuch:1",        None,        "x did not start with the image nosuch:1: no such host"),
            ("hostname:latest", Some("web"), "x did not start with the image hostname:latest: no such host. To run a command with the image of web, write `--` before the command"),
            ("",                None,        "x did not start: no such host"),
        ];
        for (image, like, expected) in cases {
            let service = OneOffService {
                id: "1".into(),
                name: "x".into(),
                image: image.into(),
                like_without_separator: like.map(Into::into),
            };
            assert_eq!(describe_failure(&service, "no such host"), expected);
        }
    }
}
