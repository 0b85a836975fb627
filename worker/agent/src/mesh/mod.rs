//! The routing mesh: connects clients on any node to a ready task of a service, and resolves service names. This module
//! is the daemon's part: it decides, and does everything that requires privileges. `traffic` forwards the connections.
//!
//! - `supervisor`: keeps the traffic process running. `feed`: its orders. `relay`: its requests.
//! - `listeners`: the open listeners. `ports`: opens published ports. `survey`: finds the ports of tasks in advance.
//! - `attach`: serves tasks of this node: opens their DNS servers and listeners. `redirect`: kernel rules that redirect
//!   connections of tasks to these listeners. `connect_check`: holds a connection until a task has accepted it.
//! - `firewall`: checks whether a firewall blocks published ports or tasks. `paths`: probes other nodes.
//! - `view`, `metrics`: present the statistics to users and to Prometheus. `drops`: reports exhausted limits.
//!
//! The mesh never queries a manager: it uses the last known services and endpoints, and gossip reports which nodes are
//! dead.

mod attach;
mod connect_check;
mod drops;
mod feed;
mod firewall;
mod listeners;
mod metrics;
mod paths;
mod ports;
mod problems;
pub(crate) mod redirect;
pub(crate) mod relay;
mod supervisor;
mod survey;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use model::engine_api::mesh::MeshView;
use model::identity::TrafficIdentity;
use model::metrics::MetricsPage;
use model::object::{NodeId, ServiceId, TaskId};
use model::wire::evidence::{PathFault, RequestsByClient};
use system::shutdown::BackgroundTasks;
use tokio::process::Child;
use tokio::sync::{broadcast, watch};
use traffic::dns::TaskDirectory;
use traffic::http::stats::{ResponsesByVersion, write_metrics};
use traffic::load::MeshTraffic;
use traffic::orders::{MeshSender, NodeAddress, TaskLocation, TrafficCondition, TrafficRequest};
use traffic::stats::StatsByService;
use traffic::table::MeshTable;
use transport::{Peer, StreamOpener, TransportStream};

pub use self::attach::{LocalTasks, remove_process_rules};
use self::listeners::{ListenerFiles, Listeners};
use self::problems::{MeshProblems, ProblemTracker};
use crate::agent::AgentHandle;
pub use crate::machine::program::missing_network_programs;

/// Maximum number of requests to wake a service that wait for the session. The oldest ones are dropped.
const WAKES_MAX: usize = 256;

/// Starts a traffic process that receives its orders from the given socket. Returns `None` in tests that run it in their
/// own process.
pub type TrafficLauncher = Box<dyn Fn(OwnedFd) -> io::Result<Option<Child>> + Send + Sync>;

/// Parameters of [`Mesh::start`].
pub struct MeshSettings {
    pub node: NodeId,
    pub identity: TrafficIdentity,
    /// Directory for the control socket of the traffic process.
    pub state_dir: PathBuf,
    pub launch: TrafficLauncher,
    pub agent: AgentHandle,
    pub local_tasks: LocalTasks,
    /// Opens QUIC streams to nodes that the traffic process cannot reach.
    pub open: StreamOpener,
    /// Called with the ID of a node that did not respond in time, so that the transport checks its connections to the
    /// unresponsive node.
    pub suspect: Arc<dyn Fn(NodeId) + Send + Sync>,
    /// TCP address for the traffic processes of other nodes.
    pub node_address: SocketAddr,
    /// Address on which this node listens for published ports, unless a label of the service contains another address.
    /// `None` means all addresses.
    pub listen: Option<IpAddr>,
    pub tasks: BackgroundTasks,
}

/// The routing mesh on this node. Clones share their state.
#[derive(Clone)]
pub struct Mesh(Arc<MeshState>);

struct MeshState {
    node: NodeId,
    state_dir: PathBuf,
    launch: TrafficLauncher,
    agent: AgentHandle,
    open: StreamOpener,
    suspect: Arc<dyn Fn(NodeId) + Send + Sync>,
    listen: Option<IpAddr>,
    tasks: BackgroundTasks,
    table: watch::Receiver<Arc<MeshTable>>,
    nodes: watch::Sender<KnownNodes>,
    containers: Arc<TaskDirectory>,
    processes: Arc<TaskDirectory>,
    /// The tasks that can receive connections. `feed` adds and removes them, and `survey` finds their locations.
    locations: watch::Sender<BTreeMap<TaskId, TaskLocation>>,
    listeners: Listeners,
    problems: ProblemTracker,
    connect_check: connect_check::ConnectCheck,
    broken_paths: watch::Sender<BTreeMap<NodeId, PathFault>>,
    wakes: broadcast::Sender<ServiceId>,
}

/// What the traffic process needs for its connections with other nodes.
#[derive(Clone, Default, PartialEq)]
struct KnownNodes {
    identity: Option<TrafficIdentity>,
    addresses: BTreeMap<NodeId, NodeAddress>,
    denied: BTreeSet<NodeId>,
    is_cut: bool,
}

impl Mesh {
    pub fn start(settings: MeshSettings) -> Self {
        let MeshSettings { node, identity, state_dir, launch, agent, open, suspect, listen, .. } = settings;
        let MeshSettings { local_tasks, node_address, tasks, .. } = settings;
        let inner = Arc::new(MeshState {
            node,
            state_dir,
            launch,
            table: agent.mesh(),
            agent,
            open,
            suspect,
            listen,
            tasks: tasks.child(),
            nodes: watch::Sender::new(KnownNodes { identity: Some(identity), ..KnownNodes::default() }),
            containers: local_tasks.containers.clone(),
            processes: local_tasks.processes.clone(),
            locations: watch::Sender::default(),
            listeners: Listeners::default(),
            problems: ProblemTracker::default(),
            connect_check: connect_check::ConnectCheck::default(),
            broken_paths: watch::Sender::default(),
            wakes: broadcast::Sender::new(WAKES_MAX),
        });
        inner.agent.shared.traffic().set(Some(Vec::new()));
        let mesh = Self(inner.clone());
        mesh.0.tasks.spawn_until_stopped(async move {
            // The running traffic process occupies the ports, so its listeners must be known before any are opened.
            let process = supervisor::adopt(&inner).await;
            let adopted = inner.listeners.subscribe().borrow().clone();
            inner.tasks.spawn_until_stopped(ports::open_node_port(inner.clone(), node_address));
            inner.tasks.spawn_until_stopped(ports::follow_published_ports(inner.clone()));
            let bridge = local_tasks.bridge.clone();
            inner.tasks.spawn_until_stopped(firewall::follow(inner.clone(), node_address.ip(), bridge));
            inner.tasks.spawn_until_stopped(attach::serve_tasks(inner.clone(), local_tasks));
            inner.tasks.spawn_until_stopped(survey::follow(inner.clone()));
            inner.tasks.spawn_until_stopped(paths::follow(inner.clone()));
            inner.tasks.spawn_until_stopped(supervisor::check(inner.clone()));
            supervisor::supervise(inner, process, adopted).await;
        });
        mesh
    }

    /// Serves a connection that the node `from` forwards over QUIC to a task on this node. Returns when the connection
    /// ends.
    pub async fn serve(&self, from: MeshSender, stream: TransportStream) {
        self.0.agent.shared.traffic().serve(from, stream).await;
    }

    /// Replaces the identity of the traffic process, after the node has received a certificate or new roots.
    pub fn set_identity(&self, identity: TrafficIdentity) {
        self.0.nodes.send_modify(|nodes| nodes.identity = Some(identity));
    }

    /// Returns the services that have no task while a connection waits for one.
    pub fn wakes(&self) -> broadcast::Receiver<ServiceId> {
        self.0.wakes.subscribe()
    }

    /// Replaces the other nodes. Each of them comes with `true` if gossip considers it alive.
    pub fn set_nodes(&self, nodes: impl IntoIterator<Item = (Peer, bool)>) {
        let address = |(peer, is_alive): (Peer, bool)| (peer.node, NodeAddress { addr: peer.addr, is_alive });
        self.0.nodes.send_modify(|known| known.addresses = nodes.into_iter().map(address).collect());
    }

    /// Replaces the removed nodes, and closes their connections.
    pub fn deny(&self, denied: BTreeSet<NodeId>) {
        self.0.nodes.send_modify(|nodes| nodes.denied = denied);
    }

    /// Disconnects the traffic process from all other nodes, or connects it again.
    pub fn cut(&self, is_cut: bool) {
        self.0.nodes.send_modify(|nodes| nodes.is_cut = is_cut);
    }

    /// Subscribes to the problems of this node that users should know: published ports that do not work, and functions
    /// that are not available to tasks.
    pub fn problems(&self) -> watch::Receiver<MeshProblems> {
        self.0.problems.follow()
    }

    /// Returns the known services and endpoints with their connection statistics since the traffic process was started,
    /// and the problems of the mesh on this node.
    pub async fn view(&self) -> MeshView {
        let ((table, taken, served), traffic) = tokio::join!(self.0.numbers(), self.traffic());
        let services = view::services(&table, &taken, &served, &traffic.unwrap_or_default().exclusions);
        MeshView { node_id: self.0.node.to_string(), problems: self.problems().borrow().list(), services }
    }

    /// Returns the connections and bytes of each task since the traffic process was started: the sum of the connections
    /// that arrived on this node and those that other nodes forwarded to it. For tasks on this node, these are all
    /// connections. For tasks on other nodes, they are only a part. Returns `None` if the process does not respond.
    pub async fn traffic(&self) -> Option<MeshTraffic> {
        self.0.agent.shared.traffic().ask(TrafficRequest::Traffic).await
    }

    /// Writes the known services and their connection statistics as Prometheus metrics.
    pub async fn metrics(&self, page: &mut MetricsPage) {
        let (table, taken, served) = self.0.numbers().await;
        metrics::write(page, &table, &taken, &served, self.problems().borrow().list().len());
        let condition: Option<TrafficCondition> =
            self.0.agent.shared.traffic().ask(TrafficRequest::Condition).await;
        drops::write_metrics(page, &condition.unwrap_or_default().drops);
        write_metrics(page, &table, &self.responses().await.unwrap_or_default());
    }

    /// Returns the responses to HTTP requests since the traffic process was started, or `None` without routes or a
    /// response.
    pub(crate) async fn responses(&self) -> Option<ResponsesByVersion> {
        if self.0.agent.shared.http.borrow().domains.is_empty() {
            return None;
        }
        self.0.agent.shared.traffic().ask(TrafficRequest::Responses).await
    }

    /// Returns the results of the HTTP requests since the last call, by `HttpRoute::key`.
    pub(crate) async fn route_results(&self) -> BTreeMap<u64, RequestsByClient> {
        if self.0.agent.shared.http.borrow().domains.is_empty() {
            return BTreeMap::new();
        }
        self.0.agent.shared.traffic().ask(TrafficRequest::RouteResults).await.unwrap_or_default()
    }

    pub(crate) fn broken_paths(&self) -> BTreeMap<NodeId, PathFault> {
        self.0.broken_paths.borrow().clone()
    }

    /// Returns why this node cannot connect to `peer`, or `None` if it can.
    pub async fn probe(&self, peer: Peer) -> Option<PathFault> {
        paths::probe(&self.0, peer).await
    }

    /// Stops the daemon's part of the mesh. The traffic process, its listeners and the kernel rules remain, because the
    /// tasks continue to run. `traffic::process::end` also ends them.
    pub async fn stop(&self) {
        self.0.tasks.stop().await;
        self.0.listeners.replace(ListenerFiles::new());
        self.0.agent.shared.traffic().set(None);
    }
}

impl MeshState {
    /// Returns the known services with two sets of statistics: of connections that arrived on this node, and of
    /// connections that other nodes forwarded to tasks on this node.
    async fn numbers(&self) -> (Arc<MeshTable>, StatsByService, StatsByService) {
        let (arrived, served) =
            self.agent.shared.traffic().ask(TrafficRequest::Statistics).await.unwrap_or_default();
        (self.table.borrow().clone(), arrived, served)
    }

    /// Returns the addresses of the other nodes on this machine, as in a lab.
    fn neighbours(&self) -> Vec<SocketAddr> {
        let nodes = self.nodes.borrow();
        nodes.addresses.values().map(|node| node.addr).filter(|address| address.ip().is_loopback()).collect()
    }
}

#[cfg(test)]
mod tests;
