//! Handlers for `docker kill` and `docker wait` of process tasks.

use hyper::Response;
use model::engine_api::live_container::ContainerWait;
use model::object::TaskStatus;
use tokio::sync::watch;

use super::{ProcessCall, ProcessTaskServer, api_error};
use crate::http::body::HttpBody;
use crate::http::response::{self, ApiResult};

impl ProcessTaskServer {
    /// Sends a signal to the first process of the task. If this ends the task, its restart policy decides whether the
    /// service replaces it.
    pub(super) async fn kill(&self, call: &ProcessCall) -> ApiResult {
        let signal = match call.target.query.get("signal") {
            "" => "KILL",
            signal => signal,
        };
        let sent = self.tasks.send_signal(call.task.id, signal.into()).await;
        sent.map_err(|error| api_error(&call.task, error))?;
        Ok(response::no_content())
    }

    /// Responds with the exit code of the task when the task has ended, or when it has been removed from the node if the
    /// client requests this. The headers are sent immediately, because clients wait for them before they continue.
    pub(super) fn wait(&self, call: &ProcessCall) -> Response<HttpBody> {
        let (pieces, response) = response::streaming("application/json");
        let until_removed = call.target.query.get("condition") == "removed";
        let status = call.task.status.clone();
        let connection = call.connection.clone();
        self.background.spawn_until_stopped(async move {
            tokio::select! {
                status_code = exit_code(status, until_removed) => {
                    let text = serde_json::to_vec(&ContainerWait { status_code }).unwrap_or_default();
                    let _ = pieces.send(Ok(text.into())).await; // the client may have disconnected
                }
                () = pieces.closed() => {}
            }
            drop(connection); // releases the permit of the client
        });
        response
    }
}

/// Waits until the task has ended, or until it was removed if `until_removed` is set. Returns the exit code of the
/// task, or 137 if the node has not observed one.
async fn exit_code(mut status: watch::Receiver<TaskStatus>, until_removed: bool) -> i64 {
    let _ = status.wait_for(|status| !until_removed && status.state.is_final()).await;
    let last = status.borrow();
    last.container.as_ref().and_then(|container| container.exit_code).unwrap_or(137)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use model::object::TaskState;
    use model::object::task::ContainerStatus;

    use super::*;

    #[tokio::test]
    async fn the_exit_code_is_known_when_the_task_has_ended_or_was_removed() {
        let (sender, status) = watch::channel(TaskStatus::default());
        assert_eq!(exit_code(status.clone(), false).now_or_never(), None);
        let container = Some(Box::new(ContainerStatus { exit_code: Some(3), ..ContainerStatus::default() }));
        sender.send_replace(TaskStatus { state: TaskState::Failed, container, ..TaskStatus::default() });
        assert_eq!(exit_code(status.clone(), false).now_or_never(), Some(3));
        assert_eq!(exit_code(status.clone(), true).now_or_never(), None);
        drop(sender);
        assert_eq!(exit_code(status, true).now_or_never(), Some(3));
    }
}
