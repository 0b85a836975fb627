//! The state of this node's tasks in memory: assignments, one entry per task, pending reports, and changes that are not
//! in the journal yet.
//!
//! Plain data, protected by the agent's lock. No function here blocks or waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{TaskId, TaskState, TaskStatus};
use model::wire::assignment::{AssignedSpec, AssignedTask};
use tokio::sync::watch;
use traffic::task_port::TaskAddresses;

use super::assigned::{AssignedSpecKey, NodeAssignments};
use super::disk::{RestoredTasks, StoredSpec, StoredTask, TaskRecord};
use super::next_step::TaskStopReason;
use super::order::DesiredTask;
use super::outbox::ReportOutbox;
use crate::payloads::TaskPayloads;

#[derive(Debug, Default)]
pub struct TaskTable {
    pub assigned: NodeAssignments,
    pub entries: BTreeMap<TaskId, TaskEntry>,
    pub outbox: ReportOutbox,
    /// `true` while the node is leaving its cluster. The node then accepts no more assignments.
    pub is_leaving: bool,
    /// Tasks and specs that have changed and are not in the journal yet.
    unwritten: UnwrittenRecords,
    /// Tasks whose changes the traffic process has not received yet. `None` on a node without a mesh.
    pub changed_for_mesh: Option<BTreeSet<TaskId>>,
    /// Number of task changes so far. The journal is up to date when it has reached this number.
    changes: u64,
}

/// State of one task, from its assignment until everything of it is removed from this node.
#[derive(Debug)]
pub struct TaskEntry {
    pub desired: watch::Sender<DesiredTask>,
    pub status: watch::Sender<TaskStatus>,
    pub stopping: Option<TaskStopReason>,
    /// Addresses at which the ports of the task can be reached, as the routing mesh has last found them.
    pub addresses: TaskAddresses,
    /// `true` as soon as the task may start to write to its data.
    pub has_claimed_data: bool,
    /// `true` if the task is stopping, and its connections no longer need the members of its group.
    pub is_drained: bool,
    /// How often this daemon has restarted the task without a leader.
    pub local_restarts: u32,
}

#[derive(Debug, Default)]
struct UnwrittenRecords {
    tasks: BTreeSet<TaskId>,
    specs: BTreeSet<AssignedSpecKey>,
}

impl TaskEntry {
    pub fn is_leaving(&self) -> bool {
        self.desired.borrow().is_unassigned
    }

    pub fn state(&self) -> TaskState {
        self.status.borrow().state
    }
}

impl TaskTable {
    /// Adds a task that was newly assigned or restored from disk. Returns the channel on which its runner receives the
    /// desired state.
    pub fn insert(
        &mut self,
        order: DesiredTask,
        status: TaskStatus,
        stopping: Option<TaskStopReason>,
    ) -> watch::Receiver<DesiredTask> {
        let task = order.assigned.id;
        self.mark_unwritten(task);
        self.unwritten.specs.insert(key(&order.assigned));
        let (orders, receiver) = watch::channel(order);
        self.entries.insert(
            task,
            TaskEntry {
                desired: orders,
                status: watch::Sender::new(status),
                stopping,
                addresses: TaskAddresses::default(),
                has_claimed_data: false,
                is_drained: false,
                local_restarts: 0,
            },
        );
        receiver
    }

    /// Updates the desired state, the spec and the payloads of a known task, and notifies its runner if any of them
    /// changed.
    pub fn update_desired(
        &mut self,
        task: TaskId,
        assigned: &AssignedTask,
        spec: &Arc<AssignedSpec>,
        payloads: TaskPayloads,
    ) {
        let Some(entry) = self.entries.get(&task) else { return };
        let main =
            entry.desired.borrow().assigned.group.as_ref().map(|group| group.main_task().unwrap_or(task));
        let mut task_changed = false;
        let mut spec_changed = false;
        entry.desired.send_if_modified(|order| {
            task_changed = order.assigned != *assigned;
            // Replace the spec only if its content has changed. The runner can then detect a change by comparing
            // pointers.
            spec_changed = order.lacks_credentials || *order.spec != **spec;
            if task_changed {
                order.assigned = assigned.clone();
            }
            if spec_changed {
                order.spec = spec.clone();
                order.lacks_credentials = false;
            }
            // Secrets and configs are never written to disk, so their changes do not have to be written to the journal.
            let payloads_changed = order.payloads != payloads;
            if payloads_changed {
                // The journal must record that the task needs registry credentials, so that the task waits for them
                // after a restart of the daemon.
                let had_credentials = order.payloads.registry_auth(spec).is_some();
                spec_changed |= !had_credentials && payloads.registry_auth(spec).is_some();
                order.payloads = payloads;
            }
            task_changed || spec_changed || payloads_changed
        });
        if spec_changed {
            self.unwritten.specs.insert(key(assigned));
        }
        if task_changed || spec_changed {
            self.mark_unwritten(task);
        }
        if let Some(main) = main.filter(|_| task_changed) {
            self.announce(main);
        }
    }

    /// Marks a task as no longer assigned to this node. The task's runner then stops and removes the task, and no more
    /// reports about the task are sent.
    pub fn unassign(&mut self, task: TaskId) {
        let Some(entry) = self.entries.get(&task) else { return };
        let changed =
            entry.desired.send_if_modified(|order| !std::mem::replace(&mut order.is_unassigned, true));
        if changed {
            self.outbox.forget(task);
            self.mark_unwritten(task);
        }
    }

    /// Records the observed status of a task and queues a report. Returns the number of this change. The journal
    /// contains the status as soon as the journal has reached this number.
    pub fn record_status(
        &mut self,
        task: TaskId,
        status: &TaskStatus,
        stopping: Option<&TaskStopReason>,
    ) -> u64 {
        let Some(entry) = self.entries.get_mut(&task) else { return self.changes };
        entry.stopping = stopping.cloned();
        entry.status.send_replace(status.clone());
        if let Some(main) = entry.main_task() {
            self.announce(main);
        }
        self.announce(task);
        self.changes
    }

    /// Queues the status of a task for the managers, the journal and the traffic process.
    fn announce(&mut self, task: TaskId) {
        let Some(entry) = self.entries.get(&task) else { return };
        if !entry.is_leaving() {
            self.outbox.put(task, self.visible_status(entry));
        }
        self.mark_unwritten(task);
    }

    pub fn remove(&mut self, task: TaskId) {
        if self.entries.remove(&task).is_some() {
            self.outbox.forget(task);
            self.mark_unwritten(task);
        }
    }

    /// Prepares for a new session: expects a complete set of assignments, and queues a report for every accepted task,
    /// because the leader of the new session may have none of them.
    pub fn session_opened(&mut self) {
        self.assigned.expect_full_update();
        let known = self.entries.iter().filter(|(_, entry)| !entry.is_leaving());
        let accepted = known.filter(|(_, entry)| entry.state() >= TaskState::Accepted);
        let reports: Vec<_> = accepted.map(|(task, entry)| (*task, self.visible_status(entry))).collect();
        self.outbox.replace_all(reports.into_iter());
    }

    pub fn count_running(&self) -> usize {
        self.entries.values().filter(|entry| entry.state() == TaskState::Running).count()
    }

    /// Returns the records that are not in the journal yet, and the number of the last change that they include.
    pub fn take_unwritten(&mut self) -> (u64, Vec<TaskRecord>) {
        let unwritten = std::mem::take(&mut self.unwritten);
        let spec_of = |key: &AssignedSpecKey| {
            let user = |entry: &&TaskEntry| key_of(entry) == *key;
            self.entries.values().find(user).map(stored_spec)
        };
        let specs = unwritten.specs.iter().filter_map(spec_of);
        let tasks = unwritten.tasks.iter().map(|task| match self.entries.get(task) {
            Some(entry) => stored_task(entry),
            None => TaskRecord::Forgotten(*task),
        });
        (self.changes, specs.chain(tasks).collect())
    }

    /// Returns the records of all tasks and specs, to rewrite the whole journal, and the number of the last change that
    /// they include. Afterwards, no change is waiting to be written.
    pub fn take_all(&mut self) -> (u64, Vec<TaskRecord>) {
        self.unwritten = UnwrittenRecords::default();
        let mut seen = BTreeSet::new();
        let specs = self.entries.values().filter(|entry| seen.insert(key_of(entry))).map(stored_spec);
        let mut records: Vec<TaskRecord> = specs.collect();
        records.extend(self.entries.values().map(stored_task));
        (self.changes, records)
    }

    fn mark_unwritten(&mut self, task: TaskId) {
        self.unwritten.tasks.insert(task);
        if let Some(changed) = &mut self.changed_for_mesh {
            changed.insert(task);
        }
        self.changes += 1;
    }
}

/// Converts tasks and specs that were restored from disk into the desired state for their runners. Skips tasks without
/// a spec.
pub fn restored_tasks(restored: RestoredTasks) -> Vec<(DesiredTask, TaskStatus, Option<TaskStopReason>)> {
    let RestoredTasks { tasks, specs } = restored;
    let order = |task: StoredTask| {
        let spec = specs.get(&key(&task.assigned))?;
        let order = DesiredTask {
            assigned: task.assigned,
            spec: spec.spec.clone(),
            lacks_credentials: spec.is_incomplete,
            is_unassigned: task.is_leaving,
            payloads: TaskPayloads::default(),
        };
        Some((order, task.status, task.stopping))
    };
    tasks.into_values().filter_map(order).collect()
}

fn key(task: &AssignedTask) -> AssignedSpecKey {
    (task.service, task.spec)
}

fn key_of(entry: &TaskEntry) -> AssignedSpecKey {
    key(&entry.desired.borrow().assigned)
}

fn stored_spec(entry: &TaskEntry) -> TaskRecord {
    let order = entry.desired.borrow();
    let has_credentials = order.payloads.registry_auth(&order.spec).is_some();
    TaskRecord::Spec(Box::new(StoredSpec::new(&order.spec, order.lacks_credentials || has_credentials)))
}

fn stored_task(entry: &TaskEntry) -> TaskRecord {
    let order = entry.desired.borrow();
    TaskRecord::Task(Box::new(StoredTask {
        assigned: order.assigned.clone(),
        status: entry.status.borrow().clone(),
        stopping: entry.stopping.clone(),
        is_leaving: order.is_unassigned,
    }))
}
