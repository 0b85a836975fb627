//! `/swarm/x/http`, an extension to Docker's API: routing by domain, and certificates for HTTPS.

use serde::{Deserialize, Serialize};

use super::document::document;
use crate::object::sensitive::Sensitive;
use crate::object::words::words;

document! {
    /// Response of `GET /swarm/x/http`.
    pub struct HttpStatus {
        always:
        pub http_port: u16,
        pub https_port: u16,
        pub traefik_labels: bool,
        pub trusted_proxies: Vec<String>,
        /// Directory of the ACME server. Empty if the cluster orders no certificates.
        pub acme_directory: String,
        pub routes: Vec<HttpRouteStatus>,
    }

    pub struct HttpRouteStatus {
        always:
        pub host: String,
        pub path: String,
        /// `http`, `https` or `http,https`.
        pub schemes: String,
        pub service: String,
        pub port: u16,
        pub state: HttpRouteState,

        when_set:
        /// End of the validity of the certificate.
        pub expires_at: String,
        /// Why the route is not ready, and what helps.
        pub problem: String,
    }

    /// Body of `POST /swarm/x/http`. Missing members stay unchanged.
    pub struct HttpSettingsRequest {
        when_set:
        pub http_port: Option<u16>,
        pub https_port: Option<u16>,
        pub traefik_labels: Option<bool>,
        /// Addresses and ranges, separated by commas.
        pub trusted_proxies: Option<String>,
        pub acme: Option<AcmeRequest>,
    }

    /// Accepts the terms of a certificate authority. Without a directory, the cluster stops ordering certificates.
    pub struct AcmeRequest {
        when_set:
        pub directory: String,
        pub email: String,
        pub roots: String,
        pub challenge: String,
        pub dns_program: String,
        /// Credentials of an external account, which some certificate authorities require.
        pub eab_key_id: String,
        pub eab_hmac_key: Option<Sensitive>,
    }
}

/// Whether a route serves requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HttpRouteState {
    Ready,
    /// The route is open but has a problem, such as a missing certificate.
    #[default]
    Impaired,
    Closed,
}

words!(
    HttpRouteState,
    "route state",
    "ready, impaired or closed",
    Ready = "ready",
    Impaired = "impaired",
    Closed = "closed"
);
