//! State of one planning pass: the draft of all changes, the time, and what to check later.
//!
//! Pure. Not here: the decisions, which are made by the later levels of `services`.

pub(crate) mod context;
mod draft;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use model::object::task_error::TaskError;
use model::object::{NodeAvailability, NodeId, NodeState, ServiceId, Task, TaskId, TaskSlot, TaskState};
use model::random::Random;
use model::time::Timestamp;
use store::Tables;

use self::draft::Draft;
use crate::placement::TaskPlacement;

/// One service can use at most 1/`DECISION_SHARE` of the task changes that a scheduling decision allows. It can use
/// more only after all other services have been checked.
const DECISION_SHARE: usize = 10;

/// Inputs of a planning pass in addition to the tables.
pub struct Ctx<'a> {
    pub now: Timestamp,
    /// Random numbers for the IDs of new tasks.
    pub random: &'a mut dyn Random,
    /// Maximum number of tasks that the pass creates or changes. The next pass makes the remaining changes.
    pub tasks_max: usize,
}

/// Why the planner made a decision about a service or one of its tasks, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceReason {
    pub service: ServiceId,
    pub task: Option<TaskId>,
    pub text: String,
}

impl fmt::Display for ServiceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "service {}", self.service)?;
        if let Some(task) = self.task {
            write!(f, ", task {task}")?;
        }
        write!(f, ": {}", self.text)
    }
}

/// Object that the planner checks again at a scheduled time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WakeTarget {
    Slot(ServiceId, TaskSlot),
    /// Check whether the update, rebalance or job of this service can continue. Does not check each slot.
    Progress(ServiceId),
    Service(ServiceId),
    Node(NodeId),
}

/// State of the node to which a task is assigned. Determines whether the task can stay there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskNodeState {
    /// The task is not assigned to a node yet.
    Unassigned,
    /// The task's node is no longer in the cluster.
    Removed,
    Down,
    Draining,
    Available,
}

impl TaskNodeState {
    pub fn of(tables: &Tables, task: &Task) -> Self {
        let Some(id) = task.node else { return Self::Unassigned };
        match tables.nodes.get(id) {
            None => Self::Removed,
            Some(node) if node.status.state == NodeState::Down => Self::Down,
            Some(_) if task.status.state < TaskState::Assigned => Self::Unassigned,
            Some(node) if node.spec.availability == NodeAvailability::Drain => {
                let service = tables.main_task_or_self(task).service;
                if tables.reboot().is_some_and(|reboot| reboot.keeps(id, service)) {
                    Self::Available
                } else {
                    Self::Draining
                }
            }
            Some(_) => Self::Available,
        }
    }

    /// Returns `true` if the node can still report that the task has ended. Returns `false` if the task has no node, or
    /// if its node is down or was removed.
    pub fn can_report(self) -> bool {
        match self {
            TaskNodeState::Draining | TaskNodeState::Available => true,
            TaskNodeState::Unassigned | TaskNodeState::Removed | TaskNodeState::Down => false,
        }
    }

    pub fn is_lost(self) -> bool {
        matches!(self, TaskNodeState::Removed | TaskNodeState::Down)
    }
}

pub(crate) struct PlanningPass<'a> {
    pub draft: Draft,
    pub now: Timestamp,
    pub random: &'a mut dyn Random,
    pub wakes: BTreeSet<(Timestamp, WakeTarget)>,
    /// Services to check as a whole, because the check of a single slot or of an update was not sufficient.
    pub whole_services: BTreeSet<ServiceId>,
    pub reasons: Vec<ServiceReason>,
    /// Tasks that may need addresses on their networks: tasks created in this pass, and older tasks whose service may
    /// start now.
    pub unaddressed: BTreeSet<TaskId>,
    /// Tasks that have started or changed project files since the last pass, so that their nodes may have new data.
    pub started: Vec<TaskId>,
    /// Services with more changes than fit into this pass. The next pass continues with them.
    pub unfinished: BTreeSet<ServiceId>,
    /// Number of created or changed tasks at which the pass is full.
    enough: usize,
    /// Number of tasks that one service may create or change before the other services have had their turn.
    share: usize,
}

impl<'a> PlanningPass<'a> {
    pub fn new(tables: &Tables, now: Timestamp, random: &'a mut dyn Random) -> Self {
        Self {
            draft: Draft::new(tables),
            now,
            random,
            wakes: BTreeSet::new(),
            whole_services: BTreeSet::new(),
            reasons: Vec::new(),
            unaddressed: BTreeSet::new(),
            started: Vec::new(),
            unfinished: BTreeSet::new(),
            enough: usize::MAX,
            share: usize::MAX,
        }
    }

    /// Allows `tasks` more tasks to be created or changed in this pass.
    pub fn limit(&mut self, tasks: usize) {
        self.enough = self.draft.tasks_touched().saturating_add(tasks);
        self.share = (tasks / DECISION_SHARE).max(1);
    }

    /// Limits the number of tasks that `check` can create or change for one service, so that a large service does not
    /// use up the whole pass.
    pub fn with_service_limit(&mut self, check: impl FnOnce(&mut Self)) {
        let enough = self.enough;
        self.enough = enough.min(self.draft.tasks_touched().saturating_add(self.share));
        check(self);
        self.enough = enough;
    }

    /// Returns `true` if the pass has reached its task limit. The remaining changes must wait for the next pass.
    pub fn is_full(&self) -> bool {
        self.draft.tasks_touched() >= self.enough
    }

    /// If the pass has reached its task limit, returns `true` and makes the next pass continue with `service`.
    pub fn defer_if_full(&mut self, service: ServiceId) -> bool {
        if self.is_full() {
            self.unfinished.insert(service);
        }
        self.is_full()
    }

    pub fn tables(&self) -> &Tables {
        self.draft.tables()
    }

    /// Returns the tasks of a slot, newest first.
    pub fn tasks_of_slot(&self, service: ServiceId, slot: TaskSlot) -> Vec<Arc<Task>> {
        let mut tasks: Vec<_> = self.tables().tasks_of_slot(service, slot).cloned().collect();
        newest_first(&mut tasks);
        tasks
    }

    pub fn node_state(&self, task: &Task) -> TaskNodeState {
        TaskNodeState::of(self.tables(), task)
    }

    pub fn is_alive(&self, task: &Task) -> bool {
        is_alive(self.tables(), task)
    }

    /// Requests that a task stops. A task that is not assigned to a node yet ends immediately.
    pub fn stop(&mut self, task: TaskId) {
        self.want(task, TaskState::Shutdown);
    }

    /// Requests that a task stops and is then deleted.
    pub fn stop_and_delete(&mut self, task: TaskId) {
        self.want(task, TaskState::Remove);
    }

    fn want(&mut self, id: TaskId, desired: TaskState) {
        let now = self.now;
        self.draft.edit_task(id, |task| {
            task.desired = task.desired.max(desired);
            task.is_suspected = false;
            task.start_at = None;
            if task.status.state < TaskState::Assigned {
                mark_ended(task, TaskState::Shutdown, now);
            }
        });
    }

    /// Returns how long an ended task was running, or zero if it never reached the state `Running`. The end is the time
    /// at which the manager received the final state. If the final state was already stored before this pass, the start
    /// is unknown. The result is then the time since the task was created, which is an upper bound.
    pub fn run_time(&self, task: &Task) -> Duration {
        let before = self.draft.before().tasks.get(task.id);
        match before.map(|before| (before.status.state, before.status.applied_at)) {
            Some((TaskState::Running, since)) => task.status.applied_at.since(since),
            Some((state, _)) if !state.is_final() => Duration::ZERO,
            _ => task.status.applied_at.since(task.meta.created_at),
        }
    }

    pub fn wake(&mut self, at: Timestamp, item: WakeTarget) {
        self.wakes.insert((at, item));
    }

    pub fn because(&mut self, service: ServiceId, task: Option<TaskId>, text: impl Into<String>) {
        self.reasons.push(ServiceReason { service, task, text: text.into() });
    }
}

/// Returns `true` if the task has not ended and its node can still report the end.
pub(crate) fn is_alive(tables: &Tables, task: &Task) -> bool {
    !task.status.state.is_final() && TaskNodeState::of(tables, task).can_report() && !task.status.is_impaired
}

/// Sorts the tasks of one slot, newest first.
pub(crate) fn newest_first(tasks: &mut [Arc<Task>]) {
    tasks.sort_by_key(|task| std::cmp::Reverse(age(task)));
}

pub(crate) fn mark_assigned(task: &mut Task, placement: TaskPlacement, now: Timestamp) {
    task.node = Some(placement.node);
    task.granted = placement.granted;
    task.status.state = TaskState::Assigned;
    task.status.message = Box::default();
    task.status.error = TaskError::default();
    task.status.at = now;
    task.status.applied_at = now;
    task.record_milestones();
}

/// Sets the final state of a task, because its worker will not report it.
pub(crate) fn mark_ended(task: &mut Task, state: TaskState, now: Timestamp) {
    task.status.state = state;
    task.status.message = Box::default();
    task.status.at = now;
    task.status.applied_at = now;
    task.status.ready = false;
}

/// Returns a sort key that grows from the oldest to the newest task of a slot. Creation times can be equal while this
/// manager's clock is behind the newest time in the store. In that case, the newer task is the one that should run,
/// that has not ended, or that was written last.
pub(crate) fn age(task: &Task) -> (Timestamp, bool, bool, u64, TaskId) {
    let version = match task.meta.version.0 {
        0 => u64::MAX,
        version => version,
    };
    let wanted = task.should_run();
    (task.meta.created_at, wanted, !task.status.state.is_final(), version, task.id)
}
