//! A simulated cluster whose nodes have different versions.

use std::collections::BTreeMap;
use std::time::Duration;

use control::ControlTopic;
use control::machine::{ControlMachine, ControlSettings};
use control::nodes::liveness::SessionActivity;
use control::topic::{ControlEvent, ControlView, SessionEvent};
use model::limits::FULL_PASS_PERIOD;
use model::object::cluster::Authority;
use model::object::node::ManagerRecord;
use model::object::sensitive::Sensitive;
use model::object::service::RuntimeKind;
use model::object::{
    Cluster, ClusterId, FeatureLevel, Node, NodeAvailability, NodeDescription, NodeId, NodeRole, Service,
    ServiceId, ServiceMode, ServiceSpec,
};
use model::random::{Random, SeededRandom};
use model::time::{Monotonic, Timestamp};
use store::format::{FormatError, encode_proposal, read_tables, write_tables};
use store::levels::check_features;
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange, Tables};

use crate::world::control::{DECISIONS_PER_MOMENT_MAX, gossip_node, next_decision, peer};

/// The nodes with the IDs up to `MANAGERS` are managers.
pub const MANAGERS: u128 = 3;
pub const NODES: u128 = 5;
const TICK: Duration = Duration::from_millis(500);
const EPOCH: Timestamp = Timestamp(1_800_000_000_000_000_000);

pub struct VersionedCluster {
    /// Time by which the wall clocks are ahead of the simulated time, so that days can pass without steps.
    pub skipped_time: Duration,
    /// If `false`, proposers do not check the level of the cluster. This is a planted bug.
    pub checks_features: bool,
    nodes: BTreeMap<NodeId, VersionedNode>,
    /// Encoded committed entries. The first one has the index 1.
    log: Vec<Vec<u8>>,
    /// The newest snapshot of a leader, with its index. Managers that lack entries before it must read it.
    snapshot: (u64, Vec<u8>),
    leader: Option<(NodeId, ControlMachine)>,
    acknowledged: Vec<ServiceId>,
    now: Duration,
    random: SeededRandom,
}

#[derive(Default)]
struct VersionedNode {
    level_max: FeatureLevel,
    level: FeatureLevel,
    is_up: bool,
    /// Description that the node has sent in its current session. `None` without a session.
    session: Option<NodeDescription>,
    store: ClusterStore,
}

impl VersionedCluster {
    pub fn new(seed: u64) -> Self {
        let secret = || Sensitive::new(String::new());
        let object = Cluster::new(ClusterId(1), Authority::new(String::new(), secret(), secret(), secret()));
        let mut changes = vec![ProposedChange::Cluster(ObjectWrite::create(Cluster {
            level: FeatureLevel::NEWEST,
            ..object
        }))];
        let mut nodes = BTreeMap::new();
        for id in (1..=NODES).map(NodeId) {
            let role = if id.0 <= MANAGERS { NodeRole::Manager } else { NodeRole::Worker };
            let manager =
                (id.0 <= MANAGERS).then(|| ManagerRecord { raft_id: id.0 as u64, addr: String::new() });
            let node = Node { manager, ..Node::new(id, role, NodeAvailability::Active) };
            changes.push(ProposedChange::Node(ObjectWrite::create(node)));
            nodes.insert(
                id,
                VersionedNode { level_max: FeatureLevel::NEWEST, is_up: true, ..Default::default() },
            );
        }
        Self {
            skipped_time: Duration::ZERO,
            checks_features: true,
            nodes,
            log: vec![encode_proposal(&Proposal { id: 1, at: EPOCH, changes })],
            snapshot: (0, Vec::new()),
            leader: None,
            acknowledged: Vec::new(),
            now: Duration::ZERO,
            random: SeededRandom::new(seed, "upgrades"),
        }
    }

    pub fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    /// Returns `true` in one of `cases` calls, at random.
    pub fn chance(&mut self, cases: u64) -> bool {
        self.below(cases) == 0
    }

    pub fn shuffled_nodes(&mut self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        nodes.sort_by_cached_key(|_| self.random.next_u64());
        nodes
    }

    pub fn version(&self, node: NodeId) -> FeatureLevel {
        self.nodes[&node].level_max
    }

    /// Returns the state of the leader, or an empty state if there is no leader.
    pub fn tables(&self) -> Tables {
        self.leader.as_ref().map(|(id, _)| self.nodes[id].store.snapshot()).unwrap_or_default()
    }

    pub fn stop(&mut self, id: NodeId) {
        self.node(id).is_up = false;
        if self.node(id).session.take().is_some() {
            self.notify(ControlEvent::Session(SessionEvent::Closed(id)));
        }
        self.notify(ControlEvent::GossipChanged(id));
        if !self.has_quorum() || self.leader.as_ref().is_some_and(|(leader, _)| *leader == id) {
            self.lose_leader();
        }
    }

    /// Starts a node with a version. A manager reads the snapshot that its previous version has written.
    pub fn start(&mut self, id: NodeId, level_max: FeatureLevel) -> Result<(), String> {
        self.stop(id);
        let node = self.node(id);
        let tables =
            read_tables(&mut &encoded(&node.store)[..], level_max).map_err(|error| stopped(id, error))?;
        node.store.restore(tables);
        (node.level_max, node.is_up) = (level_max, true);
        Ok(())
    }

    pub fn lose_leader(&mut self) {
        self.leader = None;
        self.nodes.values_mut().for_each(|node| node.session = None);
    }

    /// Replaces the start of the log with a snapshot of the leader.
    pub fn compact(&mut self) {
        if let Some((leader, _)) = &self.leader {
            self.snapshot = (self.tables().version.0, encoded(&self.nodes[leader].store));
        }
    }

    /// Creates a service like a client, and returns `true` if the write was acknowledged.
    pub fn create_service(&mut self, uses_new_field: bool) -> bool {
        let id = ServiceId::generate(&mut self.random);
        let mode = ServiceMode::Replicated { replicas: if uses_new_field { NODES as u64 } else { 1 } };
        let mut spec = ServiceSpec { name: id.to_string(), mode, ..ServiceSpec::default() };
        (spec.task.runtime, spec.task.trial) = (RuntimeKind::Fake, uses_new_field);
        let service = Service::new(id, spec, self.wall());
        let is_written = self.propose(vec![ProposedChange::Service(ObjectWrite::create(service))]);
        self.acknowledged.extend(is_written.then_some(id));
        is_written
    }

    /// Appends an entry to the log, and returns `true` if the leader has applied its changes.
    pub fn propose(&mut self, changes: Vec<ProposedChange>) -> bool {
        let Some((leader, _)) = &self.leader else { return false };
        let store = &self.nodes[leader].store;
        if self.checks_features && check_features(&store.snapshot(), &changes).is_err() {
            return false;
        }
        let index = self.log.len() as u64 + 1;
        let proposal = Proposal { id: index, at: self.wall(), changes };
        self.log.push(encode_proposal(&proposal));
        store.apply(index, proposal).is_ok()
    }

    /// Runs the cluster for a number of steps. Returns an error if a manager cannot read an entry or a snapshot.
    pub fn run(&mut self, ticks: u64) -> Result<(), String> {
        for _ in 0..ticks {
            self.now += TICK;
            for id in self.shuffled_nodes() {
                if self.nodes[&id].is_up && self.chance(2) {
                    self.run_node(id).map_err(|error| stopped(id, error))?;
                }
            }
            (0..DECISIONS_PER_MOMENT_MAX)
                .find(|_| !self.decide())
                .ok_or("decisions cause each other endlessly")?;
        }
        Ok(())
    }

    /// Starts all nodes, and runs the cluster until all of them are connected and the leader has checked all objects.
    pub fn repair(&mut self) -> Result<(), String> {
        self.nodes.values_mut().for_each(|node| node.is_up = true);
        while self.nodes.values().any(|node| node.session.is_none()) {
            self.run(1)?;
        }
        self.now += FULL_PASS_PERIOD;
        self.run(1)
    }

    /// Checks that all managers have the same state after the whole log, and that it contains each acknowledged write.
    pub fn check_states(&mut self) -> Result<(), String> {
        let expected = encoded(&self.nodes[&self.leader.as_ref().ok_or("no leader")?.0].store);
        for id in (1..=MANAGERS).map(NodeId) {
            self.replicate(id).map_err(|error| stopped(id, error))?;
            if encoded(&self.nodes[&id].store) != expected {
                return Err(format!("manager {} has another state than the leader", id.0));
            }
        }
        let tables = self.tables();
        let lost = self.acknowledged.iter().find(|id| tables.services.get(**id).is_none());
        lost.map_or(Ok(()), |id| Err(format!("the acknowledged service {id} is lost")))
    }

    /// Lets a node replicate the log, become the leader if there is none, and describe itself to the leader.
    fn run_node(&mut self, id: NodeId) -> Result<(), FormatError> {
        if id.0 <= MANAGERS {
            self.replicate(id)?;
            if self.leader.is_none() && self.has_quorum() {
                let topics = &[ControlTopic::Nodes, ControlTopic::Upgrades, ControlTopic::Services];
                let settings = ControlSettings { topics, ..ControlSettings::new(peer(id)) };
                let tables = self.nodes[&id].store.snapshot();
                self.leader = Some((id, ControlMachine::new(settings, &tables, Monotonic(self.now))));
            }
        }
        if self.leader.is_none() {
            return Ok(());
        }
        let cluster_level = self.tables().level();
        let node = self.node(id);
        node.level = node.level.max(cluster_level.min(node.level_max));
        let (level, level_max, runtimes) = (node.level, node.level_max, vec!["fake".into()]);
        let description = NodeDescription { level, level_max, runtimes, ..NodeDescription::default() };
        if node.session.replace(description.clone()).as_ref() != Some(&description) {
            let (description, addr) = (Box::new(description), peer(id).addr.to_string());
            self.notify(ControlEvent::Session(SessionEvent::Described { node: id, description, addr }));
            self.notify(ControlEvent::Session(SessionEvent::Opened(id)));
        }
        Ok(())
    }

    fn replicate(&self, id: NodeId) -> Result<(), FormatError> {
        let VersionedNode { store, level_max, .. } = &self.nodes[&id];
        if store.snapshot().version.0 < self.snapshot.0 {
            store.restore(read_tables(&mut &self.snapshot.1[..], *level_max)?);
        }
        for (index, entry) in (1..).zip(&self.log).skip(store.snapshot().version.0 as usize) {
            let _ = store.apply_entry(index, entry, *level_max)?; // every manager rejects the same entries
        }
        Ok(())
    }

    /// Makes and writes the next decision of the leader. Returns `false` if none is due.
    fn decide(&mut self) -> bool {
        let (now, wall) = (Monotonic(self.now), self.wall());
        let Some((leader, control)) = &mut self.leader else { return false };
        let store = self.nodes[leader].store.clone();
        let view = ControlView {
            session: &|node| self.nodes[&node].session.as_ref().map(|_| SessionActivity::active_at(now)),
            gossip: &|node| Some(gossip_node(peer(node), false, self.nodes[&node].is_up)),
            ..ControlView::new(&store, now, wall)
        };
        let Some((decision, _)) = next_decision(control, &view, &mut self.random) else { return false };
        for changes in decision.proposals {
            let is_written = self.propose(changes.clone());
            self.leader
                .iter_mut()
                .for_each(|(_, control)| control.proposal_ended(&store, &changes, is_written));
        }
        true
    }

    fn notify(&mut self, event: ControlEvent) {
        if let Some((_, control)) = &mut self.leader {
            control.receive(event);
        }
    }

    fn has_quorum(&self) -> bool {
        self.nodes.iter().filter(|(id, node)| id.0 <= MANAGERS && node.is_up).count() as u128 > MANAGERS / 2
    }

    fn node(&mut self, id: NodeId) -> &mut VersionedNode {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    fn wall(&self) -> Timestamp {
        EPOCH.plus(self.now + self.skipped_time)
    }
}

fn encoded(store: &ClusterStore) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_tables(&store.snapshot(), &mut bytes).expect("writing to a vector succeeds");
    bytes
}

fn stopped(id: NodeId, error: FormatError) -> String {
    format!("manager {} has stopped: {error}", id.0)
}
