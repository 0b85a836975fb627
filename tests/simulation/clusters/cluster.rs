//! Simulated cluster: the leader, the store, the links and the machines advance together in small steps of virtual
//! time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use control::topic::{ControlEvent, SessionId};
use model::object::{
    LivenessPreset, Node, NodeAvailability, NodeDescription, NodeId, NodeRole, NodeState, Version,
};
use model::random::{Random, SeededRandom};
use model::wire::assignment::TaskReport;
use store::{ObjectWrite, ProposedChange, Tables};
use traffic::table::MeshTable;

use super::link::SimulatedLink;
use super::machine::SimulatedMachine;
use super::rules::ClusterInvariants;
use crate::invariants::nothing_is_lost::ActualNodeTasks;
use crate::invariants::payloads_stay_close::NodePayloads;
use crate::world::fixtures::{LEADER, new_cluster, peer};
use crate::world::{EPOCH, PlantedBug, Simulation, World, WriteLatency};

pub const NODES: u128 = 5;
/// Duration of one step of the simulation.
const TICK: Duration = Duration::from_millis(50);
/// Time until gossip detects a failed node.
const GOSSIP_LAG: Duration = Duration::from_millis(1_200);

pub struct SimulatedCluster {
    pub world: World,
    pub machines: BTreeMap<NodeId, SimulatedMachine>,
    pub links: BTreeMap<NodeId, SimulatedLink>,
    /// Interval of duplicate messages: with 10, one of ten messages is delivered twice. 0 disables duplicates.
    pub doubled: u64,
    /// Log of all events, for error messages and for comparing runs.
    pub trace: Vec<String>,
    /// Description of the first violated invariant.
    pub broken: Option<String>,
    /// Reports that the leader has not acknowledged yet, by session and number.
    pub(super) reports: BTreeMap<(SessionId, u64), Vec<TaskReport>>,
    pub(super) next_leader_at: Duration,
    pub(super) rules: ClusterInvariants,
    pub(super) sessions: u64,
    /// Newest version of the store whose changes were passed to the sessions.
    pub(super) followed: Version,
}

impl SimulatedCluster {
    pub fn new(seed: u64, tamper: PlantedBug) -> Self {
        let mut random = SeededRandom::new(seed, "cluster");
        let mut world = World::new(seed, "ids");
        world.random = SeededRandom::new(random.next_u64(), "network");
        world.latency = WriteLatency::Long;
        world.bug = tamper;
        let mut cluster = Self {
            world,
            machines: BTreeMap::new(),
            links: BTreeMap::new(),
            doubled: 0,
            trace: Vec::new(),
            broken: None,
            reports: BTreeMap::new(),
            next_leader_at: Duration::ZERO,
            rules: ClusterInvariants::default(),
            sessions: 0,
            followed: Version::default(),
        };
        let mut object = new_cluster();
        object.spec.liveness = LivenessPreset::Local;
        cluster.write(vec![ProposedChange::Cluster(ObjectWrite::create(object))]);
        for number in 1..=NODES {
            let id = NodeId(number);
            let skew = Duration::from_millis(random.next_u64() % 60_000);
            cluster.machines.insert(id, SimulatedMachine::new(id, seed, EPOCH.plus(skew)));
            cluster.links.insert(id, SimulatedLink::default());
            cluster.write(vec![ProposedChange::Node(ObjectWrite::create(node(id)))]);
        }
        cluster
    }

    /// Runs the cluster for this duration, or until an invariant is violated.
    pub fn run(&mut self, duration: Duration) {
        let until = self.world.elapsed() + duration;
        while self.world.elapsed() < until && self.broken.is_none() {
            self.world.advance(TICK);
            self.tick();
        }
    }

    fn tick(&mut self) {
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        self.machines.values_mut().for_each(|machine| machine.advance(self.world.elapsed()));
        if self.world.leader().is_none() && self.world.elapsed() >= self.next_leader_at {
            self.note("new leader");
            self.world.elect(peer(LEADER));
        }
        for node in &nodes {
            self.connect(*node);
            self.receive_from_node(*node);
            self.update_gossip(*node);
        }
        if self.world.leader().is_some()
            && let Err(error) = self.run_leader(LEADER)
        {
            self.broken.get_or_insert(error);
        }
        self.follow();
        for node in nodes {
            self.send_to_node(node);
            let payloads = self.machines[&node].with_agent(|agent| agent.payloads()).unwrap_or_default();
            if let Err(error) = self.rules.payloads.check(node, &payloads) {
                self.broken.get_or_insert(error);
            }
        }
    }

    pub fn note(&mut self, what: impl std::fmt::Display) {
        self.trace.push(format!("{:>7} {what}", self.world.elapsed().as_millis()));
    }

    /// Writes changes to the store, like an entry of the Raft log.
    pub fn write(&mut self, changes: Vec<ProposedChange>) -> bool {
        let now = self.world.store.snapshot();
        self.write_decided(&now, changes)
    }

    /// Writes changes that were decided on the basis of `decided_on`. The store may have changed since then.
    pub(super) fn write_decided(&mut self, decided_on: &Tables, changes: Vec<ProposedChange>) -> bool {
        let before = self.world.store.snapshot();
        let outcome = self.world.commit(changes.clone());
        for change in &changes {
            self.note(format_args!(
                "{} {}",
                if outcome.is_ok() { "written" } else { "rejected" },
                brief(change)
            ));
        }
        if outcome.is_ok() && self.broken.is_none() {
            let after = self.world.store.snapshot();
            self.broken = self.rules.check(decided_on, &before, &after, &changes).err();
        }
        outcome.is_ok()
    }

    /// Updates the state of a node in gossip, which detects a failure after `GOSSIP_LAG`.
    fn update_gossip(&mut self, node: NodeId) {
        let link = self.links.get_mut(&node).expect("every node has a link");
        let reachable = self.machines[&node].is_up() && !link.is_cut;
        let is_down =
            !reachable && link.heard_at.is_none_or(|heard| self.world.elapsed() > heard + GOSSIP_LAG);
        if std::mem::replace(&mut link.is_down, is_down) != is_down {
            self.world.notify(ControlEvent::GossipChanged(node));
        }
    }

    /// Returns the mesh table of each running node.
    pub fn meshes(&self) -> Vec<(NodeId, Arc<MeshTable>)> {
        let mesh = |machine: &SimulatedMachine| {
            let table = machine.with_agent(|agent| agent.mesh().borrow().clone())?;
            Some((machine.id, table))
        };
        self.machines.values().filter_map(mesh).collect()
    }

    /// Returns the payloads of each running node.
    pub fn holdings(&self) -> Vec<NodePayloads> {
        self.machines.values().filter_map(SimulatedMachine::holding).collect()
    }

    pub fn truths(&self) -> Vec<ActualNodeTasks> {
        let truth = |machine: &SimulatedMachine| ActualNodeTasks {
            node: machine.id,
            running: machine.running(),
            present: machine.present(),
        };
        self.machines.values().map(truth).collect()
    }
}

fn node(id: NodeId) -> Node {
    let mut node = Node::new(id, NodeRole::Worker, NodeAvailability::Active);
    node.status.state = NodeState::Ready;
    node.description = Some(description(id));
    node
}

/// Returns the description that a node sends when it opens a session.
pub fn description(id: NodeId) -> NodeDescription {
    let hostname = format!("n{}", id.0);
    let runtimes = vec!["fake".into()];
    let mut description = NodeDescription { hostname, runtimes, ..NodeDescription::default() };
    description.resources.nano_cpus = 8_000_000_000;
    description.resources.memory_bytes = 16 << 30;
    description
}

/// Describes a change in one line.
fn brief(change: &ProposedChange) -> String {
    fn write<T: store::Object>(write: &ObjectWrite<T>, value: impl Fn(&T) -> String) -> String {
        match write {
            ObjectWrite::Create(object) => format!("create {}", value(object)),
            ObjectWrite::Update { value: object, .. } => value(object),
            ObjectWrite::Remove { id, .. } => format!("remove {id}"),
        }
    }
    match change {
        ProposedChange::Cluster(_) => "cluster".into(),
        ProposedChange::Payload(_) => "secret or config".into(),
        ProposedChange::Network(_) => "network".into(),
        ProposedChange::StackRevision(_) => "stack revision".into(),
        ProposedChange::VolumeCopy(_) => "volume copy".into(),
        ProposedChange::VolumeJob(_) => "volume job".into(),
        ProposedChange::ManagedCertificate(_) => "certificate".into(),
        ProposedChange::NotificationTarget(_) => "notification target".into(),
        ProposedChange::Doubt(_) => "doubt".into(),
        ProposedChange::Maintenance(_) => "maintenance".into(),
        ProposedChange::TrialRecord(_) => "trial record".into(),
        ProposedChange::Attachment(_) => "attachment".into(),
        ProposedChange::Node(change) => write(change, |node| {
            format!("node {} {} {}", node.id.0, node.status.state, node.spec.availability)
        }),
        ProposedChange::Service(change) => write(change, |service| {
            let update = service.update.as_ref().map(|update| update.state.to_string());
            format!(
                "service {} {} spec {} {}",
                service.id.short(),
                service.name(),
                service.current.number,
                update.unwrap_or_default()
            )
        }),
        ProposedChange::Task(change) => write(change, |task| {
            let node = task.node.map_or(0, |node| node.0);
            let state = task.status.state;
            let desired = task.desired;
            format!(
                "task {} of {} slot {} spec {} on {node}: {state}, desired {desired}",
                task.id,
                task.service.short(),
                task.slot,
                task.spec
            )
        }),
    }
}
