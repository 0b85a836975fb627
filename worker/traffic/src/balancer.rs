//! The open connections and the recent failures of each task, which decide where the next connection goes.
//!
//! Both are behind one lock, so that the result of an HTTP request is recorded together with the end of its load.
//!
//! Not here: the rules (`table`, `failing`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use model::object::TaskId;
use model::time::Monotonic;
use model::wire::load::ExclusionCause;
use tokio::time::Instant;

use crate::TrafficState;
use crate::failing::{FailingTasks, TaskAttempt};
use crate::table::MeshRoute;

pub struct Balancer {
    tasks: Mutex<BalancedTasks>,
    started: Instant,
}

#[derive(Default)]
pub struct BalancedTasks {
    /// Number of open connections from this node to each task.
    pub open: BTreeMap<TaskId, usize>,
    pub failing: FailingTasks,
}

/// Counts one open connection towards the load of a task while it exists. New connections prefer tasks with less load.
pub struct TaskLoad {
    inner: Arc<TrafficState>,
    pub task: TaskId,
    request: Option<TaskAttempt>,
}

impl Balancer {
    pub fn new() -> Self {
        Self { tasks: Mutex::default(), started: Instant::now() }
    }

    /// The caller must not have borrowed the table, because `record_attempt` borrows it while it holds this lock.
    pub fn lock(&self) -> MutexGuard<'_, BalancedTasks> {
        self.tasks.lock().expect("no holder panics")
    }

    pub fn now(&self) -> Monotonic {
        Monotonic(self.started.elapsed())
    }
}

impl TrafficState {
    pub(crate) fn record_attempt(&self, tasks: &mut BalancedTasks, attempt: TaskAttempt) {
        tasks.failing.record(attempt, || self.table.borrow().clone(), self.balancer.now());
    }
}

impl TaskLoad {
    pub fn new(inner: &Arc<TrafficState>, task: TaskId) -> Self {
        *inner.balancer.lock().open.entry(task).or_default() += 1;
        Self { inner: inner.clone(), task, request: None }
    }

    /// Sets the result that is recorded when the request ends.
    pub fn set_http_result(&mut self, way: MeshRoute, has_failed: bool) {
        self.request =
            Some(TaskAttempt { way, task: self.task, cause: ExclusionCause::HttpErrors, has_failed });
    }
}

impl Drop for TaskLoad {
    fn drop(&mut self) {
        let mut tasks = self.inner.balancer.lock();
        if let Some(count) = tasks.open.get_mut(&self.task) {
            *count -= 1;
            if *count == 0 {
                tasks.open.remove(&self.task);
            }
        }
        if let Some(attempt) = self.request {
            self.inner.record_attempt(&mut tasks, attempt);
        }
    }
}
