//! Messages with which a node gets its certificates.
//!
//! Join messages are the only ones that a client without a certificate can send. A node that has a certificate sends
//! `RenewRequest` instead.

use serde::{Deserialize, Serialize};

use crate::object::cluster::EncryptionAtRest;
use crate::object::{ClusterId, FeatureLevel, LivenessPreset, NodeAvailability, NodeId, NodeRole};

/// Request of a new node that has no certificate yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NodeJoinRequest {
    /// Requests the root certificate of the cluster. The node compares it with the digest in its join token before it
    /// sends anything secret.
    RootCertificate,
    /// Requests a certificate for the node. The node only sends this request after the manager has proved that its own
    /// certificate was issued by the cluster's root.
    Certificate(CertificateRequest),
}

/// Request for the first certificate of a node.
#[derive(Clone, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// Certificate signing request in DER format. Managers only use its public key.
    #[serde(with = "serde_bytes")]
    pub csr: Vec<u8>,
    /// Join token that the user has passed to `swarm join`.
    pub token: String,
    pub availability: NodeAvailability,
    /// The highest feature level that the node supports. A manager must support the level of the cluster.
    pub level_max: FeatureLevel,
}

impl std::fmt::Debug for CertificateRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateRequest").field("availability", &self.availability).finish_non_exhaustive()
    }
}

/// Response to the request of a new node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NodeJoinResponse {
    RootCertificate {
        pem: String,
    },
    Certificate(IssuedCertificate),
    /// The request was rejected. `reason` is shown to the user who runs `swarm join`.
    Refused {
        reason: String,
    },
    /// This manager cannot process the request now, for example because there is no leader. The node can retry.
    TryAgain {
        reason: String,
    },
}

/// A node certificate, and the cluster settings that the node needs to use it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IssuedCertificate {
    pub certificate_pem: String,
    pub root_pem: String,
    pub node: NodeId,
    pub cluster: ClusterId,
    pub role: NodeRole,
    /// Addresses of the current managers, for the node's first session.
    pub managers: Vec<KnownManager>,
    /// Failure detection preset of the cluster. It is the same on all nodes.
    pub liveness: LivenessPreset,
    /// Unlock key and data key versions, if the node is a manager. They are sent with the certificate, so that a
    /// manager of a locked cluster never stores data that can be read without the unlock key.
    pub at_rest: Option<EncryptionAtRest>,
}

/// A manager and its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownManager {
    pub node: NodeId,
    pub addr: String,
}

/// Request of a node for its next certificate. The certificate contains the role that the node has in the store at that
/// time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RenewRequest {
    #[serde(with = "serde_bytes")]
    pub csr: Vec<u8>,
}
