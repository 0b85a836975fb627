//! Checks root certificates that users provide, with or without the private key.
//!
//! This module does no I/O. If Docker has a message for an error, this module uses the same text.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls_pki_types::CertificateDer;

use super::authority::{AuthorityError, RootAuthority, only_certificate};
use super::certificate::{CertificateError, certificates_from_pem, parse, timestamp};
use super::key::{KeyError, NodeKey};
use super::node::NodeIdentity;
use crate::error_chain::Report;
use crate::object::{ClusterId, NodeId, NodeRole};
use crate::time::Timestamp;

/// Minimum remaining validity of a root certificate that a user provides.
const ROOT_LEFT_MIN: Duration = Duration::from_secs(365 * 24 * 3600);

/// Why a root certificate from a user cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CustomRootError {
    #[error("could not parse the desired CA certificate")]
    NotReadable,
    #[error("the desired CA certificate cannot contain multiple certificates")]
    Several,
    #[error("CA certificate expires too soon")]
    ExpiresTooSoon,
    #[error("CA certificate is not valid yet")]
    NotYetValid,
    #[error("the desired CA certificate may not sign other certificates")]
    NotAnAuthority,
    #[error(
        "the desired CA certificate is not signed by its own key: use the root certificate, not an intermediate one"
    )]
    NotARoot,
    #[error("certificate key mismatch")]
    Mismatch,
    #[error(
        "could not read the CA's signing key: expected an unencrypted RSA, ECDSA or Ed25519 key as PEM text"
    )]
    Key(#[source] KeyError),
    #[error("nodes would reject certificates of this CA: {reason}")]
    Useless { reason: String },
}

/// Converts a certificate to PEM text. The same certificate always results in the same text, because join tokens
/// contain a digest of this text.
pub fn normalize_certificate(der: &CertificateDer<'_>) -> String {
    let text = BASE64.encode(der);
    let lines = text.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line) + "\n");
    format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", lines.collect::<String>())
}

/// Checks that a user's root certificate can sign, is valid at `now` and does not expire soon. Returns it as PEM text
/// in the format of `normalize_certificate`.
pub fn check_certificate(certificate_pem: &str, now: Timestamp) -> Result<String, CustomRootError> {
    let der = match only_certificate(certificate_pem) {
        Ok(der) => der,
        Err(CertificateError::NotOne { .. }) => return Err(CustomRootError::Several),
        Err(_) => return Err(CustomRootError::NotReadable),
    };
    let certificate = parse(&der).map_err(|_| CustomRootError::NotReadable)?;
    let validity = certificate.validity();
    if timestamp(validity.not_after.timestamp()) < now.plus(ROOT_LEFT_MIN) {
        return Err(CustomRootError::ExpiresTooSoon);
    }
    if timestamp(validity.not_before.timestamp()) > now {
        return Err(CustomRootError::NotYetValid);
    }
    if !certificate.is_ca() {
        return Err(CustomRootError::NotAnAuthority);
    }
    if certificate.verify_signature(None).is_err() {
        return Err(CustomRootError::NotARoot);
    }
    Ok(normalize_certificate(&der))
}

/// Checks a user's root certificate and its private key. Also signs a test certificate, to verify that nodes would
/// accept certificates of this CA.
pub fn check_pair(
    certificate_pem: &str,
    key_pem: &str,
    now: Timestamp,
) -> Result<RootAuthority, CustomRootError> {
    let certificate_pem = check_certificate(certificate_pem, now)?;
    let root = RootAuthority::from_pem(&certificate_pem, key_pem).map_err(|error| match error {
        AuthorityError::Mismatch => CustomRootError::Mismatch,
        AuthorityError::Key(error) => CustomRootError::Key(error),
        other => CustomRootError::Useless { reason: Report(&other).to_string() },
    })?;
    let trial = || {
        let useless = |error: &dyn std::error::Error| Report(error).to_string();
        let key = NodeKey::generate().map_err(|error| useless(&error))?;
        let csr = key.signing_request().map_err(|error| useless(&error))?;
        let hour = Duration::from_secs(3600);
        let leaf = root
            .sign(&csr, NodeId(1), ClusterId(1), NodeRole::Manager, hour, now)
            .map_err(|error| useless(&error))?;
        NodeIdentity::new(&leaf, key, &certificate_pem).map_err(|error| useless(&error))
    };
    trial().map_err(|reason| CustomRootError::Useless { reason })?;
    Ok(root)
}

/// Returns the public key of a root certificate, in the same DER encoding as `NodeTlsInfo::issuer_public_key`. Returns
/// an empty list if the certificate is invalid.
pub fn public_key(certificate_pem: &str) -> Vec<u8> {
    let certificates = certificates_from_pem(certificate_pem).unwrap_or_default();
    let certificate = certificates.first().and_then(|der| parse(der).ok());
    certificate.map(|certificate| certificate.public_key().raw.to_vec()).unwrap_or_default()
}

/// Returns the expiry of a root certificate, or `None` if the certificate is invalid.
pub fn valid_until(certificate_pem: &str) -> Option<Timestamp> {
    let der = only_certificate(certificate_pem).ok()?;
    let certificate = parse(&der).ok()?;
    Some(timestamp(certificate.validity().not_after.timestamp()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);
    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn root() -> RootAuthority {
        RootAuthority::generate(NOW).unwrap()
    }

    #[test]
    fn surrounding_text_of_a_root_certificate_is_removed() {
        let root = root();
        let text = format!("subject: mine\r\n{}\r\n\r\n", root.certificate_pem().replace('\n', "\r\n"));
        let taken = check_certificate(&text, NOW).unwrap();
        assert_eq!(taken, check_certificate(root.certificate_pem(), NOW).unwrap());
        assert_eq!(check_certificate(&taken, NOW).unwrap(), taken);
        let pair = check_pair(&text, root.key_pem().reveal(), NOW).unwrap();
        assert_eq!(pair.certificate_pem(), taken);
        assert!(!public_key(&taken).is_empty() && public_key("none").is_empty());
    }

    #[test]
    fn invalid_root_certificates_are_rejected_with_reason() {
        let (root, other) = (root(), root());
        let both = format!("{}{}", root.certificate_pem(), other.certificate_pem());
        let key = NodeKey::generate().unwrap();
        let request = key.signing_request().unwrap();
        let year = 366 * DAY;
        let leaf = root.sign(&request, NodeId(1), ClusterId(1), NodeRole::Manager, 2 * year, NOW).unwrap();
        let introduced = root.cross_sign(other.certificate_pem(), NOW, 2 * year).unwrap();
        let late = NOW.plus(19 * year);
        #[rustfmt::skip]
        let cases = [ // certificate, key, time, expected error
            ("",                                  &root,  NOW,            "could not parse the desired CA certificate"),
            ("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", &root, NOW, "could not parse the desired CA certificate"),
            (both.as_str(),                       &root,  NOW,            "the desired CA certificate cannot contain multiple certificates"),
            (root.certificate_pem(),              &root,  late,           "CA certificate expires too soon"),
            (root.certificate_pem(),              &root,  Timestamp(0),   "CA certificate is not valid yet"),
            (root.certificate_pem(),              &other, NOW,            "certificate key mismatch"),
            (leaf.as_str(),                       &root,  NOW,            "the desired CA certificate may not sign other certificates"),
            (introduced.as_str(),                 &other, NOW,            "the desired CA certificate is not signed by its own key: use the root certificate, not an intermediate one"),
        ];
        for (certificate, key, at, expected) in cases {
            let error = check_pair(certificate, key.key_pem().reveal(), at).unwrap_err();
            assert_eq!(error.to_string(), expected);
        }
        let error = check_pair(root.certificate_pem(), "secret words", NOW).unwrap_err();
        assert!(
            matches!(error, CustomRootError::Key(_)) && !Report(&error).to_string().contains("secret words")
        );
    }

    #[test]
    fn cross_signed_certificate_is_trusted_with_either_root() {
        let (old, new) = (root(), root());
        let key = NodeKey::generate().unwrap();
        let request = key.signing_request().unwrap();
        let leaf = new.sign(&request, NodeId(1), ClusterId(1), NodeRole::Worker, DAY, NOW).unwrap();
        let introduced = old.cross_sign(new.certificate_pem(), NOW, 30 * DAY).unwrap();
        let chain = format!("{leaf}{introduced}");
        for trusted in [old.certificate_pem(), new.certificate_pem()] {
            let identity = NodeIdentity::new(&chain, key.clone(), trusted).unwrap();
            assert_eq!(identity.tls_info().issuer_public_key, public_key(new.certificate_pem()));
        }
        assert!(NodeIdentity::new(&leaf, key, old.certificate_pem()).is_err());
    }
}
