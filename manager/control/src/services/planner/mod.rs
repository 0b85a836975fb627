//! Derived state of the leader's planner: which objects to check, when, and in which order.
//!
//! Pure. A new leader rebuilds this state from the tables and makes the same decisions. A pass checks only what has
//! changed: a slot whose task ended, a node, a service. A pass without changes costs nothing.
//!
//! Not here: the decisions themselves. Each kind of decision has its own file.

mod attachment;
mod changes;
mod dirty;
mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{NodeId, ServiceId, Task, TaskId, TaskSlot};
use model::time::Timestamp;
use model::wire::assignment::TaskReport;
use store::{ProposedChange, Tables};

use self::dirty::DirtyObjects;
use self::reports::PendingReports;
use super::data::{locations, newer_copies, stop_for_job};
use super::modes::{self, ModeProgress};
use super::pass::context::ServiceContext;
use super::pass::{Ctx, PlanningPass, ServiceReason, WakeTarget};
use super::progress::slots::{self, PendingMoves, ReplacementProgress, SlotProgress, slot_progress};
use super::replace::{canary, misplaced, reap, restart};
use super::rollback::failed_deployment;
use super::spec::phase::ServicePhase;
use super::start::allocate::{self, AddressAllocator};
use super::start::{group, overlap, start_order};
use super::update::{evict, rebalance, rolling};
use crate::placement::{self, PlacementState};

/// Maximum number of rounds in one scheduling decision. A change in one round can require checks of other objects in
/// the next round. After the last round, such checks wait for the next decision.
const DECIDE_ROUNDS_MAX: usize = 8;

/// Result of a planning pass: the proposals to write (one inner list each), and explanations for the log.
#[derive(Debug, Default)]
pub struct Decision {
    pub proposals: Vec<Vec<ProposedChange>>,
    pub reasons: Vec<ServiceReason>,
}

pub struct Planner {
    dirty: DirtyObjects,
    later: BTreeSet<(Timestamp, WakeTarget)>,
    reports: PendingReports,
    placement: PlacementState,
    addresses: AddressAllocator,
    /// Progress of each service that has an update, rollback, drain or rebalance in progress.
    replacements: BTreeMap<ServiceId, ReplacementProgress>,
    /// Progress of each service whose mode starts its tasks step by step, such as a replicated job.
    mode_progress: BTreeMap<ServiceId, Box<dyn ModeProgress>>,
    pending_moves: PendingMoves,
    /// Services with a rebalance in progress. The value is the number of the user's request
    /// (`Service::rebalance_requests`) that is complete afterwards.
    rebalancing: BTreeMap<ServiceId, u64>,
    /// Services whose tasks had to leave a node that has returned since. They are rebalanced as soon as no update is in
    /// progress.
    rebalance_soon: BTreeSet<ServiceId>,
    /// Global services and global jobs. Each changed node can affect all of them.
    globals: BTreeSet<ServiceId>,
    /// Services with the label `swarm.order=slots` or with a rollout, and scheduled jobs. Each changed task can affect
    /// all slots of its service.
    with_dependent_slots: BTreeSet<ServiceId>,
    /// Services that wait for a free port, or for another service (the value, if it exists).
    waiting: BTreeMap<ServiceId, Option<ServiceId>>,
    /// The move of a volume waits for tasks to stop.
    has_stopping_moves: bool,
}

impl Planner {
    /// Creates the planner for a new leader. Its first pass checks every service and node.
    pub fn new(tables: &Tables) -> Self {
        let mut planner = Self {
            dirty: DirtyObjects::default(),
            later: BTreeSet::new(),
            reports: PendingReports::default(),
            placement: PlacementState::new(tables),
            addresses: AddressAllocator::new(tables),
            replacements: BTreeMap::new(),
            mode_progress: BTreeMap::new(),
            pending_moves: PendingMoves::default(),
            rebalancing: BTreeMap::new(),
            rebalance_soon: BTreeSet::new(),
            globals: BTreeSet::new(),
            with_dependent_slots: BTreeSet::new(),
            waiting: BTreeMap::new(),
            has_stopping_moves: false,
        };
        planner.check_all();
        planner
    }

    /// Makes the next pass check every service and node.
    pub fn check_all(&mut self) {
        self.dirty.all = true;
        self.dirty.copies = true;
    }

    /// Rebuilds the derived state from `tables`, because the change feed has dropped changes that the planner did not
    /// see.
    pub fn rebuild(&mut self, tables: &Tables) {
        let mut reports = std::mem::take(&mut self.reports);
        reports.retry_all();
        let mut rebalance_soon = std::mem::take(&mut self.rebalance_soon);
        rebalance_soon.retain(|service| tables.services.get(*service).is_some());
        *self = Self { reports, rebalance_soon, ..Self::new(tables) };
    }

    /// Accepts a worker's report about one of its tasks. The next pass writes it to the store.
    pub fn report(&mut self, node: NodeId, report: TaskReport) {
        self.reports.receive(node, report);
    }

    /// Returns the time at which the next pass is due, or time zero if objects are already marked. Returns `None` if
    /// only an event can cause the next pass.
    pub fn next_at(&self) -> Option<Timestamp> {
        if !self.is_quiet() {
            return Some(Timestamp::default());
        }
        self.later.first().map(|(at, _)| *at)
    }

    pub fn decide(&mut self, tables: &Tables, ctx: &mut Ctx<'_>) -> Decision {
        // If this manager's clock is behind the newest time in the store, use the store's time. Otherwise, delays that
        // are measured from a stored time would take too long.
        let now = ctx.now.max(tables.newest);
        while let Some((at, item)) = self.later.first().copied()
            && at <= now
        {
            self.later.pop_first();
            self.dirty.item(item);
        }
        if self.is_quiet() {
            return Decision::default();
        }
        if std::mem::take(&mut self.dirty.all) {
            self.dirty.services.extend(tables.services.iter().map(|service| service.id));
            self.dirty.nodes.extend(tables.nodes.iter().map(|node| node.id));
            // Check the nodes of attachments, too. A removed node is no longer in `tables.nodes`, but its attachments
            // still have to be removed.
            self.dirty.nodes.extend(tables.attachments.iter().map(|attachment| attachment.node));
        }
        self.dirty.include_groups(tables);
        self.update_placement_state(tables);
        let mut pass = PlanningPass::new(tables, now, ctx.random);
        let is_followed =
            |service| self.replacements.contains_key(&service) || self.mode_progress.contains_key(&service);
        let reported = self.reports.write(&mut pass, is_followed);
        self.dirty.slots.extend(reported);
        let all_copies = std::mem::take(&mut self.dirty.copies);
        locations::record(&mut pass, all_copies);
        newer_copies::check_nodes(&mut pass, &self.dirty.nodes);
        newer_copies::confirm_copies(&mut pass, all_copies || self.dirty.placement.copies);
        if all_copies {
            misplaced::replace_misplaced_tasks(&mut pass, &mut self.dirty.slots);
        }
        if all_copies || self.has_stopping_moves {
            self.has_stopping_moves = stop_for_job::stop_tasks(&mut pass, &mut self.dirty.slots);
        }
        pass.limit(ctx.tasks_max);
        for _ in 0..DECIDE_ROUNDS_MAX {
            self.check_marked_objects(&mut pass);
            if !self.dirty.has_objects_to_check() || pass.is_full() {
                break;
            }
        }
        self.assign_addresses(&mut pass);
        self.place(&mut pass);
        self.later.extend(std::mem::take(&mut pass.wakes));
        Decision { reasons: std::mem::take(&mut pass.reasons), proposals: pass.draft.finish() }
    }

    /// Returns the tasks and services for which the planner keeps state. Simulations use this method to detect memory
    /// leaks: when no replacement is in progress, all returned objects must exist in the tables.
    pub fn known(&self) -> (BTreeSet<TaskId>, BTreeSet<ServiceId>) {
        let marked = self.pending_moves.unsuitable_node.iter().chain(&self.pending_moves.rebalance).copied();
        let services =
            self.replacements.keys().chain(self.mode_progress.keys()).chain(self.rebalancing.keys());
        let services = services.chain(&self.rebalance_soon).chain(&self.globals).chain(self.waiting.keys());
        let services = services.chain(&self.with_dependent_slots);
        (self.reports.tasks().chain(marked).collect(), services.copied().collect())
    }

    fn is_quiet(&self) -> bool {
        self.dirty.is_empty() && self.reports.is_empty() && self.addresses.is_quiet()
    }

    /// Checks the marked objects once, until the pass is full: nodes first, unfinished services last.
    fn check_marked_objects(&mut self, pass: &mut PlanningPass) {
        while let Some(node) = next(pass, &mut self.dirty.nodes) {
            self.check_node(pass, node);
        }
        while let Some(service) = next(pass, &mut self.dirty.services) {
            pass.with_service_limit(|pass| self.check_service(pass, service));
        }
        let mut context: Option<ServiceContext> = None;
        while let Some((service, slot)) = next(pass, &mut self.dirty.slots) {
            if context.as_ref().is_none_or(|context| context.service.id != service) {
                context = pass.tables().services.get(service).cloned().map(ServiceContext::new);
            }
            if let Some(context) = &mut context {
                self.check_slot(pass, context, slot);
            }
        }
        while let Some(service) = next(pass, &mut self.dirty.progress) {
            self.advance(pass, service);
        }
        while let Some(service) = next(pass, &mut self.dirty.unfinished) {
            self.check_service(pass, service);
        }
        self.dirty.services.append(&mut pass.whole_services);
        self.dirty.unfinished.append(&mut pass.unfinished);
    }

    fn check_node(&mut self, pass: &mut PlanningPass, node: NodeId) {
        attachment::check_node(pass, node);
        let returned = self.dirty.returned.remove(&node);
        let concerned = evict::node(pass, node, returned, &mut self.pending_moves);
        if returned {
            self.rebalance_soon.extend(&concerned.services);
        }
        self.dirty.slots.extend(concerned.slots);
        self.dirty.services.extend(concerned.services);
        self.dirty.slots.extend(self.globals.iter().map(|service| (*service, TaskSlot::Node(node))));
        // The changed node can block or unblock a replacement in progress, so check the slots of its tasks again.
        let followed =
            pass.tables().tasks_on_node(node).filter(|task| self.replacements.contains_key(&task.service));
        self.dirty.slots.extend(followed.map(|task| (task.service, task.slot)));
        let services = pass.tables().tasks_on_node(node).map(|task| task.service);
        self.dirty.services.extend(services.filter(|service| self.with_dependent_slots.contains(service)));
    }

    fn check_slot(&mut self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
        let service = context.service.id;
        modes::check_slot(pass, context, slot);
        if let Some(progress) = self.mode_progress.get_mut(&service) {
            progress.sync(pass, context, slot);
            self.dirty.progress.insert(service);
        }
        if let Some(replacement) = self.replacements.get_mut(&service) {
            replacement.put(slot, slot_progress(pass, context, slot, &self.pending_moves));
            self.dirty.progress.insert(service);
        } else if let TaskSlot::Node(_) = slot
            && !context.mode().runs_to_completion()
        {
            // A node that was paused during an update still has an outdated task. If it accepts tasks again, check the
            // whole service, so that this task is replaced now.
            let class = slot_progress(pass, context, slot, &self.pending_moves);
            if matches!(class, Some(SlotProgress::Outdated { .. })) {
                pass.whole_services.insert(service);
            }
        }
    }

    fn check_service(&mut self, pass: &mut PlanningPass, id: ServiceId) {
        self.dirty.unfinished.remove(&id);
        self.replacements.remove(&id);
        self.mode_progress.remove(&id);
        self.waiting.remove(&id);
        self.with_dependent_slots.remove(&id);
        let Some(service) = pass.tables().services.get(id).cloned() else {
            self.globals.remove(&id);
            return;
        };
        let mut context = ServiceContext::new(service);
        if context.phase() == ServicePhase::Removed {
            self.globals.remove(&id);
            return remove(pass, &mut context);
        }
        self.enter_phase(pass, &mut context);
        group::forget_removed_members(pass, &context);
        if context.mode().has_slot_per_node() {
            self.globals.insert(id)
        } else {
            self.globals.remove(&id)
        };
        let service = &context.service;
        if context.slot_order().is_some() || service.schedule.is_some() || service.rollout.is_some() {
            self.with_dependent_slots.insert(id);
        }
        if !allocate::ports(pass, &mut context) {
            self.waiting.entry(id).or_default();
        }
        self.addresses.virtual_ips(pass, &mut context);
        if let Some(progress) = modes::rules(context.mode()).reconcile(pass, &mut context) {
            self.mode_progress.insert(id, progress);
            self.dirty.progress.insert(id);
        }
        if pass.unfinished.contains(&id) {
            return; // the replacement progress is only known when every slot has a task
        }
        match context.phase() {
            _ if context.mode().runs_to_completion() => {} // a job starts a new run instead of an update
            ServicePhase::Canary { .. } => {
                canary::advance(pass, &mut context);
                self.track_replacement(pass, &mut context);
            }
            ServicePhase::Waiting
            | ServicePhase::Steady
            | ServicePhase::Rolling
            | ServicePhase::RollingBack
            | ServicePhase::Paused => self.track_replacement(pass, &mut context),
            ServicePhase::Removed => {}
        }
        reap::specs(pass, &mut context);
    }

    /// Changes the phase of a service after a change of its spec or of another service, before any task changes.
    fn enter_phase(&mut self, pass: &mut PlanningPass, context: &mut ServiceContext) {
        modes::follow_policy(pass, context);
        failed_deployment::stop_waiting_attempts(pass, context);
        if let Some(unmet) = start_order::check(pass, context) {
            self.waiting.insert(context.service.id, unmet.service);
        }
        canary::prepare(pass, context);
    }

    /// Starts to track the replacement progress of a service if a replacement is pending or in progress.
    fn track_replacement(&mut self, pass: &mut PlanningPass, context: &mut ServiceContext) {
        let id = context.service.id;
        self.start_rebalance(pass, context);
        let follows = context.phase().is_updating() || self.rebalancing.contains_key(&id);
        if !follows && !slots::may_need_replacement(pass, context, &self.pending_moves) {
            return;
        }
        let mut replacement = ReplacementProgress::default();
        let wakes = std::mem::take(&mut pass.wakes);
        for slot in modes::slots(pass, context) {
            let class = slot_progress(pass, context, slot, &self.pending_moves);
            replacement.put(slot, class);
        }
        let replaces = !replacement.outdated.is_empty()
            || !replacement.misplaced.is_empty()
            || !replacement.with_predecessor.is_empty();
        if replaces || follows {
            pass.wakes.extend(wakes);
            self.replacements.insert(id, replacement);
            self.dirty.progress.insert(id);
        } else {
            pass.wakes = wakes; // discard wake-ups for slots that are not tracked
        }
    }

    /// Selects the tasks that a rebalance moves, if `service rebalance` requested it or a node has returned. Does
    /// nothing while an update is in progress: the rebalance starts after the update.
    fn start_rebalance(&mut self, pass: &mut PlanningPass, context: &ServiceContext) {
        let id = context.service.id;
        let request = context.service.rebalance_requests;
        let is_requested =
            request != context.service.rebalance_completed && self.rebalancing.get(&id) != Some(&request);
        if !context.mode().moves_tasks() || context.phase().is_updating() {
            return;
        }
        let has_returned_node = self.rebalance_soon.remove(&id) && overlap::may_move_back(pass, context);
        if is_requested || has_returned_node {
            self.update_placement_from_draft(pass);
            // Do not rebalance services with local data, because their tasks must stay on the nodes that store it.
            if !placement::has_data(pass.tables(), &context.service) {
                self.pending_moves.rebalance.extend(rebalance::crowded(pass, context, &self.placement));
            }
            self.rebalancing.insert(id, request);
        }
    }

    /// Continues the update, the task moves or the job of one service.
    fn advance(&mut self, pass: &mut PlanningPass, id: ServiceId) {
        let Some(service) = pass.tables().services.get(id).cloned() else { return };
        let mut context = ServiceContext::new(service);
        if let Some(progress) = self.mode_progress.get_mut(&id) {
            progress.advance(pass, &context);
        }
        let Some(mut replacement) = self.replacements.remove(&id) else { return };
        rolling::advance(pass, &mut context, &mut replacement, &self.pending_moves);
        if replacement.is_idle()
            && let Some(request) = self.rebalancing.remove(&id)
        {
            context.edit(pass, |service| service.rebalance_completed = request);
        }
        if context.phase().is_updating() || !replacement.is_idle() || self.rebalancing.contains_key(&id) {
            self.replacements.insert(id, replacement);
        }
    }

    fn assign_addresses(&mut self, pass: &mut PlanningPass) {
        for task in self.addresses.assign_addresses(pass) {
            self.recheck_blocked_slot(pass, task);
        }
    }

    /// If an update, drain or rebalance of the service is in progress, makes the next pass check the slot of a task
    /// that waits for a node or an address. A drain or rebalance then continues with other slots instead of waiting for
    /// this task.
    fn recheck_blocked_slot(&mut self, pass: &PlanningPass, task: TaskId) {
        let Some(task) = pass.tables().tasks.get(task) else { return };
        if self.replacements.contains_key(&task.service) {
            self.dirty.slots.insert((task.service, task.slot));
        }
    }

    fn place(&mut self, pass: &mut PlanningPass) {
        self.update_placement_from_draft(pass);
        let placed = placement::place(pass.tables(), &mut self.placement, pass.now);
        let now = pass.now;
        for assigned in placed.assigned {
            pass.draft.edit_task(assigned.task, |task| super::pass::mark_assigned(task, assigned, now));
        }
        for (task, reason) in placed.waiting {
            pass.draft.edit_task(task, |task| task.status.error = reason);
            self.recheck_blocked_slot(pass, task);
        }
        // `place` has already counted the resources of the tasks that it assigned. Discard the list of edited tasks, so
        // that they are not counted again.
        pass.draft.take_unsynced();
        for (victim, reason) in placed.preempted {
            restart::preempt(pass, victim, reason);
        }
    }

    /// Updates the resource usage per node with the tasks that have changed in the draft.
    fn update_placement_from_draft(&mut self, pass: &mut PlanningPass) {
        for task in pass.draft.take_unsynced() {
            self.placement.sync_task(pass.tables(), task);
        }
    }

    fn update_placement_state(&mut self, tables: &Tables) {
        let dirty = std::mem::take(&mut self.dirty.placement);
        if dirty.needs_rebuild {
            self.placement = PlacementState::new(tables);
            return;
        }
        if dirty.copies {
            self.placement.recheck_data();
        }
        dirty.services.into_iter().for_each(|service| self.placement.sync_service(tables, service));
        dirty.nodes.into_iter().for_each(|node| self.placement.sync_node(tables, node));
        dirty.tasks.into_iter().for_each(|task| self.placement.sync_task(tables, task));
    }
}

/// Removes the next marked object from `dirty` and returns it. Returns `None` if `dirty` is empty or the pass is full.
fn next<T: Ord>(pass: &PlanningPass, dirty: &mut BTreeSet<T>) -> Option<T> {
    if pass.is_full() { None } else { dirty.pop_first() }
}

/// Stops and deletes all tasks of a removed service. The service is deleted together with its last task.
fn remove(pass: &mut PlanningPass, context: &mut ServiceContext) {
    let slots: BTreeSet<TaskSlot> =
        pass.tables().tasks_of_service(context.service.id).map(|task: &Arc<Task>| task.slot).collect();
    for slot in slots {
        if pass.defer_if_full(context.service.id) {
            return;
        }
        modes::check_slot(pass, context, slot);
    }
    reap::service(pass, context);
}

#[cfg(test)]
mod tests;
