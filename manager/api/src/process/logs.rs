//! Handler for `docker logs` of process tasks. This node reads the log itself, so the request needs no leader.

use futures_util::stream::StreamExt;
use model::limits::LOG_LINES_WAITING_MAX;

use super::{ProcessCall, ProcessTaskServer};
use crate::http::response::{self, ApiResult};
use crate::log_lines::{LogLineFormat, LogOrigin, request, write_incomplete, write_line};

impl ProcessTaskServer {
    pub(super) fn logs(&self, call: &ProcessCall) -> ApiResult {
        let task = &call.task;
        let query = &call.target.query;
        let lines = self.tasks.logs(task.id, request(query)?);
        let style = LogLineFormat::of(query, task.spec.container.tty);
        let origin = LogOrigin { node: task.node, service: task.service, slot: None };
        let (pieces, response) = response::streaming(style.content_type());
        let connection = call.connection.clone();
        self.background.spawn_until_stopped(async move {
            // Sends all lines together that are available at the same time.
            let mut lines = lines.ready_chunks(LOG_LINES_WAITING_MAX);
            let send = async {
                while let Some(ready) = lines.next().await {
                    let mut piece = Vec::new();
                    for line in ready {
                        match line {
                            Ok(line) => write_line(&mut piece, style, origin, &line),
                            Err(reason) => write_incomplete(&mut piece, style, &[format!("{reason:#}")]),
                        }
                    }
                    if pieces.send(Ok(piece.into())).await.is_err() {
                        return;
                    }
                }
            };
            tokio::select! {
                () = send => {}
                () = pieces.closed() => {}
            }
            drop(connection); // releases the permit of the client
        });
        Ok(response)
    }
}
