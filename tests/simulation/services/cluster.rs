//! Simulated cluster: the control loop for services, the store and the workers run one after the other, and every write
//! is followed by checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use control::ControlTopic;
use control::load::LeaderLoad;
use control::machine::{ControlMachine, ControlSettings};
use control::topic::{ControlEffect, ControlEvent, ControlView, EffectEvent, SessionEvent, SessionId};
use model::object::group::is_member_ready;
use model::object::{NodeId, NodeState, Service, ServiceId, Task, TaskState, Version};
use model::random::{Random, SeededRandom};
use model::time::{Monotonic, Timestamp};
use model::wire::assignment::TaskReport;
use store::{ClusterStore, Proposal, ProposedChange, Rejection};

use super::worker::{SimulatedWorker, TaskBehaviour};
use crate::invariants::data_stays::DataNodes;
use crate::world::control::{DECISIONS_PER_MOMENT_MAX, next_decision, peer};

const EPOCH: Timestamp = Timestamp(1_800_000_000_000_000_000);
/// Maximum time until a cluster must converge.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(3600);
/// Interval of full passes. They never happen, because they would hide a missing wake-up of the planner.
const NEVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub struct ServiceWorld {
    pub store: ClusterStore,
    pub control: ControlMachine,
    pub load: LeaderLoad,
    /// Effects that the leader has requested, and that the test has not carried out yet.
    pub effects: Vec<ControlEffect>,
    pub now: Timestamp,
    pub nodes: BTreeMap<String, NodeId>,
    pub images: BTreeMap<String, TaskBehaviour>,
    /// Minimum and maximum number of tasks of each service that served at the same time, since `forget_served`.
    pub served: BTreeMap<ServiceId, (usize, usize)>,
    pub(super) workers: BTreeMap<NodeId, SimulatedWorker>,
    pub data: DataNodes,
    pub(super) random: SeededRandom,
    index: u64,
    settings: ControlSettings,
    /// Interval of failing proposals: with 5, about one of five proposals is not written. 0 disables failures.
    pub failing: u64,
    /// `false` if the other managers respond late to the leader.
    pub has_majority: bool,
    pub passes: usize,
    /// Number of changes in the largest proposal.
    pub largest: usize,
}

impl ServiceWorld {
    pub fn new(seed: u64) -> Self {
        let store = ClusterStore::new();
        let topics = &[ControlTopic::Services, ControlTopic::Rollouts, ControlTopic::Maintenance]; // the tests set the states of the nodes
        let settings =
            ControlSettings { topics, full_pass_period: NEVER, ..ControlSettings::new(peer(NodeId(0))) };
        Self {
            control: ControlMachine::new(settings, &store.snapshot(), Monotonic::default()),
            store,
            load: LeaderLoad::default(),
            effects: Vec::new(),
            now: EPOCH,
            nodes: BTreeMap::new(),
            images: BTreeMap::new(),
            served: BTreeMap::new(),
            workers: BTreeMap::new(),
            data: DataNodes::default(),
            random: SeededRandom::new(seed, "services"),
            index: 0,
            settings,
            failing: 0,
            has_majority: true,
            passes: 0,
            largest: 0,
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
        self.control.receive(ControlEvent::Effect(event));
    }

    /// Returns `true` if no decision is due before the next event.
    pub fn is_idle(&self) -> bool {
        self.control.next_at(self.monotonic()).is_some_and(|at| at.since(self.monotonic()) > NEVER / 2)
    }

    pub fn service(&self, name: &str) -> Arc<Service> {
        self.store.snapshot().service_by_name(name).expect("the service exists").clone()
    }

    /// Replaces the leader. The new one only has the state in the store, and pending reports are lost.
    pub fn new_leader(&mut self) {
        self.load.clear();
        self.effects.clear();
        self.control = ControlMachine::new(self.settings, &self.store.snapshot(), self.monotonic());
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
        let until = self.now.plus(duration);
        loop {
            let of_workers = self.step();
            if self.now >= until || !continues(self) {
                return;
            }
            self.now = self.next_event(of_workers).map_or(until, |next| next.min(until));
        }
    }

    /// Runs the cluster until no task changes within the next hour. Returns `false` if this takes more than an hour.
    /// Does not wait for the end of a rollout's step.
    pub fn settle(&mut self) -> bool {
        let until = self.now.plus(SETTLE_TIME_MAX);
        loop {
            let of_workers = self.step();
            let of_tasks = of_workers.into_iter().chain(self.control.planner().next_at()).min();
            if of_tasks.is_none_or(|next| next > self.now.plus(SETTLE_TIME_MAX)) {
                return true;
            }
            match self.next_event(of_workers) {
                Some(next) if next <= until => self.now = next,
                Some(_) | None => return false,
            }
        }
    }

    /// Processes everything that is due now, and returns the time of the next event on a worker.
    fn step(&mut self) -> Option<Timestamp> {
        for _ in 0..DECISIONS_PER_MOMENT_MAX {
            let next = self.run_workers();
            if self.pass().is_none() {
                return next;
            }
        }
        panic!("decisions cause each other endlessly at {}", self.now);
    }

    fn next_event(&self, of_workers: Option<Timestamp>) -> Option<Timestamp> {
        let due = self.control.next_at(self.monotonic()).map(|at| EPOCH.plus(at.0));
        of_workers.into_iter().chain(due).min()
    }

    /// Makes the next decision, writes it, and returns its proposals. Returns `None` if no decision is due.
    pub fn pass(&mut self) -> Option<Vec<Vec<ProposedChange>>> {
        let view = ControlView {
            load: self.load.clone(),
            has_majority: self.has_majority,
            ..ControlView::new(&self.store, self.monotonic(), self.now)
        };
        let (decision, _) = next_decision(&mut self.control, &view, &mut self.random)?;
        self.passes += 1;
        self.effects.extend(decision.effects);
        for changes in &decision.proposals {
            self.largest = self.largest.max(changes.len());
            let fails = self.failing > 0 && self.random.next_u64().is_multiple_of(self.failing);
            let is_written = !fails && self.write(changes.clone()).is_ok();
            self.control.proposal_ended(&self.store, changes, is_written);
        }
        Some(decision.proposals)
    }

    pub fn write(&mut self, changes: Vec<ProposedChange>) -> Result<Version, Rejection> {
        self.index += 1;
        let proposal = Proposal { id: self.index, at: self.now, changes: changes.clone() };
        let outcome = self.store.apply(self.index, proposal);
        self.check(&changes);
        outcome
    }

    pub fn monotonic(&self) -> Monotonic {
        Monotonic(self.now.since(EPOCH))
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
                    worker.step(task, &behaviour, ready.count() == task.members().len(), self.now);
                if let Some(status) = news {
                    self.data
                        .check(&tables, task, *node, status.state)
                        .unwrap_or_else(|broken| panic!("{broken}"));
                    let (from, reports) =
                        (SessionId { node: *node, session: 0 }, vec![TaskReport { task: task.id, status }]);
                    self.control.receive(ControlEvent::Session(SessionEvent::Reports {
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

/// Returns `true` if the task serves on a node that is not down.
pub fn serves(tables: &store::Tables, task: &Task) -> bool {
    let node = task.node.and_then(|node| tables.nodes.get(node));
    task.is_serving() && node.is_some_and(|node| node.status.state != NodeState::Down)
}
