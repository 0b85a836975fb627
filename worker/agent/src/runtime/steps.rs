//! Steps that run to completion even if their caller stops waiting.
//!
//! A runner drops `prepare` when its task is removed. A request that the engine has received, or a thread that writes
//! files, continues nevertheless. The next `look` at the task must wait for this work. Otherwise, `look` could return
//! that nothing exists, the agent would forget the task, and a container created later would stay on the node forever.

use model::object::TaskId;
use system::keyed_locks::KeyedLocks;
use system::shutdown::BackgroundTasks;
use tokio::sync::oneshot;

use super::RunError;

/// Runs the steps of tasks, such as creating a container, one step per task at a time. A step runs to completion even if
/// its caller stops waiting. `wait_until_finished` waits for such a step, so that the daemon does not forget a task whose
/// container is still being created.
pub struct DetachedSteps {
    tasks: BackgroundTasks,
    /// One lock per task, which is held while a step of the task runs.
    locks: KeyedLocks<TaskId>,
}

impl DetachedSteps {
    /// `tasks` owns the running steps, and cancels them when the node stops.
    pub fn new(tasks: BackgroundTasks) -> Self {
        Self { tasks, locks: KeyedLocks::default() }
    }

    /// Waits for earlier steps of the same task, and then runs `step`. Once `step` has started, it runs to completion,
    /// even if this future is dropped.
    pub async fn run(
        &self,
        task: TaskId,
        step: impl Future<Output = Result<(), RunError>> + Send + 'static,
    ) -> Result<(), RunError> {
        let guard = self.locks.get(task).lock_owned().await;
        let (sender, result) = oneshot::channel();
        self.tasks.spawn_until_stopped(async move {
            let _ = sender.send(step.await); // the caller may have stopped waiting
            drop(guard);
        });
        result.await.unwrap_or_else(|_| Err(RunError::Temporary("the node is stopping".into())))
    }

    /// Waits until no step of the task is running.
    pub async fn wait_until_finished(&self, task: TaskId) {
        drop(self.locks.get(task).lock_owned().await);
    }
}
