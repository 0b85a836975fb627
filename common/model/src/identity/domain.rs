//! Certificates of domains, and their signing requests.
//!
//! Not here: the requests to the ACME server (`effects::acme` of the manager), and TLS (`transport::domain_tls`).

use aws_lc_rs::digest::{SHA256, digest};
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, PublicKeyData};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::extensions::GeneralName;
use zeroize::{Zeroize, Zeroizing};

use super::NodeKey;
use super::certificate::{certificates_from_pem, parse, timestamp};
use crate::policy::http_syntax::wildcard_of;
use crate::time::Timestamp;

/// A certificate chain with its private key.
pub struct DomainCertificate {
    names: Vec<String>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    pub chain: Vec<CertificateDer<'static>>,
    pub key: Zeroizing<PrivateKeyDer<'static>>,
}

impl DomainCertificate {
    /// Reads the chain and the key from one text. The error never quotes the text.
    pub fn from_pem(pem: &str) -> Result<Self, &'static str> {
        let chain = certificates_from_pem(pem).map_err(|_| "it contains no certificate in PEM format")?;
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())
            .map_err(|_| "it contains no unencrypted private key in PEM format")?;
        let leaf = parse(&chain[0]).map_err(|_| "its first certificate is damaged")?;
        let public_key =
            rcgen::KeyPair::try_from(&key).ok().map(|pair| Zeroizing::new(pair).subject_public_key_info());
        if public_key.as_deref() != Some(leaf.public_key().raw) {
            return Err("its private key is not supported, or does not belong to its first certificate");
        }
        let names = leaf.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        });
        Ok(Self {
            names: names.collect(),
            not_before: timestamp(leaf.validity().not_before.timestamp()),
            not_after: timestamp(leaf.validity().not_after.timestamp()),
            chain: chain.clone(),
            key: Zeroizing::new(key),
        })
    }

    pub fn is_for(&self, host: &str) -> bool {
        self.names.iter().any(|name| name == host || Some(name) == wildcard_of(host).as_ref())
    }
}

/// Returns a certificate that no client trusts. With a key authorization, it is the response to the challenge
/// TLS-ALPN-01 (RFC 8737).
pub fn self_signed(
    domain: &str,
    key_authorization: Option<&str>,
) -> Option<(CertificateDer<'static>, NodeKey)> {
    let key = NodeKey::generate().ok()?;
    let mut params = params_for(domain)?;
    let proof = key_authorization.map(|text| digest(&SHA256, text.as_bytes()));
    params.custom_extensions.extend(proof.map(|proof| CustomExtension::new_acme_identifier(proof.as_ref())));
    params.distinguished_name.push(rcgen::DnType::CommonName, "Swarm has no certificate for this domain");
    Some((params.self_signed(&key.pair()).ok()?.der().clone(), key))
}

/// Returns a signing request for a domain, in DER format.
pub fn signing_request(key: &NodeKey, domain: &str) -> Option<Vec<u8>> {
    let params = params_for(domain)?;
    let mut pair = key.pair();
    let request = params.serialize_request(&pair);
    pair.zeroize();
    Some(request.ok()?.der().to_vec())
}

fn params_for(domain: &str) -> Option<CertificateParams> {
    let mut params = CertificateParams::new([domain.to_owned()]).ok()?;
    params.distinguished_name = DistinguishedName::new();
    Some(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_needs_its_own_key_and_covers_its_names() {
        let (key, other) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
        let chain = params_for("*.example.com").unwrap().self_signed(&key.pair()).unwrap().pem();
        let (key, other) = (key.to_pem(), other.to_pem());
        let certificate = DomainCertificate::from_pem(&format!("{}{chain}", key.reveal())).unwrap();
        let hosts = ["*.example.com", "a.example.com", "example.com", "a.b.example.com"];
        assert_eq!(hosts.map(|host| certificate.is_for(host)), [true, true, false, false]);
        let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        for (pem, expected) in [
            (key.reveal().to_owned(), "no certificate"),
            (chain.clone(), "no unencrypted private key"),
            (format!("{damaged}{}", key.reveal()), "damaged"),
            (format!("{chain}{}", other.reveal()), "does not belong"),
        ] {
            assert!(
                DomainCertificate::from_pem(&pem).is_err_and(|error| error.contains(expected)),
                "{expected}"
            );
        }
    }
}
