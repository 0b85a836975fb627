//! Mutual TLS 1.3 over TCP between the traffic processes of two nodes. A node listens on the TCP port with the number
//! of its UDP port.
//!
//! After the handshake, the client sends the purpose of the connection, and the server confirms it with one byte.
//! Sessions are never resumed.
//!
//! Not here: the streams on these connections (`mux`), and whether a node was removed, which the caller checks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use model::identity::certificate::certificates_from_pem;
use model::identity::traffic::{TRAFFIC_NAME, is_issued_by};
use model::identity::{NodeCertificate, NodeKey, TrafficIdentity};
use model::object::ClusterId;
use nix::sys::socket::{setsockopt, sockopt};
use rustls::client::Resumption;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CipherSuite, DistinguishedName};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Peer;
use super::chain::{ClientChainVerifier, checks_signatures};
use super::tls::TlsIo;
use crate::crypto::{provider, root_store};

const PROTOCOL: &[u8] = b"swarm-traffic/1";
/// Size of the buffer for encrypted bytes. Without it, TLS would read 4 KiB with each system call.
const READ_BYTES: usize = 64 << 10;
/// Idle time in seconds after which the kernel checks that the peer still exists, and interval of these checks.
const KEEPALIVE_SECONDS: u32 = 10;
/// Time in milliseconds after which a connection fails if the peer acknowledges nothing.
const SILENCE_MS_MAX: u32 = crate::MESH_SILENCE_MAX.as_millis() as u32;
/// Maximum size of the data in one packet. With the headers of IPv6 and TCP, such packets fit into the smallest MTU that VPNs
/// use, 1,280 bytes. The kernel cannot find a smaller MTU itself if a router drops its ICMP messages.
const SEGMENT_BYTES_MAX: u32 = 1_220;
/// Size of the data of a probe between nodes. It fills a packet even in networks with jumbo frames.
const ECHO_BYTES: usize = 9_000;

/// The purpose of a connection between traffic processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkPurpose {
    /// The main lane of a new shared connection. The client chooses its number.
    Main(u64),
    /// The bulk lane of the shared connection with this number.
    Bulk(u64),
    /// The leader checks that the traffic process responds.
    Probe,
    /// Another node checks that large packets arrive in both directions.
    Echo,
}

/// A connection whose purpose the server has not confirmed yet.
pub struct RequestedLink {
    pub from: NodeCertificate,
    pub purpose: LinkPurpose,
    io: Box<dyn TlsIo>,
}

impl RequestedLink {
    pub async fn confirm(mut self) -> io::Result<Box<dyn TlsIo>> {
        self.io.write_u8(0).await?;
        self.io.flush().await?;
        Ok(self.io)
    }

    /// Serves a connection with the purpose `Echo`.
    pub async fn echo(self) -> io::Result<()> {
        let mut io = self.confirm().await?;
        let mut data = vec![0; ECHO_BYTES];
        io.read_exact(&mut data).await?;
        io.write_all(&data).await?;
        io.flush().await
    }
}

/// Opens and accepts connections with one identity. Callers must limit the time.
#[derive(Clone)]
pub struct TrafficTls {
    client: TlsConnector,
    server: TlsAcceptor,
}

impl TrafficTls {
    pub fn new(identity: &TrafficIdentity) -> io::Result<Self> {
        Self::configure(identity).map_err(io::Error::other)
    }

    fn configure(identity: &TrafficIdentity) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let node_chain = certificates_from_pem(&identity.node_chain_pem)?;
        let verifier = Arc::new(TrafficVerifier {
            nodes: ClientChainVerifier::trusting(root_store(&certificates_from_pem(&identity.root_pem)?))?,
            cluster: NodeCertificate::from_der(&node_chain[0])?.cluster,
        });
        let chain = [certificates_from_pem(&identity.certificate_pem)?, node_chain].concat();
        let key = NodeKey::from_pem(identity.key_pem.reveal())?;
        // Encryption limits the throughput, and AES-128 is the fastest cipher.
        let mut algorithms = CryptoProvider::clone(&provider());
        algorithms.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        let algorithms = Arc::new(algorithms);
        let mut client = rustls::ClientConfig::builder_with_provider(algorithms.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_auth_cert(chain.clone(), key.to_tls())?;
        client.alpn_protocols = vec![PROTOCOL.to_vec()];
        client.resumption = Resumption::disabled();
        let mut server = rustls::ServerConfig::builder_with_provider(algorithms)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key.to_tls())?;
        server.alpn_protocols = vec![PROTOCOL.to_vec()];
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Self { client: Arc::new(client).into(), server: Arc::new(server).into() })
    }

    /// Connects to the traffic process of `peer`, and waits until it has confirmed the purpose.
    pub async fn connect(&self, peer: Peer, purpose: LinkPurpose) -> io::Result<Box<dyn TlsIo>> {
        self.handshake(connect_tcp(peer.addr).await?, peer, purpose).await
    }

    /// Sends and receives large packets on a new TCP connection to `peer`.
    pub async fn echo(&self, stream: TcpStream, peer: Peer) -> io::Result<()> {
        let mut io = self.handshake(stream, peer, LinkPurpose::Echo).await?;
        let mut data = vec![0; ECHO_BYTES];
        io.write_all(&data).await?;
        io.flush().await?;
        io.read_exact(&mut data).await.map(drop)
    }

    async fn handshake(
        &self,
        stream: TcpStream,
        peer: Peer,
        purpose: LinkPurpose,
    ) -> io::Result<Box<dyn TlsIo>> {
        let name = ServerName::try_from(TRAFFIC_NAME).map_err(io::Error::other)?;
        let mut io = self.client.connect(name, prepare(stream)?).await?;
        let found = peer_node(io.get_ref().1)?.node;
        if found != peer.node {
            return Err(io::Error::other(format!("the node at {} is {found}", peer.addr)));
        }
        let (kind, number) = match purpose {
            LinkPurpose::Main(number) => (0, number),
            LinkPurpose::Bulk(number) => (1, number),
            LinkPurpose::Probe => (2, 0),
            LinkPurpose::Echo => (3, 0),
        };
        io.write_all(&[[kind].as_slice(), &number.to_be_bytes()].concat()).await?;
        io.flush().await?;
        io.read_u8().await?;
        Ok(Box::new(io))
    }

    pub async fn accept(&self, stream: TcpStream) -> io::Result<RequestedLink> {
        let mut io = self.server.accept(prepare(stream)?).await?;
        let purpose = match (io.read_u8().await?, io.read_u64().await?) {
            (0, number) => LinkPurpose::Main(number),
            (1, number) => LinkPurpose::Bulk(number),
            (2, _) => LinkPurpose::Probe,
            (3, _) => LinkPurpose::Echo,
            _ => return Err(io::Error::other("unknown purpose of a connection")),
        };
        Ok(RequestedLink { from: peer_node(io.get_ref().1)?, purpose, io: Box::new(io) })
    }
}

/// Opens a TCP connection to another node. The limit for the size of its packets applies to both directions.
pub async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    setsockopt(&socket, sockopt::TcpMaxSeg, &SEGMENT_BYTES_MAX)?;
    socket.connect(address).await
}

fn prepare(stream: TcpStream) -> io::Result<BufReader<TcpStream>> {
    stream.set_nodelay(true)?;
    setsockopt(&stream, sockopt::KeepAlive, &true)?;
    setsockopt(&stream, sockopt::TcpKeepIdle, &KEEPALIVE_SECONDS)?;
    setsockopt(&stream, sockopt::TcpKeepInterval, &KEEPALIVE_SECONDS)?;
    setsockopt(&stream, sockopt::TcpUserTimeout, &SILENCE_MS_MAX)?;
    Ok(BufReader::with_capacity(READ_BYTES, stream))
}

/// Returns the node certificate in the peer's chain, which `TrafficVerifier` has verified.
fn peer_node(connection: &rustls::CommonState) -> io::Result<NodeCertificate> {
    let node = connection.peer_certificates().and_then(|chain| chain.get(1));
    NodeCertificate::from_der(node.ok_or(io::ErrorKind::PermissionDenied)?).map_err(io::Error::other)
}

/// Accepts the traffic processes of all nodes of the cluster, as clients and as servers.
#[derive(Debug)]
struct TrafficVerifier {
    nodes: ClientChainVerifier,
    cluster: ClusterId,
}

impl TrafficVerifier {
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        node_chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let rejected = || rustls::Error::General("not a traffic process of this cluster".into());
        let (node, intermediates) = node_chain.split_first().ok_or_else(rejected)?;
        self.nodes.verify_client_cert(node, intermediates, now)?;
        let is_member = NodeCertificate::from_der(node).is_ok_and(|node| node.cluster == self.cluster);
        if is_member && is_issued_by(leaf, node) { Ok(()) } else { Err(rejected()) }
    }
}

impl ClientCertVerifier for TrafficVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        node_chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(leaf, node_chain, now).map(|()| ClientCertVerified::assertion())
    }

    checks_signatures!();
}

impl ServerCertVerifier for TrafficVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        node_chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(leaf, node_chain, now).map(|()| ServerCertVerified::assertion())
    }

    checks_signatures!();
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::test_identities::{HOUR, issue, issue_at};
    use model::identity::RootAuthority;
    use model::object::{NodeId, NodeRole};
    use model::time::{Clock, Timestamp};
    use system::clock::SystemClock;

    /// Returns the node that the server sees, if both sides accept the connection to the node `called`.
    async fn meet(client: &TrafficIdentity, server: &TrafficIdentity, called: u128) -> Option<u128> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = Peer { node: NodeId(called), addr: listener.local_addr().unwrap() };
        let (client, server) = (TrafficTls::new(client).unwrap(), TrafficTls::new(server).unwrap());
        let accepting = async {
            let link = server.accept(listener.accept().await?.0).await?;
            assert_eq!(link.purpose, LinkPurpose::Bulk(7));
            let from = link.from.node.0;
            link.confirm().await.map(|io| (from, io))
        };
        let (connected, accepted) = tokio::join!(client.connect(peer, LinkPurpose::Bulk(7)), accepting);
        connected.and(accepted).ok().map(|(from, _)| from)
    }

    #[tokio::test]
    async fn only_traffic_processes_of_the_same_cluster_connect() {
        let now = SystemClock.now();
        let (root, other_root) =
            (RootAuthority::generate(now).unwrap(), RootAuthority::generate(now).unwrap());
        let traffic = |node| TrafficIdentity::issue(&node).unwrap();
        let [first, second] = [1, 2].map(|node| traffic(issue(&root, 1, node, NodeRole::Worker)));
        assert_eq!(meet(&first, &second, 2).await, Some(1));
        assert_eq!(meet(&first, &second, 3).await, None, "the server is another node");
        let long_ago = Timestamp(now.0 - (48 * HOUR).as_nanos() as u64);
        let old_root = RootAuthority::generate(long_ago).unwrap();
        let both_roots = format!("{}{}", root.certificate_pem(), old_root.certificate_pem());
        let second = TrafficIdentity { root_pem: both_roots.clone(), ..second };
        let third = traffic(issue(&root, 1, 3, NodeRole::Worker));
        let strangers = [
            traffic(issue(&root, 2, 1, NodeRole::Worker)),
            traffic(issue(&other_root, 1, 1, NodeRole::Worker)),
            traffic(issue_at(&old_root, 1, 1, NodeRole::Worker, long_ago)),
            // The third node presents the public certificate of the first one.
            TrafficIdentity { node_chain_pem: first.node_chain_pem.clone(), ..third },
        ];
        for (number, stranger) in strangers.into_iter().enumerate() {
            let stranger = TrafficIdentity { root_pem: both_roots.clone(), ..stranger };
            assert_eq!(meet(&stranger, &second, 2).await, None, "client {number}");
            assert_eq!(meet(&second, &stranger, 1).await, None, "server {number}");
        }
    }

    #[test]
    fn traffic_certificate_is_no_node_certificate() {
        let root = RootAuthority::generate(SystemClock.now()).unwrap();
        let manager = issue(&root, 1, 1, NodeRole::Manager);
        let own = certificates_from_pem(&TrafficIdentity::issue(&manager).unwrap().certificate_pem).unwrap();
        let nodes = ClientChainVerifier::trusting(root_store(manager.roots())).unwrap();
        assert!(nodes.verify_client_cert(&own[0], manager.chain(), UnixTime::now()).is_err());
        assert!(NodeCertificate::from_der(&own[0]).is_err());
    }
}
