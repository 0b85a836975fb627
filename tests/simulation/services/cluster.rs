//! Simulated cluster: the control loop for services, the store and the workers run one after the other, and every write
//! is followed by checks.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use control::ControlTopic;
use control::load::LeaderLoad;
use control::topic::{ControlEffect, ControlEvent, EffectEvent, SessionEvent, SessionId};
use model::object::group::is_member_ready;
use model::object::{NodeId, NodeState, Service, ServiceId, Task, TaskState, Version};
use model::time::{Monotonic, Timestamp};
use model::wire::assignment::TaskReport;
use store::{ProposedChange, Rejection};

use super::worker::{SimulatedWorker, TaskBehaviour};
use crate::invariants::data_stays::DataNodes;
use crate::world::fixtures::{LEADER, peer};
use crate::world::{DecidedProposal, LeaderObservations, Simulation, World};

/// Maximum time until a cluster must converge.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(3600);
/// Interval of full passes. They never happen, because they would hide a missing wake-up of the planner.
const NEVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// A `World` with simulated workers. Tests use `write` instead of `World::commit`, because it checks the invariants.
pub struct ServiceWorld {
    pub world: World,
    pub load: LeaderLoad,
    /// Effects that the leader has requested, and that the test has not carried out yet.
    pub effects: Vec<ControlEffect>,
    pub nodes: BTreeMap<String, NodeId>,
    pub images: BTreeMap<String, TaskBehaviour>,
    /// Minimum and maximum number of tasks of each service that served at the same time, since `forget_served`.
    pub served: BTreeMap<ServiceId, (usize, usize)>,
    pub(super) workers: BTreeMap<NodeId, SimulatedWorker>,
    pub data: DataNodes,
    /// `false` if the other managers respond late to the leader.
    pub has_majority: bool,
    pub passes: usize,
    /// Number of changes in the largest proposal.
    pub largest: usize,
    /// Time of the next event on a worker.
    workers_next_at: Option<Timestamp>,
}

impl ServiceWorld {
    pub fn new(seed: u64) -> Self {
        let mut world = World::new(seed, "services");
        // The tests set the states of the nodes.
        world.settings.topics = &[ControlTopic::Services, ControlTopic::Rollouts, ControlTopic::Maintenance];
        world.settings.full_pass_period = NEVER;
        world.elect(peer(LEADER));
        Self {
            world,
            load: LeaderLoad::default(),
            effects: Vec::new(),
            nodes: BTreeMap::new(),
            images: BTreeMap::new(),
            served: BTreeMap::new(),
            workers: BTreeMap::new(),
            data: DataNodes::default(),
            has_majority: true,
            passes: 0,
            largest: 0,
            workers_next_at: None,
        }
    }

    /// Creates a cluster whose leader also decides about scaling, volume jobs and certificates.
    pub fn with_all_features(seed: u64) -> Self {
        use ControlTopic::*;
        let mut world = Self::new(seed);
        world.settings.topics = &[Services, Scaling, Rollouts, Volumes, Domains];
        world.new_leader();
        world
    }

    pub fn report(&mut self, event: EffectEvent) {
        self.world.notify(ControlEvent::Effect(event));
    }

    /// Returns `true` if no decision is due before the next event.
    pub fn is_idle(&self) -> bool {
        self.next_at(LEADER).is_some_and(|at| at.since(self.now()) > NEVER / 2)
    }

    pub fn service(&self, name: &str) -> Arc<Service> {
        self.store.snapshot().service_by_name(name).expect("the service exists").clone()
    }

    /// Replaces the leader. The new one only has the state in the store, and pending reports are lost.
    pub fn new_leader(&mut self) {
        self.load.clear();
        self.effects.clear();
        self.world.elect(peer(LEADER));
    }

    /// Replaces the leader with one that changes at most `tasks_max` tasks per decision.
    pub fn limit_decisions(&mut self, tasks_max: usize) {
        self.settings.tasks_max = tasks_max;
        self.new_leader();
    }

    /// Runs the cluster for this duration.
    pub fn run(&mut self, duration: Duration) {
        self.run_while(duration, |_| true);
    }

    /// Runs the cluster for this duration, or until the leader requests an effect.
    pub fn run_until_effect(&mut self, duration: Duration) {
        self.run_while(duration, |world| world.effects.is_empty());
    }

    fn run_while(&mut self, duration: Duration, continues: impl Fn(&Self) -> bool) {
        let until = self.world.wall().plus(duration);
        loop {
            self.run_leader(LEADER).unwrap();
            if self.world.wall() >= until || !continues(self) {
                return;
            }
            self.advance_wall_to(self.next_event().map_or(until, |next| next.min(until)));
        }
    }

    /// Runs the cluster until no task changes within the next hour. Returns `false` if this takes more than an hour.
    /// Does not wait for the end of a rollout's step.
    pub fn settle(&mut self) -> bool {
        let until = self.world.wall().plus(SETTLE_TIME_MAX);
        loop {
            self.run_leader(LEADER).unwrap();
            let of_tasks = self.workers_next_at.into_iter().chain(self.control().planner().next_at()).min();
            if of_tasks.is_none_or(|next| next > self.world.wall().plus(SETTLE_TIME_MAX)) {
                return true;
            }
            match self.next_event() {
                Some(next) if next <= until => self.advance_wall_to(next),
                Some(_) | None => return false,
            }
        }
    }

    fn advance_wall_to(&mut self, at: Timestamp) {
        self.world.advance_to(Monotonic(at.since(self.world.epoch)));
    }

    fn next_event(&self) -> Option<Timestamp> {
        let due = self.next_at(LEADER).map(|at| self.epoch.plus(at.0));
        self.workers_next_at.into_iter().chain(due).min()
    }

    /// Makes the next decision, writes it, and returns its proposals. Returns `None` if no decision is due.
    pub fn pass(&mut self) -> Option<Vec<Vec<ProposedChange>>> {
        let observed = LeaderObservations {
            load: Some(&self.load),
            has_majority: self.has_majority,
            ..Default::default()
        };
        let decision = self.world.decide(LEADER, observed)?;
        self.passes += 1;
        self.largest = decision.proposals.iter().map(Vec::len).fold(self.largest, usize::max);
        // The simulated nodes send no evidence, so its comparison never starts.
        let is_simulated = |effect: &ControlEffect| {
            !matches!(effect, ControlEffect::CompareEvidence(_) | ControlEffect::ListBackups { .. })
        };
        self.effects.extend(decision.effects.into_iter().filter(is_simulated));
        self.end_due_proposals(LEADER);
        Some(decision.proposals)
    }

    pub fn write(&mut self, changes: Vec<ProposedChange>) -> Result<Version, Rejection> {
        let outcome = self.world.commit(changes.clone());
        self.check(&changes);
        outcome
    }

    /// Updates the tasks on all ready nodes, and returns the time of the next change.
    fn run_workers(&mut self) -> Option<Timestamp> {
        let tables = self.store.snapshot();
        let mut next = None;
        for (node, worker) in &mut self.workers {
            if tables.nodes.get(*node).is_none_or(|node| node.status.state != NodeState::Ready) {
                continue;
            }
            worker.retain(|task| {
                tables.tasks.get(task).is_some_and(|task| task.status.state != TaskState::Orphaned)
            });
            let assigned = tables.tasks_on_node(*node).filter(|task| task.is_on_node());
            for task in assigned {
                let spec = tables.services.get(task.service).and_then(|service| service.spec_at(task.spec));
                let spec = spec
                    .unwrap_or_else(|| panic!("no spec: {task:?}, {:?}", tables.services.get(task.service)));
                let values = super::secrets::values(&tables, spec);
                let image_behaviour = values.iter().find_map(|value| self.images.get(value));
                let image_behaviour = image_behaviour.or_else(|| self.images.get(&spec.task.container.image));
                let behaviour = image_behaviour.copied().unwrap_or_default();
                let ready = tables
                    .member_tasks(task)
                    .filter(|member| member.should_run() && is_member_ready(&member.status));
                let (news, at) =
                    worker.step(task, &behaviour, ready.count() == task.members().len(), self.world.wall());
                if let Some(status) = news {
                    self.data
                        .check(&tables, task, *node, status.state)
                        .unwrap_or_else(|broken| panic!("{broken}"));
                    let from = SessionId { node: *node, session: 0 };
                    let reports = vec![TaskReport { task: task.id, status }];
                    self.world.notify(ControlEvent::Session(SessionEvent::Reports {
                        from,
                        number: 0,
                        reports,
                    }));
                }
                next = next.into_iter().chain(at).min();
            }
        }
        next
    }
}

impl Simulation for ServiceWorld {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn decide(&mut self, _leader: NodeId) -> bool {
        self.workers_next_at = self.run_workers();
        self.pass().is_some()
    }

    fn write_proposal(&mut self, proposal: DecidedProposal) -> bool {
        self.write(proposal.changes).is_ok()
    }
}

impl Deref for ServiceWorld {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl DerefMut for ServiceWorld {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.world
    }
}

/// Returns `true` if the task serves on a node that is not down.
pub fn serves(tables: &store::Tables, task: &Task) -> bool {
    let node = task.node.and_then(|node| tables.nodes.get(node));
    task.is_serving() && node.is_some_and(|node| node.status.state != NodeState::Down)
}
