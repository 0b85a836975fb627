//! Messages between the daemon and its traffic process.
//!
//! Orders arrive in sequence on the control socket. Each request has a stream of its own on the relay, a shared
//! connection between the two processes. The daemon can be a newer version, so the rules for messages between nodes
//! also apply here.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use model::identity::TrafficIdentity;
use model::object::ports::PortProtocol;
use model::object::{NodeId, ServiceId, TaskId};
use model::policy::PerPort;
use model::policy::connections::ProxyProtocol;
use model::wire::http::HttpTablePart;
use model::wire::mesh::{MeshRequest, MeshUpdate};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use system::frame::{expect_message, write_message};
use transport::TransportStream;
use transport::mux::Mux;

use crate::limits::TrafficLimit;
use crate::names::DnsClient;
use crate::table::PublishedPort;
use crate::task_port::TaskAddresses;

/// Maximum size of a message between the daemon and the traffic process.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// Maximum size of a `TrafficRequest` or a `DaemonRequest`.
pub const REQUEST_BYTES_MAX: usize = 4 << 10;

/// An address at which the mesh accepts connections and DNS queries from tasks of this node, and the process task that
/// it belongs to. The task is `None` for the address that all containers share.
pub type ServedAddress = (IpAddr, Option<TaskId>);

/// The node that requests a connection to a task.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct MeshSender {
    pub node: NodeId,
    /// `true` if the node is currently a manager. A manager certificate is not sufficient, because a demoted node keeps
    /// it for a short time.
    pub is_manager: bool,
}

/// The purpose of a listener, which also determines its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ListenerId {
    /// The control socket for later daemons, and its file.
    Control,
    /// A TCP listener for other nodes.
    Nodes(SocketAddr),
    /// A TCP listener or a UDP socket.
    Published(PublishedPort),
    /// A UDP socket and a TCP listener for the connections that the kernel redirects.
    Redirected(ServedAddress),
    /// A UDP socket and a TCP listener for DNS queries.
    Dns(ServedAddress),
}

impl ListenerId {
    pub fn published(&self) -> Option<PublishedPort> {
        match self {
            Self::Published(port) => Some(*port),
            Self::Control | Self::Nodes(_) | Self::Redirected(_) | Self::Dns(_) => None,
        }
    }
}

/// The first messages of the traffic process to each daemon.
#[derive(Debug, Serialize, Deserialize)]
pub enum TrafficGreeting {
    /// Comes with the files of a listener, so that the daemon can pass them to the next traffic process.
    Listener(ListenerId),
    /// The last message of the greeting.
    Ready { node: NodeId, program: String, pid: i32 },
}

#[derive(Debug, Serialize, Deserialize)]
pub enum TrafficOrder {
    /// Comes with the socket of the relay and the pipe for the log.
    Attach,
    Identity(TrafficIdentity),
    /// New and changed nodes. Other nodes stay known, because a daemon that has just started knows none.
    Nodes(Vec<(NodeId, NodeAddress)>),
    /// Replaces the removed nodes, whose connections are closed.
    Deny(BTreeSet<NodeId>),
    /// Disconnects all other nodes, or permits them again, for `swarm lab cut`.
    Cut(bool),
    /// A part of a change of the services and endpoints.
    TablePart(MeshUpdate),
    /// Applies the parts. If `is_whole` is set, they replace the table.
    TableEnd {
        is_whole: bool,
    },
    /// New, changed and removed tasks of this node.
    Tasks(Vec<(TaskId, Option<LocalTask>)>),
    /// Removes all tasks except these.
    KeepTasks(BTreeSet<TaskId>),
    /// Source addresses of containers that have changed.
    Containers(Vec<(TaskId, Vec<IpAddr>)>),
    Locations(Vec<(TaskId, TaskLocation)>),
    /// Comes with the files of the listener.
    Listen(ListenerId),
    Close(ListenerId),
    /// A newer process has the listeners. This process finishes its connections and exits.
    Retire,
    /// A part of a change of the routes by domain, and of the keys of these domains.
    Routes(HttpTablePart),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddress {
    pub addr: SocketAddr,
    /// `true` if gossip considers the node alive.
    pub is_alive: bool,
}

/// The properties of a task on this node that determine its connections. Contains no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalTask {
    pub service: ServiceId,
    /// `true` from the start of the task until it has ended.
    pub has_started: bool,
    pub is_ready: bool,
    pub is_stopping: bool,
    /// `true` if the service has a primary task, and this task does not pass its check.
    #[serde(default)]
    pub is_standby: bool,
    /// Ports that the task's own spec publishes. An update of the service can remove a published port, but older tasks
    /// keep theirs.
    pub published: Vec<(PortProtocol, u16)>,
    pub proxy_protocol: PerPort<ProxyProtocol>,
    /// Includes the cluster networks of the task.
    pub client: DnsClient,
}

/// Where a task of this node listens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskLocation {
    pub addresses: TaskAddresses,
    /// Inodes of the task's listening sockets, if it shares the addresses of its node.
    pub sockets: BTreeSet<u64>,
}

/// A request of the daemon.
#[derive(Debug, Serialize, Deserialize)]
pub enum TrafficRequest {
    /// The rest of the stream is a mesh stream from this sender.
    Serve(MeshSender),
    /// Rejects new connections to the task, and waits for the open ones. Returns the number of remaining connections.
    Drain { task: TaskId, time: Duration, has_substitute: bool },
    /// Connects to a task for a container whose first packet the kernel holds. Returns `ConnectVerdict`.
    Connect { caller: SocketAddrV4, wanted: SocketAddrV4 },
    /// Returns two `StatsByService`: for connections that arrived on this node, and for those from other nodes.
    Statistics,
    /// Returns `MeshTraffic`.
    Traffic,
    /// Returns `TrafficCondition`.
    Condition,
    /// Returns `ResponsesByVersion`.
    Responses,
    /// Returns the `RequestsByClient` of each route since the last such request.
    RouteResults,
    /// Returns the nodes that have not responded since the last such request.
    SuspectNodes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectVerdict {
    Open,
    Refused,
    /// The caller cannot reach any service or task at the address.
    NoHost,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TrafficCondition {
    /// The addresses of the nodes that only the daemon can reach.
    pub blocked: Vec<SocketAddr>,
    /// What each limit has dropped since the start of the process.
    pub drops: BTreeMap<TrafficLimit, u64>,
}

/// A request of the traffic process. The daemon does not trust it.
#[derive(Debug, Serialize, Deserialize)]
pub enum DaemonRequest {
    /// Sends the request to another node over QUIC. Returns `MeshResponse`, and then forwards the connection.
    Open(NodeId, MeshRequest),
    /// Returns `Result<TaskAddresses, AddressLookupError>`.
    Addresses(TaskId),
    /// Returns `PortVerdict`.
    CheckPort { task: TaskId, protocol: PortProtocol, address: SocketAddr },
    /// Returns the original destination of redirected datagrams, as `Option<SocketAddrV4>`.
    Destination { from: SocketAddrV4, at: SocketAddrV4 },
    /// Requests the first task of a service from the leader. Returns `()`.
    Wake(ServiceId),
}

/// Why the addresses of a task are unknown. This is a message from the daemon, so its causes are part of the text.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("{reason}")]
pub struct AddressLookupError {
    pub reason: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum PortVerdict {
    /// The inodes of the task's sockets that receive what is sent to the port.
    OfTask(Vec<u64>),
    OtherProgram(String),
    Closed,
}

/// Opens a stream on the relay and sends a request. Returns `None` if the other process is gone.
pub async fn begin(relay: &Mux, request: &impl Serialize) -> Option<TransportStream> {
    let mut stream = relay.open()?;
    write_message(&mut stream.send, request).await.ok()?;
    Some(stream)
}

/// Sends a request on the relay. Returns `None` if no valid response arrives within `wait`.
pub async fn ask<T: DeserializeOwned>(relay: &Mux, request: &impl Serialize, wait: Duration) -> Option<T> {
    let exchange =
        async { expect_message(&mut begin(relay, request).await?.recv, MESSAGE_BYTES_MAX).await.ok() };
    tokio::time::timeout(wait, exchange).await.ok()?
}

/// Sends the response to a request. The other process may no longer wait for it.
pub async fn respond(mut stream: TransportStream, response: &impl Serialize) {
    let _ = write_message(&mut stream.send, response).await;
}
