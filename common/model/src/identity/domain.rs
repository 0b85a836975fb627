//! Certificates of domains, and the signatures with which an ACME account orders them (RFC 8555).
//!
//! Not here: the requests to the ACME server (`https` of the manager), and TLS (`transport::domain_tls`).

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, PublicKeyData};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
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
    let (key, mut params) = (NodeKey::generate().ok()?, params_for(domain)?);
    let proof = key_authorization.map(|text| digest(&SHA256, text.as_bytes()));
    params.custom_extensions.extend(proof.map(|proof| CustomExtension::new_acme_identifier(proof.as_ref())));
    params.distinguished_name.push(rcgen::DnType::CommonName, "Swarm has no certificate for this domain");
    Some((params.self_signed(&key.pair()).ok()?.der().clone(), key))
}

/// Returns a signing request for a domain, in the encoding of ACME.
pub fn signing_request(key: &NodeKey, domain: &str) -> Option<String> {
    let (params, mut pair) = (params_for(domain)?, key.pair());
    let request = params.serialize_request(&pair);
    pair.zeroize();
    Some(BASE64.encode(request.ok()?.der()))
}

fn params_for(domain: &str) -> Option<CertificateParams> {
    let mut params = CertificateParams::new([domain.to_owned()]).ok()?;
    params.distinguished_name = DistinguishedName::new();
    Some(params)
}

/// Returns the SHA-256 digest of a text, in the encoding of ACME.
pub fn acme_digest(text: &str) -> String {
    BASE64.encode(digest(&SHA256, text.as_bytes()))
}

/// The key of an ACME account.
pub struct AcmeKey {
    pair: EcdsaKeyPair,
    /// The public key in the canonical form of RFC 7638.
    jwk: String,
}

impl AcmeKey {
    pub fn from_pem(pem: &str) -> Option<Self> {
        let key = NodeKey::from_pem(pem).ok()?;
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.secret_bytes()).ok()?;
        let (x, y) = pair.public_key().as_ref().get(1..)?.split_at_checked(32)?;
        let (x, y) = (BASE64.encode(x), BASE64.encode(y));
        Some(Self { pair, jwk: format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#) })
    }

    pub fn key_authorization(&self, token: &str) -> String {
        format!("{token}.{}", acme_digest(&self.jwk))
    }

    /// Returns the body of a request. `account` is the URL of the account, if it is known. A request without a payload
    /// only reads.
    pub fn sign(
        &self,
        url: &str,
        nonce: &str,
        account: Option<&str>,
        payload: Option<&Value>,
    ) -> Option<String> {
        let mut header = json!({ "alg": "ES256", "nonce": nonce, "url": url });
        match account {
            Some(account) => header["kid"] = account.into(),
            None => header["jwk"] = serde_json::from_str(&self.jwk).ok()?,
        }
        let header = BASE64.encode(header.to_string());
        let payload = BASE64.encode(payload.map(Value::to_string).unwrap_or_default());
        let signature =
            self.pair.sign(&SystemRandom::new(), format!("{header}.{payload}").as_bytes()).ok()?;
        Some(
            json!({ "protected": header, "payload": payload, "signature": BASE64.encode(signature) })
                .to_string(),
        )
    }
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
