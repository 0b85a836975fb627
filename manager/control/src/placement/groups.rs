//! Tasks grouped by service and spec version, with the queues of tasks that wait for a node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::group::GroupMember;
use model::object::task_error::TaskError;
use model::object::{NodeId, ServiceId, ServiceSpec, TaskId};
use model::time::Timestamp;
use slab::Slab;

use super::needs::Needs;
use super::nodes::NodeIndex;

/// How long the scheduler remembers that a task has failed on a node. In this time, it prefers other nodes for tasks
/// with the same service and spec.
const PLACING_FAILURE_TIME: Duration = Duration::from_secs(5 * 60);

/// Placement data of one service.
#[derive(Clone, Debug)]
pub struct ServiceEntry {
    pub id: ServiceId,
    /// Number of tasks of this service that are assigned to each node and are not about to stop.
    pub counts: BTreeMap<NodeIndex, u32>,
    /// Like `counts`, for the tasks that are about to stop.
    pub leaving: BTreeMap<NodeIndex, u32>,
    /// Spec version and index of each task group of this service. A list is sufficient, because there are only a few.
    pub groups: Vec<(u64, usize)>,
    /// Number of existing groups of this service, including detached groups whose requirements were outdated.
    pub groups_alive: u32,
}

impl ServiceEntry {
    pub fn new(id: ServiceId) -> Self {
        Self { id, counts: BTreeMap::new(), leaving: BTreeMap::new(), groups: Vec::new(), groups_alive: 0 }
    }
}

/// The tasks of one service and spec version, with the same members. The placement treats all of them the same.
#[derive(Clone, Debug)]
pub struct TaskGroup {
    pub service: usize,
    pub key: GroupKey,
    /// Requirements of the tasks. `None` if the tables do not contain the service or its spec: these tasks cannot be
    /// placed.
    pub needs: Option<SharedNeeds>,
    /// Spec of the tasks, if they or their members store data. Each slot may then only run where its data is.
    pub with_data: Option<Arc<ServiceSpec>>,
    pub members: Box<[GroupMember]>,
    pub members_with_data: Box<[(ServiceId, Arc<ServiceSpec>)]>,
    /// The group belongs to the current spec of the service. It is kept even without tasks, because new tasks will join
    /// it.
    pub is_current: bool,
    /// Number of tasks in this group, both waiting and assigned.
    pub tasks: u32,
    /// The group is in the list of groups to check in the next pass.
    pub is_due: bool,
    /// The waiting tasks depend on where other tasks run, so they are checked again after every change.
    pub depends_on_tasks: bool,
    pub queue: TaskQueue,
    /// Why the tasks in the queue wait, as last reported.
    pub reason: TaskError,
}

impl TaskGroup {
    /// Schedules the task group for the next pass. `number` is the index of this group.
    pub fn mark_due(&mut self, number: usize, due: &mut Vec<(GroupKey, usize)>) {
        if !std::mem::replace(&mut self.is_due, true) {
            due.push((self.key, number));
        }
    }
}

/// Task requirements that several task groups share. Their ID stays valid while a group uses them.
#[derive(Clone, Debug)]
pub struct SharedNeeds {
    pub number: usize,
    needs: Arc<Needs>,
}

impl std::ops::Deref for SharedNeeds {
    type Target = Needs;

    fn deref(&self) -> &Needs {
        &self.needs
    }
}

/// Service and spec version of a group. Groups are placed in the order of their keys.
pub type GroupKey = (ServiceId, u64);

/// Tasks of a group that wait for a node, sorted by slot.
#[derive(Clone, Debug, Default)]
pub struct TaskQueue {
    pub waiting: Vec<QueuedTask>,
    /// The queue may be unsorted, or contain duplicates or tasks that no longer wait.
    pub is_untidy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuedTask {
    pub slot: u64,
    pub task: TaskId,
    /// An earlier pass has already returned the reason why this task waits.
    pub reason_reported: bool,
}

impl TaskQueue {
    pub fn push(&mut self, slot: u64, task: TaskId) {
        let next = QueuedTask { slot, task, reason_reported: false };
        self.is_untidy |= self.waiting.last().is_some_and(|last| *last >= next);
        if self.waiting.capacity() == 0 {
            self.waiting.reserve_exact(1); // many groups have a single task
        }
        self.waiting.push(next);
    }

    /// Sorts the queue, and removes duplicates and tasks that no longer wait.
    pub fn tidy(&mut self, waits: impl Fn(TaskId) -> bool) {
        if std::mem::replace(&mut self.is_untidy, false) {
            // If a task is listed twice, keep the entry whose reason was not reported yet, so that the reason is
            // reported. This entry is sorted first.
            self.waiting.sort_unstable();
            self.waiting.dedup_by_key(|waiting| (waiting.slot, waiting.task));
            self.waiting.retain(|waiting| waits(waiting.task));
        }
    }
}

/// All task requirements in use. Equal requirements share one ID.
#[derive(Clone, Debug, Default)]
pub struct NeedsList {
    numbers: BTreeMap<Arc<Needs>, usize>,
    /// Task requirements, each with the number of task groups that use them.
    entries: Slab<(Arc<Needs>, u32)>,
}

impl NeedsList {
    pub fn add(&mut self, needs: Needs) -> SharedNeeds {
        if let Some((known, number)) = self.numbers.get_key_value(&needs) {
            if let Some((_, users)) = self.entries.get_mut(*number) {
                *users += 1;
            }
            return SharedNeeds { number: *number, needs: known.clone() };
        }
        let needs = Arc::new(needs);
        let number = self.entries.insert((needs.clone(), 1));
        self.numbers.insert(needs.clone(), number);
        SharedNeeds { number, needs }
    }

    /// Decrements the number of groups that use the requirements with the ID `number`. Deletes the requirements and
    /// returns `true` if no group uses them any longer.
    pub fn remove(&mut self, number: usize) -> bool {
        let Some((needs, users)) = self.entries.get_mut(number) else { return false };
        *users -= 1;
        if *users > 0 {
            return false;
        }
        self.numbers.remove(needs);
        self.entries.remove(number);
        true
    }
}

/// Recently failed tasks, by service and spec version. Failures are recorded when the state of a task changes, and are
/// kept when the task is deleted.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    by_group: BTreeMap<GroupKey, BTreeMap<NodeId, BTreeMap<TaskId, Timestamp>>>,
    swept_at: Timestamp,
}

impl Failures {
    pub fn note(&mut self, group: GroupKey, node: NodeId, task: TaskId, at: Timestamp) {
        self.by_group.entry(group).or_default().entry(node).or_default().insert(task, at);
    }

    /// Deletes all failures that are older than `PLACING_FAILURE_TIME`. Does nothing if this time has not passed since
    /// the last deletion, because each deletion checks all groups.
    pub fn sweep(&mut self, now: Timestamp) {
        let period = PLACING_FAILURE_TIME;
        if now.since(self.swept_at) < period && self.swept_at <= now {
            return;
        }
        self.swept_at = now;
        self.by_group.retain(|_, nodes| {
            nodes.retain(|_, tasks| {
                tasks.retain(|_, at| now.since(*at) < period);
                !tasks.is_empty()
            });
            !nodes.is_empty()
        });
    }

    /// Returns how many tasks of the group have failed on each node within `PLACING_FAILURE_TIME`.
    pub fn recent(&self, group: GroupKey, now: Timestamp) -> impl Iterator<Item = (NodeId, usize)> {
        let period = PLACING_FAILURE_TIME;
        let nodes = self.by_group.get(&group).into_iter().flatten();
        nodes.map(move |(node, tasks)| (*node, tasks.values().filter(|at| now.since(**at) < period).count()))
    }
}
