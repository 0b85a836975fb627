//! Reports the project files that a task has changed.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending};
use model::limits::LOOK_TIME_MAX;
use model::object::TaskId;
use model::object::project::{ChangedFiles, has_writable_files};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::{TaskRunner, with_timeout};
use crate::runtime::TaskRuntime;

/// Time until the first comparison of a running task's project files, and between further comparisons.
const COMPARE_FIRST_PAUSE: Duration = Duration::from_secs(1);
const COMPARE_PERIOD: Duration = Duration::from_secs(5);
/// Minimum time between two reports that only differ in the names of changed files. Each report is a write to the store.
const CHANGED_NAMES_PERIOD: Duration = Duration::from_secs(60);

impl TaskRunner {
    /// Waits until the task has changed other project files than its status lists. Allocates nothing for a task without
    /// writable project files.
    pub(super) fn watch_files<'a>(&self, runtime: &'a dyn TaskRuntime) -> BoxFuture<'a, Box<ChangedFiles>> {
        if has_writable_files(&self.desired.spec.task.container) {
            next_changed_files(runtime, self.task, self.status.changed_files.clone()).boxed()
        } else {
            pending().boxed()
        }
    }

    /// Adds the last changes of project files to the status. Managers need them together with the end of the task, because
    /// they then select the node of its successor.
    pub(super) async fn compare_files_of_ended_task(&mut self) {
        let may_change_files = has_writable_files(&self.desired.spec.task.container);
        let Some(runtime) = self.runtime.as_ref().filter(|_| may_change_files) else { return };
        match with_timeout(LOOK_TIME_MAX, "compare", runtime.changed_files(self.task, true)).await {
            Ok(Some(changes)) => self.status.changed_files = Some(Box::new(changes)),
            Ok(None) => {}
            Err(error) => {
                warn!(task.id = %self.task, %error, "could not compare project files of an ended task")
            }
        }
    }
}

/// Waits until the changes in the project files of a running task differ from `known`, and returns them.
async fn next_changed_files(
    runtime: &dyn TaskRuntime,
    task: TaskId,
    known: Option<Box<ChangedFiles>>,
) -> Box<ChangedFiles> {
    let started = Instant::now();
    let is_news = |changes: &ChangedFiles| match known.as_deref() {
        Some(known) if started.elapsed() < CHANGED_NAMES_PERIOD => {
            known.changed_folders().ne(changes.changed_folders())
        }
        known => known != Some(changes),
    };
    let mut pause = if known.is_none() { COMPARE_FIRST_PAUSE } else { COMPARE_PERIOD };
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, COMPARE_PERIOD)).await;
        match runtime.changed_files(task, false).await {
            Ok(Some(changes)) if is_news(&changes) => return Box::new(changes),
            Ok(_) => {}
            Err(error) => debug!(task.id = %task, %error, "could not compare project files"),
        }
    }
}
