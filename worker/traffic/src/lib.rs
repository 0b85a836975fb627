//! The traffic process: forwards the connections of the routing mesh and answers the DNS queries of tasks. It has no
//! privileges, and continues with its last orders while the daemon is stopped, killed or upgraded.
//!
//! ```text
//! client ── port of any node ── listen ── connect ──┬── serve::dial ──▶ task on this node
//!                                                   └── links ──▶ serve on the task's node ── dial ──▶ task
//! ```
//!
//! - `process`: start and end of the process. `orders`: messages between it and the daemon. `channel`: transfers them
//!   with open files. `control`: carries out the orders. `daemon`: questions that only the daemon can answer.
//! - `listen`: accepts connections. `inlet`: determines the service that a connection is for. `connect`: finds a task
//!   that accepts the connection. `links`, `links_in`: shared connections to and from other nodes.
//!   `prepared`: connects before the caller's `connect` returns. `silent_nodes`: ends connections with replaced tasks.
//!   `primary`: ends connections with a former primary task.
//! - `serve`: runs on the task's node: decides whether a connection to the task is allowed, and responds before the
//!   first byte. `locations`: where tasks listen. `gate`: lets a stopping task finish its connections.
//! - `forward`, `udp`: forward bytes and datagrams; `splice`: lets the kernel move the bytes. `proxy`: PROXY protocol.
//!   `activity`, `progress`: when a connection has last transferred data.
//! - `http`: serves HTTP and HTTPS for the domains of services.
//! - `table`: the known services and endpoints; selects the task for a connection. `task_port`: connects to a task.
//! - `balancer`: the load and the recent results of each task. `failing`: excludes tasks that fail too often.
//! - `socket_table`, `conntrack`, `netlink`, `bridges`: query the kernel. `marks`, `caller`: sockets and addresses for kernel rules.
//! - `dns`: the DNS server for tasks. `names`: resolves service names. `resolver`: sends DNS queries to servers in the cluster.
//! - `shares`: divides limited resources among services and clients. `limits`: counts what they drop.
//! - `stats`: counts connections and bytes.
//!   `load`: the numbers for the load reports. `refusals`: ports on which all connections fail.
//!
//! The task's node accepts or refuses a connection before any data is sent. A node with outdated information therefore
//! only has to try another task.
//!
//! Not here: decisions, privileged sockets and kernel rules (`worker::mesh`). This crate cannot import them.
//! `common/design/traffic.md` gives the reasons.

mod activity;
mod balancer;
pub mod bridges;
pub mod caller;
pub mod channel;
mod connect;
pub mod conntrack;
mod control;
mod daemon;
pub mod dns;
mod failing;
mod forward;
mod gate;
pub mod http;
mod inlet;
pub mod limits;
mod links;
mod links_in;
mod listen;
pub mod load;
mod locations;
pub mod marks;
mod name_parts;
mod name_scope;
pub mod names;
pub mod netlink;
pub mod orders;
mod prepared;
mod primary;
pub mod process;
mod progress;
mod proxy;
mod refusals;
mod resolver;
mod serve;
mod shares;
mod silent_nodes;
pub mod socket_table;
mod splice;
pub mod stats;
pub mod table;
pub mod task_port;
pub mod testing;
mod udp;
pub mod udp_path;
mod wake;

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, OnceLock, RwLock};

use model::object::{NodeId, TaskId};
use model::random::Random;
use system::shutdown::BackgroundTasks;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::Instant;

use self::balancer::Balancer;
use self::daemon::DaemonLink;
use self::gate::TaskGates;
use self::limits::{DropCounts, TrafficLimit};
use self::links::NodeLinks;
use self::locations::TaskLocations;
use self::orders::{ListenerId, LocalTask};
use self::shares::ResourceBudget;
use self::stats::MeshStats;
use crate::dns::TaskDirectory;
use crate::names::Zone;
use crate::table::MeshTable;

/// Parameters of [`run`].
pub struct TrafficSettings {
    pub node: NodeId,
    /// Identifies the program. A daemon replaces a traffic process that runs another program.
    pub program: String,
    /// User of the daemon. Connections of other users to the control socket are closed.
    pub daemon_user: u32,
    /// Number of threads that forward connections.
    pub threads: usize,
    /// Maximum number of sockets for connections to services.
    pub sockets_max: usize,
    /// The kernel's table of tracked connections, which only root can open.
    pub tracked_connections: Option<File>,
    /// Makes the log use the given pipe.
    pub redirect_log: fn(OwnedFd),
    pub random: Box<dyn Random>,
}

struct TrafficState {
    node: NodeId,
    program: String,
    daemon_user: u32,
    redirect_log: fn(OwnedFd),
    tracked_connections: Option<Arc<Mutex<File>>>,
    random: Mutex<Box<dyn Random>>,
    tasks: BackgroundTasks,
    daemon: DaemonLink,
    table: watch::Sender<Arc<MeshTable>>,
    /// The services and endpoints in `table`, indexed by name and address.
    zone: Arc<RwLock<Zone>>,
    local_tasks: RwLock<HashMap<TaskId, Arc<LocalTask>>>,
    containers: TaskDirectory,
    /// Changes after `local_tasks` or `containers` has changed.
    callers_changed: watch::Sender<u64>,
    locations: TaskLocations,
    listeners: Mutex<BTreeMap<ListenerId, OpenListener>>,
    links: NodeLinks,
    balancer: Balancer,
    /// Nodes that recently did not respond. Until the given time, tasks on other nodes are preferred.
    unresponsive_nodes: Mutex<BTreeMap<NodeId, Instant>>,
    wakes: wake::RecentWakes,
    gates: TaskGates,
    prepared: prepared::PreparedConnections,
    /// The sockets of all connections.
    shares: ResourceBudget,
    published_udp: udp::UdpLimits,
    task_udp: udp::UdpLimits,
    drops: DropCounts,
    stats: MeshStats,
    refusals: refusals::PortRefusals,
    http: http::HttpServer,
    /// The file of the control socket. The process ends when this file is deleted.
    socket_file: OnceLock<File>,
    /// Time at which a newer process has taken over the listeners.
    retired_at: OnceLock<Instant>,
}

struct OpenListener {
    /// Copies of the sockets, for the next daemon.
    files: Arc<Vec<OwnedFd>>,
    tasks: BackgroundTasks,
}

impl TrafficState {
    fn local_task(&self, task: TaskId) -> Option<Arc<LocalTask>> {
        self.local_tasks.read().expect("no holder panics").get(&task).cloned()
    }

    fn close_unneeded_connections(&self) {
        let table = self.table.borrow().clone();
        self.http.pool.close_unneeded(&table);
        self.prepared.close_expired();
        self.cut_replaced_tasks();
    }
}

/// Serves the daemon at the other end of `daemon`, and later daemons. Returns when the process is no longer needed.
pub async fn run(settings: TrafficSettings, daemon: UnixStream, tasks: BackgroundTasks) {
    let link = DaemonLink::default();
    let drops = DropCounts::default();
    let inner = Arc::new(TrafficState {
        node: settings.node,
        program: settings.program,
        daemon_user: settings.daemon_user,
        redirect_log: settings.redirect_log,
        tracked_connections: settings.tracked_connections.map(|file| Arc::new(Mutex::new(file))),
        random: Mutex::new(settings.random),
        tasks: tasks.clone(),
        locations: TaskLocations::new(link.clone()),
        daemon: link,
        table: watch::Sender::default(),
        zone: Arc::default(),
        local_tasks: RwLock::default(),
        containers: TaskDirectory::default(),
        callers_changed: watch::Sender::default(),
        listeners: Mutex::default(),
        links: NodeLinks::new(settings.threads),
        balancer: Balancer::new(),
        unresponsive_nodes: Mutex::default(),
        wakes: wake::RecentWakes::default(),
        gates: TaskGates::default(),
        prepared: prepared::PreparedConnections::default(),
        shares: ResourceBudget::new(TrafficLimit::Sockets, settings.sockets_max, &drops),
        published_udp: udp::UdpLimits::new(&drops),
        task_udp: udp::UdpLimits::new(&drops),
        stats: MeshStats::default(),
        refusals: refusals::PortRefusals::default(),
        http: http::HttpServer::new(&drops),
        drops,
        socket_file: OnceLock::new(),
        retired_at: OnceLock::new(),
    });
    tasks.spawn_until_stopped(inner.clone().follow_primaries());
    let first_daemon = tasks.spawn_until_stopped(control::serve_daemon(inner.clone(), daemon));
    process::wait_until_unneeded(&inner, &first_daemon).await;
    tasks.stop().await;
}
