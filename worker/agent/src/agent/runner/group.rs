//! Delays the steps of a task until the other tasks of its group have taken theirs (`task::group`).

use std::time::Duration;

use model::limits::LOOK_TIME_MAX;
use model::object::TaskId;
use tokio::time::timeout;

use super::TaskRunner;
use crate::agent::AgentState;
use crate::runtime::{ObservedTask, RunError, TaskRuntime};
use crate::task::order::end_ordered;
use crate::task::table::TaskTable;

/// Time in which the managers stop the members after their main task.
const STOP_ORDER_WAIT: Duration = Duration::from_secs(10);
/// Open connections, the pre-stop command and the stop signal can each take one grace period.
const GRACE_PERIODS_PER_STOP: u32 = 3;

impl TaskRunner {
    fn main_task(&self) -> Option<TaskId> {
        self.desired.assigned.group.as_ref()?.main_task()
    }

    /// Waits until the main task of a member meets a condition, or until the member must end. Returns `false` without
    /// waiting if there is nothing to wait for.
    pub(super) async fn waited_for_main(&mut self, condition: fn(&TaskTable, TaskId) -> bool) -> bool {
        let main = self.main_task();
        let Some(main) = main.filter(|main| !condition(&self.shared.table(), *main)) else { return false };
        self.status.message = "waiting for the main task of its group".into();
        self.publish();
        tokio::select! {
            () = wait_until(&self.shared, |table| condition(table, main)) => {}
            () = end_ordered(&mut self.desired_updates) => {}
        }
        true
    }

    /// Makes a failed start temporary if the main task has just crashed. Without a leader, nothing would replace the member.
    pub(super) async fn excuse_start_without_main(
        &self,
        runtime: &dyn TaskRuntime,
        error: RunError,
    ) -> RunError {
        let (Some(main), RunError::Fatal(reason)) = (self.main_task(), &error) else { return error };
        match timeout(LOOK_TIME_MAX, runtime.look(main)).await {
            Ok(Ok(ObservedTask::Ended(_))) => RunError::Temporary(reason.clone()),
            _ => error,
        }
    }

    pub(super) fn was_main_restarted(&self) -> bool {
        let main = self.main_task();
        let restarts = main.and_then(|main| self.shared.with_entry(main, |entry| entry.local_restarts));
        self.main_restarts.is_some() && restarts > self.main_restarts
    }

    /// Returns when this node has restarted the main task of a running member, which then has namespaces that the member lacks.
    pub(super) fn wait_for_restart_of_main(&mut self) -> impl Future<Output = ()> + use<> {
        let main = self.main_task();
        let restarts = move |table: &TaskTable| Some(table.entries.get(&main?)?.local_restarts);
        self.main_restarts = self.main_restarts.or(restarts(&self.shared.table()));
        let shared = self.shared.clone();
        let known = self.main_restarts;
        async move {
            match known {
                Some(_) => wait_until(&shared, |table| restarts(table) > known).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Waits until it is this task's turn to get its stop signal. A task that is only unhealthy does not wait.
    pub(super) async fn wait_for_turn_to_stop(&self) {
        if self.desired.assigned.group.is_none() || !self.desired.must_end() {
            return;
        }
        self.shared.with_entry(self.task, |entry| entry.is_drained = true);
        self.shared.table_changes.notify_waiters();
        let grace = self.shared.table().longest_grace_period_in_group(self.main_task().unwrap_or(self.task));
        let limit = grace.saturating_mul(GRACE_PERIODS_PER_STOP).saturating_add(STOP_ORDER_WAIT);
        // After `limit`, the task stops even if it is not yet its turn within its group.
        let _ = timeout(limit, wait_until(&self.shared, |table| table.is_next_to_stop(self.task))).await;
    }
}

pub(super) async fn wait_until(agent: &AgentState, condition: impl Fn(&TaskTable) -> bool) {
    loop {
        let changed = agent.table_changes.notified();
        if condition(&agent.table()) {
            return;
        }
        changed.await;
    }
}
