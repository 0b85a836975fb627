//! Runs commands in a process task for `docker cp`, with the permissions of the task, and collects their messages.

use std::io;
use std::time::Duration;

use model::limits::PROCESS_COMMAND_OUTPUT_BYTES_MAX;
use system::process_tasks::{CommandSession, ProcessTask, TaskCommand};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::{ProcessTaskServer, api_error};
use crate::http::error::ApiError;

/// How long a short command that reads information about a task, such as `stat`, can take.
const PROCESS_QUERY_TIME_MAX: Duration = Duration::from_secs(10);

/// Exit code, output and error output of a command that `ProcessTaskServer::query` has run.
pub struct QueryResult {
    pub code: i64,
    pub output: String,
    pub errors: String,
}

impl ProcessTaskServer {
    /// Runs a short command without input in a task, and returns its output after it exits. Fails if the command runs
    /// longer than `PROCESS_QUERY_TIME_MAX`.
    pub(super) async fn query(&self, task: &ProcessTask, command: &[&str]) -> Result<QueryResult, ApiError> {
        let mut session = self.start(task, command).await?;
        session.input = Box::new(tokio::io::sink());
        let CommandSession { mut output, errors, exit, .. } = session;
        let reading = async { tokio::join!(read_text(&mut output), read_errors(errors), exit) };
        let read = tokio::time::timeout(PROCESS_QUERY_TIME_MAX, reading).await;
        let (output, errors, code) = read.map_err(|_| {
            ApiError::internal(format!("`{}` did not respond in time", command.first().unwrap_or(&"")))
        })?;
        Ok(QueryResult { code, output, errors })
    }

    /// Starts a command in a task, with the locale `C`, so that its messages are in English.
    pub(super) async fn start(
        &self,
        task: &ProcessTask,
        command: &[&str],
    ) -> Result<CommandSession, ApiError> {
        let command = TaskCommand {
            command: command.iter().map(|word| (*word).into()).collect(),
            env: vec!["LC_ALL=C".into()],
            ..TaskCommand::default()
        };
        self.tasks.start_command(task.id, command).await.map_err(|error| api_error(task, error))
    }
}

pub async fn read_errors(errors: Option<Box<dyn AsyncRead + Send + Unpin>>) -> String {
    match errors {
        Some(mut errors) => read_text(&mut errors).await,
        None => String::new(),
    }
}

/// Returns the first `PROCESS_COMMAND_OUTPUT_BYTES_MAX` bytes of a stream as text. Discards all other bytes until the
/// stream ends, so that the command is not blocked.
async fn read_text(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut kept = Vec::new();
    let _ = stream.take(PROCESS_COMMAND_OUTPUT_BYTES_MAX as u64).read_to_end(&mut kept).await; // on an error, returns the bytes before it
    let _: io::Result<u64> = tokio::io::copy(stream, &mut tokio::io::sink()).await;
    String::from_utf8_lossy(&kept).trim_end().to_owned()
}
