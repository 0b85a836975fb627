//! Certificates for the API over TCP: client certificates, and the server certificate of a manager.
//!
//! Their organizational units differ from the units in node certificates. Nodes therefore reject client certificates,
//! and the API does not accept a node certificate as a client certificate.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType, SerialNumber};
use rustls_pki_types::CertificateSigningRequestDer;
use rustls_pki_types::pem::PemObject;

use super::authority::{AuthorityError, RootAuthority, name, validity};
use super::certificate::{CertificateError, parse, single_value, timestamp};
use super::key::{KeyError, NodeKey};
use crate::object::{AccessRole, ClientRecord, ClientSerial, ClusterId};
use crate::time::Timestamp;

/// Organizational unit of the server certificate that a manager uses for the API.
pub const API_SERVER_UNIT: &str = "swarm-api";
/// Prefix of the organizational unit in a client certificate. The role of the client follows it.
const CLIENT_UNIT_PREFIX: &str = "swarm-client-";
/// Maximum size of a signing request in PEM format. The requests of this project have about 400 bytes.
const REQUEST_PEM_BYTES_MAX: usize = 8192;

/// Content of a client certificate. Parsing does not verify it: TLS verifies the chain, and the API checks the serial
/// number against the client records of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    pub serial: ClientSerial,
    pub name: String,
    pub role: AccessRole,
    pub cluster: ClusterId,
    pub not_after: Timestamp,
}

impl ClientCertificate {
    pub fn from_der(der: &[u8]) -> Result<Self, CertificateError> {
        let certificate = parse(der)?;
        let subject = certificate.subject();
        let field = |field, meaning| CertificateError::Field { field, meaning };
        let name = single_value(subject.iter_common_name()).ok_or(field("common name", "client"))?;
        let role = single_value(subject.iter_organizational_unit())
            .and_then(|unit| unit.strip_prefix(CLIENT_UNIT_PREFIX)?.parse().ok())
            .ok_or(field("organizational unit", "client role"))?;
        let cluster = single_value(subject.iter_organization())
            .and_then(|name| name.parse().ok())
            .ok_or(field("organization", "cluster"))?;
        let serial: [u8; 16] =
            certificate.raw_serial().try_into().map_err(|_| field("serial number", "client"))?;
        Ok(Self {
            serial: ClientSerial(u128::from_be_bytes(serial)),
            name: name.into(),
            role,
            cluster,
            not_after: timestamp(certificate.validity().not_after.timestamp()),
        })
    }
}

/// Creates a signing request for `key` in the PEM format that the API expects.
pub fn request_to_pem(key: &NodeKey) -> Result<String, KeyError> {
    use base64::Engine;
    let text = base64::engine::general_purpose::STANDARD.encode(key.signing_request()?);
    let mut pem = String::from("-----BEGIN CERTIFICATE REQUEST-----\n");
    for at in (0..text.len()).step_by(64) {
        pem.push_str(&text[at..text.len().min(at + 64)]);
        pem.push('\n');
    }
    pem.push_str("-----END CERTIFICATE REQUEST-----\n");
    Ok(pem)
}

/// Returns the bytes of a signing request in PEM format. The names in the request are not checked, because the CA
/// ignores them.
pub fn request_from_pem(pem: &str) -> Result<Vec<u8>, AuthorityError> {
    if pem.len() > REQUEST_PEM_BYTES_MAX {
        return Err(AuthorityError::Request);
    }
    let request =
        CertificateSigningRequestDer::from_pem_slice(pem.as_bytes()).map_err(|_| AuthorityError::Request)?;
    Ok(request.to_vec())
}

/// DNS names and IP addresses under which clients reach the API of a manager.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ApiServerNames {
    pub names: BTreeSet<String>,
    pub addresses: BTreeSet<IpAddr>,
}

impl RootAuthority {
    /// Signs a client certificate and returns it in PEM format. Clients can use the certificate only for the API.
    pub fn sign_client(
        &self,
        csr_der: &[u8],
        cluster: ClusterId,
        serial: ClientSerial,
        record: &ClientRecord,
    ) -> Result<String, AuthorityError> {
        let mut params = leaf(cluster, &format!("{CLIENT_UNIT_PREFIX}{}", record.role), &record.name);
        params.serial_number = Some(SerialNumber::from_slice(&serial.0.to_be_bytes()));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        (params.not_before, params.not_after) = validity(record.issued, record.expires.since(record.issued));
        self.sign_params(csr_der, &params, &record.name)
    }

    /// Signs the server certificate for a manager's API and returns it in PEM format. Names that are invalid in a
    /// certificate are omitted.
    pub fn sign_api_server(
        &self,
        csr_der: &[u8],
        cluster: ClusterId,
        names: &ApiServerNames,
        valid_for: Duration,
        now: Timestamp,
    ) -> Result<String, AuthorityError> {
        let mut params = leaf(cluster, API_SERVER_UNIT, API_SERVER_UNIT);
        let dns = names.names.iter().filter(|name| is_dns_name(name));
        let dns = dns.filter_map(|name| name.as_str().try_into().ok().map(SanType::DnsName));
        params.subject_alt_names =
            dns.chain(names.addresses.iter().copied().map(SanType::IpAddress)).collect();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        (params.not_before, params.not_after) = validity(now, valid_for);
        self.sign_params(csr_der, &params, API_SERVER_UNIT)
    }
}

fn leaf(cluster: ClusterId, unit: &str, common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = name(&[
        (DnType::OrganizationName, cluster.to_string()),
        (DnType::OrganizationalUnitName, unit.into()),
        (DnType::CommonName, common_name.into()),
    ]);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params
}

fn is_dns_name(name: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    name.len() <= 253 && name.split('.').all(label)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::NodeCertificate;
    use crate::identity::certificate::certificates_from_pem;
    use crate::object::{NodeId, NodeRole};
    use proptest::prelude::*;

    const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);
    const HOUR: Duration = Duration::from_secs(3600);

    fn root() -> RootAuthority {
        RootAuthority::generate(NOW).expect("valid root certificate")
    }

    fn der(pem: &str) -> Vec<u8> {
        certificates_from_pem(pem).expect("valid PEM").remove(0).to_vec()
    }

    fn client(role: AccessRole) -> Vec<u8> {
        let key = NodeKey::generate().expect("valid key");
        let csr =
            request_from_pem(&request_to_pem(&key).expect("valid request")).expect("valid signing request");
        let record = ClientRecord {
            name: "alice".into(),
            role,
            stacks: Default::default(),
            issued: NOW,
            expires: NOW.plus(HOUR),
            was_used: false,
            hosts: Vec::new(),
            revoked: None,
        };
        der(&root().sign_client(&csr, ClusterId(9), ClientSerial(7 | 1 << 126), &record).expect("signed"))
    }

    #[test]
    fn client_certificate_contains_the_recorded_data() {
        for role in AccessRole::ALL {
            let facts = ClientCertificate::from_der(&client(role)).expect("valid client certificate");
            let expected = ClientCertificate {
                serial: ClientSerial(7 | 1 << 126),
                name: "alice".into(),
                role,
                cluster: ClusterId(9),
                not_after: NOW.plus(HOUR),
            };
            assert_eq!(facts, expected);
        }
    }

    #[test]
    fn certificate_types_are_not_interchangeable() {
        let key = NodeKey::generate().expect("valid key");
        let csr = key.signing_request().expect("valid request");
        let names = ApiServerNames {
            names: ["host-1".into(), "not a name".into()].into(),
            addresses: [[127, 0, 0, 1].into(), std::net::Ipv6Addr::LOCALHOST.into()].into(),
        };
        let server = der(&root().sign_api_server(&csr, ClusterId(9), &names, HOUR, NOW).expect("signed"));
        let node = |role| der(&root().sign(&csr, NodeId(7), ClusterId(9), role, HOUR, NOW).expect("signed"));
        for other in [server.clone(), node(NodeRole::Manager), node(NodeRole::Worker)] {
            assert!(ClientCertificate::from_der(&other).is_err());
        }
        for other in AccessRole::ALL.map(client).into_iter().chain([server.clone()]) {
            assert!(NodeCertificate::from_der(&other).is_err());
        }
        let parsed = parse(&server).expect("valid certificate");
        let shown =
            parsed.subject_alternative_name().expect("valid").expect("present").value.general_names.len();
        assert_eq!(shown, 3, "the invalid name is omitted");
        let usage = parsed.extended_key_usage().expect("valid").expect("present").value.clone();
        assert!(usage.server_auth && !usage.client_auth);
    }

    proptest! {
        #[test]
        fn nothing_panics(bytes: Vec<u8>, text in ".{0,200}") {
            prop_assert!(ClientCertificate::from_der(&bytes).is_err());
            let _ = request_from_pem(&format!("-----BEGIN CERTIFICATE REQUEST-----\n{text}"));
            let _ = is_dns_name(&text);
        }
    }
}
