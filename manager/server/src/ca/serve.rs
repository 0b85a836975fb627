//! Handles certificate requests: from new nodes with a join token, and from nodes that renew their certificate.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use model::engine_api::access::AuditOutcome;
use model::error_chain::Report;
use model::limits::{ISSUE_ATTEMPTS_MAX, JOIN_FRAME_BYTES_MAX};
use model::object::node::IssuedNodeCertificate;
use model::object::{Cluster, Node, NodeId, NodeRole};
use model::random::SystemRandom;
use model::wire::join::{
    CertificateRequest, IssuedCertificate, NodeJoinRequest, NodeJoinResponse, RenewRequest,
};
use store::{ObjectWrite, ProposedChange};
use system::frame::{MessageError, expect_message, write_message};
use tracing::{debug, info, warn};
use transport::{PeerIdentity, TransportStream};

use super::admit::{JoinRefusal, TokenCheck};
use super::sign::{self, ExternalCaIdentity};
use crate::dispatch::session::known_managers;
use crate::forward::{Forward, ForwardError};

/// How long a manager waits for the request on a join stream.
const JOIN_REQUEST_WAIT: Duration = Duration::from_secs(5);

/// Result of a certificate request, for the audit record.
pub struct CertificateRequestOutcome {
    /// `done` or `refused`. `None` if no audit record is needed, because the node was told to try again or has only
    /// requested the root certificate.
    pub outcome: Option<AuditOutcome>,
    /// ID of the node that got a certificate, or an empty string.
    pub node: String,
    pub error: String,
}

impl CertificateRequestOutcome {
    fn of(response: &NodeJoinResponse) -> Self {
        let (outcome, node, error) = match response {
            NodeJoinResponse::Certificate(issued) => {
                (Some(AuditOutcome::Done), issued.node.to_string(), String::new())
            }
            NodeJoinResponse::Refused { reason } => {
                (Some(AuditOutcome::Refused), String::new(), reason.clone())
            }
            _ => (None, String::new(), String::new()),
        };
        Self { outcome, node, error }
    }
}

/// Handles one request of a machine that has no certificate yet: for the root certificate, or to join the cluster with
/// a token. `from` is the address of the machine.
pub async fn serve_join(
    forward: &Forward,
    external: &ExternalCaIdentity,
    tokens: &Mutex<TokenCheck>,
    from: IpAddr,
    stream: &mut TransportStream,
) -> Result<CertificateRequestOutcome, MessageError> {
    let request =
        tokio::time::timeout(JOIN_REQUEST_WAIT, expect_message(&mut stream.recv, JOIN_FRAME_BYTES_MAX));
    let response = match request.await.map_err(|_| MessageError::Ended)?? {
        NodeJoinRequest::RootCertificate => root_certificate(forward),
        NodeJoinRequest::Certificate(request) => join(forward, external, tokens, from, request).await,
    };
    let outcome = CertificateRequestOutcome::of(&response);
    write_message(&mut stream.send, &response).await.map(|()| outcome)
}

/// Handles the request of a node that renews its certificate.
pub async fn serve_renew(
    forward: &Forward,
    external: &ExternalCaIdentity,
    from: &PeerIdentity,
    stream: &mut TransportStream,
) -> Result<CertificateRequestOutcome, MessageError> {
    let request =
        tokio::time::timeout(JOIN_REQUEST_WAIT, expect_message(&mut stream.recv, JOIN_FRAME_BYTES_MAX));
    let RenewRequest { csr } = request.await.map_err(|_| MessageError::Ended)??;
    let response = renew(forward, external, from, &csr).await;
    let outcome = CertificateRequestOutcome::of(&response);
    write_message(&mut stream.send, &response).await.map(|()| outcome)
}

fn root_certificate(forward: &Forward) -> NodeJoinResponse {
    match forward.store.snapshot().cluster() {
        Some(cluster) => NodeJoinResponse::RootCertificate { pem: cluster.authority.certificate_pem.clone() },
        None => {
            NodeJoinResponse::TryAgain { reason: "this manager does not have the cluster state yet".into() }
        }
    }
}

async fn join(
    forward: &Forward,
    external: &ExternalCaIdentity,
    tokens: &Mutex<TokenCheck>,
    from: IpAddr,
    request: CertificateRequest,
) -> NodeJoinResponse {
    // The store must first catch up with the leader. Otherwise, a join token that has just been rotated would still be
    // accepted.
    if let Err(error) = forward.catch_up().await {
        return no_leader(&error);
    }
    let Some(cluster) = forward.store.snapshot().cluster().cloned() else { return root_certificate(forward) };
    let now = forward.clock.monotonic();
    let role = tokens.lock().expect("no holder panics").role(&cluster, &request.token, from, now);
    let role = match role {
        Ok(role) => role,
        Err(refusal @ JoinRefusal::Throttled) => {
            debug!(%from, "join refused: too many wrong tokens");
            return NodeJoinResponse::TryAgain { reason: refusal.to_string() };
        }
        Err(refusal @ (JoinRefusal::Malformed | JoinRefusal::Wrong)) => {
            warn!(%from, reason = %refusal, "join refused");
            return NodeJoinResponse::Refused { reason: refusal.to_string() };
        }
    };
    if let (NodeRole::Manager, Err(error)) = (role, cluster.level.check_supported(request.level_max)) {
        return NodeJoinResponse::Refused { reason: format!("cannot join as a manager: {error}") };
    }
    let node = NodeId::generate(&mut SystemRandom);
    let (certificate, issued) = match issue(forward, external, &cluster, node, role, &request.csr).await {
        Ok(issued) => issued,
        Err(refused) => return refused,
    };
    let mut created = Node::new(node, role, request.availability);
    created.status.issued = Some(issued);
    match forward.propose(vec![ProposedChange::Node(ObjectWrite::create(created))]).await {
        Ok(_) => {
            info!(node.id = %node, %role, "node admitted");
            NodeJoinResponse::Certificate(certificate)
        }
        Err(error) => no_leader(&error),
    }
}

async fn renew(
    forward: &Forward,
    external: &ExternalCaIdentity,
    from: &PeerIdentity,
    csr: &[u8],
) -> NodeJoinResponse {
    let mut conflict = None;
    // The record of a node changes often, which causes conflicts. The certificate is then issued again for the current
    // record.
    for _ in 0..ISSUE_ATTEMPTS_MAX {
        if let Err(error) = forward.catch_up().await {
            return no_leader(&error);
        }
        let tables = forward.store.snapshot();
        let (Some(cluster), Some(node)) = (tables.cluster(), tables.nodes.get(from.node)) else {
            return NodeJoinResponse::Refused {
                reason: format!("node {} is not part of this cluster", from.node),
            };
        };
        let (mut certificate, issued) = match issue(forward, external, cluster, node.id, node.role, csr).await
        {
            Ok(issued) => issued,
            Err(refused) => return refused,
        };
        certificate.root_pem = cluster.authority.trust_pem();
        // The certificate must be recorded before it is sent. A node with an expired certificate is only recognized by
        // its recorded key (module `known`).
        let mut next = Node::clone(node);
        next.status.issued = Some(issued);
        match forward.propose(vec![ProposedChange::Node(ObjectWrite::update(next))]).await {
            Ok(_) => return NodeJoinResponse::Certificate(certificate),
            Err(error @ ForwardError::Rejected(_)) => conflict = Some(error),
            Err(error) => return no_leader(&error),
        }
    }
    let reason = conflict.map(|error| error.to_string()).unwrap_or_default();
    NodeJoinResponse::TryAgain { reason }
}

#[expect(clippy::result_large_err, reason = "the error is the response to the node")]
async fn issue(
    forward: &Forward,
    external: &ExternalCaIdentity,
    cluster: &Cluster,
    node: NodeId,
    role: NodeRole,
    csr: &[u8],
) -> Result<(IssuedCertificate, IssuedNodeCertificate), NodeJoinResponse> {
    let subject = sign::CertificateSubject { node, cluster: cluster.id, role };
    match sign::sign(external, cluster, subject, csr, forward.clock.now()).await {
        Ok((certificate_pem, issued)) => {
            let certificate = IssuedCertificate {
                certificate_pem,
                root_pem: cluster.authority.certificate_pem.clone(),
                node,
                cluster: cluster.id,
                role,
                managers: known_managers(&forward.store.snapshot()),
                liveness: cluster.spec.liveness,
                at_rest: (role == NodeRole::Manager).then(|| cluster.at_rest.clone()),
            };
            Ok((certificate, issued))
        }
        Err(error) => {
            warn!(node.id = %node, error = %Report(&error), "certificate not issued");
            let reason = format!("cannot issue a certificate: {}", Report(&error));
            Err(if error.is_temporary() {
                NodeJoinResponse::TryAgain { reason }
            } else {
                NodeJoinResponse::Refused { reason }
            })
        }
    }
}

fn no_leader(error: &ForwardError) -> NodeJoinResponse {
    NodeJoinResponse::TryAgain { reason: error.to_string() }
}
