//! Certificates for the API. During a CA rotation, the cluster has two root CAs: this module selects which one signs,
//! and which ones clients and managers trust.

use model::identity::authority::{AuthorityError, RootAuthority};
use model::identity::{ApiServerNames, NodeKey};
use model::limits::API_SERVER_CERTIFICATE_TIME;
use model::object::{ClientRecord, ClientSerial, Cluster};
use model::time::Timestamp;

/// Returns the root CAs, in PEM format, that clients and managers trust when they verify each other's certificates.
pub fn trusted_roots(cluster: &Cluster) -> String {
    cluster.authority.trust_pem()
}

/// Returns the root CA that signs new certificates. Fails if the cluster does not have its key.
fn issuer(cluster: &Cluster) -> Result<RootAuthority, AuthorityError> {
    let signer = cluster.authority.signer();
    RootAuthority::from_pem(signer.certificate_pem, signer.key_pem.map_or("", |key| key.reveal()))
}

/// Returns the intermediate certificates to append to a new certificate, in PEM format. With them, a peer that only
/// trusts an earlier root CA can verify the certificate. The result can be empty.
fn chain_after_leaf(cluster: &Cluster) -> String {
    cluster.authority.intermediates_pem(Timestamp::default())
}

/// Issues a certificate for an API client, followed by the intermediate certificates.
pub fn issue_client(
    cluster: &Cluster,
    csr_der: &[u8],
    serial: ClientSerial,
    record: &ClientRecord,
) -> Result<String, AuthorityError> {
    let leaf = issuer(cluster)?.sign_client(csr_der, cluster.id, serial, record)?;
    Ok(leaf + &chain_after_leaf(cluster))
}

/// Creates a key and a certificate with which this manager identifies itself to API clients.
pub fn issue_server(
    cluster: &Cluster,
    names: &ApiServerNames,
    now: Timestamp,
) -> Result<(String, NodeKey), AuthorityError> {
    let key = NodeKey::generate()?;
    let csr = key.signing_request()?;
    let leaf = issuer(cluster)?.sign_api_server(&csr, cluster.id, names, API_SERVER_CERTIFICATE_TIME, now)?;
    Ok((leaf + &chain_after_leaf(cluster), key))
}
