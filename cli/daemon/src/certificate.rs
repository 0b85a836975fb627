//! Requests this node's certificates from managers: the first one with a join token, the next ones with the current
//! certificate. The private key is created on this node and never leaves it.

use std::net::SocketAddr;
use std::time::Duration;

use api::ApiError;
use model::error_chain::Report;
use model::identity::{IdentityError, InvalidUnlockKey, JoinToken, KeyError, NodeIdentity, NodeKey};
use model::limits::FRAME_BYTES_MAX;
use model::object::NodeAvailability;
use model::object::sensitive::Sensitive;
use model::wire::join::{CertificateRequest, IssuedCertificate, NodeJoinResponse, RenewRequest};
use system::frame::{MessageError, expect_message, write_message};
use tracing::debug;
use transport::identity_file::IdentityLock;
use transport::quic::join::{self, JoinError};
use transport::{Peer, StreamKind, StreamOpener};

/// Maximum time for the renewal of a node certificate, from the connection to the response.
const RENEW_WAIT: Duration = Duration::from_secs(5);
/// Pause before a joining node tries all given manager addresses again.
const JOIN_RETRY: Duration = Duration::from_secs(1);

/// Why the node did not receive a new certificate. If the node has a previous certificate, it stays in use.
#[derive(Debug, thiserror::Error)]
pub enum CertificateRequestError {
    #[error(transparent)]
    Token(#[from] model::identity::InvalidToken),
    #[error("cannot resolve {text}: {reason}")]
    Resolve { text: String, reason: String },
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error("{0}")]
    Rejected(String),
    #[error("no manager issued a certificate: {0}")]
    NotIssued(String),
    #[error("cannot generate a private key")]
    Key(#[from] KeyError),
    #[error("cannot use the new certificate")]
    InvalidCertificate(#[from] IdentityError),
    #[error("cannot use the unlock key that came with the new certificate")]
    Lock(#[from] InvalidUnlockKey),
    #[error("connection to a manager failed")]
    ConnectionFailed(#[from] MessageError),
}

impl CertificateRequestError {
    pub fn into_api_error(self) -> ApiError {
        let text = Report(&self).to_string();
        match self {
            Self::Token(_) | Self::Rejected(_) | Self::Resolve { .. } => ApiError::invalid(text),
            Self::Join(_) | Self::NotIssued(_) | Self::ConnectionFailed(_) => ApiError::unavailable(text),
            Self::Key(_) | Self::InvalidCertificate(_) | Self::Lock(_) => ApiError::internal(text),
        }
    }
}

/// Requests the first certificate with a join token. Tries the managers at `remotes` in turn, in several rounds, until
/// one of them issues the certificate or returns an error that a retry cannot resolve.
pub async fn request_first(
    remotes: &[String],
    token: &Sensitive,
    availability: NodeAvailability,
) -> Result<(NodeIdentity, IssuedCertificate, SocketAddr), CertificateRequestError> {
    let digest = JoinToken::parse(token.reveal())?.digest();
    let mut addresses = Vec::new();
    for remote in remotes {
        addresses.extend(resolve(remote).await?);
    }
    let mut passing = CertificateRequestError::NotIssued("no address was given".into());
    for round in 0..JOIN_ROUNDS {
        if round > 0 {
            tokio::time::sleep(JOIN_RETRY).await;
        }
        for addr in &addresses {
            match request_with_token(*addr, digest, token, availability).await {
                Ok((identity, issued)) => return Ok((identity, issued, *addr)),
                Err(error) if error.is_final() => return Err(error),
                Err(error) => {
                    debug!(%addr, error = %Report(&error), "manager did not issue a certificate yet");
                    passing = error;
                }
            }
        }
    }
    Err(passing)
}

const JOIN_ROUNDS: usize = 4;

impl CertificateRequestError {
    /// Returns `true` if another request would fail with the same error.
    fn is_final(&self) -> bool {
        match self {
            Self::Token(_)
            | Self::Resolve { .. }
            | Self::Rejected(_)
            | Self::Key(_)
            | Self::InvalidCertificate(_)
            | Self::Lock(_) => true,
            Self::Join(error) => matches!(error, JoinError::Fingerprint { .. } | JoinError::Setup { .. }),
            Self::NotIssued(_) | Self::ConnectionFailed(_) => false,
        }
    }
}

async fn request_with_token(
    addr: SocketAddr,
    digest: [u8; 32],
    token: &Sensitive,
    availability: NodeAvailability,
) -> Result<(NodeIdentity, IssuedCertificate), CertificateRequestError> {
    let root_pem = join::fetch_root(addr, digest).await?;
    let key = NodeKey::generate()?;
    let csr = key.signing_request()?;
    let request = CertificateRequest {
        csr,
        token: token.reveal().into(),
        availability,
        level_max: model::program::level_max(),
    };
    let issued = accept(join::request_certificate(addr, &root_pem, request).await?)?;
    // Uses `root_pem` as the root certificate, because its digest matches the join token. The root certificate in the
    // response was not compared with the token.
    Ok((NodeIdentity::new(&issued.certificate_pem, key, &root_pem)?, issued))
}

/// Returns the lock for the identity file of a manager: the version of the unlock key, and the key itself if autolock
/// is enabled. Returns `None` for a worker.
pub fn lock_of(issued: &IssuedCertificate) -> Result<Option<IdentityLock>, CertificateRequestError> {
    Ok(issued.at_rest.as_ref().map(IdentityLock::required_by).transpose()?)
}

/// Requests the next certificate from `manager`. The certificate contains the role that the cluster currently assigns
/// to this node.
pub async fn request_next(
    open: &StreamOpener,
    manager: Peer,
    present: &NodeIdentity,
) -> Result<(NodeIdentity, Option<IdentityLock>), CertificateRequestError> {
    let key = NodeKey::generate()?;
    let csr = key.signing_request()?;
    let exchange = async {
        let stream = open(manager, StreamKind::Renew).await;
        let mut stream = stream.map_err(|error| CertificateRequestError::NotIssued(error.to_string()))?;
        write_message(&mut stream.send, &RenewRequest { csr }).await?;
        accept(expect_message(&mut stream.recv, FRAME_BYTES_MAX).await?)
    };
    let in_time = tokio::time::timeout(RENEW_WAIT, exchange).await;
    let issued =
        in_time.map_err(|_| CertificateRequestError::NotIssued("the request timed out".into()))??;
    let identity = NodeIdentity::new(&issued.certificate_pem, key, &issued.root_pem)?;
    if (identity.node, identity.cluster) != (present.node, present.cluster) {
        return Err(CertificateRequestError::Rejected("the certificate is for another node".into()));
    }
    Ok((identity, lock_of(&issued)?))
}

fn accept(response: NodeJoinResponse) -> Result<IssuedCertificate, CertificateRequestError> {
    match response {
        NodeJoinResponse::Certificate(issued) => Ok(issued),
        NodeJoinResponse::Refused { reason } => Err(CertificateRequestError::Rejected(reason)),
        NodeJoinResponse::TryAgain { reason } => Err(CertificateRequestError::NotIssued(reason)),
        NodeJoinResponse::RootCertificate { .. } => {
            Err(CertificateRequestError::NotIssued("an unexpected response type".into()))
        }
    }
}

async fn resolve(text: &str) -> Result<Vec<SocketAddr>, CertificateRequestError> {
    let whole = super::address::with_default_port(text);
    let failed = |reason: String| CertificateRequestError::Resolve { text: text.into(), reason };
    let lookup = tokio::time::timeout(Duration::from_secs(5), tokio::net::lookup_host(whole));
    let found: Vec<SocketAddr> = match lookup.await {
        Ok(Ok(found)) => found.collect(),
        Ok(Err(error)) => return Err(failed(error.to_string())),
        Err(_) => return Err(failed("the name server did not respond".into())),
    };
    if found.is_empty() { Err(failed("the name has no address".into())) } else { Ok(found) }
}
