//! TLS 1.3 configuration for QUIC: how certificates of peers are verified, and the limits of connections.
//!
//! Sessions are never resumed. In a resumed session, the peer does not present its certificate again, so a node that
//! was removed or has changed its role would keep its access.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use anyhow::anyhow;
use model::identity::certificate::{MANAGER_UNIT, role_unit, tls_time};
use model::identity::{NodeCertificate, NodeIdentity};
use model::limits::{JOIN_STREAMS_MAX, STREAM_WINDOW_BYTES, STREAMS_PER_CONNECTION_MAX};
use model::object::{ClusterId, NodeId, NodeRole};
use model::time::{Clock, Timestamp};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{IdleTimeout, TransportConfig, VarInt};
use rustls::client::Resumption;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::time_provider::TimeProvider;
use rustls::{DistinguishedName, RootCertStore};

use super::close::{CloseReason, wrong_node};
use super::proof::KnownKeyLookup;
use crate::chain::{ClientChainVerifier, ServerChainVerifier, checks_signatures};
use crate::crypto::{provider, root_store};
use crate::{Lane, MESH_SILENCE_MAX};

/// Flow control window of one connection. It is much larger than `STREAM_WINDOW_BYTES`, so that mesh connections
/// whose clients have stopped reading do not block other streams.
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;
/// Maximum number of sent bytes on one connection that the peer has not acknowledged yet.
const SEND_WINDOW_BYTES: u64 = 8 << 20;
/// Size of the buffer for incoming datagrams of one connection.
const DATAGRAM_RECEIVE_BUFFER_BYTES: usize = 256 << 10;
/// Size of the buffer for outgoing datagrams of one connection.
const DATAGRAM_SEND_BUFFER_BYTES: usize = 64 << 10;
/// Flow control window of a connection without a certificate: bytes that the client can send before this node has
/// read them.
const JOIN_WINDOW_BYTES: u32 = 128 << 10;

/// ALPN protocol of connections for control messages.
const CONTROL: &[u8] = b"swarm-node/1";
/// ALPN protocol of connections for bulk transfers.
const BULK: &[u8] = b"swarm-bulk/1";
/// ALPN protocol of connections for the streams of tasks.
const MESH: &[u8] = b"swarm-mesh/1";
/// ALPN protocol of connections without a client certificate, for joining the cluster.
const JOIN: &[u8] = b"swarm-join/1";
/// ALPN protocol of short connections in which two nodes authenticate again.
const PROOF: &[u8] = b"swarm-proof/1";

/// Suffix after the node ID in the TLS server name. The ID alone could consist of digits only, which is not a valid DNS
/// name.
const NAME_SUFFIX: &str = ".swarm";

/// How long a connection for bulk transfers can be idle. Without gossip on it, a failure of its peer is not noticed.
const BULK_IDLE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long the connection of a new node to a manager can be idle while the node waits for its certificate.
const JOIN_CLIENT_IDLE: Duration = Duration::from_secs(30);
/// Round-trip time that is assumed until it has been measured. If the first packet is lost, it is sent again after
/// three times this value.
const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(50);

/// Why TLS could not be configured with the certificate of a node.
#[derive(Debug, thiserror::Error)]
#[error("cannot set up TLS with the certificate of node {node}: {reason}")]
pub struct TlsError {
    pub node: NodeId,
    pub reason: String,
}

/// Purpose of a connection. The client selects it with the ALPN protocol of the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionPurpose {
    /// Streams and datagrams between two nodes.
    Member(Lane),
    /// Requests of a client without a certificate.
    Join,
    /// Only the handshake, in which the two nodes present their current certificates.
    Proof,
}

/// QUIC configurations for the current identity of this node: one for incoming connections, and one for each kind of
/// outgoing connection.
#[derive(Clone)]
pub(super) struct TlsConfigs {
    pub server: quinn::ServerConfig,
    control: quinn::ClientConfig,
    bulk: quinn::ClientConfig,
    mesh: quinn::ClientConfig,
    proof: quinn::ClientConfig,
    /// Accepts a peer only if a trusted root has issued its certificate and it has not expired. `server` also accepts
    /// other peers if their key is known.
    strict: ClientChainVerifier,
}

/// Shared slot for the `KnownKeyLookup` of this node, which can be replaced at any time.
#[derive(Clone, Default)]
pub(super) struct SharedKeyLookup(Arc<RwLock<Option<KnownKeyLookup>>>);

impl SharedKeyLookup {
    pub fn set(&self, lookup: Option<KnownKeyLookup>) {
        *self.0.write().expect("no holder panics") = lookup;
    }

    /// Returns the role of a node that is recognized by its key, or `None` if the key is unknown.
    pub fn role_of(&self, facts: &NodeCertificate) -> Option<NodeRole> {
        let lookup = self.0.read().expect("no holder panics").clone();
        lookup.and_then(|lookup| lookup(facts))
    }

    /// Returns `true` if the key in the certificate belongs to a node of the cluster.
    fn knows(&self, leaf: &CertificateDer<'_>) -> bool {
        NodeCertificate::from_der(leaf).is_ok_and(|facts| self.role_of(&facts).is_some())
    }
}

impl std::fmt::Debug for SharedKeyLookup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SharedKeyLookup")
    }
}

impl TlsConfigs {
    pub fn new(
        identity: &NodeIdentity,
        clock: Arc<dyn Clock>,
        idle: Duration,
        key_lookup: &SharedKeyLookup,
    ) -> Result<Self, TlsError> {
        let failed = |error: anyhow::Error| TlsError { node: identity.node, reason: format!("{error:#}") };
        let strict = ClientChainVerifier::or_anonymous(root_store(identity.roots()))
            .map_err(|error| failed(error.into()))?;
        let client = |protocol, idle| {
            member_client(identity, protocol, clock.clone(), idle, key_lookup.clone()).map_err(failed)
        };
        Ok(Self {
            server: server(identity, clock.clone(), strict.clone(), key_lookup.clone()).map_err(failed)?,
            control: client(CONTROL, idle)?,
            bulk: client(BULK, idle.min(BULK_IDLE_TIME_MAX))?,
            mesh: client(MESH, MESH_SILENCE_MAX)?,
            proof: client(PROOF, idle)?,
            strict,
        })
    }

    /// Returns the configuration for a short connection in which two nodes authenticate again.
    pub fn proof(&self) -> quinn::ClientConfig {
        self.proof.clone()
    }

    /// Returns `true` if the peer's certificate was issued by a trusted root and has not expired at the time `now`.
    pub fn is_good(&self, connection: &quinn::Connection, now: Timestamp) -> bool {
        let Some(chain) = peer_chain(connection) else { return false };
        chain.split_first().is_some_and(|(leaf, intermediates)| {
            self.strict.verify_client_cert(leaf, intermediates, tls_time(now)).is_ok()
        })
    }

    /// Returns the configuration for outgoing connections to peers.
    pub fn client(&self, lane: Lane) -> quinn::ClientConfig {
        match lane {
            Lane::Control => self.control.clone(),
            Lane::Bulk => self.bulk.clone(),
            Lane::Mesh => self.mesh.clone(),
        }
    }
}

/// Returns the TLS server name that a client requests when it connects to `node`.
pub(super) fn server_name(node: NodeId) -> String {
    format!("{node}{NAME_SUFFIX}")
}

/// Returns the purpose of a connection, or `None` if the client has not requested a known protocol.
pub(super) fn protocol(connection: &quinn::Connection) -> Option<ConnectionPurpose> {
    let data = connection.handshake_data()?.downcast::<quinn::crypto::rustls::HandshakeData>().ok()?;
    match data.protocol.as_deref() {
        Some(CONTROL) => Some(ConnectionPurpose::Member(Lane::Control)),
        Some(BULK) => Some(ConnectionPurpose::Member(Lane::Bulk)),
        Some(MESH) => Some(ConnectionPurpose::Member(Lane::Mesh)),
        Some(JOIN) => Some(ConnectionPurpose::Join),
        Some(PROOF) => Some(ConnectionPurpose::Proof),
        _ => None,
    }
}

/// Returns the content of the peer's certificate. TLS has verified that a trusted root has issued the certificate, or
/// that its key is known. The caller must check that the certificate belongs to this cluster.
pub(super) fn peer_certificate(connection: &quinn::Connection) -> Result<NodeCertificate, CloseReason> {
    let chain = peer_chain(connection).ok_or(CloseReason::CertificateNeeded)?;
    let leaf = chain.first().ok_or(CloseReason::CertificateNeeded)?;
    NodeCertificate::from_der(leaf).map_err(|_| CloseReason::WrongCluster)
}

fn peer_chain(connection: &quinn::Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok().map(|chain| *chain)
}

/// Raises the limits of a connection after the peer was authenticated. Until then, it has the limits of a client
/// without a certificate.
pub(super) fn lift_limits(connection: &quinn::Connection) {
    connection.set_max_concurrent_bi_streams(STREAMS_PER_CONNECTION_MAX.into());
    connection.set_receive_window(CONNECTION_WINDOW_BYTES.into());
}

/// Returns the configuration with which a new node connects to a manager. The manager's certificate must have been
/// issued by one of the `roots`. `None` accepts every certificate, which is only safe for fetching the root
/// certificate, because the new node then compares the root certificate with the digest in its join token.
pub(super) fn join_client(roots: Option<RootCertStore>) -> anyhow::Result<quinn::ClientConfig> {
    let verifier: Arc<dyn ServerCertVerifier> = match roots {
        Some(roots) => Arc::new(ServerChainVerifier::trusting(roots)?),
        None => Arc::new(AnyCertificate),
    };
    let mut tls = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    client(&mut tls, JOIN, JOIN_CLIENT_IDLE)
}

/// TLS server name with which a new node connects to a manager, because it does not know the manager's ID yet. The
/// certificate of every manager contains this name.
pub(super) const MANAGER_NAME: &str = MANAGER_UNIT;

/// Creates the configuration for incoming connections.
fn server(
    identity: &NodeIdentity,
    clock: Arc<dyn Clock>,
    strict: ClientChainVerifier,
    key_lookup: SharedKeyLookup,
) -> anyhow::Result<quinn::ServerConfig> {
    let verifier = Arc::new(MemberVerifier { strict, key_lookup });
    let mut tls = rustls::ServerConfig::builder_with_details(provider(), Arc::new(ClockTime(clock)))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(identity.chain().to_vec(), identity.key().to_tls())?;
    tls.alpn_protocols = [CONTROL, BULK, MESH, JOIN, PROOF].map(<[u8]>::to_vec).into();
    tls.send_tls13_tickets = 0;
    tls.session_storage = Arc::new(NoServerSessionStorage {});
    let crypto = QuicServerConfig::try_from(tls)?;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    // The client is unknown until the handshake is complete, so every connection starts with the limits of a client
    // without a certificate. The client selects a shorter idle time for all purposes but `Lane::Mesh`.
    let mut limits = limits(MESH_SILENCE_MAX)?;
    limits.max_concurrent_bidi_streams(JOIN_STREAMS_MAX.into());
    limits.max_concurrent_uni_streams(VarInt::from_u32(0));
    limits.receive_window(JOIN_WINDOW_BYTES.into());
    config.transport_config(Arc::new(limits));
    config.max_incoming(model::limits::HANDSHAKES_MAX);
    config.incoming_buffer_size(16 << 10);
    config.incoming_buffer_size_total(2 << 20);
    Ok(config)
}

/// Creates the configuration for outgoing connections to peers.
fn member_client(
    identity: &NodeIdentity,
    protocol: &[u8],
    clock: Arc<dyn Clock>,
    idle: Duration,
    key_lookup: SharedKeyLookup,
) -> anyhow::Result<quinn::ClientConfig> {
    let chain = ServerChainVerifier::trusting(root_store(identity.roots()))?;
    let mut tls = rustls::ClientConfig::builder_with_details(provider(), Arc::new(ClockTime(clock)))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NodeVerifier {
            chain,
            cluster: identity.cluster,
            key_lookup,
        }))
        .with_client_auth_cert(identity.chain().to_vec(), identity.key().to_tls())?;
    client(&mut tls, protocol, idle)
}

fn client(
    tls: &mut rustls::ClientConfig,
    protocol: &[u8],
    idle: Duration,
) -> anyhow::Result<quinn::ClientConfig> {
    tls.alpn_protocols = vec![protocol.to_vec()];
    tls.resumption = Resumption::disabled();
    let crypto = QuicClientConfig::try_from(tls.clone())?;
    let mut config = quinn::ClientConfig::new(Arc::new(crypto));
    let mut limits = limits(idle)?;
    limits.max_concurrent_bidi_streams(STREAMS_PER_CONNECTION_MAX.into());
    limits.max_concurrent_uni_streams(VarInt::from_u32(1)); // for the `WELCOME` byte of the peer
    limits.receive_window(CONNECTION_WINDOW_BYTES.into());
    config.transport_config(Arc::new(limits));
    Ok(config)
}

fn limits(idle: Duration) -> anyhow::Result<TransportConfig> {
    let mut config = TransportConfig::default();
    let idle = IdleTimeout::try_from(idle).map_err(|_| anyhow!("invalid idle timeout: {idle:?}"))?;
    config.max_idle_timeout(Some(idle));
    config.initial_rtt(INITIAL_ROUND_TRIP);
    config.stream_receive_window(STREAM_WINDOW_BYTES.into());
    config.send_window(SEND_WINDOW_BYTES);
    config.datagram_receive_buffer_size(Some(DATAGRAM_RECEIVE_BUFFER_BYTES));
    config.datagram_send_buffer_size(DATAGRAM_SEND_BUFFER_BYTES);
    Ok(config)
}

/// Makes TLS use the program's clock to verify certificates, so that tests can control the time.
struct ClockTime(Arc<dyn Clock>);

impl std::fmt::Debug for ClockTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClockTime")
    }
}

impl TimeProvider for ClockTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(tls_time(self.0.now()))
    }
}

/// Accepts a server only if it is the requested node of this cluster. A trusted root must have issued its certificate,
/// or its key must be known.
#[derive(Debug)]
struct NodeVerifier {
    chain: ServerChainVerifier,
    cluster: ClusterId,
    key_lookup: SharedKeyLookup,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let other = |text: &str| rustls::Error::General(text.into());
        let facts = NodeCertificate::from_der(leaf).map_err(|error| other(&error.to_string()))?;
        // `self.chain` verifies the certificate chain, the validity period and the key usage. It also requires a name.
        // It gets the name of the role, because every node certificate contains it. The node ID is compared below.
        let role = ServerName::try_from(role_unit(facts.role)).map_err(|error| other(&error.to_string()))?;
        let verified = match self.chain.verify_server_cert(leaf, intermediates, &role, ocsp, now) {
            Ok(verified) => verified,
            Err(_) if self.key_lookup.knows(leaf) => ServerCertVerified::assertion(),
            Err(error) => return Err(error),
        };
        if facts.cluster != self.cluster {
            return Err(other(CloseReason::WrongCluster.text()));
        }
        match called_node(name) {
            Some(called) if called == facts.node => Ok(verified),
            _ => Err(other(&wrong_node(facts.node))),
        }
    }

    checks_signatures!();
}

/// Accepts clients whose certificate was issued by a trusted root, clients with a known key, and clients without a
/// certificate.
#[derive(Debug)]
struct MemberVerifier {
    strict: ClientChainVerifier,
    key_lookup: SharedKeyLookup,
}

impl ClientCertVerifier for MemberVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.strict.client_auth_mandatory()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        match self.strict.verify_client_cert(leaf, intermediates, now) {
            Err(_) if self.key_lookup.knows(leaf) => Ok(ClientCertVerified::assertion()),
            verdict => verdict,
        }
    }

    checks_signatures!();
}

/// Parses the node ID from a TLS server name.
fn called_node(name: &ServerName<'_>) -> Option<NodeId> {
    match name {
        ServerName::DnsName(name) => name.as_ref().strip_suffix(NAME_SUFFIX)?.parse().ok(),
        _ => None,
    }
}

/// Accepts every certificate whose private key the server has. Only for fetching the root certificate, which is then
/// compared with the digest in the join token.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    checks_signatures!();
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns the configuration of a client that presents the certificate of `identity`, but verifies servers with the
    /// roots and the cluster of `trusting`.
    pub fn configs_trusting(identity: &NodeIdentity, trusting: &NodeIdentity) -> quinn::ClientConfig {
        configs_showing(identity.chain().to_vec(), identity.key(), trusting)
    }

    /// Returns the configuration of a client that presents the certificate chain `shown`, whether it is valid or not,
    /// and requests a protocol for peers.
    pub fn configs_showing(
        shown: Vec<CertificateDer<'static>>,
        key: &model::identity::NodeKey,
        trusting: &NodeIdentity,
    ) -> quinn::ClientConfig {
        let verifier = NodeVerifier {
            chain: ServerChainVerifier::trusting(root_store(trusting.roots())).unwrap(),
            cluster: trusting.cluster,
            key_lookup: SharedKeyLookup::default(),
        };
        let mut tls = rustls::ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(shown, key.to_tls())
            .unwrap();
        client(&mut tls, CONTROL, JOIN_CLIENT_IDLE).unwrap()
    }

    /// Returns the configuration of a client that requests a protocol for peers but has no certificate.
    pub fn anonymous_member() -> quinn::ClientConfig {
        let mut tls = rustls::ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate))
            .with_no_client_auth();
        client(&mut tls, BULK, JOIN_CLIENT_IDLE).unwrap()
    }
}
