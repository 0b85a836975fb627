//! Authenticates peers, and repeats the authentication, so that connections outlive the certificates with which they
//! were established.
//!
//! A certificate is only presented in a TLS handshake. Before a certificate expires, and after a node has received a
//! new one, the two nodes therefore open a second, short connection. The result of its handshake (the proof) also
//! applies to their open connections, which are not interrupted.
//!
//! A node whose certificate is no longer valid can be recognized by its key if a `KnownKeyLookup` confirms the key.
//! Such a node can only renew its certificate, and managers can also use Raft.

use std::sync::Arc;
use std::time::Duration;

use model::identity::NodeCertificate;
use model::limits::PROOF_WAIT;
use model::object::NodeRole;
use tokio::time::timeout;
use tracing::debug;

use super::close::{CloseReason, ConnectFailure};
use super::link::PeerProof;
use super::{QuicShared, accept, dial, tls};
use crate::{Peer, PeerIdentity};

/// How long a node with an expired or outdated certificate can stay connected after it has proved that it has the
/// private key. In this time, it can renew the certificate.
const KEY_PROOF_TIME: Duration = Duration::from_secs(60);

/// Function that identifies a node by the key in its certificate, if the certificate has expired or was issued by an
/// earlier root CA. Returns the role of the node, or `None` if the key does not belong to a node of the cluster.
pub type KnownKeyLookup = Arc<dyn Fn(&NodeCertificate) -> Option<NodeRole> + Send + Sync>;

/// Identity of a peer, and how long its authentication is valid.
pub(super) struct VerifiedPeer {
    pub identity: PeerIdentity,
    pub proved: PeerProof,
}

/// Verifies the identity of the peer of a new connection. TLS has already verified that the peer has the private key of
/// its certificate.
pub(super) fn verify_peer(
    shared: &QuicShared,
    connection: &quinn::Connection,
) -> Result<VerifiedPeer, CloseReason> {
    let facts = tls::peer_certificate(connection)?;
    let (own, cluster) = shared.own();
    if facts.cluster != cluster {
        return Err(CloseReason::WrongCluster);
    }
    if facts.node == own {
        return Err(CloseReason::Duplicate);
    }
    let now = shared.clock.now();
    let regular = {
        let current = shared.current.read().expect("no holder panics");
        now <= facts.not_after && current.configs.is_good(connection, now)
    };
    let (role, proved) = if regular {
        (facts.role, PeerProof { until: facts.not_after, key_only: false })
    } else {
        let role = shared.key_lookup.role_of(&facts).ok_or(CloseReason::Expired)?;
        (role, PeerProof { until: now.plus(KEY_PROOF_TIME), key_only: true })
    };
    let identity = PeerIdentity { node: facts.node, role, cluster };
    Ok(VerifiedPeer { identity, proved })
}

/// Opens a short connection to a peer, so that both nodes verify each other's current certificate.
pub(super) async fn prove_again(shared: Arc<QuicShared>, peer: Peer) {
    let config = shared.current.read().expect("no holder panics").configs.proof();
    let met = timeout(PROOF_WAIT, dial::call(&shared, peer, config)).await;
    let met = met.unwrap_or_else(|_| Err(ConnectFailure::Unreachable("no answer".into())));
    match met {
        Ok((connection, seen)) => {
            apply_proof(&shared, &seen);
            CloseReason::Idle.apply(&connection);
        }
        Err(lost) => {
            let refused = !matches!(lost, ConnectFailure::Unreachable(_));
            debug!(node.id = %peer.node, reason = ?lost, "peer not authenticated again");
            shared.peers().links_to(peer.node).for_each(|link| link.proof_failed(refused));
        }
    }
}

/// Accepts a short connection from a peer that authenticates again. Returns the reason for which the connection must be
/// closed.
pub(super) async fn accept_proof(shared: &Arc<QuicShared>, connection: &quinn::Connection) -> CloseReason {
    let seen = match verify_peer(shared, connection) {
        Ok(seen) => seen,
        Err(close) => return close,
    };
    if shared.peers().is_denied(seen.identity.node) {
        return CloseReason::Removed;
    }
    apply_proof(shared, &seen);
    if accept::welcome(connection).await.is_none() {
        return CloseReason::Protocol;
    }
    let _ = timeout(PROOF_WAIT, connection.closed()).await; // the peer closes the connection
    CloseReason::Idle
}

/// Applies a successful authentication to the open connections with the peer, if its role is unchanged. Does nothing if
/// the peer was only recognized by its key, because its certificate is still not valid.
fn apply_proof(shared: &QuicShared, seen: &VerifiedPeer) {
    if seen.proved.key_only {
        return;
    }
    let peers = shared.peers();
    for link in peers.links_to(seen.identity.node).filter(|link| link.peer.role == seen.identity.role) {
        link.proof_succeeded(seen.proved.until);
    }
}
