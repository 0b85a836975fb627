//! Private key of a node. It is generated on the node and never leaves it: the node only sends signing requests.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::hkdf;
use rcgen::{CertificateParams, KeyPair, PublicKeyData};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use zeroize::{Zeroize, Zeroizing};

use crate::object::sensitive::Sensitive;

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("cannot generate a private key")]
    Generate(#[source] rcgen::Error),
    #[error("cannot read a private key: expected one PKCS#8 block of PEM text")]
    NotPem,
    #[error("cannot read a private key: it is not an ECDSA P-256 key")]
    NotP256(#[source] rcgen::Error),
    #[error("cannot read a private key: expected PEM text")]
    NotAKey,
    #[error("cannot read a private key: expected a key that can sign (RSA, ECDSA or Ed25519)")]
    Unusable(#[source] rcgen::Error),
    #[error("cannot create a certificate signing request")]
    Request(#[source] rcgen::Error),
}

/// An ECDSA P-256 private key. Clones share one copy in memory, which is erased when the last clone is dropped.
#[derive(Clone)]
pub struct NodeKey {
    pkcs8: Arc<Zeroizing<Vec<u8>>>,
    public: Vec<u8>,
}

impl NodeKey {
    pub fn generate() -> Result<Self, KeyError> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(KeyError::Generate)?;
        Ok(Self::keep(pair))
    }

    pub fn from_pem(pem: &str) -> Result<Self, KeyError> {
        let der = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| KeyError::NotPem)?;
        Self::from_der(&der)
    }

    pub fn from_der(der: &PrivatePkcs8KeyDer<'_>) -> Result<Self, KeyError> {
        let pair = KeyPair::from_pkcs8_der_and_sign_algo(der, &rcgen::PKCS_ECDSA_P256_SHA256);
        pair.map(Self::keep).map_err(KeyError::NotP256)
    }

    pub fn to_pem(&self) -> Sensitive {
        let mut pair = self.pair();
        let pem = pair.serialize_pem();
        pair.zeroize();
        Sensitive::new(pem)
    }

    /// Creates a signing request in DER format. It contains the public key, but no data of the node, because the CA
    /// decides on the content of the certificate.
    pub fn signing_request(&self) -> Result<Vec<u8>, KeyError> {
        let mut pair = self.pair();
        let request = CertificateParams::default().serialize_request(&pair);
        pair.zeroize();
        Ok(request.map_err(KeyError::Request)?.der().to_vec())
    }

    /// Returns the public key as an encoded point on the elliptic curve, as in a certificate.
    pub fn public_key(&self) -> &[u8] {
        &self.public
    }

    /// Derives a secret from this key. The same `label` always results in the same secret, also after a restart.
    pub fn derive(&self, label: &str) -> Zeroizing<[u8; 32]> {
        derive(&[&self.pkcs8], label)
    }

    pub(crate) fn secret_bytes(&self) -> &[u8] {
        &self.pkcs8
    }

    pub fn to_tls(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.pkcs8.to_vec().into())
    }

    /// Returns the key in the form that signing needs. Callers must erase this copy after use.
    pub fn pair(&self) -> KeyPair {
        let der = PrivatePkcs8KeyDer::from(self.pkcs8.as_slice());
        KeyPair::from_pkcs8_der_and_sign_algo(&der, &rcgen::PKCS_ECDSA_P256_SHA256)
            .expect("the bytes were checked when the key was created")
    }

    fn keep(mut pair: KeyPair) -> Self {
        let key = Self {
            pkcs8: Arc::new(Zeroizing::new(pair.serialized_der().to_vec())),
            public: pair.der_bytes().to_vec(),
        };
        pair.zeroize();
        key
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(..)")
    }
}

/// Derives a key from `parts` with HKDF-SHA256. The length of each part precedes the part, so that two different lists
/// of parts never result in the same HKDF input.
pub fn derive(parts: &[&[u8]], label: &str) -> Zeroizing<[u8; 32]> {
    let mut input = Zeroizing::new(Vec::with_capacity(parts.iter().map(|part| 8 + part.len()).sum()));
    for part in parts {
        input.extend_from_slice(&(part.len() as u64).to_be_bytes());
        input.extend_from_slice(part);
    }
    let mut output = Zeroizing::new([0; 32]);
    hkdf::Salt::new(hkdf::HKDF_SHA256, b"swarm 1")
        .extract(&input)
        .expand(&[label.as_bytes()], hkdf::HKDF_SHA256)
        .and_then(|material| material.fill(output.as_mut_slice()))
        .expect("HKDF-SHA256 can return 32 bytes");
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_key_round_trips_through_pem() {
        let key = NodeKey::generate().unwrap();
        let again = NodeKey::from_pem(key.to_pem().reveal()).unwrap();
        assert_eq!(key.public_key(), again.public_key());
        assert_eq!(*key.derive("reset"), *again.derive("reset"));
        assert_ne!(*key.derive("reset"), *key.derive("other"));
        assert_ne!(*key.derive("reset"), *NodeKey::generate().unwrap().derive("reset"));
    }

    #[test]
    fn invalid_private_key_is_not_shown_in_error() {
        for text in ["", "secret words", "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n"]
        {
            let error = NodeKey::from_pem(text).unwrap_err();
            assert!(!crate::error_chain::Report(&error).to_string().contains("c2VjcmV0"), "{error}");
        }
        assert_eq!(format!("{:?}", NodeKey::generate().unwrap()), "NodeKey(..)");
    }
}
