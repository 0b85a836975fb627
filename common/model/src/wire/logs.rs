//! Messages of a log stream, on which a manager reads the logs of tasks on another node.
//!
//! Each message is one frame. The node ends the stream after all requested lines, or with `follow`, after all tasks
//! have ended. A manager that follows logs keeps its sending side open, and closes it to stop the stream.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::object::{ServiceId, TaskId};
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// Selects the tasks and the log lines that a manager requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRequest {
    /// Requested tasks. If a stream is reopened, the value is the time of the last line that the manager has received
    /// from the task. The node then sends only newer lines, and ignores `since` and `tail`.
    pub tasks: BTreeMap<TaskId, Option<Timestamp>>,
    pub stdout: bool,
    pub stderr: bool,
    pub follow: bool,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Number of lines to send from the end of each task's log. `None` selects all lines.
    pub tail: Option<u64>,
    /// Requests the saved logs of this service's removed tasks instead of `tasks`. For `tail`, they count as one log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub removed_of: Option<ServiceId>,
}

impl LogRequest {
    /// Returns `true` if this line of `task` is requested, apart from `tail`, and was not received yet.
    pub fn selects(&self, task: TaskId, line: &LogLine) -> bool {
        let has_stream = match line.stream {
            LogStream::Stdout => self.stdout,
            LogStream::Stderr => self.stderr,
        };
        has_stream
            && self.tasks.get(&task).copied().flatten().is_none_or(|received| line.at > received)
            && self.since.is_none_or(|since| line.at >= since)
            && self.until.is_none_or(|until| line.at <= until)
    }
}

/// Message from a node to a manager that reads logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogMessage {
    Line(LogLine),
    /// No more lines of the task follow. If not all of its lines were sent, `error` contains the reason.
    Ended {
        task: TaskId,
        error: Option<String>,
    },
    /// A line in response to `removed_of`, with the slot number of its task.
    RemovedLine {
        slot: u64,
        line: LogLine,
    },
}

/// One line that a task has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub task: TaskId,
    pub at: Timestamp,
    pub stream: LogStream,
    /// Bytes of the line, including the newline character if there was one.
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
}

/// Output stream of a task to which a log line was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LogStream {
    Stdout,
    Stderr,
}
