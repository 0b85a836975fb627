//! Content of a node's certificate: node, role, cluster and validity period.
//!
//! Parsing a certificate does not verify it. TLS verifies the chain to the root CA, and `NodeIdentity` does so for the
//! node's own certificate.

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::AttributeTypeAndValue;

use crate::object::{ClusterId, NodeId, NodeRole};
use crate::time::Timestamp;

/// Organizational unit in the node certificate of a manager, and also a DNS name in it.
pub const MANAGER_UNIT: &str = "swarm-manager";
/// Organizational unit in the node certificate of a worker, and also a DNS name in it.
pub const WORKER_UNIT: &str = "swarm-worker";
/// Common name of the root certificate, and an additional DNS name in the node certificates of managers.
pub const AUTHORITY_NAME: &str = "swarm-ca";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("expected certificates as PEM text")]
    NotPem,
    #[error("expected exactly one certificate, found {found}")]
    NotOne { found: usize },
    #[error("not an X.509 certificate")]
    NotX509,
    #[error("the certificate has no {field} that names a {meaning}")]
    Field { field: &'static str, meaning: &'static str },
}

/// Content of a node's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeCertificate {
    pub node: NodeId,
    pub role: NodeRole,
    pub cluster: ClusterId,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// Public key of the node, as an encoded point on the elliptic curve.
    pub public_key: Vec<u8>,
}

impl NodeCertificate {
    pub fn from_der(der: &[u8]) -> Result<Self, CertificateError> {
        let certificate = parse(der)?;
        let subject = certificate.subject();
        let field = |field, meaning| CertificateError::Field { field, meaning };
        let node = single_value(subject.iter_common_name())
            .and_then(|name| name.parse().ok())
            .ok_or(field("common name", "node"))?;
        let role = single_value(subject.iter_organizational_unit())
            .and_then(unit_role)
            .ok_or(field("organizational unit", "role"))?;
        let cluster = single_value(subject.iter_organization())
            .and_then(|name| name.parse().ok())
            .ok_or(field("organization", "cluster"))?;
        Ok(Self {
            node,
            role,
            cluster,
            not_before: timestamp(certificate.validity().not_before.timestamp()),
            not_after: timestamp(certificate.validity().not_after.timestamp()),
            public_key: certificate.public_key().subject_public_key.data.to_vec(),
        })
    }
}

/// Converts a time to the type that TLS uses.
pub fn tls_time(at: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(at.since(Timestamp(0)))
}

/// Returns the first time at which all certificates of a chain are valid.
pub fn valid_from<'a>(chain: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> UnixTime {
    let begins = |der: &CertificateDer<'_>| {
        parse(der).ok().map(|certificate| timestamp(certificate.validity().not_before.timestamp()))
    };
    tls_time(chain.into_iter().filter_map(begins).max().unwrap_or(Timestamp(0)))
}

pub fn role_unit(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Manager => MANAGER_UNIT,
        NodeRole::Worker => WORKER_UNIT,
    }
}

fn unit_role(unit: &str) -> Option<NodeRole> {
    match unit {
        MANAGER_UNIT => Some(NodeRole::Manager),
        WORKER_UNIT => Some(NodeRole::Worker),
        _ => None,
    }
}

/// Parses all certificates in a PEM text, which must contain at least one.
pub fn certificates_from_pem(pem: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match certificates {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(CertificateError::NotPem),
    }
}

pub fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::NotX509),
    }
}

/// Returns the value of an attribute in a certificate's subject, such as the common name, if it occurs exactly once.
/// Otherwise returns `None`, because with two values, it would be unclear which one counts.
pub(crate) fn single_value<'a>(
    mut values: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>,
) -> Option<&'a str> {
    match (values.next(), values.next()) {
        (Some(value), None) => value.as_str().ok(),
        _ => None,
    }
}

pub(crate) fn timestamp(unix_seconds: i64) -> Timestamp {
    Timestamp(u64::try_from(unix_seconds).unwrap_or(0).saturating_mul(1_000_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            prop_assert!(NodeCertificate::from_der(&bytes).is_err());
        }

        #[test]
        fn no_text_panics(text in ".{0,200}") {
            let _ = certificates_from_pem(&format!("-----BEGIN CERTIFICATE-----\n{text}"));
        }
    }
}
