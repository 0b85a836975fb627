//! Protocol of secret providers: `POST /SecretProvider.GetSecret`, as in Docker's plugins.

use std::collections::BTreeMap;

use super::document::document;
use crate::object::sensitive::Sensitive;

/// Path of the request for the value of a secret.
pub const GET_SECRET: &str = "/SecretProvider.GetSecret";
/// Media type of requests to secret providers and of their responses.
pub const PLUGIN_MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";

document! {
    pub struct SecretRequest {
        when_set:
        pub secret_name: String,
        pub secret_labels: BTreeMap<String, String>,
        /// Extension to Docker's API: options of the secret's driver.
        pub secret_options: BTreeMap<String, String>,
        #[serde(rename = "ServiceID")]
        pub service_id: String,
        pub service_name: String,
        pub service_labels: BTreeMap<String, String>,
        pub service_hostname: String,
        pub service_endpoint_spec: Option<ServiceEndpoint>,
        #[serde(rename = "TaskID")]
        pub task_id: String,
        pub task_name: String,
        pub task_image: String,
        #[serde(rename = "NodeID")]
        pub node_id: String,
        /// Extension to Docker's API: hostname of the task's node.
        pub node_hostname: String,
    }

    pub struct ServiceEndpoint {
        when_set:
        /// Endpoint mode: 0 is `vip`, 1 is `dnsrr`.
        pub mode: i32,
        pub ports: Vec<ServicePort>,
    }

    pub struct ServicePort {
        when_set:
        pub name: String,
        /// Protocol of the port: 0 is TCP, 1 is UDP, 2 is SCTP.
        pub protocol: i32,
        pub target_port: u32,
        pub published_port: u32,
        /// Publish mode: 0 is `ingress` (on every node), 1 is `host` (only on the task's node).
        pub publish_mode: i32,
    }

    pub struct SecretAnswer {
        when_set:
        /// Value of the secret, base64-encoded.
        pub value: Option<Sensitive>,
        pub err: String,
        /// `true` if the value is only valid for this task. Swarm handles every value in this way, even if the provider
        /// does not set this member.
        pub do_not_reuse: bool,
    }
}
