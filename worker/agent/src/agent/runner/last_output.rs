//! Adds the last output of a task to the report of its end.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use model::object::TaskState;
use model::object::last_output::{LAST_OUTPUT_LINES_MAX, LastOutput};
use tracing::debug;

use super::{TaskRunner, with_timeout};
use crate::runtime::LogOptions;
use crate::task::next_step::StatusChange;

/// Maximum time to read the output, because this delays the replacement of the task.
const READ_TIME_MAX: Duration = Duration::from_secs(5);
/// A job can have very many tasks, so managers only store the output of successful tasks in this number of slots.
const SUCCESSFUL_SLOTS_MAX: u64 = 10;
/// Maximum number of log messages that are read. Runtimes divide a long line into several ones.
const MESSAGES_MAX: usize = 1_000;

impl TaskRunner {
    pub(super) async fn keep_last_output(&mut self, end: &StatusChange) {
        let task = &self.desired.assigned;
        let is_of_job = task.job_iteration.is_some() && task.slot.number() < SUCCESSFUL_SLOTS_MAX;
        let is_wanted = end.container.is_some() && (end.state == TaskState::Failed || is_of_job);
        let Some(runtime) = self.runtime.as_ref().filter(|_| is_wanted) else { return };
        // One more line shows whether the output is truncated.
        let tail = Some(LAST_OUTPUT_LINES_MAX as u64 + 1);
        let options =
            LogOptions { stdout: true, stderr: true, follow: false, since: None, until: None, tail };
        let read = async { runtime.logs(self.task, options).await?.take(MESSAGES_MAX).try_collect().await };
        match with_timeout(READ_TIME_MAX, "read", read).await {
            Ok(lines) => {
                self.status.last_output = Some(Box::new(LastOutput { lines, is_truncated: false }.bounded()))
            }
            Err(error) => debug!(task.id = %self.task, %error, "could not read the output of an ended task"),
        }
    }
}
