//! Which objects the planner must check after a change in the store, or after a proposal that has failed.

use std::sync::Arc;

use model::object::{Cluster, Maintenance, Node, NodeState, Service, Task, TaskState};
use store::{AppliedChange, ObjectWrite, ProposedChange};

use super::Planner;
use super::dirty::group_name;
use crate::placement::default_strategy;

impl Planner {
    /// Records a change in the store, whoever made it, and marks the affected objects for the next pass.
    pub fn record_change(&mut self, change: &AppliedChange) {
        match change {
            AppliedChange::Cluster { before, after } => {
                let labels =
                    |cluster: &Option<Arc<Cluster>>| cluster.as_ref().map(|cluster| cluster.job_labels);
                self.dirty.all |= labels(before).unwrap_or_default() != labels(after).unwrap_or_default();
                self.dirty.placement.needs_rebuild |=
                    default_strategy(before.as_deref()) != default_strategy(after.as_deref());
                let is_restoring = |cluster: &Option<Arc<Cluster>>| {
                    cluster.iter().any(|cluster| cluster.restoring_from.is_some())
                };
                if is_restoring(before) != is_restoring(after) {
                    self.check_all();
                    self.dirty.placement.needs_rebuild = true;
                }
            }
            AppliedChange::Maintenance { before, after } => {
                let turn = |stored: &Option<Arc<Maintenance>>| {
                    let maintenance = stored.as_ref()?;
                    Some((maintenance.current()?, maintenance.phase))
                };
                if turn(before) != turn(after) {
                    self.dirty.nodes.extend(turn(before).map(|(node, _)| node));
                    self.dirty.placement.copies = true;
                }
            }
            AppliedChange::Payload { .. }
            | AppliedChange::StackRevision { .. }
            | AppliedChange::ManagedCertificate { .. }
            | AppliedChange::Doubt { .. }
            | AppliedChange::NotificationTarget { .. }
            | AppliedChange::TrialRecord { .. } => {}
            AppliedChange::Network { before, after } => {
                let network = after.as_ref().or(before.as_ref());
                network.into_iter().for_each(|network| self.addresses.noted_network(network.id));
            }
            AppliedChange::Node { before, after } => self.noted_node(before.as_deref(), after.as_deref()),
            AppliedChange::Service { before, after } => {
                self.noted_service(before.as_deref(), after.as_deref())
            }
            AppliedChange::Task { before, after } => self.noted_task(before.as_deref(), after.as_deref()),
            AppliedChange::VolumeCopy { before, after } => {
                self.dirty.copy(before.as_deref(), after.as_deref())
            }
            AppliedChange::VolumeJob { before, after } => self.dirty.job(before.as_deref(), after.as_deref()),
            AppliedChange::Attachment { after: Some(after), .. } => {
                self.reports.written(after.id, after.node, &after.status)
            }
            AppliedChange::Attachment { before, after: None } => {
                let Some(removed) = before else { return };
                self.reports.removed(removed.id);
                removed.networks.iter().for_each(|there| self.addresses.released(there.network));
            }
        }
    }

    /// Marks the objects of a proposal that was not written, so that the next pass decides about them again.
    pub fn proposal_failed(&mut self, changes: &[ProposedChange]) {
        for change in changes {
            match change {
                ProposedChange::Cluster(_)
                | ProposedChange::Payload(_)
                | ProposedChange::Network(_)
                | ProposedChange::ManagedCertificate(_)
                | ProposedChange::Doubt(_)
                | ProposedChange::NotificationTarget(_)
                | ProposedChange::Maintenance(_)
                | ProposedChange::TrialRecord(_)
                | ProposedChange::StackRevision(_) => {}
                ProposedChange::VolumeCopy(_) | ProposedChange::VolumeJob(_) => self.check_all(),
                ProposedChange::Node(write) => drop(self.dirty.nodes.insert(write.id())),
                ProposedChange::Service(write) => {
                    self.dirty.placement.services.insert(write.id());
                    self.dirty.services.insert(write.id());
                }
                ProposedChange::Attachment(write) => {
                    self.reports.retry(write.id());
                    self.dirty.all = true; // the change does not name the node of a removed attachment; this is rare
                }
                ProposedChange::Task(write) => {
                    let id = write.id();
                    self.dirty.placement.tasks.insert(id);
                    self.addresses.recheck_task(id);
                    self.reports.retry(id);
                    if let ObjectWrite::Create(task) | ObjectWrite::Update { value: task, .. } = write {
                        self.dirty.services.insert(task.service);
                    } else {
                        self.dirty.all = true; // the change does not name the service of a removed task; this is rare
                    }
                }
            }
        }
    }

    fn noted_node(&mut self, before: Option<&Node>, after: Option<&Node>) {
        let Some(node) = after.or(before) else { return };
        let facts = |node: &Node| {
            let status = (node.status.state, node.status.addr.clone());
            (node.spec.clone(), node.role, node.description.clone(), status)
        };
        if before.map(facts) == after.map(facts) {
            return;
        }
        let state = |node: Option<&Node>| node.map(|node| node.status.state);
        if state(before) == Some(NodeState::Down) && state(after) == Some(NodeState::Ready) {
            self.dirty.returned.insert(node.id);
        }
        self.dirty.nodes.insert(node.id);
        self.dirty.placement.nodes.insert(node.id);
        self.dirty.placement.copies = true; // tasks can wait for the copies of this node
    }

    fn noted_service(&mut self, before: Option<&Service>, after: Option<&Service>) {
        self.addresses.noted_service(before, after);
        let Some(service) = after.or(before) else { return };
        let id = service.id;
        let inputs = |service: &Service| {
            let phase = service.rollout.as_ref().map(|status| status.phase.clone());
            let update = (service.update.as_ref().map(|update| update.state), phase);
            let job = (service.job, service.schedule.is_some(), service.is_halted);
            (service.current.number, service.removed, service.rebalance_requests, job, update)
        };
        let is_same = before
            .zip(after)
            .is_some_and(|(before, after)| inputs(before) == inputs(after) && before.spec() == after.spec());
        if !is_same {
            self.dirty.services.insert(id);
            self.dirty.placement.services.insert(id);
        }
        if !is_same || before.map(|service| &service.waiting) != after.map(|service| &service.waiting) {
            self.dirty.groups.insert(group_name(service));
        }
        if !is_same || before.map(|service| &service.ports) != after.map(|service| &service.ports) {
            self.dirty.services.extend(self.waiting.keys());
        }
        if after.is_none() {
            self.replacements.remove(&id);
            self.mode_progress.remove(&id);
            self.rebalancing.remove(&id);
            self.rebalance_soon.remove(&id);
        }
    }

    fn noted_task(&mut self, before: Option<&Task>, after: Option<&Task>) {
        self.addresses.noted_task(before, after);
        let Some(task) = after.or(before) else { return };
        let waiting = self.waiting.iter().filter(|(_, other)| **other == Some(task.service));
        self.dirty.services.extend(waiting.map(|(service, _)| *service));
        self.dirty.services.extend(self.with_dependent_slots.get(&task.service));
        if task.group.is_some() {
            self.dirty.with_changed_group_task.insert(task.service);
        }
        if after.is_none_or(|task| !task.should_run()) {
            self.pending_moves.forget(task.id);
        }
        match after {
            Some(Task { node: Some(node), status, .. }) => self.reports.written(task.id, *node, status),
            Some(_) => {}
            None => self.reports.removed(task.id),
        }
        // These properties of a task affect the resource usage per node.
        let weight = |task: &Task| {
            let state = task.status.state;
            let stage = (state >= TaskState::Assigned, state.is_final().then_some(state));
            (task.node, task.spec, task.desired, stage, task.members().len())
        };
        if before.map(weight) != after.map(weight) {
            self.dirty.placement.tasks.insert(task.id);
        }
        let (Some(before), Some(after)) = (before, after) else { return };
        let ended = after.status.state.is_final() && !before.status.state.is_final();
        let moved = (before.status.state, before.status.ready) != (after.status.state, after.status.ready);
        let followed =
            self.replacements.contains_key(&after.service) || self.mode_progress.contains_key(&after.service);
        if ended || (moved && followed) {
            self.dirty.slots.insert((after.service, after.slot));
        }
    }
}
