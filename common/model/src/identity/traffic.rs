//! Identity of a node's traffic process, which only permits connections of the routing mesh.
//!
//! The daemon generates a key for the traffic process, and signs a certificate for it with the node's key. The chain
//! consists of this certificate, followed by the node's own chain. A node is no certificate authority, so every other
//! verifier rejects this chain: the key gives no access to sessions, secrets, Raft or the API.

use rcgen::{CertificateParams, DnType, Issuer};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use super::certificate::{parse, single_value};
use super::{KeyError, NodeIdentity, NodeKey};
use crate::object::sensitive::Sensitive;

/// Common name and DNS name in the certificate of each traffic process.
pub const TRAFFIC_NAME: &str = "swarm-traffic";

/// Key and certificates of a traffic process. They are valid as long as the node's certificate, and never stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficIdentity {
    pub certificate_pem: String,
    pub key_pem: Sensitive,
    pub node_chain_pem: String,
    pub root_pem: String,
}

impl TrafficIdentity {
    pub fn issue(node: &NodeIdentity) -> Result<Self, KeyError> {
        let key = NodeKey::generate()?;
        let mut params = CertificateParams::new([TRAFFIC_NAME.to_owned()]).map_err(KeyError::Generate)?;
        params.distinguished_name.push(DnType::CommonName, TRAFFIC_NAME);
        let mut own = key.pair();
        let mut signer = node.key().pair();
        let certificate = params.signed_by(&own, &Issuer::new(CertificateParams::default(), &signer));
        own.zeroize();
        signer.zeroize();
        Ok(Self {
            certificate_pem: certificate.map_err(KeyError::Generate)?.pem(),
            key_pem: key.to_pem(),
            node_chain_pem: node.certificate_pem().into(),
            root_pem: node.root_pem().into(),
        })
    }

    /// Returns `true` if both identities come from the same node certificate and trust the same roots.
    pub fn has_same_origin(&self, other: &Self) -> bool {
        (&self.node_chain_pem, &self.root_pem) == (&other.node_chain_pem, &other.root_pem)
    }
}

/// Returns `true` if `traffic` is the certificate of a traffic process, and the key of `node` has signed it.
pub fn is_issued_by(traffic: &CertificateDer<'_>, node: &CertificateDer<'_>) -> bool {
    let (Ok(traffic), Ok(node)) = (parse(traffic), parse(node)) else { return false };
    single_value(traffic.subject().iter_common_name()) == Some(TRAFFIC_NAME)
        && traffic.verify_signature(Some(node.public_key())).is_ok()
}
