//! Requests of a new node that has no certificate yet: fetches the root certificate, verifies it, and requests a node
//! certificate.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use model::identity::certificate::certificates_from_pem;
use model::identity::token::{root_digest, to_hex};
use model::limits::JOIN_FRAME_BYTES_MAX;
use model::wire::join::{CertificateRequest, NodeJoinRequest, NodeJoinResponse};
use system::frame::{self, MessageError};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::close::{CloseReason, ConnectFailure, explain};
use super::tls;
use crate::StreamKind;

/// How long a joining node tries to connect to a manager.
const JOIN_CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a joining node waits for its certificate.
const JOIN_ANSWER_TIME_MAX: Duration = Duration::from_secs(20);

/// Pause before connecting again to a manager that is unreachable or has too many clients.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// Why a request from a new node to a manager failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("cannot reach a manager at {addr}: {reason}")]
    Unreachable { addr: SocketAddr, reason: String },
    #[error("the node at {addr} is not a manager of this cluster: {reason}")]
    NotTrusted { addr: SocketAddr, reason: String },
    #[error("remote CA does not match fingerprint. Expected: {expected}")]
    Fingerprint { expected: String },
    #[error("the manager at {addr} did not respond within {seconds} s")]
    NoAnswer { addr: SocketAddr, seconds: u64 },
    #[error("the manager at {addr} is temporarily unavailable: {reason}")]
    TryAgain { addr: SocketAddr, reason: String },
    #[error("cannot communicate with the manager at {addr}")]
    Talk {
        addr: SocketAddr,
        #[source]
        source: MessageError,
    },
    #[error("unexpected response type from the manager at {addr}")]
    Unexpected { addr: SocketAddr },
    #[error("cannot set up TLS for joining: {reason}")]
    Setup { reason: String },
}

/// Fetches the root certificate of the cluster from the manager at `addr`. Returns an error unless its digest is
/// `expected`, the digest in the join token.
pub async fn fetch_root(addr: SocketAddr, expected: [u8; 32]) -> Result<String, JoinError> {
    let config =
        tls::join_client(None).map_err(|reason| JoinError::Setup { reason: format!("{reason:#}") })?;
    match send_request(addr, config, &NodeJoinRequest::RootCertificate, JOIN_CONNECT_TIME_MAX).await? {
        NodeJoinResponse::RootCertificate { pem } if root_digest(&pem) == expected => Ok(pem),
        NodeJoinResponse::RootCertificate { .. } => {
            Err(JoinError::Fingerprint { expected: to_hex(&expected) })
        }
        NodeJoinResponse::TryAgain { reason } => Err(JoinError::TryAgain { addr, reason }),
        NodeJoinResponse::Certificate(_) | NodeJoinResponse::Refused { .. } => {
            Err(JoinError::Unexpected { addr })
        }
    }
}

/// Requests a node certificate. The request contains the join token, so it is only sent to a manager whose certificate
/// was issued by the root `root_pem`.
pub async fn request_certificate(
    addr: SocketAddr,
    root_pem: &str,
    request: CertificateRequest,
) -> Result<NodeJoinResponse, JoinError> {
    let setup = |reason: String| JoinError::Setup { reason };
    let roots = certificates_from_pem(root_pem).map_err(|error| setup(error.to_string()))?;
    let config = tls::join_client(Some(crate::crypto::root_store(&roots)))
        .map_err(|error| setup(format!("{error:#}")))?;
    match send_request(addr, config, &NodeJoinRequest::Certificate(request), JOIN_ANSWER_TIME_MAX).await? {
        NodeJoinResponse::RootCertificate { .. } => Err(JoinError::Unexpected { addr }),
        answer => Ok(answer),
    }
}

/// Sends one request on a new connection with its own UDP port, and returns the response. Retries for up to
/// `JOIN_CONNECT_TIME_MAX` if the manager is unreachable or has too many clients.
async fn send_request(
    addr: SocketAddr,
    config: quinn::ClientConfig,
    question: &NodeJoinRequest,
    answer_time: Duration,
) -> Result<NodeJoinResponse, JoinError> {
    let unreachable = |reason: String| JoinError::Unreachable { addr, reason };
    let any: SocketAddr = match addr {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let endpoint = quinn::Endpoint::client(any).map_err(|error| unreachable(error.to_string()))?;
    let patience_ends = Instant::now() + JOIN_CONNECT_TIME_MAX;
    loop {
        let connection = timeout_at(patience_ends, connect(&endpoint, addr, config.clone())).await;
        let connection = connection.map_err(|_| unreachable("no answer".into()))??;
        let answer = timeout(answer_time, converse(&connection, question)).await;
        let turned_away = is_busy(&connection) && Instant::now() < patience_ends;
        CloseReason::GoingAway.apply(&connection);
        match answer {
            // The close message is sent even though returning drops the endpoint: quinn keeps the endpoint running in
            // the background until its connections have ended.
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(_)) if turned_away => sleep(BUSY_PAUSE).await,
            Ok(Err(source)) => return Err(JoinError::Talk { addr, source }),
            Err(_) => return Err(JoinError::NoAnswer { addr, seconds: answer_time.as_secs() }),
        }
    }
}

async fn converse(
    connection: &quinn::Connection,
    question: &NodeJoinRequest,
) -> Result<NodeJoinResponse, MessageError> {
    let (mut send, mut recv) = connection.open_bi().await.map_err(std::io::Error::from)?;
    send.write_u8(StreamKind::Join as u8).await?;
    frame::write_message(&mut send, question).await?;
    // An error can be ignored: if the connection is lost, reading the response also fails.
    let _ = send.shutdown().await;
    frame::expect_message(&mut recv, JOIN_FRAME_BYTES_MAX).await
}

/// Returns `true` if the manager has closed the connection because too many clients are connected.
fn is_busy(connection: &quinn::Connection) -> bool {
    match connection.close_reason() {
        Some(quinn::ConnectionError::ApplicationClosed(frame)) => {
            frame.error_code == CloseReason::Busy.code()
        }
        _ => false,
    }
}

/// Connects to a manager, and retries until it responds. The caller must limit the time.
async fn connect(
    endpoint: &quinn::Endpoint,
    addr: SocketAddr,
    config: quinn::ClientConfig,
) -> Result<quinn::Connection, JoinError> {
    loop {
        let connecting = endpoint
            .connect_with(config.clone(), addr, tls::MANAGER_NAME)
            .map_err(|error| JoinError::Unreachable { addr, reason: error.to_string() })?;
        match connecting.await {
            Ok(connection) => return Ok(connection),
            Err(quinn::ConnectionError::TransportError(error)) => {
                return Err(JoinError::NotTrusted { addr, reason: error.reason });
            }
            Err(error) => match explain(&error) {
                ConnectFailure::Unreachable(_) => sleep(BUSY_PAUSE).await,
                ConnectFailure::Refused(reason) | ConnectFailure::NotTrusted(reason) => {
                    return Err(JoinError::NotTrusted { addr, reason });
                }
                ConnectFailure::Removed => {
                    return Err(JoinError::NotTrusted { addr, reason: CloseReason::Removed.text().into() });
                }
                ConnectFailure::WrongNode(node) => {
                    return Err(JoinError::NotTrusted { addr, reason: format!("it is node {node}") });
                }
            },
        }
    }
}
