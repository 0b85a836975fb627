//! Fake host and fake cluster for API tests: a store without Raft, transport or disk, and switches that inject
//! failures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use control::load::{LeaderLoad, LoadQuery};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use model::engine_api::mesh::MeshView;
use model::engine_api::system::{GossipMember, RaftStatus};
use model::identity::UnlockKey;
use model::member_state::MemberState;
use model::object::cluster::Authority;
use model::object::data_stamp::FoundData;
use model::object::node::{
    EngineDescription, ManagerRecord, NodeResources, NodeStatus, NodeTlsInfo, Platform,
};
use model::object::sensitive::Sensitive;
use model::object::{
    AccessRole, Cluster, ClusterId, Node, NodeDescription, NodeId, NodeRole, NodeSpec, NodeState, TaskState,
    Version,
};
use model::time::Timestamp;
use model::wire::join::KnownManager;
use model::wire::logs::LogRequest;
use model::wire::volumes::{VolumeOrder, VolumeReport};
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange, RaftLeaderTerm, Rejection, Tables};
use system::clock::SystemClock;
use system::frame::{expect_message, write_message};
use system::shutdown::BackgroundTasks;
use tokio::sync::{Notify, mpsc};
use transport::{IncomingStream, OpenStreamError, PeerIdentity, StreamKind, TransportStream};
use volume_io::VolumeNodes;

use super::api::{
    ApiError, ApiHost, ClusterControl, ControlError, HostStatus, InitOptions, JoinOptions, LabFault,
    LocalState, LogsError, RestoreOptions, TaskContainerServer,
};

pub const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);
/// Unlock key that a locked `FakeHost` accepts.
pub const UNLOCK_KEY: &str = "SWMKEY-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
const ROOT: &str = include_str!("root.pem");

pub struct FakeCluster {
    pub store: ClusterStore,
    index: AtomicU64,
    pub leader: Mutex<Option<NodeId>>,
    pub dead: Mutex<BTreeSet<NodeId>>,
    /// Number of proposals that still conflict with a write of another client before a proposal succeeds.
    pub conflicts: AtomicU64,
    /// Outdated tables of a manager that is no longer the leader and has not noticed it.
    pub outdated: Mutex<Option<Tables>>,
    tokens: AtomicU64,
    /// Current time of the cluster. It is `NOW`, unless the test needs valid certificates.
    pub now: Mutex<Timestamp>,
    log_calls: mpsc::UnboundedSender<LogCall>,
    /// Log requests that the API has sent to nodes. The API cannot reach nodes in `dead`.
    pub received_log_calls: tokio::sync::Mutex<mpsc::UnboundedReceiver<LogCall>>,
    /// Load that the nodes have reported to the leader.
    pub load: LeaderLoad,
    /// Nodes that accept requests for the containers of their tasks.
    pub containers: Mutex<BTreeMap<NodeId, TaskContainerServer>>,
    /// What nodes find if they inspect any volume or folder. Other nodes and orders get no response.
    pub found_data: Mutex<BTreeMap<NodeId, FoundData>>,
    /// Stopping them stops the manager.
    pub tasks: BackgroundTasks,
}

/// Log request that the API sends to a node. The test responds in place of the node.
pub struct LogCall {
    pub node: NodeId,
    pub request: LogRequest,
    pub stream: tokio::io::DuplexStream,
}

impl FakeCluster {
    /// Creates a cluster whose only node is the manager host-1. `add` adds more nodes.
    pub fn new() -> Arc<Self> {
        let (log_calls, log_asked) = mpsc::unbounded_channel();
        let cluster = Self {
            store: ClusterStore::new(),
            index: AtomicU64::new(0),
            leader: Mutex::new(Some(NodeId(id_of(1)))),
            dead: Mutex::default(),
            conflicts: AtomicU64::new(0),
            outdated: Mutex::default(),
            tokens: AtomicU64::new(0),
            now: Mutex::new(NOW),
            log_calls,
            received_log_calls: tokio::sync::Mutex::new(log_asked),
            load: LeaderLoad::default(),
            containers: Mutex::default(),
            found_data: Mutex::default(),
            tasks: BackgroundTasks::new(),
        };
        cluster
            .apply(vec![ProposedChange::Cluster(ObjectWrite::create(settings()))])
            .expect("the store is empty");
        cluster.add(1, NodeRole::Manager, "host-1", NodeState::Ready);
        Arc::new(cluster)
    }

    pub fn add(&self, number: u8, role: NodeRole, hostname: &str, state: NodeState) -> NodeId {
        let node = node(number, role, hostname, state);
        let id = node.id;
        self.apply(vec![ProposedChange::Node(ObjectWrite::create(node))])
            .expect("the node does not exist yet");
        id
    }

    pub fn apply(&self, changes: Vec<ProposedChange>) -> Result<Version, Rejection> {
        let index = self.index.fetch_add(1, Ordering::Relaxed) + 1;
        self.store.apply(index, Proposal { id: index, at: NOW, changes })
    }

    pub fn lose_leader(&self) {
        *self.leader.lock().unwrap() = None;
    }

    pub fn set_node_state(&self, id: NodeId, state: NodeState) {
        let mut node = Node::clone(&self.node(id).expect("the node exists"));
        node.status.state = state;
        self.apply(vec![ProposedChange::Node(ObjectWrite::update(node))]).expect("the node has not changed");
    }

    pub fn node(&self, id: NodeId) -> Option<Arc<Node>> {
        self.store.snapshot().nodes.get(id).cloned()
    }

    pub fn settings(&self) -> Arc<Cluster> {
        self.store.snapshot().cluster().expect("`new` created the cluster").clone()
    }

    fn check_leader(&self) -> Result<(), ControlError> {
        self.leader.lock().unwrap().map(drop).ok_or(ControlError::NoLeader)
    }

    /// Changes the cluster object as another client would, so that a proposal that has read it conflicts.
    fn play_conflict(&self) {
        let touch = vec![ProposedChange::Cluster(ObjectWrite::update(Cluster::clone(&self.settings())))];
        self.apply(touch).expect("the cluster object has not changed");
    }
}

/// Returns a stream to a node that only answers `Inspect`.
fn node_that_finds(found: FoundData, tasks: &BackgroundTasks) -> TransportStream {
    let (near, mut far) = tokio::io::duplex(1 << 10);
    tasks.spawn_until_stopped(async move {
        if let Ok(VolumeOrder::Inspect { .. }) = expect_message(&mut far, 1 << 10).await {
            write_message(&mut far, &VolumeReport::Found(found)).await.unwrap();
        }
    });
    let (recv, send) = tokio::io::split(near);
    TransportStream { send: Box::new(send), recv: Box::new(recv) }
}

impl VolumeNodes for FakeCluster {
    fn hostname(&self, node: NodeId) -> String {
        self.local_tables().hostname_or_id(node)
    }

    fn open_volumes(
        &self,
        node: NodeId,
        _: StreamKind,
    ) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        let found = self.found_data.lock().unwrap().get(&node).copied();
        async move { Ok(node_that_finds(found.ok_or(OpenStreamError::UnknownNode)?, &self.tasks)) }.boxed()
    }
}

impl ClusterControl for FakeCluster {
    fn local_tables(&self) -> Tables {
        self.store.snapshot()
    }

    fn read(&self) -> BoxFuture<'_, Result<Tables, ControlError>> {
        async { self.check_leader().map(|()| self.store.snapshot()) }.boxed()
    }

    fn tables_if_leader(&self) -> Option<(Tables, RaftLeaderTerm)> {
        let outdated = self.outdated.lock().unwrap().clone();
        let lead = RaftLeaderTerm { term: 3, raft_id: 1 };
        self.check_leader().is_ok().then(|| (outdated.unwrap_or_else(|| self.store.snapshot()), lead))
    }

    fn propose_in_term(
        &self,
        _: RaftLeaderTerm,
        changes: Vec<ProposedChange>,
    ) -> BoxFuture<'_, Result<Option<Version>, ControlError>> {
        async {
            if self.outdated.lock().unwrap().is_some() {
                Ok(None)
            } else {
                self.propose(changes).now_or_never().expect("`propose` never waits").map(Some)
            }
        }
        .boxed()
    }

    fn propose(&self, changes: Vec<ProposedChange>) -> BoxFuture<'_, Result<Version, ControlError>> {
        async {
            self.check_leader()?;
            let playing =
                self.conflicts.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
            if playing.is_ok() {
                self.play_conflict();
            }
            Ok(self.apply(changes)?)
        }
        .boxed()
    }

    fn raft_status(&self) -> RaftStatus {
        RaftStatus { term: 3, state: "leader".into(), ..RaftStatus::default() }
    }

    fn leader(&self) -> Option<NodeId> {
        *self.leader.lock().unwrap()
    }

    fn reachable(&self, node: NodeId) -> bool {
        !self.dead.lock().unwrap().contains(&node)
    }

    fn stopped(&self) -> BoxFuture<'_, ()> {
        self.tasks.stopping().boxed()
    }

    fn now(&self) -> Timestamp {
        *self.now.lock().unwrap()
    }

    fn store(&self) -> &ClusterStore {
        &self.store
    }

    fn open_logs(
        &self,
        node: NodeId,
        request: LogRequest,
    ) -> BoxFuture<'_, Result<TransportStream, LogsError>> {
        async move {
            let failed = || LogsError { node, reason: "the node is unavailable".into() };
            if self.dead.lock().unwrap().contains(&node) {
                return Err(failed());
            }
            let (near, far) = tokio::io::duplex(64 << 10);
            self.log_calls.send(LogCall { node, request, stream: far }).map_err(|_| failed())?;
            let (recv, send) = tokio::io::split(near);
            Ok(TransportStream { send: Box::new(send), recv: Box::new(recv) })
        }
        .boxed()
    }

    fn open_engine(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        async move {
            let server = self.containers.lock().unwrap().get(&node).cloned();
            let server = server.ok_or(OpenStreamError::UnknownNode)?;
            let (near, far) = tokio::io::duplex(64 << 10);
            let stream = |io| {
                let (recv, send) = tokio::io::split(io);
                TransportStream { send: Box::new(send), recv: Box::new(recv) }
            };
            self.tasks.spawn_until_stopped(async move { server.serve(stream(far)).await });
            Ok(stream(near))
        }
        .boxed()
    }

    fn load(&self, query: LoadQuery) -> BoxFuture<'_, Result<Vec<u8>, ControlError>> {
        async move {
            self.check_leader()?;
            Ok(self.load.respond(&query, &self.store.snapshot(), &SystemClock))
        }
        .boxed()
    }

    fn open_mesh(&self, _: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        async { Err(OpenStreamError::UnknownNode) }.boxed()
    }

    fn new_join_token(&self, _: &Authority) -> Result<Sensitive, ControlError> {
        let number = self.tokens.fetch_add(1, Ordering::Relaxed) + 1;
        Ok(Sensitive::new(format!("SWMTKN-1-new-{number}")))
    }
}

pub struct FakeHost {
    pub status: Mutex<HostStatus>,
    pub cluster: Mutex<Option<Arc<FakeCluster>>>,
    pub inits: Mutex<Vec<InitOptions>>,
    pub joins: Mutex<Vec<JoinOptions>>,
    pub leave_calls: Mutex<Vec<bool>>,
    pub faults: Mutex<Vec<LabFault>>,
    /// While this flag is set, `join` waits for `end_join`.
    pub slow_join: AtomicBool,
    pub end_join: Notify,
    pub joined: AtomicBool,
    /// Role of this node's users in the cluster, as the node knows it.
    pub access: Mutex<Option<AccessRole>>,
    /// Receives the API requests that this node forwards to a manager.
    pub manager_streams: Mutex<Option<mpsc::Sender<IncomingStream>>>,
    /// IDs of the containers of this node's tasks, by name.
    pub task_containers: Mutex<BTreeMap<String, (String, TaskState)>>,
}

impl FakeHost {
    pub fn outside_cluster() -> Arc<Self> {
        Arc::new(Self {
            status: Mutex::new(HostStatus { hostname: "host-1".into(), ..HostStatus::default() }),
            cluster: Mutex::default(),
            inits: Mutex::default(),
            joins: Mutex::default(),
            leave_calls: Mutex::default(),
            faults: Mutex::default(),
            slow_join: AtomicBool::new(false),
            end_join: Notify::new(),
            joined: AtomicBool::new(false),
            access: Mutex::default(),
            manager_streams: Mutex::default(),
            task_containers: Mutex::default(),
        })
    }

    pub fn manager(cluster: &Arc<FakeCluster>) -> Arc<Self> {
        let host = Self::outside_cluster();
        host.enter(NodeRole::Manager);
        *host.cluster.lock().unwrap() = Some(cluster.clone());
        host
    }

    pub fn worker() -> Arc<Self> {
        let host = Self::outside_cluster();
        host.enter(NodeRole::Worker);
        host
    }

    pub fn set_state(&self, state: LocalState) {
        self.status.lock().unwrap().state = state;
    }

    fn is_member(&self) -> bool {
        self.status.lock().unwrap().state == LocalState::Active
    }

    fn enter(&self, role: NodeRole) {
        *self.status.lock().unwrap() = HostStatus {
            state: LocalState::Active,
            node: Some(NodeId(id_of(1))),
            role: Some(role),
            advertise_ip: Some([10, 0, 0, 1].into()),
            hostname: "host-1".into(),
            managers: vec![KnownManager { node: NodeId(id_of(1)), addr: "10.0.0.1:2377".into() }],
            warnings: Vec::new(),
        };
    }
}

impl ApiHost for FakeHost {
    fn blob_folder(&self) -> system::blob::BlobFolder {
        system::blob::BlobFolder::new("/dev/null/blobs".into())
    }

    fn status(&self) -> HostStatus {
        self.status.lock().unwrap().clone()
    }

    fn node(&self) -> Option<NodeId> {
        self.status().node
    }

    fn manager(&self) -> Option<Arc<dyn ClusterControl>> {
        self.cluster.lock().unwrap().clone().map(|cluster| cluster as Arc<dyn ClusterControl>)
    }

    fn init(&self, init: InitOptions) -> BoxFuture<'_, Result<NodeId, ApiError>> {
        async move {
            let cluster = FakeCluster::new();
            let mut settings = Cluster::clone(&cluster.settings());
            settings.spec = init.spec.clone();
            cluster
                .apply(vec![ProposedChange::Cluster(ObjectWrite::update(settings))])
                .expect("the cluster object has not changed");
            *self.cluster.lock().unwrap() = Some(cluster);
            self.inits.lock().unwrap().push(init);
            self.enter(NodeRole::Manager);
            Ok(NodeId(id_of(1)))
        }
        .boxed()
    }

    fn join(&self, join: JoinOptions) -> BoxFuture<'_, Result<(), ApiError>> {
        async move {
            if self.is_member() {
                return Err(ApiError::already_member());
            }
            self.joins.lock().unwrap().push(join);
            if self.slow_join.load(Ordering::Relaxed) {
                self.set_state(LocalState::Pending);
                self.end_join.notified().await;
            }
            self.enter(NodeRole::Worker);
            self.joined.store(true, Ordering::Relaxed);
            Ok(())
        }
        .boxed()
    }

    fn restore(&self, restore: RestoreOptions) -> BoxFuture<'_, Result<NodeId, ApiError>> {
        async move {
            let cluster = FakeCluster::new();
            cluster.store.restore(restore.tables);
            *self.cluster.lock().unwrap() = Some(cluster);
            self.enter(NodeRole::Manager);
            Ok(NodeId(id_of(1)))
        }
        .boxed()
    }

    fn leave(&self, force: bool) -> BoxFuture<'_, Result<(), ApiError>> {
        async move {
            self.leave_calls.lock().unwrap().push(force);
            *self.cluster.lock().unwrap() = None;
            *self.status.lock().unwrap() = HostStatus::default();
            Ok(())
        }
        .boxed()
    }

    fn unlock(&self, key: UnlockKey) -> BoxFuture<'_, Result<(), ApiError>> {
        async move {
            if key.to_text().reveal() != UNLOCK_KEY {
                return Err(ApiError::wrong_unlock_key());
            }
            self.enter(NodeRole::Manager);
            *self.cluster.lock().unwrap() = Some(FakeCluster::new());
            Ok(())
        }
        .boxed()
    }

    fn gossip(&self) -> Vec<GossipMember> {
        vec![GossipMember { hostname: "host-1".into(), state: MemberState::Alive, ..GossipMember::default() }]
    }

    fn mesh(&self) -> BoxFuture<'_, Option<MeshView>> {
        let problems = vec!["port 80/tcp is in use".into()];
        Box::pin(async { self.is_member().then(|| MeshView { problems, ..MeshView::default() }) })
    }

    fn metrics(&self) -> BoxFuture<'_, String> {
        Box::pin(async { "swarm_mesh_problems 1\n".into() })
    }

    fn task_container(&self, name: &str) -> Option<(String, TaskState)> {
        self.task_containers.lock().unwrap().get(name).cloned()
    }

    fn cluster_access(&self) -> Option<AccessRole> {
        *self.access.lock().unwrap()
    }

    fn open_api(&self) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        async move {
            let streams = self.manager_streams.lock().unwrap().clone().ok_or(OpenStreamError::NoManager)?;
            let node = self.status.lock().unwrap().node.expect("the node is in a cluster");
            let (near, far) = tokio::io::duplex(64 << 10);
            let stream = |io| {
                let (recv, send) = tokio::io::split(io);
                TransportStream { send: Box::new(send), recv: Box::new(recv) }
            };
            let incoming = IncomingStream {
                from: Some(PeerIdentity { node, role: NodeRole::Worker, cluster: ClusterId(id_of(9)) }),
                addr: ([10, 0, 0, 2], 2377).into(),
                kind: StreamKind::Api,
                stream: stream(far),
            };
            streams.send(incoming).await.map_err(|_| OpenStreamError::NoManager)?;
            Ok(stream(near))
        }
        .boxed()
    }

    fn inject_fault(&self, fault: LabFault) -> Result<(), ApiError> {
        let mut faults = self.faults.lock().unwrap();
        if faults.len() >= 2 {
            return Err(ApiError::new(StatusCode::FORBIDDEN, "this node is not in a lab"));
        }
        faults.push(fault);
        Ok(())
    }
}

/// Returns the ID of node 1, 2, … up to 127. The first characters of these IDs differ.
pub fn id_of(number: u8) -> u128 {
    assert!(number < 128, "the highest bit is set in every ID");
    (u128::from(number) << 120) | (1 << 127)
}

fn settings() -> Cluster {
    Cluster {
        next_raft_id: 10,
        address_pools: vec!["10.0.0.0/8".into()],
        ..Cluster::new(
            ClusterId(id_of(9)),
            Authority::new(
                ROOT.into(),
                Sensitive::new("PRIVATE-KEY".into()),
                Sensitive::new("SWMTKN-1-worker".into()),
                Sensitive::new("SWMTKN-1-manager".into()),
            ),
        )
    }
}

fn node(number: u8, role: NodeRole, hostname: &str, state: NodeState) -> Node {
    let root =
        model::engine_api::convert::cluster_to_api(&settings(), false).expect("valid root certificate");
    let bytes = |text: &str| {
        use base64::Engine;
        base64::engine::general_purpose::STANDARD.decode(text).expect("valid Base64")
    };
    Node {
        id: NodeId(id_of(number)),
        meta: Default::default(),
        spec: NodeSpec { role, ..NodeSpec::default() },
        version_before_spec_change: Default::default(),
        role,
        description: Some(NodeDescription {
            boot: Some(Default::default()),
            entry: Default::default(),
            hostname: hostname.into(),
            swarm_version: "1.0.0".into(),
            level_max: Default::default(),
            level: Default::default(),
            platform: Platform { architecture: "x86_64".into(), os: "linux".into() },
            resources: NodeResources {
                nano_cpus: 2_000_000_000,
                memory_bytes: 1 << 30,
                generic: Default::default(),
            },
            engine: EngineDescription {
                version: "20.10".into(),
                labels: [("disk".into(), "ssd".into())].into(),
                plugins: vec![("Volume".into(), "local".into())],
            },
            tls: NodeTlsInfo {
                trust_root_pem: ROOT.into(),
                issuer_subject: bytes(&root.tls_info.cert_issuer_subject),
                issuer_public_key: bytes(&root.tls_info.cert_issuer_public_key),
                public_key: Vec::new(),
            },
            runtimes: vec!["process".into()],
            problems: Vec::new(),
            network_folders: Vec::new(),
            routed_subnets: Vec::new(),
            inventory: Default::default(),
            reverted_raft_id: None,
        }),
        status: NodeStatus { state, addr: format!("10.0.0.{number}"), ..NodeStatus::default() },
        manager: (role == NodeRole::Manager)
            .then(|| ManagerRecord { raft_id: number.into(), addr: format!("10.0.0.{number}:2377") }),
    }
}
