//! The agent: applies the assignments from the managers, starts a runner for each task, and reports the task states.
//!
//! Without a leader, all tasks continue according to the last assignments, and are restarted in place. A restart of the
//! daemon does not affect tasks: the journal contains the last known assignments, and the runtimes report which tasks
//! still exist. A task that is in no assignment is removed only after a complete set of assignments has arrived.
//!
//! - `runner`: carries out the steps of one task. `logs`: serves the logs of tasks.
//! - `journal`: writes changes to disk. `strays`: removes tasks that exist in a runtime but are not assigned.
//!   `processes`: gives the API access to process tasks. `mesh_tasks`: describes the tasks for the traffic process.
//!   `networks`: lists their cluster networks for the API.
//!
//! Not here: the next step of a task (`task::next_step`), the connection to the leader (`session`).

mod journal;
mod logs;
mod mesh_tasks;
mod networks;
mod processes;
mod runner;
pub(crate) mod running_tasks;
mod strays;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use futures_util::stream::StreamExt;
use model::identity::DataKey;
use model::limits::{LEAVE_TASKS_WAIT, LOG_STREAMS_MAX, STOP_PARALLEL_MAX};
use model::metrics::MetricsPage;
use model::object::ports::PortConfig;
use model::object::service::RuntimeKind;
use model::object::task_error::TaskError;
use model::object::{NodeId, TaskId, TaskState, TaskStatus};
use model::random::Random;
use model::time::{Clock, Timestamp};
use model::wire::assignment::{AssignedNetwork, AssignmentUpdate, PayloadKey, TaskReport};
use model::wire::http::HttpTable;
use system::disk::DiskError;
use system::platform;
use system::shutdown::BackgroundTasks;
use tokio::sync::{Notify, Semaphore, watch};
use tracing::{info, warn};
use traffic::table::MeshTable;
use transport::TransportStream;

use self::runner::{TaskRunner, failed_steps};
use crate::lease::Leases;
use crate::machine::port_owner::PortOwners;
use crate::relays::TrafficRelays;
use crate::runtime::docker::EngineHealth;
use crate::runtime::{ClusterAddress, TaskRuntime};
use crate::saved_logs::SavedLogs;
use crate::setup::{LocalNode, cluster_addresses};
use crate::task::assigned::AssignmentError;
use crate::task::disk::TaskJournal;
use crate::task::next_step::TaskStopReason;
use crate::task::order::DesiredTask;
use crate::task::slots::StepPermits;
use crate::task::table::{TaskEntry, TaskTable, restored_tasks};

/// How long a node that leaves the cluster can take to remove the tasks that have not stopped within
/// `LEAVE_TASKS_WAIT`.
const LEAVE_REMOVE_WAIT: Duration = Duration::from_secs(3);

/// Parameters of [`Agent::start`].
pub struct AgentSettings {
    pub node: NodeId,
    pub hostname: String,
    /// Directory for the agent's files. No other component stores files there.
    pub folder: PathBuf,
    /// Key that encrypts the task journal in `folder`.
    pub local_key: DataKey,
    pub runtimes: BTreeMap<RuntimeKind, Arc<dyn TaskRuntime>>,
    pub random: Box<dyn Random>,
    pub clock: Arc<dyn Clock>,
    pub tasks: BackgroundTasks,
}

/// A handle to the running agent. All clones refer to the same agent.
#[derive(Clone)]
pub struct AgentHandle {
    pub(crate) shared: Arc<AgentState>,
}

pub struct Agent;

/// State that the agent shares with the task runners and the journal writer.
pub struct AgentState {
    local_node: LocalNode,
    runtimes: BTreeMap<RuntimeKind, Arc<dyn TaskRuntime>>,
    slots: BTreeMap<RuntimeKind, Arc<StepPermits>>,
    random: Mutex<Box<dyn Random>>,
    clock: Arc<dyn Clock>,
    tasks: BackgroundTasks,
    table: Mutex<TaskTable>,
    /// Notified when there may be new task reports for the leader.
    reports: Notify,
    /// Notifies the journal writer of changes in the task table that the journal does not contain yet.
    unwritten: Notify,
    written: watch::Sender<JournalProgress>,
    /// Number of complete sets of assignments that have been applied. Each change starts `strays`, which removes the
    /// tasks that exist in a runtime but that the agent does not know.
    whole_sets: watch::Sender<u64>,
    /// Services and endpoints that connections from this node can reach.
    mesh: watch::Sender<Arc<MeshTable>>,
    /// The routes by domain, with their keys. They are never written to the journal.
    pub(crate) http: watch::Sender<Arc<HttpTable>>,
    pub(crate) engine_health: watch::Sender<EngineHealth>,
    /// Notified when a task has changed, so that the traffic process receives the change.
    mesh_tasks: Notify,
    /// Wakes the runners that wait for another task of their group, or for the acknowledgement of a report.
    table_changes: Notify,
    traffic: TrafficRelays,
    port_owners: PortOwners,
    pub(crate) log_streams: Semaphore,
    saved_logs: Arc<SavedLogs>,
    /// Not set until the node can open streams to managers.
    pub(crate) leases: OnceLock<Arc<Leases>>,
}

/// Progress of the journal writer.
#[derive(Clone, Debug, Default)]
struct JournalProgress {
    /// Number of the last change that is stored on disk.
    number: u64,
    /// Why the last write to the journal failed, if it did.
    error: Option<TaskError>,
}

impl Agent {
    /// Restores the tasks from the journal and starts the agent. Must be called within a tokio runtime.
    pub fn start(settings: AgentSettings) -> Result<AgentHandle, DiskError> {
        let AgentSettings { node, hostname, folder, local_key, runtimes, random, clock, tasks } = settings;
        let (disk, restored) = TaskJournal::open(&folder, &local_key)?;
        let shared = Arc::new(AgentState {
            local_node: LocalNode { node, hostname, platform: platform::of_this_machine() },
            slots: runtimes.keys().map(|kind| (*kind, Arc::default())).collect(),
            runtimes,
            random: Mutex::new(random),
            saved_logs: SavedLogs::open(folder.join("logs"), &local_key, clock.clone()),
            clock,
            tasks: tasks.child(),
            table: Mutex::default(),
            reports: Notify::new(),
            unwritten: Notify::new(),
            written: watch::Sender::default(),
            whole_sets: watch::Sender::new(0),
            mesh: watch::Sender::default(),
            http: watch::Sender::default(),
            engine_health: watch::Sender::default(),
            mesh_tasks: Notify::new(),
            table_changes: Notify::new(),
            traffic: TrafficRelays::default(),
            port_owners: PortOwners::default(),
            log_streams: Semaphore::new(LOG_STREAMS_MAX),
            leases: OnceLock::new(),
        });
        let orders = restored_tasks(restored);
        if !orders.is_empty() {
            info!(tasks = orders.len(), "restored tasks from the journal");
        }
        {
            let mut table = shared.table();
            for (order, status, stopping) in orders {
                shared.start_runner(&mut table, order, status, stopping);
            }
        }
        shared.tasks.spawn(journal::write(shared.clone(), disk));
        shared.tasks.spawn_until_stopped(shared.saved_logs.clone().expire_periodically());
        for runtime in shared.runtimes.values() {
            shared.tasks.spawn_until_stopped(strays::remove(shared.clone(), runtime.clone()));
        }
        Ok(AgentHandle { shared })
    }
}

impl AgentHandle {
    /// Applies an update of the assignments. After an error, the managers must send all assignments again.
    pub fn update(&self, update: AssignmentUpdate) -> Result<(), AssignmentError> {
        self.shared.update(update)
    }

    /// Starts to request and renew leases. Must be called once.
    pub fn start_leases(&self, leases: Leases) {
        let leases = self.shared.leases.get_or_init(|| Arc::new(leases)).clone();
        let agent = self.clone();
        self.shared.tasks.spawn_until_stopped(leases.renew_all(move |task| agent.watch(task).is_some()));
    }

    /// Prepares for a new session: queues a report for every accepted task, and expects a complete set of assignments.
    pub fn session_opened(&self) {
        self.shared.table().session_opened();
        self.shared.reports.notify_one();
    }

    /// Records that the leader has received all report messages up to `number`, so that the agent does not send them
    /// again.
    pub fn acknowledge_reports(&self, number: u64) {
        self.shared.table().outbox.acknowledge(number);
        self.shared.table_changes.notify_waiters();
        self.shared.reports.notify_one();
    }

    /// Waits until there are task reports to send. Cancel safe.
    pub async fn wait_for_reports(&self) {
        loop {
            let now = self.shared.clock.monotonic();
            let next = self.shared.table().outbox.next_at(now);
            let notified = self.shared.reports.notified();
            match next {
                Some(at) if at <= now => return,
                Some(at) => drop(tokio::time::timeout(at.since(now), notified).await),
                None => notified.await,
            }
        }
    }

    /// Returns the next task reports and the number of their message. The reports are sent again if this number is not
    /// acknowledged in time.
    pub fn take_reports(&self) -> Option<(u64, Vec<TaskReport>)> {
        let now = self.shared.clock.monotonic();
        self.shared.table().outbox.take(now)
    }

    /// Serves a log request on this stream until all requested logs are sent.
    pub async fn serve_logs(&self, stream: TransportStream) {
        self::logs::serve(self, stream).await;
    }

    /// Writes the Prometheus metrics of this node's tasks: the number of tasks per state, and how often each step, such
    /// as starting or stopping a task, has failed.
    pub fn metrics(&self, page: &mut MetricsPage) {
        let states: Vec<TaskState> = self.shared.table().entries.values().map(TaskEntry::state).collect();
        let help = "Tasks on this node by state, until they are removed";
        page.count_by_label("swarm_agent_tasks", help, "state", TaskState::observable(), states);
        let name = "swarm_agent_steps_failed_total";
        page.family(name, "counter", "Failed attempts to carry out a step of a task on this node");
        for (step, count) in failed_steps() {
            page.sample(name, &format!("step=\"{step}\""), count);
        }
    }

    /// Returns the number of tasks in state `Running`.
    pub fn running_tasks(&self) -> usize {
        self.shared.table().count_running()
    }

    /// Returns the IDs and versions of the secrets, configs and registry credentials that this node has in memory.
    pub fn payloads(&self) -> Vec<PayloadKey> {
        self.shared.table().assigned.payloads().collect()
    }

    /// Returns the number of tasks that have not been removed completely, in any state.
    pub fn known_tasks(&self) -> usize {
        self.shared.table().entries.len()
    }

    /// Subscribes to the status of a task. Returns `None` if this node does not know the task.
    pub fn watch(&self, task: TaskId) -> Option<watch::Receiver<TaskStatus>> {
        self.shared.table().entries.get(&task).map(|entry| entry.status.subscribe())
    }

    /// Returns `true` if the container with this complete ID belongs to a task of this node, even if the task has
    /// ended. Containers that users have started on a cluster network do not count.
    pub fn is_task_container(&self, id: &str) -> bool {
        self.shared.table().entries.values().any(|entry| {
            let status = entry.status.borrow();
            status.container.as_ref().is_some_and(|container| container.id == id)
                && entry.desired.borrow().spec.task.runtime != RuntimeKind::Attachment
        })
    }

    /// Returns the complete ID of the container of a task on this node, and the state of the task. For a task that runs
    /// as a process, returns the ID of the task instead. `name` is `web.1`, or `web.1.<task id>` to select one of
    /// several tasks of the slot. For `web.1`, prefers a running task, and then the task whose status changed last.
    pub fn task_container(&self, name: &str) -> Option<(String, TaskState)> {
        let (service, slot) = name.split_once('.')?;
        let (slot, id) = slot.split_once('.').map_or((slot, None), |(slot, id)| (slot, Some(id)));
        let table = self.shared.table();
        let matches = table.entries.iter().filter_map(|(task, entry)| {
            let order = entry.desired.borrow();
            let is_match = order.spec.service_name == service
                && order.spec.task.runtime != RuntimeKind::Attachment
                && order.assigned.slot.to_string() == slot
                && id.is_none_or(|id| task.to_string() == id);
            if !is_match {
                return None;
            }
            let status = entry.status.borrow();
            let container = match order.spec.task.runtime {
                RuntimeKind::Process => task.to_string(),
                _ => status.container.as_ref()?.id.clone(),
            };
            Some((status.state == TaskState::Running, status.at, *task, container, status.state))
        });
        matches.max().map(|(.., container, state)| (container, state))
    }

    /// Subscribes to the services and endpoints that this node can reach.
    pub fn mesh(&self) -> watch::Receiver<Arc<MeshTable>> {
        self.shared.mesh.subscribe()
    }

    /// Returns the cluster networks of each task on this node that has not ended. Also known before the first contact
    /// with a manager, because the journal contains them.
    pub fn task_networks(&self) -> BTreeMap<TaskId, Vec<AssignedNetwork>> {
        let table = self.shared.table();
        let running = table.entries.iter().filter(|(_, entry)| !entry.state().is_final());
        running.map(|(task, entry)| (*task, entry.desired.borrow().spec.networks.clone())).collect()
    }

    /// Returns the ports that the tasks of this node publish in host mode.
    pub(crate) fn host_ports(&self) -> Vec<PortConfig> {
        let mut ports = Vec::new();
        for entry in self.shared.table().entries.values().filter(|entry| !entry.state().is_final()) {
            ports.extend(entry.status.borrow().ports.iter().flatten().cloned());
        }
        ports
    }

    /// Returns the runtime that runs the task.
    pub(crate) fn runtime_of(&self, task: TaskId) -> Option<Arc<dyn TaskRuntime>> {
        let kind = self.shared.table().entries.get(&task)?.desired.borrow().spec.task.runtime;
        self.shared.runtime(kind)
    }

    /// Stops the agent, but not the tasks. They continue to run, and the agent manages them again after the next start
    /// of the daemon.
    pub async fn stop(&self) {
        self.shared.tasks.stop().await;
    }

    /// Stops and removes all tasks, because this node leaves its cluster. Takes at most `LEAVE_TASKS_WAIT` plus
    /// `LEAVE_REMOVE_WAIT`.
    pub async fn leave(&self) {
        self.shared.saved_logs.close();
        {
            let mut table = self.shared.table();
            table.is_leaving = true;
            table.assigned = Default::default();
            self.shared.mesh.send_replace(Arc::default());
            self.shared.http.send_replace(Arc::default());
            let tasks: Vec<TaskId> = table.entries.keys().copied().collect();
            tasks.into_iter().for_each(|task| table.unassign(task));
        }
        self.shared.tasks_changed();
        self.shared.whole_sets.send_modify(|sets| *sets += 1);
        let mut written = self.shared.written.subscribe();
        let all_removed = async {
            // Each removal of a task causes a journal write, so check the number of tasks again after each write.
            while self.known_tasks() > 0 && written.changed().await.is_ok() {}
        };
        if tokio::time::timeout(LEAVE_TASKS_WAIT, all_removed).await.is_err() {
            warn!(tasks = self.known_tasks(), "removing tasks that did not stop in time");
            let _ = tokio::time::timeout(LEAVE_REMOVE_WAIT, self.remove_all()).await;
        }
    }

    async fn remove_all(&self) {
        let left: Vec<TaskId> = self.shared.table().entries.keys().copied().collect();
        let removals = left.into_iter().filter_map(|task| {
            let runtime = self.runtime_of(task)?;
            Some(async move {
                if let Err(error) = runtime.remove(task).await {
                    warn!(task.id = %task, %error, "could not remove a task");
                }
            })
        });
        futures_util::stream::iter(removals).for_each_concurrent(STOP_PARALLEL_MAX, |removal| removal).await;
    }
}

impl AgentState {
    fn table(&self) -> MutexGuard<'_, TaskTable> {
        self.table.lock().expect("no holder panics")
    }

    fn tasks_changed(&self) {
        self.unwritten.notify_one();
        self.mesh_tasks.notify_one();
        self.table_changes.notify_waiters();
    }

    pub(crate) fn local_node(&self) -> &LocalNode {
        &self.local_node
    }

    pub(crate) fn runtime(&self, kind: RuntimeKind) -> Option<Arc<dyn TaskRuntime>> {
        self.runtimes.get(&kind).cloned()
    }

    pub(crate) fn traffic(&self) -> &TrafficRelays {
        &self.traffic
    }

    pub(crate) fn port_owners(&self) -> &PortOwners {
        &self.port_owners
    }

    /// Calls `look` with the table entry of a task. Returns `None` if this node does not know the task.
    pub(crate) fn with_entry<T>(&self, task: TaskId, look: impl FnOnce(&mut TaskEntry) -> T) -> Option<T> {
        self.table().entries.get_mut(&task).map(look)
    }

    /// Returns the addresses of a task on its cluster networks. Returns `None` if the task is only known from the
    /// journal, which does not contain them.
    pub(crate) fn cluster_addresses(&self, task: TaskId) -> Option<Vec<ClusterAddress>> {
        let table = self.table();
        let (_, spec) = table.assigned.task(task)?;
        Some(cluster_addresses(task, spec, table.assigned.mesh()))
    }

    pub(crate) fn slots(&self, kind: RuntimeKind) -> Arc<StepPermits> {
        self.slots.get(&kind).cloned().unwrap_or_default()
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Varies a pause at random by up to 25 %, so that steps that failed together are not retried together.
    pub(crate) fn with_jitter(&self, pause: Duration) -> Duration {
        let fraction = self.random.lock().expect("no holder panics").fraction();
        pause.mul_f64(0.75 + fraction / 2.0)
    }

    /// Records a new task status, for the next report and for the journal. Returns the change number to pass to
    /// `wait_until_written`.
    pub(crate) fn record_status(
        &self,
        task: TaskId,
        status: &TaskStatus,
        stopping: Option<&TaskStopReason>,
    ) -> u64 {
        let number = self.table().record_status(task, status, stopping);
        self.reports.notify_one();
        self.tasks_changed();
        number
    }

    /// Permits a task to write to its data, or returns the task for which it must wait (`TaskTable::claim_data`).
    pub(crate) fn claim_data(&self, task: TaskId) -> Option<crate::task::writers::OtherWriter> {
        self.table().claim_data(task)
    }

    /// Waits until the journal contains the change with this number. If a write fails, returns the reason.
    pub(crate) async fn wait_until_written(&self, number: u64) -> Result<(), TaskError> {
        let mut written = self.written.subscribe();
        let got = written.wait_for(|written| written.number >= number || written.error.is_some()).await;
        match got.as_deref() {
            Ok(JournalProgress { number: got, .. }) if *got >= number => Ok(()),
            Ok(JournalProgress { error: Some(error), .. }) => Err(error.clone()),
            Ok(JournalProgress { error: None, .. }) | Err(_) => Err("the agent is stopping".into()),
        }
    }

    /// Deletes the entry of a task that was removed from its runtime. If the managers have assigned the task again in
    /// the meantime, reports it as failed, because a task never runs twice.
    pub(crate) fn forget(self: &Arc<Self>, task: TaskId) {
        let mut table = self.table();
        table.remove(task);
        self.port_owners.forget(task);
        if let Some((assigned, spec)) = table.assigned.task(task) {
            let order = DesiredTask {
                assigned: assigned.clone(),
                spec: spec.clone(),
                lacks_credentials: false,
                is_unassigned: false,
                payloads: table.assigned.payloads_of(task, spec),
            };
            let status = TaskStatus {
                state: TaskState::Failed,
                at: self.now(),
                error: "task: removed from this node and then assigned to it again".into(),
                ..TaskStatus::default()
            };
            table.outbox.put(task, status.clone());
            self.start_runner(&mut table, order, status, None);
            self.reports.notify_one();
        }
        drop(table);
        self.tasks_changed();
    }

    fn update(self: &Arc<Self>, update: AssignmentUpdate) -> Result<(), AssignmentError> {
        let mut table = self.table();
        if table.is_leaving {
            return Ok(());
        }
        let Some(delta) = table.assigned.apply(update)? else { return Ok(()) };
        for task in delta.removed {
            table.unassign(task);
        }
        for task in delta.changed {
            self.assign(&mut table, task);
        }
        if delta.is_full {
            // Also unassign tasks that are known from the journal but missing in the full update.
            let strange = table.entries.keys().filter(|task| !table.assigned.contains(**task));
            let strange: Vec<TaskId> = strange.copied().collect();
            strange.into_iter().for_each(|task| table.unassign(task));
        }
        if delta.is_mesh_changed {
            self.mesh.send_replace(Arc::new(table.assigned.mesh().clone()));
        }
        drop(table);
        if delta.is_full {
            self.whole_sets.send_modify(|sets| *sets += 1);
        }
        self.reports.notify_one(); // a group can have become ready, because a member was removed
        self.tasks_changed();
        Ok(())
    }

    fn assign(self: &Arc<Self>, table: &mut TaskTable, task: TaskId) {
        let Some((assigned, spec)) = table.assigned.task(task) else { return };
        let (assigned, spec, payloads) =
            (assigned.clone(), spec.clone(), table.assigned.payloads_of(task, spec));
        match table.entries.get(&task) {
            // The task is still being removed. `forget` handles the new assignment when the removal is complete.
            Some(entry) if entry.is_leaving() => {}
            Some(_) => table.update_desired(task, &assigned, &spec, payloads),
            None => {
                let order =
                    DesiredTask { assigned, spec, lacks_credentials: false, is_unassigned: false, payloads };
                let status =
                    TaskStatus { state: TaskState::Assigned, at: self.now(), ..TaskStatus::default() };
                self.start_runner(table, order, status, None);
            }
        }
    }

    fn start_runner(
        self: &Arc<Self>,
        table: &mut TaskTable,
        order: DesiredTask,
        status: TaskStatus,
        stopping: Option<TaskStopReason>,
    ) {
        let orders = table.insert(order, status.clone(), stopping.clone());
        let runner = TaskRunner::new(self.clone(), orders, status, stopping);
        self.tasks.spawn_until_stopped(runner.run());
    }
}

#[cfg(test)]
mod tests;
