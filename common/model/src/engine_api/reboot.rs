//! `/swarm/x/reboot`, an extension to Docker's API: restarts machines one after the other.

use serde::{Deserialize, Serialize};

use super::document::document;

document! {
    /// Body of `POST /swarm/x/reboot`.
    pub struct RebootRequest {
        always:
        /// Names or IDs, in the order of the reboots.
        pub nodes: Vec<String>,
    }

    /// Response of `GET /swarm/x/reboot`.
    pub struct RebootStatus {
        always:
        pub state: RebootState,
        pub nodes: Vec<NodeRebootStatus>,

        when_set:
        /// Why the reboot has failed.
        pub failure: String,
    }

    pub struct NodeRebootStatus {
        always:
        pub name: String,
        /// Text for users, such as `draining: it still runs a task of web`.
        pub progress: String,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RebootState {
    #[default]
    NotRequested,
    Running,
    Finished,
    Cancelled,
    Failed,
}
