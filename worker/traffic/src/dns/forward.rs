//! Forwards queries for names outside of the cluster to the DNS servers of the client's service or of the host, one
//! after the other.
//!
//! If a server does not respond or returns an error, the next one is tried. Each forwarded query has a random ID and
//! its own source port, so that an attacker who does not see the query cannot forge a response.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::limits::{DNS_ANSWER_BYTES_MAX, DNS_QUERY_BYTES_MAX};
use model::object::ports::PortProtocol;
use model::random::Random;
use system::permits::{PermitPool, PoolPermit};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;
use tracing::debug;

use super::message::DnsQuery;
use super::{resolv, serve};
use crate::bridges::is_container_address;
use crate::names::{DnsClient, Zone};

/// Maximum number of DNS queries that are forwarded to other resolvers at the same time. Further queries fail
/// immediately.
const DNS_FORWARDS_MAX: usize = 1_024;
/// Maximum number of DNS queries of one task that are forwarded to other resolvers at the same time.
const DNS_FORWARDS_PER_SOURCE_MAX: usize = 128;
/// How long a resolver can take to respond to a forwarded DNS query before the next resolver is tried.
const DNS_RESOLVER_TIME_MAX: Duration = Duration::from_millis(1_500);
/// Maximum total time for a forwarded DNS query. Less than the 5 seconds that clients usually wait.
const DNS_FORWARD_TIME_MAX: Duration = Duration::from_millis(4_500);
/// Maximum size of the `resolv.conf` file with the resolvers of the host.
const DNS_RESOLV_CONF_BYTES_MAX: u64 = 64 << 10;

/// Port at which a connected container passes the node's queries to the engine's DNS server (`DnsClient::has_engine_dns`).
pub const ENGINE_RELAY_PORT: u16 = 65_053;

/// Sends a query to a DNS server on a cluster network, and returns the response.
pub type MeshExchange = Box<dyn Fn(ForwardedQuery) -> BoxFuture<'static, io::Result<Vec<u8>>> + Send + Sync>;

/// A query of a task for a DNS server on a cluster network.
pub struct ForwardedQuery {
    /// Address of the task on this node.
    pub client: IpAddr,
    pub resolver: SocketAddr,
    pub protocol: PortProtocol,
    pub message: Vec<u8>,
}

pub struct Forwarder {
    resolv_conf: PathBuf,
    port: u16,
    /// Address of this DNS server. Queries are never forwarded to it.
    ourselves: SocketAddr,
    host: Mutex<HostResolvers>,
    places: Arc<PermitPool<IpAddr>>,
    random: Mutex<Box<dyn Random>>,
    zone: Arc<RwLock<Zone>>,
    mesh: Option<MeshExchange>,
}

/// The host's DNS servers. `file` contains the inode, modification time and size of the `resolv.conf` from which they
/// were read, so that changes of the file are detected.
#[derive(Default)]
struct HostResolvers {
    file: Option<(u64, i64, i64, u64)>,
    resolvers: Vec<IpAddr>,
}

impl Forwarder {
    pub fn new(
        resolv_conf: PathBuf,
        port: u16,
        ourselves: SocketAddr,
        random: Box<dyn Random>,
        zone: Arc<RwLock<Zone>>,
        mesh: Option<MeshExchange>,
    ) -> Self {
        Self {
            resolv_conf,
            port,
            ourselves,
            host: Mutex::default(),
            places: PermitPool::new(DNS_FORWARDS_MAX, DNS_FORWARDS_PER_SOURCE_MAX),
            random: Mutex::new(random),
            zone,
            mesh,
        }
    }

    /// Returns a permit to forward one query of a client. The caller holds the permit until it has sent the response.
    /// Returns `None` if too many queries are in progress.
    pub fn permit(&self, source: IpAddr) -> Option<PoolPermit<IpAddr>> {
        self.places.try_acquire(&source)
    }

    /// Forwards a query of the task at `client`. Returns the response, or `None` if no DNS server could answer.
    pub async fn forward(
        &self,
        protocol: PortProtocol,
        question: &DnsQuery,
        asker: &DnsClient,
        client: IpAddr,
    ) -> Option<Vec<u8>> {
        let is_udp = protocol == PortProtocol::Udp;
        let bytes_max = if is_udp { question.udp_bytes() } else { DNS_ANSWER_BYTES_MAX };
        self.try_resolvers(self.resolvers(asker, client), |resolver, id| async move {
            let message = question.forwarded(id);
            let target = self.zone.read().expect("no holder panics").target_at(asker, resolver.ip());
            let answer = match target.and(self.mesh.as_ref()) {
                Some(mesh) => mesh(ForwardedQuery { client, resolver, protocol, message }).await?,
                None if !asker.has_engine_dns() && !may_leave_mesh(asker, resolver.ip()) => {
                    return Err(io::ErrorKind::PermissionDenied.into());
                }
                None if is_udp => udp(resolver, &message).await?,
                None => exchange_on_stream(&mut TcpStream::connect(resolver).await?, &message).await?,
            };
            Ok(question.relayed(id, answer, bytes_max))
        })
        .await
    }

    async fn try_resolvers<Response>(
        &self,
        resolvers: Vec<SocketAddr>,
        query: impl Fn(SocketAddr, u16) -> Response,
    ) -> Option<Vec<u8>>
    where
        Response: Future<Output = io::Result<Option<Vec<u8>>>>,
    {
        let one_after_the_other = async {
            for (number, resolver) in resolvers.iter().enumerate() {
                // The last server may use all of the remaining time, because no other server follows.
                let is_last = number + 1 == resolvers.len();
                let limit = if is_last { Duration::MAX } else { DNS_RESOLVER_TIME_MAX };
                let id = self.random.lock().expect("no holder panics").next_u64() as u16;
                match timeout(limit, query(*resolver, id)).await {
                    Ok(Ok(Some(answer))) => return Some(answer),
                    Ok(Ok(None)) => debug!(%resolver, "DNS server could not answer a query"),
                    Ok(Err(error)) => debug!(%resolver, %error, "could not reach a DNS server"),
                    Err(_) => debug!(%resolver, "DNS server did not respond in time"),
                }
            }
            None
        };
        timeout(DNS_FORWARD_TIME_MAX, one_after_the_other).await.ok().flatten()
    }

    fn resolvers(&self, asker: &DnsClient, client: IpAddr) -> Vec<SocketAddr> {
        if asker.has_engine_dns() {
            return vec![SocketAddr::new(client, ENGINE_RELAY_PORT)];
        }
        let mut host = self.host.lock().expect("no holder panics");
        if asker.resolvers.is_empty() {
            host.follow(&self.resolv_conf);
        }
        resolv::choose(&asker.resolvers, &host.resolvers, self.port, self.ourselves)
    }
}

impl HostResolvers {
    /// Reads `resolv.conf` again if it has changed since the last query, as C libraries do.
    fn follow(&mut self, path: &Path) {
        let file = fs::metadata(path).ok();
        let file = file.map(|file| (file.ino(), file.mtime(), file.mtime_nsec(), file.size()));
        if file == self.file && file.is_some() {
            return;
        }
        let mut text = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(DNS_RESOLV_CONF_BYTES_MAX).read_to_end(&mut text));
        match read {
            Ok(_) => {
                self.resolvers = resolv::resolvers(&String::from_utf8_lossy(&text));
                self.file = file;
            }
            // The file can be missing for a moment while another program replaces it. The previous servers remain valid
            // until the next query reads the file successfully.
            Err(error) => debug!(path = %path.display(), %error, "cannot read the list of DNS servers"),
        }
    }
}

/// Returns `true` if the node may send a task's query to a server outside of the task's networks. The kernel's rules for
/// the task do not apply to this query, so it could reach other containers, or leave an internal network.
fn may_leave_mesh(asker: &DnsClient, resolver: IpAddr) -> bool {
    !asker.is_internal && (asker.resolvers.is_empty() || !is_container_address(resolver))
}

/// Sends a query over UDP and returns the first response with the same ID. Other datagrams can be forged and are
/// ignored.
async fn udp(resolver: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let from: IpAddr =
        if resolver.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(from, 0)).await?;
    // With a connected socket, the kernel drops datagrams from other senders, and reports an error if no server listens
    // at the address.
    socket.connect(resolver).await?;
    socket.send(question).await?;
    // The query asks the DNS server for at most `DNS_UDP_BYTES_MAX` bytes, which is less than this buffer. A longer
    // response would also be too long for the client.
    let mut bytes = vec![0; DNS_QUERY_BYTES_MAX];
    loop {
        let length = socket.recv(&mut bytes).await?;
        if bytes[..length].get(..2) == question.get(..2) {
            bytes.truncate(length);
            return Ok(bytes);
        }
    }
}

/// Sends a query on a TCP connection, and returns the response.
pub async fn exchange_on_stream(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    question: &[u8],
) -> io::Result<Vec<u8>> {
    serve::write_message(stream, question).await?;
    stream.flush().await?;
    let answer = serve::read_message(stream, DNS_ANSWER_BYTES_MAX).await?;
    Ok(answer.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_resolv_conf_is_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("resolv.conf");
        fs::write(&file, "nameserver 10.0.0.2").unwrap();
        let mut host = HostResolvers::default();
        host.follow(&file);
        let read = host.file;
        host.follow(folder.path()); // a directory has metadata, but cannot be read
        assert_eq!((host.file, host.resolvers), (read, vec![IpAddr::from([10, 0, 0, 2])]));
    }
}
