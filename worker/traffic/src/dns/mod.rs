//! The node's DNS server, over UDP and TCP. Only tasks of this node can reach its address.
//!
//! - `message`: decodes queries and encodes responses. `resolv`: selects the DNS servers for external names.
//! - `task_directory`: which task has which address, and where tasks of a runtime find this server.
//! - `serve`: receives queries over UDP and TCP. `forward`: forwards queries for names outside of the cluster to the
//!   host's DNS servers.
//!
//! The source address of a query identifies the task that sent it. Queries from other senders are refused. There is no
//! cache, because `names` answers from memory and the host's DNS servers have caches of their own. The server cannot be
//! abused for attacks on others: it supports neither ANY queries nor zone transfers, only responds to senders on this
//! node, and limits their rate.
//!
//! Not here: the meaning of service names (`names`).

mod forward;
pub mod fuzz;
pub mod message;
mod resolv;
mod serve;
mod task_directory;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use model::limits::{DNS_CONNECTIONS_PER_SOURCE_MAX, DNS_UNKNOWN_CLIENT_WAIT};
use model::object::ports::PortProtocol;
use model::random::Random;
use model::rate_limit::RateLimiter;
use model::time::Clock;
use system::permits::{PermitPool, PoolPermit};
use system::shutdown::BackgroundTasks;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::time::timeout;

use self::forward::Forwarder;
pub use self::forward::{ENGINE_RELAY_PORT, ForwardedQuery, MeshExchange, exchange_on_stream};
use self::message::{DecodedMessage, DnsQuery};
pub use self::task_directory::{NetworkNotReady, TaskDirectory};
use super::names::{DnsClient, NameAnswer, QueryKind, Zone};
use crate::limits::{DropCounts, TrafficLimit};
use crate::marks::mark;

/// Maximum sustained number of DNS queries per second for each task. Further queries are dropped.
const DNS_QUERIES_PER_SECOND_MAX: u32 = 5_000;
/// Maximum number of DNS queries that a task can send in one burst after a pause. Further queries are dropped.
const DNS_QUERIES_AT_ONCE_MAX: u32 = 10_000;
/// Maximum number of source addresses for which DNS queries are counted. The least recently used entries are evicted
/// first.
const DNS_SOURCES_MAX: usize = 4_096;
/// Maximum number of open TCP connections to the DNS server of a node. Further connections are closed without a
/// response.
const DNS_CONNECTIONS_MAX: usize = 512;
/// Maximum number of DNS queries from unknown addresses that can wait at the same time.
const DNS_UNKNOWN_CLIENT_QUERIES_MAX: usize = 64;
/// Maximum number of DNS queries from one unknown address that can wait at the same time.
const DNS_UNKNOWN_CLIENT_QUERIES_PER_SOURCE_MAX: usize = 8;
/// Maximum number of attempts to find a port for the DNS server that is free for both UDP and TCP.
const DNS_PORT_TRIES_MAX: u32 = 16;

/// How long the engine can take to resolve a name that also exists in the cluster. It answers at once for its own containers.
const ENGINE_ANSWER_WAIT: Duration = Duration::from_millis(250);

/// Identifies the client of a DNS query by its source address.
#[derive(Clone)]
pub struct DnsClients {
    /// Returns the client at a source address, or `None` if no task is known to have the address.
    pub find: Arc<dyn Fn(IpAddr) -> Option<DnsClient> + Send + Sync>,
    /// Changes when a new client may be known. The server waits for this, because a container can send queries before
    /// its engine has reported its address.
    pub changed: watch::Receiver<u64>,
}

impl DnsClients {
    async fn wait_for(&self, from: IpAddr) -> Option<DnsClient> {
        let mut changed = self.changed.clone();
        let known = async {
            loop {
                if let Some(asker) = (self.find)(from) {
                    return Some(asker);
                }
                changed.changed().await.ok()?;
            }
        };
        timeout(DNS_UNKNOWN_CLIENT_WAIT, known).await.ok().flatten()
    }
}

pub struct DnsSettings {
    /// Address to listen on. Port 0 selects a free port, the same one for UDP and TCP.
    pub address: SocketAddr,
    pub askers: DnsClients,
    pub zone: Arc<RwLock<Zone>>,
    /// Path of the `resolv.conf` that lists the host's DNS servers. The file is read again when it changes.
    pub resolv_conf: PathBuf,
    /// Port of the DNS servers to which queries for external names are forwarded. Always 53, except in tests.
    pub resolver_port: u16,
    /// Reaches DNS servers at addresses of cluster networks. `None` if no mesh runs.
    pub mesh: Option<MeshExchange>,
    pub rate: QueryRate,
    pub drops: DropCounts,
    pub random: Box<dyn Random>,
    pub clock: Arc<dyn Clock>,
}

/// Rate limit for the queries of one client: `per_second` on average, and `at_once` in a burst.
#[derive(Clone, Copy, Debug)]
pub struct QueryRate {
    pub per_second: u32,
    pub at_once: u32,
}

impl Default for QueryRate {
    fn default() -> Self {
        Self { per_second: DNS_QUERIES_PER_SECOND_MAX, at_once: DNS_QUERIES_AT_ONCE_MAX }
    }
}

/// Standard port of DNS servers.
pub const RESOLVER_PORT: u16 = 53;
/// Path of the file that lists a host's DNS servers.
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// A running DNS server. It stops together with the `BackgroundTasks` on which it was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dns {
    pub address: SocketAddr,
}

impl Dns {
    /// Starts the server. Returns an error if the address is in use or does not exist on this node.
    pub async fn start(settings: DnsSettings, tasks: &BackgroundTasks) -> io::Result<Self> {
        let (socket, listener) = bind_udp_and_tcp(settings.address).await?;
        Self::serve(settings, socket, listener, tasks)
    }

    /// Starts the server on sockets that are already open.
    pub fn serve(
        settings: DnsSettings,
        socket: UdpSocket,
        listener: TcpListener,
        tasks: &BackgroundTasks,
    ) -> io::Result<Self> {
        let address = socket.local_addr()?;
        let server = Arc::new(DnsServer::new(settings, address, tasks.clone()));
        tasks.spawn_until_stopped(serve::udp(server.clone(), Arc::new(socket)));
        tasks.spawn_until_stopped(serve::tcp(server, listener));
        Ok(Self { address })
    }
}

/// Opens a UDP socket and a TCP listener on the same port. With port 0, tries several free ports, because a port that
/// is free for UDP can be in use for TCP.
pub async fn bind_udp_and_tcp(address: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let mut tries = if address.port() == 0 { DNS_PORT_TRIES_MAX } else { 1 };
    loop {
        let socket = UdpSocket::bind(address).await?;
        match TcpListener::bind(socket.local_addr()?).await {
            Ok(listener) => {
                mark(&socket);
                mark(&listener);
                return Ok((socket, listener));
            }
            Err(error) if tries <= 1 => return Err(error),
            Err(_) => tries -= 1,
        }
    }
}

/// Returns the DNS servers that a `resolv.conf` lists.
pub fn host_resolvers(resolv_conf: &Path) -> Vec<IpAddr> {
    resolv::resolvers(&std::fs::read_to_string(resolv_conf).unwrap_or_default())
}

/// State that the UDP and TCP parts of the server share.
struct DnsServer {
    askers: DnsClients,
    zone: Arc<RwLock<Zone>>,
    forwarder: Forwarder,
    connections: Arc<PermitPool<IpAddr>>,
    /// Limits the number of queries that wait because their source address does not belong to a known task yet.
    unknown_clients: Arc<PermitPool<IpAddr>>,
    /// Rate limits of the clients. All unknown senders share one limit.
    pace: Mutex<RateLimiter<Option<IpAddr>>>,
    /// Incremented with each response, so that successive responses begin with different tasks of a service.
    turn: AtomicU64,
    drops: DropCounts,
    clock: Arc<dyn Clock>,
    tasks: BackgroundTasks,
}

/// What the DNS server of a node must do with a message that it has received.
enum QueryAction {
    Answer(Vec<u8>),
    Forward(Box<OpenQuery>),
    /// The message gets no response.
    Drop,
}

/// A query that needs another DNS server.
struct OpenQuery {
    question: DnsQuery,
    asker: DnsClient,
    /// Response for a name of the cluster. A container with this name on the asker's local networks takes precedence.
    of_cluster: Option<Vec<u8>>,
}

impl OpenQuery {
    /// Returns the response if no other server is asked, or if none has an answer.
    fn fallback(self) -> Vec<u8> {
        self.of_cluster.unwrap_or_else(|| self.question.failure())
    }
}

impl DnsServer {
    fn new(settings: DnsSettings, ourselves: SocketAddr, tasks: BackgroundTasks) -> Self {
        let DnsSettings {
            askers,
            zone,
            resolv_conf,
            resolver_port,
            mesh,
            rate,
            drops,
            mut random,
            clock,
            ..
        } = settings;
        Self {
            askers,
            drops,
            turn: random.next_u64().into(),
            forwarder: Forwarder::new(resolv_conf, resolver_port, ourselves, random, zone.clone(), mesh),
            zone,
            connections: PermitPool::new(DNS_CONNECTIONS_MAX, DNS_CONNECTIONS_PER_SOURCE_MAX),
            unknown_clients: PermitPool::new(
                DNS_UNKNOWN_CLIENT_QUERIES_MAX,
                DNS_UNKNOWN_CLIENT_QUERIES_PER_SOURCE_MAX,
            ),
            pace: Mutex::new(RateLimiter::new(rate.per_second.into(), rate.at_once, DNS_SOURCES_MAX)),
            clock,
            tasks,
        }
    }

    /// Returns `None` if too many queries are being forwarded.
    fn forward_permit(&self, source: IpAddr) -> Option<PoolPermit<IpAddr>> {
        self.drops.count_refusal(TrafficLimit::DnsQueries, self.forwarder.permit(source))
    }

    /// Processes a received message. Creates the response immediately if no other DNS server is needed. `bytes_max` is
    /// the maximum size of a response over TCP. It is `None` for UDP, where the client's query determines the maximum.
    fn handle_message(
        &self,
        bytes: &[u8],
        from: IpAddr,
        asker: Option<DnsClient>,
        bytes_max: Option<usize>,
    ) -> QueryAction {
        let source = asker.is_some().then_some(from);
        let now = self.clock.monotonic();
        if !self.pace.lock().expect("no holder panics").try_acquire(&source, now) {
            self.drops.add(TrafficLimit::DnsQueries);
            return QueryAction::Drop;
        }
        let question = match message::read(bytes) {
            DecodedMessage::Question(question) => question,
            DecodedMessage::Refused(answer) => return QueryAction::Answer(answer),
            DecodedMessage::Nothing => return QueryAction::Drop,
        };
        let Some(asker) = asker else { return QueryAction::Answer(question.refuse(ResponseCode::Refused)) };
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let answer = match question.name() {
            Some(name) => {
                self.zone.read().expect("no holder panics").answer(&asker, &name, question.query_kind(), turn)
            }
            None => NameAnswer::External,
        };
        let bytes_max = bytes_max.unwrap_or_else(|| question.udp_bytes());
        let of_cluster = match (&answer, question.answer(&answer, bytes_max)) {
            (NameAnswer::NoSuchName, _) if asker.has_engine_dns() => None,
            (_, response) if asker.has_engine_dns() && question.query_kind() == QueryKind::A => response,
            (_, Some(response)) => return QueryAction::Answer(response),
            (_, None) => None,
        };
        QueryAction::Forward(Box::new(OpenQuery { question, asker, of_cluster }))
    }

    async fn forward(&self, protocol: PortProtocol, query: OpenQuery, client: IpAddr) -> Vec<u8> {
        let forwarded = self.forwarder.forward(protocol, &query.question, &query.asker, client);
        let response = if query.of_cluster.is_some() {
            // The engine also resolves the names of all containers at the node's bridge, whatever their cluster networks are.
            let is_local = |address: IpAddr| (self.askers.find)(address).is_none();
            let response = timeout(ENGINE_ANSWER_WAIT, forwarded).await.ok().flatten();
            response.filter(|response| DnsQuery::container_addresses(response).into_iter().any(is_local))
        } else {
            forwarded.await
        };
        response.unwrap_or_else(|| query.fallback())
    }
}

#[cfg(test)]
mod tests;
