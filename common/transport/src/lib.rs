//! Transport between nodes: authenticated streams, each with a `StreamKind`, and datagrams.
//!
//! The `Transport` trait has two implementations: `quic` for production, and `memory` for tests with simulated network
//! faults. `kind` defines which nodes can open and accept each kind of stream. The messages on the streams are defined
//! in `wire`.
//!
//! `traffic_tls` and `mux` connect the traffic processes of nodes over TCP. `tls` serves the API, whose clients are not
//! nodes. `domain_tls` serves the domains of services. `outside_http` sends requests to servers outside the cluster.

pub mod blob_client;
mod chain;
mod crypto;
pub mod domain_tls;
pub mod external_ca;
pub mod identity_file;
mod kind;
pub mod memory;
pub mod mux;
pub mod outside_http;
pub mod quic;
pub mod task_port;
#[cfg(test)]
mod test_identities;
pub mod tls;
#[cfg(target_os = "linux")]
pub mod traffic_tls;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use model::object::{ClusterId, NodeId, NodeRole};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

pub use kind::{Lane, StreamKind};
pub use model::peer::Peer;

/// How long a node can be silent before the connections of tasks with it fail, both over TCP and over QUIC.
const MESH_SILENCE_MAX: Duration = Duration::from_secs(120);

/// Opens a stream to another node over the network, or to the manager in this process through memory.
pub type StreamOpener = Arc<
    dyn Fn(Peer, StreamKind) -> BoxFuture<'static, Result<TransportStream, TransportError>> + Send + Sync,
>;

/// Returns the address of another node, and `true` if gossip considers the node alive. Returns `None` for an unknown
/// node.
pub type PeerLookup = Arc<dyn Fn(NodeId) -> Option<(Peer, bool)> + Send + Sync>;

/// Identity of a peer according to its certificate. If the certificate has expired or was issued by an earlier root CA,
/// the `KnownKeyLookup` provides the role instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    pub node: NodeId,
    pub role: NodeRole,
    pub cluster: ClusterId,
}

/// Both directions of a stream. Shutting down `send` ends the sending direction. Dropping the stream also ends it, or
/// resets it, depending on `StreamKind::resets_when_dropped`.
pub struct TransportStream {
    pub send: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    pub recv: Box<dyn AsyncRead + Send + Sync + Unpin>,
}

/// A stream that a peer has opened. The transport has verified that the peer can open this kind of stream.
pub struct IncomingStream {
    /// Identity of the peer, or `None` for a client without a certificate, which can only open `Join` streams.
    pub from: Option<PeerIdentity>,
    pub addr: SocketAddr,
    pub kind: StreamKind,
    pub stream: TransportStream,
}

/// A datagram that was received from a peer.
#[derive(Clone, Debug)]
pub struct Datagram {
    pub from: PeerIdentity,
    pub addr: SocketAddr,
    pub payload: Bytes,
}

/// Queues from which the owner of a transport receives incoming streams and datagrams. Both queues have a fixed
/// capacity. If a queue is full, new streams are rejected after a short wait, and new datagrams are dropped at once.
pub struct IncomingQueues {
    pub streams: mpsc::Receiver<IncomingStream>,
    pub datagrams: mpsc::Receiver<Datagram>,
}

/// Why a stream to a peer could not be opened.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransportError {
    #[error("cannot reach {node} at {addr}: {reason}")]
    Unreachable { node: NodeId, addr: SocketAddr, reason: String },
    #[error("the node at {addr} is {found}, not {expected}")]
    WrongNode { expected: NodeId, found: NodeId, addr: SocketAddr },
    #[error("{node} at {addr} rejected the connection: {reason}")]
    Refused { node: NodeId, addr: SocketAddr, reason: String },
    /// The manager `node` has reported that this node was removed from the cluster. The caller then deletes this node's
    /// state. The same report from a worker is not trusted, and results in `Refused`.
    #[error("{node} at {addr} reports that this node was removed from the cluster")]
    Removed { node: NodeId, addr: SocketAddr },
    #[error("node {node} at {addr} is not a manager")]
    NotManager { node: NodeId, addr: SocketAddr },
    #[error("this node is closing its connections")]
    Closed,
}

/// Why a stream could not be opened to a node whose address had to be found first.
#[derive(Debug, thiserror::Error)]
pub enum OpenStreamError {
    #[error("this node is not in a cluster")]
    NoCluster,
    #[error("no manager is known")]
    NoManager,
    #[error("the worker of this node has not started yet")]
    NotStarted,
    #[error("gossip does not know the node")]
    UnknownNode,
    #[error("the node did not respond in time")]
    Timeout,
    #[error(transparent)]
    Transport(#[from] TransportError),
}

/// Opens streams and sends datagrams to other nodes. Connections are created on demand, reused, and closed when idle.
pub trait Transport: Send + Sync + 'static {
    /// Opens a stream to a peer. Connects to the peer first if necessary. The transport limits the total time.
    fn open(&self, peer: Peer, kind: StreamKind) -> BoxFuture<'_, Result<TransportStream, TransportError>>;

    /// Sends a datagram, which can get lost. Never blocks: if there is no connection yet, a limited number of datagrams
    /// waits for it.
    fn datagram(&self, peer: Peer, payload: Bytes);

    /// Returns the round-trip time to a peer, or `None` without a connection.
    fn round_trip(&self, node: NodeId) -> Option<Duration>;

    /// Replaces the set of rejected nodes. Closes existing connections to them.
    fn deny(&self, nodes: std::collections::BTreeSet<NodeId>);

    /// Reports that a request to another node timed out. The transport then probes the connection to that node. If the
    /// node does not respond, new streams use another connection. Open streams remain, because the node may only be
    /// busy temporarily.
    ///
    /// The default implementation is for transports without connections, and does nothing.
    fn suspect(&self, _node: NodeId) {}
}
