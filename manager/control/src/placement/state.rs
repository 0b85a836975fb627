//! State of the placement in addition to the tables: the resource usage per node, and the tasks that wait for a node.
//!
//! Derived from the tables, so a new leader rebuilds it. The `sync_*` functions are idempotent: they update the counts
//! of an object to match the tables, whatever was counted before.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use model::object::group::GroupMember;
use model::object::resources::GenericGrant;
use model::object::{NodeId, Service, ServiceId, Task, TaskId, TaskState};
use model::policy::placement::PlacementStrategy;
use slab::Slab;
use store::Tables;

use super::data::{DataUsers, spec_with_data};
use super::groups::{Failures, GroupKey, NeedsList, ServiceEntry, TaskGroup, TaskQueue};
use super::ids::ById;
use super::index::NodeRankings;
use super::needs::Needs;
use super::nodes::{NodeIndex, NodeTable, NodeTableVersion, NodeTouch, decrement};
use super::packing::{default_strategy, packed_tasks};
use super::preempt::Priorities;
use crate::volumes::importer::is_importer;

/// Node of each task, free resources of each node, and the tasks that wait for a node.
#[derive(Clone, Debug, Default)]
pub struct PlacementState {
    pub(super) nodes: NodeTable,
    pub(super) services: Slab<ServiceEntry>,
    service_numbers: HashMap<ServiceId, usize, ById>,
    pub(super) groups: Slab<TaskGroup>,
    needs: NeedsList,
    /// All tasks that wait for a node or use the resources of a node. The value contains the task's group, and whether
    /// the task waits, should run or should stop.
    tasks: HashMap<TaskId, Counted, ById>,
    grants: HashMap<TaskId, Box<[GenericGrant]>, ById>,
    pub(super) failures: Failures,
    pub(super) data: DataUsers,
    pub(super) rankings: NodeRankings,
    /// The strategy of services without their own.
    pub(super) strategy: PlacementStrategy,
    pub(super) priorities: Priorities,
    /// Keys and indexes of the task groups to check in the next pass. Each group is listed at most once
    /// (`TaskGroup::is_due`). The index of a deleted group can be reused, so the key shows whether an entry still
    /// refers to the same group.
    pub(super) due: Vec<(GroupKey, usize)>,
    pub(super) due_pinned: BTreeSet<TaskId>,
    /// Indexes of the task groups with tasks that wait for a node, by the ID of their task requirements.
    pub(super) waiting: BTreeMap<usize, BTreeSet<usize>>,
    /// Version of the node table at the last check whether waiting tasks fit on changed nodes. The next check only
    /// considers later changes.
    pub(super) checked_nodes: NodeTableVersion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Counted {
    pub group: usize,
    pub part: PlacementPhase,
}

/// Whether a task waits for a node or uses the resources of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlacementPhase {
    /// The task waits for a node.
    Queued,
    /// The task may only run on this node, and is not assigned yet.
    Pinned(NodeIndex),
    /// The task is assigned to this node and should run.
    Wanted(NodeIndex),
    /// The task is assigned to this node and should stop. It uses resources until it has ended.
    Leaving(NodeIndex),
}

impl PlacementState {
    /// Builds the placement state from the tables.
    pub fn new(tables: &Tables) -> Self {
        let strategy = default_strategy(tables.cluster().map(|cluster| &**cluster));
        let mut placement = Self { data: DataUsers::of_services(tables), strategy, ..Self::default() };
        placement.tasks.reserve(tables.tasks.len());
        tables.nodes.iter().for_each(|node| placement.sync_node(tables, node.id));
        // Create the task groups in the order in which their tasks are assigned. A pass then reads the groups in the
        // order in which they are in memory, which is faster.
        let services = tables.services.iter().filter(|service| !service.removed);
        for service in services {
            placement.priorities.sync_service(service.id, Some(service));
            placement.new_group(tables, (service.id, service.current.number), Some(service), &[]);
        }
        tables.tasks.iter().for_each(|task| placement.sync(tables, task));
        placement
    }

    /// Updates the phase and the resource usage of a task to match the tables. This also reverts an assignment to a
    /// node if its proposal failed.
    pub fn sync_task(&mut self, tables: &Tables, task: TaskId) {
        match tables.tasks.get(task) {
            Some(task) => self.sync(tables, task),
            None => self.forget(task),
        }
    }

    pub fn sync_node(&mut self, tables: &Tables, node: NodeId) {
        let found = tables.nodes.get(node);
        if found.is_none() && self.nodes.number(node).is_none() {
            return;
        }
        let index = self.nodes.index_of(node);
        if self.nodes.set(index, found) {
            self.due_pinned.extend(&self.nodes.entry(index).pinned);
        }
        self.nodes.forget_if_idle(index);
    }

    /// Updates the task groups of a service that was created or removed, or whose spec has changed.
    pub fn sync_service(&mut self, tables: &Tables, id: ServiceId) {
        self.data.sync_service(tables, id);
        let lowest = self.priorities.lowest();
        self.priorities.sync_service(id, tables.services.get(id).map(|service| &**service));
        let has_new_victims = self.priorities.lowest() < lowest;
        self.recheck_waiting(|group| group.depends_on_tasks || group.key.0 == id || has_new_victims);
        let Some(entry) = self.service_numbers.get(&id).and_then(|number| self.services.get(*number)) else {
            return;
        };
        let service = tables.services.get(id);
        let mut are_others = false;
        for (spec, number) in entry.groups.clone() {
            let Some(group) = self.groups.get_mut(number) else { continue };
            let needs = service
                .and_then(|service| ranked_needs(tables, self.strategy, service, spec, &group.members));
            group.is_current =
                group.members.is_empty() && service.is_some_and(|service| service.current.number == spec);
            if group.needs.as_deref() != needs.as_ref() {
                are_others = true;
                self.unlink(number);
            }
            self.drop_group_if_idle(number);
        }
        if are_others {
            tables.tasks_of_service(id).for_each(|task| self.sync(tables, task));
        }
    }

    fn sync(&mut self, tables: &Tables, task: &Task) {
        if let (TaskState::Failed | TaskState::Rejected, Some(node)) = (task.status.state, task.node) {
            self.failures.note((task.service, task.spec), node, task.id, task.status.applied_at);
        }
        // Tasks would start without the data of other services, and all of them on the first new node.
        let awaits_restore = tables.is_being_restored() && !is_importer(tables, task.service);
        let Some(part) = self.part_of(task).filter(|_| !awaits_restore) else { return self.forget(task.id) };
        let next = Counted { group: self.group_of(tables, task), part };
        let grants = task.granted.as_deref().unwrap_or_default();
        let before = self.tasks.get(&task.id).copied();
        let is_same =
            before == Some(next) && self.grants.get(&task.id).map_or(&[][..], |grants| grants) == grants;
        if is_same {
            return self.retry_outdated_reason(task, next);
        }
        // Increment the count of the new group before `uncount` decrements the count of the old one. If both are the
        // same group, its count could otherwise reach zero, which deletes the group.
        if let Some(group) = self.groups.get_mut(next.group) {
            group.tasks += 1;
        }
        let left = before.and_then(|_| self.uncount(task.id));
        self.count(task.id, next, task.slot.number(), grants);
        // Delete the entry of an unused node only after the task is counted again, because the task may still be on the
        // same node.
        left.into_iter().for_each(|node| self.nodes.forget_if_idle(node));
    }

    /// Schedules a waiting task for the next pass if its stored error is not the current reason why it waits. This
    /// happens if the proposal with the reason, or with an assignment of the task, has failed.
    fn retry_outdated_reason(&mut self, task: &Task, counted: Counted) {
        let Some(group) = self.groups.get_mut(counted.group) else { return };
        match counted.part {
            PlacementPhase::Queued if group.with_data.is_some() || group.reason != task.status.error => {
                group.queue.push(task.slot.number(), task.id);
                group.mark_due(counted.group, &mut self.due);
            }
            PlacementPhase::Pinned(node) if self.pinned_reason(counted.group, node) != task.status.error => {
                self.due_pinned.insert(task.id);
            }
            PlacementPhase::Queued
            | PlacementPhase::Pinned(_)
            | PlacementPhase::Wanted(_)
            | PlacementPhase::Leaving(_) => {}
        }
    }

    fn part_of(&mut self, task: &Task) -> Option<PlacementPhase> {
        let wanted = task.should_run() && !task.is_being_replaced;
        match task.node {
            Some(node) if task.is_on_node() => {
                let node = self.nodes.index_of(node);
                Some(if wanted { PlacementPhase::Wanted(node) } else { PlacementPhase::Leaving(node) })
            }
            _ if task.main_task().is_some() => None, // gets the node of its main task
            Some(node) if wanted && task.status.state == TaskState::Pending => {
                Some(PlacementPhase::Pinned(self.nodes.index_of(node)))
            }
            None if wanted && task.status.state == TaskState::Pending => Some(PlacementPhase::Queued),
            Some(_) | None => None,
        }
    }

    /// Adds a task to the queue of its group, or to its node, depending on its phase. `TaskGroup::tasks` must already
    /// include the task.
    fn count(&mut self, task: TaskId, counted: Counted, slot: u64, grants: &[GenericGrant]) {
        self.tasks.insert(task, counted);
        if !grants.is_empty() {
            self.grants.insert(task, grants.into());
        }
        let Some(group) = self.groups.get_mut(counted.group) else { return };
        match counted.part {
            PlacementPhase::Queued => {
                group.queue.push(slot, task);
                group.mark_due(counted.group, &mut self.due);
            }
            PlacementPhase::Pinned(node) => {
                self.nodes.entry_mut(node).pinned.insert(task);
                self.due_pinned.insert(task);
            }
            PlacementPhase::Wanted(node) | PlacementPhase::Leaving(node) => {
                let is_wanted = counted.part == PlacementPhase::Wanted(node);
                let entry = self.nodes.entry_mut(node);
                if let Some(spec) = &group.with_data {
                    self.data.add(task, entry.id, group.key.0, spec, slot);
                    for (member, spec) in &group.members_with_data {
                        self.data.add(task, entry.id, *member, spec, slot);
                    }
                }
                entry.load.add(group.needs.as_deref(), grants, is_wanted);
                if let Some(service) = self.services.get_mut(group.service) {
                    let counts = if is_wanted { &mut service.counts } else { &mut service.leaving };
                    *counts.entry(node).or_default() += 1;
                }
                self.nodes.touch(NodeTouch { node, properties_changed: false });
            }
        }
    }

    fn forget(&mut self, task: TaskId) {
        if let Some(node) = self.uncount(task) {
            self.nodes.forget_if_idle(node);
        }
    }

    /// No longer counts a task in its group and on its node. Returns the node, if the task has one, because the node's
    /// entry may have become unused.
    fn uncount(&mut self, task: TaskId) -> Option<NodeIndex> {
        let counted = self.tasks.remove(&task)?;
        let grants = self.grants.remove(&task).unwrap_or_default();
        self.data.remove(task);
        let group = self.groups.get_mut(counted.group)?;
        group.tasks -= 1;
        match counted.part {
            PlacementPhase::Queued => group.queue.is_untidy = true,
            PlacementPhase::Pinned(node) => {
                self.nodes.entry_mut(node).pinned.remove(&task);
            }
            PlacementPhase::Wanted(node) | PlacementPhase::Leaving(node) => {
                let is_wanted = counted.part == PlacementPhase::Wanted(node);
                let entry = self.nodes.entry_mut(node);
                entry.load.remove(group.needs.as_deref(), &grants, is_wanted);
                self.due_pinned.extend(&entry.pinned);
                self.nodes.touch(NodeTouch { node, properties_changed: false });
                if is_wanted {
                    let service = group.service;
                    self.uncount_of_service(service, node);
                } else if let Some(service) = self.services.get_mut(group.service) {
                    decrement(&mut service.leaving, &node);
                }
            }
        }
        self.drop_group_if_idle(counted.group);
        match counted.part {
            PlacementPhase::Pinned(node) | PlacementPhase::Wanted(node) | PlacementPhase::Leaving(node) => {
                Some(node)
            }
            PlacementPhase::Queued => None,
        }
    }

    fn uncount_of_service(&mut self, service: usize, node: NodeIndex) {
        let Some(entry) = self.services.get_mut(service) else { return };
        decrement(&mut entry.counts, &node);
        // If the service limits its tasks per node, another task may now fit on this node. The load of the node does
        // not show this, so check the waiting groups of the service.
        for (_, number) in &entry.groups {
            let Some(group) = self.groups.get_mut(*number) else { continue };
            let is_limited = group.needs.as_ref().is_some_and(|needs| needs.replicas_max_per_node > 0);
            if is_limited && !group.queue.waiting.is_empty() {
                group.mark_due(*number, &mut self.due);
            }
        }
    }

    /// Counts a waiting task as assigned to a node. Returns the generic resources that the task gets there.
    pub(super) fn claim(
        &mut self,
        (task, slot): (TaskId, u64),
        number: usize,
        node: NodeIndex,
    ) -> Option<Box<[GenericGrant]>> {
        let group = self.groups.get(number)?;
        let grants = group.needs.as_ref().and_then(|needs| self.nodes.entry(node).grants(needs));
        self.nodes.entry_mut(node).pinned.remove(&task);
        let counted = Counted { group: number, part: PlacementPhase::Wanted(node) };
        self.count(task, counted, slot, grants.as_deref().unwrap_or_default());
        grants
    }

    /// Reverts `claim` for a task that is still in the queue of its group.
    pub(super) fn unclaim(&mut self, task: TaskId) {
        let Some(Counted { group, .. }) = self.tasks.get(&task).copied() else { return };
        self.groups[group].tasks += 1;
        self.uncount(task);
        self.tasks.insert(task, Counted { group, part: PlacementPhase::Queued });
    }

    pub(super) fn counted_needs(&self, task: TaskId) -> Option<&Needs> {
        self.groups.get(self.tasks.get(&task)?.group)?.needs.as_deref()
    }

    /// Returns the group of a task that waits for any node.
    pub(super) fn queue_of(&self, task: TaskId) -> Option<usize> {
        self.tasks
            .get(&task)
            .filter(|counted| counted.part == PlacementPhase::Queued)
            .map(|counted| counted.group)
    }

    /// Returns the group and the node of a task that waits for one specific node.
    pub(super) fn pinned(&self, task: TaskId) -> Option<(usize, NodeIndex)> {
        match self.tasks.get(&task)? {
            Counted { group, part: PlacementPhase::Pinned(node) } => Some((*group, *node)),
            Counted {
                part: PlacementPhase::Queued | PlacementPhase::Wanted(_) | PlacementPhase::Leaving(_),
                ..
            } => None,
        }
    }

    /// Returns the number of tasks of a service that are assigned to a node and are not about to stop.
    pub(super) fn tasks_of_service(&self, service: usize, node: NodeIndex) -> u32 {
        self.services.get(service).and_then(|service| service.counts.get(&node)).copied().unwrap_or_default()
    }

    pub(super) fn service_number(&self, id: ServiceId) -> Option<usize> {
        self.service_numbers.get(&id).copied()
    }

    /// Returns the index of the task group of a task. Creates the group if necessary.
    fn group_of(&mut self, tables: &Tables, task: &Task) -> usize {
        let entry = self.service_numbers.get(&task.service).and_then(|number| self.services.get(*number));
        let matches = |(spec, group): &&(u64, usize)| {
            *spec == task.spec && *self.groups[*group].members == *task.members()
        };
        if let Some((_, group)) = entry.and_then(|entry| entry.groups.iter().find(matches)) {
            return *group;
        }
        let service = tables.services.get(task.service).map(|service| &**service);
        self.new_group(tables, (task.service, task.spec), service, task.members())
    }

    fn new_group(
        &mut self,
        tables: &Tables,
        (id, spec): GroupKey,
        service: Option<&Service>,
        members: &[GroupMember],
    ) -> usize {
        let services = &mut self.services;
        let number =
            *self.service_numbers.entry(id).or_insert_with(|| services.insert(ServiceEntry::new(id)));
        let known = service.and_then(|service| service.spec_at(spec));
        let members_with_data: Box<[_]> = tables
            .member_specs(members)
            .filter_map(|(member, spec)| Some((member.id, spec_with_data(spec)?)))
            .collect();
        let with_data =
            if members_with_data.is_empty() { known.and_then(spec_with_data) } else { known.cloned() };
        let needs = service.and_then(|service| ranked_needs(tables, self.strategy, service, spec, members));
        let group = self.groups.insert(TaskGroup {
            service: number,
            key: (id, spec),
            needs: needs.map(|needs| self.needs.add(needs)),
            with_data,
            members: members.into(),
            members_with_data,
            is_current: members.is_empty() && service.is_some_and(|service| service.current.number == spec),
            tasks: 0,
            is_due: false,
            depends_on_tasks: false,
            queue: TaskQueue::default(),
            reason: Default::default(),
        });
        if let Some(entry) = self.services.get_mut(number) {
            entry.groups.reserve_exact(1);
            entry.groups.push((spec, group));
            entry.groups_alive += 1;
        }
        group
    }

    /// Detaches a group whose requirements are outdated, for example because its spec was deleted. A new group replaces
    /// it, and the tasks move there one by one.
    fn unlink(&mut self, number: usize) {
        let Some(group) = self.groups.get_mut(number) else { return };
        group.is_current = false;
        if let Some(entry) = self.services.get_mut(group.service) {
            entry.groups.retain(|(_, other)| *other != number);
        }
    }

    fn drop_group_if_idle(&mut self, number: usize) {
        if self.groups.get(number).is_none_or(|group| group.tasks > 0 || group.is_current) {
            return;
        }
        let Some(group) = self.groups.try_remove(number) else { return };
        if let Some(needs) = group.needs {
            self.rankings.forget(needs.number, Some(group.service));
            if self.needs.remove(needs.number) {
                self.rankings.forget(needs.number, None);
            }
            self.remove_waiting_group(needs.number, number);
        }
        let Some(entry) = self.services.get_mut(group.service) else { return };
        entry.groups.retain(|(_, other)| *other != number);
        entry.groups_alive -= 1;
        if entry.groups_alive == 0 {
            self.service_numbers.remove(&entry.id);
            self.services.remove(group.service);
        }
    }

    /// Checks the waiting tasks with local data again in the next pass, because another node may have their data now.
    pub fn recheck_data(&mut self) {
        self.data.has_released = false;
        self.recheck_waiting(|group| group.with_data.is_some());
    }

    pub(super) fn recheck_waiting(&mut self, is_affected: impl Fn(&TaskGroup) -> bool) {
        for number in self.waiting.values().flatten() {
            let Some(group) = self.groups.get_mut(*number).filter(|group| is_affected(group)) else {
                continue;
            };
            group.mark_due(*number, &mut self.due);
        }
    }

    pub(super) fn remove_waiting_group(&mut self, needs: usize, group: usize) {
        if let Some(groups) = self.waiting.get_mut(&needs) {
            groups.remove(&group);
            if groups.is_empty() {
                self.waiting.remove(&needs);
            }
        }
    }
}

/// Returns the needs by which nodes are ranked for tasks with the spec `number`, or `None` if this spec was deleted.
fn ranked_needs(
    tables: &Tables,
    default: PlacementStrategy,
    service: &Service,
    number: u64,
    members: &[GroupMember],
) -> Option<Needs> {
    let mut needs = Needs::with_members(tables, service.spec_at(number)?, members);
    needs.packed_tasks = packed_tasks(default, service, &needs);
    Some(needs)
}
