//! Identity of a node. `NodeIdentity::new` does all checks, so that other code can use an identity without further
//! checks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rustls_pki_types::{CertificateDer, ServerName};
use webpki::{EndEntityCert, KeyUsage};

use super::certificate::{
    CertificateError, NodeCertificate, certificates_from_pem, parse, role_unit, valid_from,
};
use super::key::{KeyError, NodeKey};
use crate::object::node::NodeTlsInfo;
use crate::object::{ClusterId, NodeId, NodeRole};
use crate::random::Random;
use crate::time::Timestamp;

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("cannot read the node's certificate")]
    Certificate(#[source] CertificateError),
    #[error("cannot read the root certificate")]
    Root(#[source] CertificateError),
    #[error("cannot read the node's key")]
    Key(#[from] KeyError),
    #[error("the certificate of {node} is for another key")]
    Mismatch { node: NodeId },
    #[error("the certificate of {node} was not issued by this root: {reason}")]
    Untrusted { node: NodeId, reason: String },
}

/// Certificate, private key and trusted root certificates of a node. `new` has verified that they match.
#[derive(Clone)]
pub struct NodeIdentity {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub role: NodeRole,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    parts: Arc<IdentityParts>,
}

struct IdentityParts {
    certificate_pem: String,
    root_pem: String,
    chain: Vec<CertificateDer<'static>>,
    roots: Vec<CertificateDer<'static>>,
    key: NodeKey,
}

impl NodeIdentity {
    /// Creates an identity, or returns an error if its parts do not match. An expired certificate is accepted: see
    /// `is_expired`.
    pub fn new(certificate_pem: &str, key: NodeKey, root_pem: &str) -> Result<Self, IdentityError> {
        let chain = certificates_from_pem(certificate_pem).map_err(IdentityError::Certificate)?;
        let roots = certificates_from_pem(root_pem).map_err(IdentityError::Root)?;
        let facts = NodeCertificate::from_der(&chain[0]).map_err(IdentityError::Certificate)?;
        if facts.public_key != key.public_key() {
            return Err(IdentityError::Mismatch { node: facts.node });
        }
        check_chain(&facts, &chain, &roots)
            .map_err(|error| IdentityError::Untrusted { node: facts.node, reason: error.to_string() })?;
        Ok(Self {
            node: facts.node,
            cluster: facts.cluster,
            role: facts.role,
            not_before: facts.not_before,
            not_after: facts.not_after,
            parts: Arc::new(IdentityParts {
                certificate_pem: certificate_pem.into(),
                root_pem: root_pem.into(),
                chain,
                roots,
                key,
            }),
        })
    }

    pub fn certificate_pem(&self) -> &str {
        &self.parts.certificate_pem
    }

    pub fn root_pem(&self) -> &str {
        &self.parts.root_pem
    }

    pub fn key(&self) -> &NodeKey {
        &self.parts.key
    }

    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.parts.chain
    }

    pub fn roots(&self) -> &[CertificateDer<'static>] {
        &self.parts.roots
    }

    pub fn is_expired(&self, now: Timestamp) -> bool {
        now > self.not_after
    }

    /// Returns the time at which to request the next certificate. It is random, after 50 to 80 % of the validity
    /// period, so that nodes that joined at the same time do not renew their certificates at the same time.
    pub fn renew_at(&self, random: &mut dyn Random) -> Timestamp {
        let part: Duration = self.not_after.since(self.issued_at()).mul_f64(0.5 + 0.3 * random.fraction());
        self.issued_at().plus(part)
    }

    /// Returns the time at which the certificate was issued. The validity starts earlier, by `BACKDATE`.
    fn issued_at(&self) -> Timestamp {
        let made = self.not_before.plus(super::authority::BACKDATE);
        if made < self.not_after { made } else { self.not_before }
    }

    /// Returns information about the certificate, which the node sends to managers.
    pub fn tls_info(&self) -> NodeTlsInfo {
        // The issuer of the node's certificate is either another certificate in its chain, or one of the trusted root
        // certificates.
        let leaf = parse(&self.parts.chain[0]).expect("`new` has parsed the certificate");
        let candidates = self.parts.chain[1..].iter().chain(&self.parts.roots);
        let issuer = candidates
            .filter_map(|der| parse(der).ok())
            .find(|issuer| {
                issuer.subject().as_raw() == leaf.issuer().as_raw()
                    && leaf.verify_signature(Some(issuer.public_key())).is_ok()
            })
            .map(|issuer| (issuer.subject().as_raw().to_vec(), issuer.public_key().raw.to_vec()));
        let (issuer_subject, issuer_public_key) =
            issuer.unwrap_or_else(|| (leaf.issuer().as_raw().to_vec(), Vec::new()));
        NodeTlsInfo {
            trust_root_pem: self.parts.root_pem.clone(),
            issuer_subject,
            issuer_public_key,
            public_key: self.parts.key.public_key().to_vec(),
        }
    }

    /// Returns `true` if this identity trusts every root CA that `other` trusts.
    pub fn trusts_roots_of(&self, other: &Self) -> bool {
        other.parts.roots.iter().all(|root| self.parts.roots.contains(root))
    }

    /// Returns the same identity with other trusted root certificates. Fails if they do not verify the node's
    /// certificate.
    pub fn with_root_certificates(&self, root_pem: &str) -> Result<Self, IdentityError> {
        Self::new(&self.parts.certificate_pem, self.parts.key.clone(), root_pem)
    }
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeIdentity")
            .field("node", &self.node)
            .field("cluster", &self.cluster)
            .field("role", &self.role)
            .field("not_after", &self.not_after)
            .finish_non_exhaustive()
    }
}

/// Verifies a certificate chain as a peer does in a TLS handshake. Uses a time at which all certificates were valid
/// instead of the current time, because expired certificates are accepted here.
pub fn check_chain(
    facts: &NodeCertificate,
    chain: &[CertificateDer<'static>],
    roots: &[CertificateDer<'static>],
) -> Result<(), webpki::Error> {
    let anchors: Vec<_> =
        roots.iter().filter_map(|root| webpki::anchor_from_trusted_cert(root).ok()).collect();
    let leaf = EndEntityCert::try_from(&chain[0])?;
    let time = valid_from(chain);
    let algorithms = webpki::ALL_VERIFICATION_ALGS;
    let usage = KeyUsage::server_auth();
    leaf.verify_for_usage(algorithms, &anchors, &chain[1..], time, usage, None, None)?;
    let name = ServerName::try_from(role_unit(facts.role)).expect("the name of a role is a valid DNS name");
    leaf.verify_is_valid_for_subject_name(&name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::RootAuthority;
    use crate::random::SeededRandom;

    const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);
    const HOUR: Duration = Duration::from_secs(3600);

    /// Creates a node identity for tests. `root` signs its certificate as in production.
    fn issue(root: &RootAuthority, cluster: u128, node: u128, role: NodeRole) -> NodeIdentity {
        issue_at(root, cluster, node, role, NOW)
    }

    fn issue_at(
        root: &RootAuthority,
        cluster: u128,
        node: u128,
        role: NodeRole,
        now: Timestamp,
    ) -> NodeIdentity {
        let key = NodeKey::generate().unwrap();
        let request = key.signing_request().unwrap();
        let pem = root.sign(&request, NodeId(node), ClusterId(cluster), role, 24 * HOUR, now).unwrap();
        NodeIdentity::new(&pem, key, root.certificate_pem()).unwrap()
    }

    #[test]
    fn mismatched_identity_parts_are_rejected() {
        let now = NOW;
        let root = RootAuthority::generate(now).unwrap();
        let other_root = RootAuthority::generate(now).unwrap();
        let identity = issue(&root, 1, 2, NodeRole::Manager);
        let other = issue(&root, 1, 3, NodeRole::Manager);
        let make = |pem: &str, key: &NodeKey, root: &str| {
            NodeIdentity::new(pem, key.clone(), root).map(|_| ()).map_err(|error| error.to_string())
        };
        assert_eq!(make(identity.certificate_pem(), identity.key(), root.certificate_pem()), Ok(()));
        let errors = [
            make(identity.certificate_pem(), other.key(), root.certificate_pem()),
            make(identity.certificate_pem(), identity.key(), other_root.certificate_pem()),
            make(root.certificate_pem(), identity.key(), root.certificate_pem()),
            make("", identity.key(), root.certificate_pem()),
            make(identity.certificate_pem(), identity.key(), "no root"),
        ];
        let parts =
            ["is for another key", "was not issued by this root", "node's certificate", "node's", "root"];
        for (error, part) in errors.into_iter().zip(parts) {
            let text = error.unwrap_err();
            assert!(text.contains(part), "'{text}' does not contain '{part}'");
        }
    }

    #[test]
    fn issuer_is_found_among_several_trusted_roots() {
        let now = NOW;
        let (old, new) = (RootAuthority::generate(now).unwrap(), RootAuthority::generate(now).unwrap());
        let key = NodeKey::generate().unwrap();
        let request = key.signing_request().unwrap();
        let pem = new.sign(&request, NodeId(2), ClusterId(1), NodeRole::Worker, HOUR, now).unwrap();
        let bundle = format!("{}{}", old.certificate_pem(), new.certificate_pem());
        let info = NodeIdentity::new(&pem, key, &bundle).unwrap().tls_info();
        let der = certificates_from_pem(new.certificate_pem()).unwrap().remove(0);
        let expected = parse(&der).unwrap();
        assert_eq!(info.issuer_public_key, expected.public_key().raw);
        assert_eq!(info.issuer_subject, expected.subject().as_raw());
        assert_eq!(info.trust_root_pem, bundle);
    }

    #[test]
    fn renewal_falls_between_half_and_four_fifths_of_the_lifetime() {
        let identity = issue(&RootAuthority::generate(NOW).unwrap(), 1, 2, NodeRole::Worker);
        let from = identity.issued_at();
        assert_eq!(from, identity.not_before.plus(HOUR));
        let lifetime = identity.not_after.since(from);
        let mut random = SeededRandom::new(1, "renewal");
        let times: Vec<_> = (0..200).map(|_| identity.renew_at(&mut random)).collect();
        let part = |time: Timestamp| time.since(from).as_secs_f64() / lifetime.as_secs_f64();
        assert!(times.iter().all(|time| (0.5..=0.8).contains(&part(*time))));
        assert!(times.iter().any(|time| part(*time) < 0.55) && times.iter().any(|time| part(*time) > 0.75));
    }

    #[test]
    fn expired_identity_can_be_created() {
        let root = RootAuthority::generate(Timestamp(1_700_000_000_000_000_000)).unwrap();
        let identity = issue_at(&root, 1, 2, NodeRole::Worker, Timestamp(1_700_000_000_000_000_000));
        assert!(identity.is_expired(NOW));
        assert!(!identity.is_expired(identity.not_after));
    }
}
