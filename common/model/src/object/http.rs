//! What the cluster stores for routing by domain: settings, the owners of domains, and certificates from an ACME server.
//!
//! Not here: the routes, which are labels of services (`policy::http`), and what nodes receive (`wire::http`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::sensitive::Sensitive;
use super::words::words;
use super::{CertificateId, Cidr, ObjectMeta};
use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpState {
    pub settings: HttpSettings,
    /// The stack or service that has claimed each domain first, for as long as it claims the domain.
    pub owners: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpSettings {
    pub http_port: u16,
    pub https_port: u16,
    /// Senders whose `X-Forwarded-*` headers and PROXY protocol headers are believed.
    pub trusted_proxies: Vec<Cidr>,
    pub traefik_labels: bool,
    /// `None` until an admin has accepted the terms of a certificate authority.
    pub acme: Option<AcmeAccount>,
}

impl HttpSettings {
    /// Returns the TCP ports on which nodes listen for routes.
    pub fn ports(&self) -> [u16; 2] {
        [self.http_port, self.https_port]
    }
}

impl Default for HttpSettings {
    fn default() -> Self {
        Self {
            http_port: 80,
            https_port: 443,
            trusted_proxies: Vec::new(),
            traefik_labels: false,
            acme: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// URL of the directory of the ACME server.
    pub directory: String,
    pub email: String,
    /// Root certificates for the connection to the server, in addition to those of the machine.
    pub roots_pem: String,
    /// `None` tries another type after each failure.
    pub challenge: Option<ChallengeKind>,
    /// Path of the program on the managers that creates DNS records. Empty if there is none.
    pub dns_program: String,
    pub key_pem: Sensitive,
}

/// A way to prove the control of a domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengeKind {
    Http,
    TlsAlpn,
    Dns,
}

words!(
    ChallengeKind,
    "challenge type",
    "http-01, tls-alpn-01 or dns-01",
    Http = "http-01",
    TlsAlpn = "tls-alpn-01",
    Dns = "dns-01"
);

/// The certificate of one domain from the ACME server, and the attempts to get it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedCertificate {
    pub id: CertificateId,
    pub meta: ObjectMeta,
    pub domain: String,
    pub issued: Option<IssuedCertificate>,
    /// Number of orders that have started since the last successful one.
    pub attempts: u32,
    /// No order starts before this time. It is stored before each order, so that it also limits new leaders.
    pub retry_at: Timestamp,
    /// Why the last order has failed. Empty after a successful order.
    pub problem: String,
    /// Set while the ACME server checks the domain.
    pub challenge: Option<DomainChallenge>,
    /// Time of the next query for renewal information. `None` if the server has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query_renewal_at: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The certificate chain and the private key.
    pub pem: Sensitive,
    /// Directory of the server that has issued the certificate.
    pub directory: String,
    pub renew_at: Timestamp,
    pub expires_at: Timestamp,
}

/// What every node needs to respond to the challenges HTTP-01 and TLS-ALPN-01.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainChallenge {
    pub token: String,
    pub key_authorization: String,
}
