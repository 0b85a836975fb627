//! Describes the tasks of this node for the traffic process.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use model::limits::LOOK_TIME_MAX;
use model::object::lifecycle::RestartCondition;
use model::object::ports::PublishMode;
use model::object::service::RuntimeKind;
use model::object::{TaskId, TaskState};
use model::wire::http::HttpTable;
use traffic::names::DnsClient;
use traffic::orders::LocalTask;
use traffic::task_port::TaskAddresses;

use super::AgentHandle;
use crate::runtime::dns_config::dns_client;
use crate::runtime::docker::EngineHealth;
use crate::task::table::TaskTable;

impl AgentHandle {
    /// Returns the tasks that have changed since the last call, or all tasks if `is_whole` is set. A task is `None` if
    /// it can neither open nor accept connections.
    pub(crate) fn take_mesh_tasks(&self, is_whole: bool) -> Vec<(TaskId, Option<LocalTask>)> {
        let mut table = self.shared.table();
        let mut changed = table.changed_for_mesh.replace(BTreeSet::new()).unwrap_or_default();
        if is_whole {
            changed.extend(table.entries.keys());
        }
        changed.into_iter().map(|task| (task, local_task(&table, task))).collect()
    }

    /// Reports the health of the engine to all task runners, which then update `TaskStatus::is_impaired`.
    pub fn set_engine_health(&self, health: EngineHealth) {
        self.shared.engine_health.send_if_modified(|known| std::mem::replace(known, health) != health);
    }

    pub(crate) fn set_routes(&self, table: HttpTable) {
        let is_leaving = self.shared.table().is_leaving;
        if !is_leaving && **self.shared.http.borrow() != table {
            self.shared.http.send_replace(Arc::new(table));
        }
    }

    /// Waits until `take_mesh_tasks` may return a task. Cancel safe.
    pub(crate) async fn mesh_tasks_changed(&self) {
        self.shared.mesh_tasks.notified().await;
    }

    /// Returns `true` after a manager has sent the services and endpoints. The journal does not contain them.
    pub(crate) fn knows_mesh(&self) -> bool {
        *self.shared.whole_sets.borrow() > 0
    }

    pub(crate) async fn wait_for_mesh(&self) {
        let _ = self.shared.whole_sets.subscribe().wait_for(|sets| *sets > 0).await; // `self` has the sender
    }

    /// Asks the runtime of a task for the task's addresses, and stores them in its entry.
    pub(crate) async fn find_addresses(&self, task: TaskId) -> anyhow::Result<TaskAddresses> {
        let runtime =
            self.runtime_of(task).context("the task's node has no runtime for this kind of task")?;
        let addresses = tokio::time::timeout(LOOK_TIME_MAX, runtime.addresses(task)).await;
        let addresses = addresses.map_err(|_| anyhow!("the runtime of the task does not respond"))??;
        self.shared.with_entry(task, |entry| entry.addresses.clone_from(&addresses));
        Ok(addresses)
    }
}

fn local_task(table: &TaskTable, task: TaskId) -> Option<LocalTask> {
    let entry = table.entries.get(&task)?;
    let status = table.visible_status(entry);
    let order = entry.desired.borrow();
    // A task whose container has exited does not count as started, because a local restart can change its addresses.
    let has_exited = status.container.as_ref().is_some_and(|container| container.exit_code.is_some());
    let has_started = matches!(status.state, TaskState::Starting | TaskState::Running) && !has_exited;
    let is_ready = status.state == TaskState::Running && status.ready;
    let is_stopping = order.must_end() || entry.stopping.is_some();
    let container = (order.spec.task.runtime == RuntimeKind::Container).then_some(task);
    // A task that is meant to end can be the one that initializes a starting server.
    let restart = order.spec.task.restart.as_ref();
    let ends = order.assigned.job_iteration.is_some()
        || restart.is_some_and(|restart| restart.condition() != RestartCondition::Any);
    let client =
        DnsClient { container, is_starting: (!is_ready || ends) && !is_stopping, ..dns_client(&order.spec) };
    if status.state.is_final() || (!has_started && client.networks.is_empty()) {
        return None;
    }
    let published = order.spec.ports.iter().filter(|port| port.mode == PublishMode::Ingress);
    Some(LocalTask {
        service: order.assigned.service,
        has_started,
        is_ready,
        is_stopping,
        is_standby: order.spec.service_labels.policy().has_primary() && status.primary_since.is_none(),
        published: published.map(|port| (port.protocol, port.target)).collect(),
        proxy_protocol: order.spec.service_labels.policy().proxy_protocol.clone(),
        client,
    })
}
