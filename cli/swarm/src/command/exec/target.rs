//! Finds the task in which `swarm exec` runs a command, and explains why a task cannot run it.

use std::cmp::Reverse;

use model::engine_api::ApiErrorKind;
use model::engine_api::service::Service;
use model::engine_api::task::Task;
use model::object::TaskState;
use serde_json::Value;

use crate::client::{ApiClient, ClientError, escape};
use crate::command::edit::text;
use crate::command::stack::service_of_project;
use crate::exit::{CommandFailure, ExitReason};
use crate::output::note;
use crate::parse::filter::{FilterOption, with_filters};

/// Returns the name or ID with which requests to the daemon identify the container. If `reference` is a service,
/// selects one of its tasks and prints the name of this task.
pub async fn find(client: &ApiClient, reference: &str) -> anyhow::Result<String> {
    let reference = &with_stack_of_project(client, reference).await;
    // Names of services contain no dots, so the reference is the name of a task, such as `web.1`. The daemon itself
    // finds the current task of this slot.
    if reference.contains('.') {
        return Ok(reference.into());
    }
    match client.get::<Service>(&format!("/services/{}", escape(reference))).await {
        Ok(service) => select_task_of(client, &service.id, reference).await,
        Err(error) if error.exit() == ExitReason::NotFound => {
            match client.get::<Task>(&format!("/tasks/{}", escape(reference))).await {
                Ok(task) => Ok(task.name),
                // The reference is not a service or task, but can still be the ID of a container, which the daemon also
                // accepts.
                Err(error) if error.exit() == ExitReason::NotFound => Ok(reference.into()),
                Err(error) => Err(error.into()),
            }
        }
        Err(error) => Err(error.into()),
    }
}

/// Completes `web` or `web.2` in the folder of a project. A service with exactly this name has precedence.
async fn with_stack_of_project(client: &ApiClient, reference: &str) -> String {
    let (key, slot) = reference.split_at(reference.find('.').unwrap_or(reference.len()));
    let Some(name) = service_of_project(key) else { return reference.into() };
    match client.get::<Service>(&format!("/services/{}", escape(key))).await {
        Ok(service) if service.spec.name == key => reference.into(),
        _ => format!("{name}{slot}"),
    }
}

async fn select_task_of(client: &ApiClient, service: &str, reference: &str) -> anyhow::Result<String> {
    let filter = |key: &str, value: &str| FilterOption { key: key.into(), value: value.into() };
    let filters = [filter("service", service), filter("desired-state", "running")];
    let tasks: Vec<Task> = client.get(&with_filters("/tasks", &filters)).await?;
    let Some(task) = select(&tasks) else {
        let text = format!(
            "service {reference} has no running task. `swarm service ps {reference}` shows the reason"
        );
        return Err(CommandFailure::new(ExitReason::Failed, text).into());
    };
    let node: Value = client.get(&format!("/nodes/{}", escape(&task.node_id))).await?;
    let name = task.name.rsplit_once('.').map_or(task.name.as_str(), |(name, _id)| name);
    note(&format!("{name} on {}", text(&node, &["Description", "Hostname"])));
    Ok(task.name.clone())
}

/// Selects a running task. Prefers the primary task, then tasks that accept connections, then the lowest slot, then the newest task.
fn select(tasks: &[Task]) -> Option<&Task> {
    let running = tasks.iter().filter(|task| task.status.state == TaskState::Running);
    running.min_by_key(|task| {
        (task.status.role != "primary", !task.status.ready, task.slot, Reverse(&task.created_at))
    })
}

/// Converts an error from the daemon or the Docker Engine into a message that also says what users can do next.
pub fn explain(error: ClientError, reference: &str) -> anyhow::Error {
    let ClientError::ErrorResponse { kind, message, .. } = &error else { return error.into() };
    let (exit, text) = match kind {
        ApiErrorKind::NeedsRole => (error.exit(), message.clone()),
        ApiErrorKind::NoSuchContainer => (
            ExitReason::NotFound,
            format!("no such task or service: {reference}. `swarm task ls` lists the tasks"),
        ),
        ApiErrorKind::NotRunning => (
            ExitReason::Failed,
            format!("{reference} is not running. `swarm task ls` shows the state of all tasks"),
        ),
        ApiErrorKind::NoContainer => {
            (ExitReason::Failed, format!("{message}. `swarm task ls` shows the state of all tasks"))
        }
        _ => return error.into(),
    };
    CommandFailure::new(exit, text).into()
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;

    use super::*;

    #[test]
    fn a_ready_running_task_is_selected() {
        let task = |(id, slot, state, ready, created): (&str, u64, TaskState, bool, &str)| {
            let mut task = Task { id: id.into(), slot, created_at: created.into(), ..Task::default() };
            task.status.state = state;
            task.status.ready = ready;
            task
        };
        let starting = ("a", 1, TaskState::Starting, false, "2026-01-01");
        let unready = ("b", 1, TaskState::Running, false, "2026-01-01");
        let ready = ("c", 3, TaskState::Running, true, "2026-01-01");
        let newer = ("d", 3, TaskState::Running, true, "2026-01-02");
        #[rustfmt::skip]
        let cases = [ // tasks, ID of the selected task
            (vec![],                                None),
            (vec![starting],                        None),
            (vec![starting, unready],               Some("b")),
            (vec![starting, unready, ready],        Some("c")),
            (vec![starting, unready, ready, newer], Some("d")),
        ];
        for (tasks, expected) in cases {
            let tasks: Vec<Task> = tasks.into_iter().map(task).collect();
            assert_eq!(select(&tasks).map(|task| task.id.as_str()), expected);
        }
    }

    #[test]
    fn errors_name_the_task_and_the_next_step() {
        #[rustfmt::skip]
        let cases = [ // status, kind and message of the daemon, exit code, start of the error
            (404, ApiErrorKind::NoSuchContainer, "No such container: web.9",                    ExitReason::NotFound, "no such task or service: web.9. `swarm"),
            (409, ApiErrorKind::NotRunning,      "Container 0123456789ab is not running",       ExitReason::Failed,   "web.9 is not running. `swarm"),
            (404, ApiErrorKind::NoContainer,     "web.9 has no container: the task is pending", ExitReason::Failed,   "web.9 has no container: the task is pending. `swarm"),
            (403, ApiErrorKind::NeedsRole,       "POST /x needs the role admin",                ExitReason::Failed,   "POST /x needs the role admin"),
            (404, ApiErrorKind::NeedsRole,       "No such container: web.9. An admin can",      ExitReason::NotFound, "No such container: web.9. An admin can"),
            (500, ApiErrorKind::Other,           "other",                                       ExitReason::Failed,   "Error response from daemon: other"),
        ];
        for (status, kind, message, exit, expected) in cases {
            let status = StatusCode::from_u16(status).expect("a status");
            let error =
                explain(ClientError::ErrorResponse { status, kind, message: message.into() }, "web.9");
            assert_eq!(ExitReason::for_error(&error), exit, "{message}");
            assert!(error.to_string().starts_with(expected), "{error}");
        }
    }
}
