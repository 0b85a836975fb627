//! Signs certificates: with the key of the root CA, if the cluster has it, or through an external CA.

use control::root_ca::authority::signs_for;
use model::error_chain::Report;
use model::identity::certificate::certificates_from_pem;
use model::identity::{AuthorityError, CertificateError, NodeCertificate, NodeIdentity, RootAuthority};
use model::object::cluster::ExternalAuthority;
use model::object::node::IssuedNodeCertificate;
use model::object::{Cluster, ClusterId, NodeId, NodeRole};
use model::time::Timestamp;
use tokio::sync::watch;
use tracing::warn;
use transport::external_ca::{self, ExternalCaRequest, ExternalError};

/// Identity that this manager uses for requests to external CAs.
pub type ExternalCaIdentity = watch::Receiver<NodeIdentity>;

/// The node that a certificate is issued to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateSubject {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub role: NodeRole,
}

#[derive(Debug, thiserror::Error)]
pub enum SignError {
    #[error(
        "the cluster does not have the key of its root CA, and no external CA is configured for this root CA"
    )]
    NobodySigns,
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error("cannot read the new certificate")]
    Read(#[from] CertificateError),
    #[error("the new certificate contains another node, cluster or role than requested")]
    WrongSubject,
    #[error(transparent)]
    External(#[from] ExternalError),
}

impl SignError {
    /// Returns `true` if the error is temporary, so that a later attempt can succeed.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::External(_) | Self::NobodySigns => true,
            Self::Authority(_) | Self::Read(_) | Self::WrongSubject => false,
        }
    }
}

/// Signs a certificate. Returns it with its intermediate certificates, and the data that the store must keep about it.
pub async fn sign(
    me: &ExternalCaIdentity,
    cluster: &Cluster,
    subject: CertificateSubject,
    csr: &[u8],
    now: Timestamp,
) -> Result<(String, IssuedNodeCertificate), SignError> {
    let authority = &cluster.authority;
    let signer = authority.signer();
    let outside: Vec<&ExternalAuthority> =
        signs_for(&cluster.spec.external_authorities, signer.certificate_pem, &authority.certificate_pem)
            .collect();
    let leaf = match (outside.is_empty(), signer.key_pem) {
        (false, _) => request_external(me, &outside, signer.certificate_pem, subject, csr).await?,
        (true, Some(key)) => RootAuthority::from_pem(signer.certificate_pem, key.reveal())?.sign(
            csr,
            subject.node,
            subject.cluster,
            subject.role,
            cluster.spec.node_certificate_expiry,
            now,
        )?,
        (true, None) => return Err(SignError::NobodySigns),
    };
    let certificates = certificates_from_pem(&leaf)?;
    let facts = NodeCertificate::from_der(&certificates[0])?;
    if (facts.node, facts.cluster, facts.role) != (subject.node, subject.cluster, subject.role) {
        return Err(SignError::WrongSubject);
    }
    let issued =
        IssuedNodeCertificate { public_key: facts.public_key, issued_at: now, until: facts.not_after };
    Ok((leaf + &authority.intermediates_pem(now), issued))
}

/// Requests a certificate from the external CAs, one after the other, until one returns a certificate that nodes with
/// this root CA can verify.
pub async fn request_external(
    me: &ExternalCaIdentity,
    outside: &[&ExternalAuthority],
    root_pem: &str,
    subject: CertificateSubject,
    csr: &[u8],
) -> Result<String, SignError> {
    let mut last = SignError::NobodySigns;
    for authority in outside {
        let request = ExternalCaRequest {
            url: authority.url.clone(),
            options: authority.options.clone(),
            root_pem: root_pem.into(),
            csr: csr.to_vec(),
            node: subject.node,
            cluster: subject.cluster,
            role: subject.role,
        };
        let identity = me.borrow().clone();
        match external_ca::sign(&identity, request).await {
            Ok(leaf) => return Ok(leaf),
            Err(error) => {
                warn!(url = authority.url, error = %Report(&error), "external CA did not sign a certificate");
                last = error.into();
            }
        }
    }
    Err(last)
}
