//! `/swarm/x/notifications`, an extension to Docker's API: the targets to which the cluster sends its problems.

use super::document::document;
use crate::object::sensitive::Sensitive;

document! {
    /// Body of `POST /swarm/x/notifications`.
    pub struct NotificationTargetRequest {
        when_set:
        /// If the name is empty, the target is named after its type.
        pub name: String,
        #[serde(rename = "URL")]
        pub url: Option<Sensitive>,
        /// `json`, `slack`, `ntfy` or `heartbeat`. If it is empty, the URL determines the type.
        #[serde(rename = "Type")]
        pub format: String,
        pub deployments: bool,
    }

    /// A target without its URL, which nobody can read.
    pub struct NotificationTargetSummary {
        always:
        pub name: String,
        #[serde(rename = "Type")]
        pub format: String,
        pub host: String,
        pub deployments: bool,
        /// Number of messages that the target has not accepted yet.
        pub waiting: u64,

        when_set:
        /// Why the last request has failed.
        pub error: String,
        /// Only set in the response that creates a target of the type `json`.
        pub signing_key: Option<Sensitive>,
    }
}
