//! A simulated cluster whose nodes have different versions.

use std::collections::BTreeMap;
use std::time::Duration;

use control::ControlTopic;
use control::nodes::liveness::SessionActivity;
use control::topic::{ControlEvent, SessionEvent};
use model::limits::FULL_PASS_PERIOD;
use model::object::node::ManagerRecord;
use model::object::service::RuntimeKind;
use model::object::{
    Cluster, FeatureLevel, Node, NodeAvailability, NodeDescription, NodeId, NodeRole, Service, ServiceId,
    ServiceMode, ServiceSpec,
};
use model::random::Random;
use store::format::{FormatError, encode_proposal, read_tables, write_tables};
use store::levels::check_features;
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange, Tables};

use crate::world::fixtures::{gossip_node, new_cluster, peer};
use crate::world::{DecidedProposal, EPOCH, LeaderObservations, RandomChoices, Simulation, World};

/// The nodes with the IDs up to `MANAGERS` are managers.
pub const MANAGERS: u128 = 3;
pub const NODES: u128 = 5;
const TICK: Duration = Duration::from_millis(500);

pub struct VersionedCluster {
    /// Its store is the store of the last elected manager.
    pub world: World,
    /// If `false`, proposers do not check the level of the cluster. This is a planted bug.
    pub checks_features: bool,
    nodes: BTreeMap<NodeId, VersionedNode>,
    /// Encoded committed entries. The first one has the index 1.
    log: Vec<Vec<u8>>,
    /// The newest snapshot of a leader, with its index. Managers that lack entries before it must read it.
    snapshot: (u64, Vec<u8>),
    acknowledged: Vec<ServiceId>,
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
        let object = new_cluster();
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
        let mut world = World::new(seed, "upgrades");
        world.settings.topics = &[ControlTopic::Nodes, ControlTopic::Upgrades, ControlTopic::Services];
        Self {
            world,
            checks_features: true,
            nodes,
            log: vec![encode_proposal(&Proposal { id: 1, at: EPOCH, changes })],
            snapshot: (0, Vec::new()),
            acknowledged: Vec::new(),
        }
    }

    /// Advances only the wall clocks, so that days can pass without steps.
    pub fn skip_time(&mut self, duration: Duration) {
        self.world.epoch = self.world.epoch.plus(duration);
    }

    pub fn shuffled_nodes(&mut self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        nodes.sort_by_cached_key(|_| self.world.random.next_u64());
        nodes
    }

    pub fn version(&self, node: NodeId) -> FeatureLevel {
        self.nodes[&node].level_max
    }

    /// Returns the state of the leader, or an empty state if there is no leader.
    pub fn tables(&self) -> Tables {
        self.world.leader().map(|_| self.world.store.snapshot()).unwrap_or_default()
    }

    pub fn stop(&mut self, id: NodeId) {
        self.node(id).is_up = false;
        if self.node(id).session.take().is_some() {
            self.world.notify(ControlEvent::Session(SessionEvent::Closed(id)));
        }
        self.world.notify(ControlEvent::GossipChanged(id));
        if !self.has_quorum() || self.world.leader() == Some(id) {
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
        node.level_max = level_max;
        node.is_up = true;
        Ok(())
    }

    pub fn lose_leader(&mut self) {
        if let Some(leader) = self.world.leader() {
            self.kill_leader(leader);
        }
        self.nodes.values_mut().for_each(|node| node.session = None);
    }

    /// Replaces the start of the log with a snapshot of the leader.
    pub fn compact(&mut self) {
        if self.world.leader().is_some() {
            self.snapshot = (self.tables().version.0, encoded(&self.world.store));
        }
    }

    /// Creates a service like a client, and returns `true` if the write was acknowledged.
    pub fn create_service(&mut self, uses_new_field: bool) -> bool {
        let id = ServiceId::generate(&mut self.world.ids);
        let mode = ServiceMode::Replicated { replicas: if uses_new_field { NODES as u64 } else { 1 } };
        let mut spec = ServiceSpec { name: id.to_string(), mode, ..ServiceSpec::default() };
        spec.task.runtime = RuntimeKind::Fake;
        spec.task.trial = uses_new_field;
        let service = Service::new(id, spec, self.world.wall());
        let is_written = self.propose(vec![ProposedChange::Service(ObjectWrite::create(service))]);
        self.acknowledged.extend(is_written.then_some(id));
        is_written
    }

    /// Appends an entry to the log, and returns `true` if the leader has applied its changes.
    pub fn propose(&mut self, changes: Vec<ProposedChange>) -> bool {
        if self.world.leader().is_none() {
            return false;
        }
        if self.checks_features && check_features(&self.tables(), &changes).is_err() {
            return false;
        }
        let entry = self.world.next_entry(self.world.wall(), changes);
        self.log.push(encode_proposal(&entry));
        self.world.commit_entry(entry).is_ok()
    }

    /// Runs the cluster for a number of steps. Returns an error if a manager cannot read an entry or a snapshot.
    pub fn run(&mut self, ticks: usize) -> Result<(), String> {
        for _ in 0..ticks {
            self.world.advance(TICK);
            for id in self.shuffled_nodes() {
                if self.nodes[&id].is_up && self.world.random.one_in(2) {
                    self.run_node(id).map_err(|error| stopped(id, error))?;
                }
            }
            if let Some(leader) = self.world.leader() {
                self.run_leader(leader)?;
            }
        }
        Ok(())
    }

    /// Starts all nodes, and runs the cluster until all of them are connected and the leader has checked all objects.
    pub fn repair(&mut self) -> Result<(), String> {
        self.nodes.values_mut().for_each(|node| node.is_up = true);
        while self.nodes.values().any(|node| node.session.is_none()) {
            self.run(1)?;
        }
        self.world.advance(FULL_PASS_PERIOD);
        self.run(1)
    }

    /// Checks that all managers have the same state after the whole log, and that it contains each acknowledged write.
    pub fn check_states(&mut self) -> Result<(), String> {
        let expected = encoded(&self.nodes[&self.world.leader().ok_or("no leader")?].store);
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
            if self.world.leader().is_none() && self.has_quorum() {
                self.world.store = self.nodes[&id].store.clone();
                self.world.elect(peer(id));
            }
        }
        let Some(leader) = self.world.leader() else { return Ok(()) };
        let cluster_level = self.tables().level();
        let node = self.node(id);
        node.level = node.level.max(cluster_level.min(node.level_max));
        let description = NodeDescription {
            level: node.level,
            level_max: node.level_max,
            runtimes: vec!["fake".into()],
            ..NodeDescription::default()
        };
        if node.session.replace(description.clone()).as_ref() != Some(&description) {
            self.world.open_session(leader, id, description);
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

    fn has_quorum(&self) -> bool {
        self.nodes.iter().filter(|(id, node)| id.0 <= MANAGERS && node.is_up).count() as u128 > MANAGERS / 2
    }

    fn node(&mut self, id: NodeId) -> &mut VersionedNode {
        self.nodes.get_mut(&id).expect("the node exists")
    }
}

impl Simulation for VersionedCluster {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn decide(&mut self, leader: NodeId) -> bool {
        let now = self.world.now();
        let observed = LeaderObservations {
            session: &|node| self.nodes[&node].session.as_ref().map(|_| SessionActivity::active_at(now)),
            gossip: &|node| Some(gossip_node(peer(node), false, self.nodes[&node].is_up)),
            ..Default::default()
        };
        self.world.decide(leader, observed).is_some()
    }

    fn write_proposal(&mut self, proposal: DecidedProposal) -> bool {
        self.propose(proposal.changes)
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
