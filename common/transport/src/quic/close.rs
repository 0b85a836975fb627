//! Reasons for closing a connection: codes and texts that both peers understand.

use model::foreign_text;
use model::object::{NodeId, NodeRole};
use quinn::{ConnectionError, TransportErrorCode, VarInt};

use crate::{Peer, TransportError};

/// Maximum number of bytes that this node shows of the reason with which a peer has closed a connection. The rest is
/// cut off.
const CLOSE_REASON_BYTES_MAX: usize = 200;

/// Reason for which a node closes a connection. The peer receives the number of the reason and its text. The text is
/// for logs, and for peers of an older version that do not know the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    GoingAway = 1,
    Removed = 2,
    WrongCluster = 3,
    Expired = 4,
    Idle = 5,
    /// Another connection to the same node has replaced this one.
    Replaced = 6,
    Busy = 7,
    CertificateNeeded = 8,
    /// The peer has not responded for too long.
    Unresponsive = 9,
    /// The peer has the same node ID as this node.
    Duplicate = 10,
    /// The node ID, cluster or role in this node's certificate has changed. The next connection presents the new
    /// certificate.
    Renewed = 11,
    /// The peer has violated the protocol.
    Protocol = 12,
}

impl CloseReason {
    const ALL: [CloseReason; 12] = [
        CloseReason::GoingAway,
        CloseReason::Removed,
        CloseReason::WrongCluster,
        CloseReason::Expired,
        CloseReason::Idle,
        CloseReason::Replaced,
        CloseReason::Busy,
        CloseReason::CertificateNeeded,
        CloseReason::Unresponsive,
        CloseReason::Duplicate,
        CloseReason::Renewed,
        CloseReason::Protocol,
    ];

    /// Returns the description of the reason, which is also sent to the peer.
    pub fn text(self) -> &'static str {
        match self {
            CloseReason::GoingAway => "the node is stopping",
            CloseReason::Removed => "the node was removed from the cluster",
            CloseReason::WrongCluster => "the certificate belongs to another cluster",
            CloseReason::Expired => "the certificate has expired",
            CloseReason::Idle => "the connection was idle",
            CloseReason::Replaced => "another connection replaced this one",
            CloseReason::Busy => "too many connections",
            CloseReason::CertificateNeeded => "a certificate is required",
            CloseReason::Unresponsive => "the peer did not respond",
            CloseReason::Duplicate => "another node has the same ID",
            CloseReason::Renewed => "the certificate changed",
            CloseReason::Protocol => "protocol violation",
        }
    }

    /// Returns `true` if retrying is pointless, because another connection attempt would fail for the same reason.
    fn is_refusal(self) -> bool {
        match self {
            CloseReason::Removed
            | CloseReason::WrongCluster
            | CloseReason::Expired
            | CloseReason::CertificateNeeded
            | CloseReason::Duplicate
            | CloseReason::Protocol => true,
            CloseReason::GoingAway
            | CloseReason::Idle
            | CloseReason::Replaced
            | CloseReason::Busy
            | CloseReason::Unresponsive
            | CloseReason::Renewed => false,
        }
    }

    /// Returns the QUIC error code of the reason.
    pub fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }

    pub fn from_code(code: VarInt) -> Option<Self> {
        Self::ALL.into_iter().find(|close| close.code() == code)
    }

    /// Closes the connection for this reason.
    pub fn apply(self, connection: &quinn::Connection) {
        connection.close(self.code(), self.text().as_bytes());
    }
}

/// Why this node could not connect to a peer or open a stream to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectFailure {
    /// The peer permanently rejects this node. Contains the reason.
    Refused(String),
    /// The peer reports that this node was removed from the cluster.
    Removed,
    /// Another node responded at the address. Contains its ID.
    WrongNode(NodeId),
    /// The certificate of the peer is not valid. Contains the reason.
    NotTrusted(String),
    /// The peer is temporarily unreachable. Contains the reason.
    Unreachable(String),
}

impl ConnectFailure {
    /// Converts `Removed` to `Refused` unless the peer, whose role is `role`, is a manager. A node deletes its state
    /// when it is reported as removed, so a worker must not be able to trigger this.
    pub fn reported_by(self, role: NodeRole) -> Self {
        match self {
            ConnectFailure::Removed if role != NodeRole::Manager => {
                ConnectFailure::Refused(CloseReason::Removed.text().into())
            }
            lost => lost,
        }
    }

    /// Converts the failure to the error that callers of the transport get.
    pub fn into_error(self, peer: Peer) -> TransportError {
        let Peer { node, addr } = peer;
        match self {
            ConnectFailure::Refused(reason) => TransportError::Refused { node, addr, reason },
            ConnectFailure::Removed => TransportError::Removed { node, addr },
            ConnectFailure::WrongNode(found) => TransportError::WrongNode { expected: node, found, addr },
            ConnectFailure::Unreachable(reason) | ConnectFailure::NotTrusted(reason) => {
                TransportError::Unreachable { node, addr, reason }
            }
        }
    }
}

/// Start of the error text with which the TLS verification reports that another node responded. `found_node` parses
/// this text, because TLS errors can only contain text.
const WRONG_NODE: &str = "the certificate belongs to node ";

/// Returns the error text for a certificate that belongs to the node `found`.
pub fn wrong_node(found: NodeId) -> String {
    format!("{WRONG_NODE}{found}")
}

/// Converts a QUIC connection error to a failure that callers can handle.
pub fn explain(error: &ConnectionError) -> ConnectFailure {
    match error {
        ConnectionError::ApplicationClosed(frame) => {
            let text = printable(&frame.reason);
            match CloseReason::from_code(frame.error_code) {
                Some(CloseReason::Removed) => ConnectFailure::Removed,
                Some(close) if close.is_refusal() => ConnectFailure::Refused(text),
                _ => ConnectFailure::Unreachable(text),
            }
        }
        ConnectionError::ConnectionClosed(frame) => match refused_by_tls(frame.error_code) {
            Some(text) => ConnectFailure::Refused(text.into()),
            None if frame.error_code == TransportErrorCode::CONNECTION_REFUSED => {
                ConnectFailure::Unreachable(CloseReason::Busy.text().into())
            }
            None => {
                ConnectFailure::Unreachable(format!("the peer closed the connection: {}", frame.error_code))
            }
        },
        ConnectionError::TransportError(error) => match found_node(&error.reason) {
            Some(node) => ConnectFailure::WrongNode(node),
            None if is_tls(error.code) => ConnectFailure::NotTrusted(error.reason.clone()),
            None => ConnectFailure::Unreachable(error.reason.clone()),
        },
        ConnectionError::TimedOut => ConnectFailure::Unreachable("no answer".into()),
        ConnectionError::Reset => ConnectFailure::Unreachable("the peer has restarted".into()),
        ConnectionError::VersionMismatch
        | ConnectionError::LocallyClosed
        | ConnectionError::CidsExhausted => ConnectFailure::Unreachable(error.to_string()),
    }
}

/// Returns why the peer ended the TLS handshake with an alert, for example because it rejected this node's certificate.
/// Returns `None` for errors that are not TLS alerts.
fn refused_by_tls(code: TransportErrorCode) -> Option<&'static str> {
    let alert = u64::from(code).checked_sub(0x100)?;
    match alert {
        45 => Some(CloseReason::Expired.text()),
        42 | 43 | 44 | 46 | 48 | 49 | 51 => Some(CloseReason::WrongCluster.text()),
        116 => Some(CloseReason::CertificateNeeded.text()),
        0..=0xff => Some("the handshake failed"),
        _ => None,
    }
}

/// Returns `true` if the QUIC error code represents a TLS alert.
fn is_tls(code: TransportErrorCode) -> bool {
    (0x100..0x200).contains(&u64::from(code))
}

/// Parses the node ID from the text of `wrong_node`.
fn found_node(reason: &str) -> Option<NodeId> {
    let start = reason.find(WRONG_NODE)? + WRONG_NODE.len();
    reason.get(start..)?.get(..model::object::id::ID_LENGTH)?.parse().ok()
}

/// Converts the close reason that a peer has sent to a single line for logs and errors. The text is shortened, and
/// control characters are removed, because they could manipulate a terminal.
fn printable(reason: &[u8]) -> String {
    let reason = &reason[..reason.len().min(CLOSE_REASON_BYTES_MAX)];
    let text = foreign_text::clean(&String::from_utf8_lossy(reason), CLOSE_REASON_BYTES_MAX);
    if text.is_empty() { "the peer closed the connection".into() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quinn::ApplicationClose;

    fn closed(code: u32, reason: &[u8]) -> ConnectionError {
        ConnectionError::ApplicationClosed(ApplicationClose {
            error_code: VarInt::from_u32(code),
            reason: reason.to_vec().into(),
        })
    }

    #[test]
    fn close_reasons_are_recognized_by_the_peer() {
        for close in CloseReason::ALL {
            assert_eq!(CloseReason::from_code(close.code()), Some(close));
            let text = close.text().to_string();
            let expected = match close {
                CloseReason::Removed => ConnectFailure::Removed,
                close if close.is_refusal() => ConnectFailure::Refused(text),
                _ => ConnectFailure::Unreachable(text),
            };
            assert_eq!(explain(&closed(close as u32, close.text().as_bytes())), expected);
        }
    }

    #[test]
    fn unknown_close_reason_is_shortened_and_escaped() {
        let long = [b"\x1b[2J\xff".to_vec(), vec![b'a'; 5000]].concat();
        let ConnectFailure::Unreachable(text) = explain(&closed(77, &long)) else {
            panic!("the failure must be temporary")
        };
        assert!(text.len() <= CLOSE_REASON_BYTES_MAX + 3 && !text.contains('\x1b'), "{text}");
        assert_eq!(
            explain(&closed(77, b"")),
            ConnectFailure::Unreachable("the peer closed the connection".into())
        );
    }

    #[test]
    fn node_id_is_parsed_from_the_tls_error() {
        let text = format!("unexpected error: {}", wrong_node(NodeId(77)));
        assert_eq!(found_node(&text), Some(NodeId(77)));
        assert_eq!(found_node("the certificate belongs to node ä"), None);
        assert_eq!(found_node(""), None);
    }
}
