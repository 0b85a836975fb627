//! Extensions to Docker's API for the program that is installed on a node (`swarm upgrade`).
//!
//! Clients, managers and nodes of different versions exchange these documents, and nodes store them. Only add fields.

use serde::{Deserialize, Serialize};

use super::document::document;

/// Maximum size of an archive or package. Larger files are rejected.
pub const RELEASE_FILE_BYTES_MAX: usize = 128 << 20;

document! {
    /// Response of `GET /swarm/x/nodes/{id}/program`.
    pub struct ProgramStatus {
        always:
        /// Version of the running daemon.
        pub version: String,
        /// End of the name of the release files that the node can install, such as `linux-amd64.deb`.
        pub file_suffix: String,

        when_set:
        /// `true` if the node needs the package of its current version, to return to it after a failure.
        pub needs_current_package: bool,
        /// The only older version that the node accepts.
        pub previous: String,
        pub last_switch: Option<ProgramSwitch>,
    }

    /// An attempt of a node to replace its program.
    pub struct ProgramSwitch {
        always:
        pub from: String,
        pub to: String,
        pub phase: SwitchPhase,

        when_set:
        pub failure: String,
    }

    /// First line of the body of `POST /swarm/x/nodes/{id}/program`. The archive or package follows.
    pub struct ReleaseProof {
        always:
        pub version: String,
        /// The checksums of all release files.
        pub list: String,
        /// Signature of the list, in the format of minisign.
        pub signature: String,
    }

    /// Response of `GET /swarm/x/managers`, from which contexts learn new addresses.
    pub struct ManagerList {
        always:
        #[serde(rename = "ClusterID")]
        pub cluster_id: String,
        /// The manager that has responded.
        #[serde(rename = "NodeID")]
        pub node_id: String,
        pub has_leader: bool,
        /// The advertised address of each manager, by its ID.
        pub addresses: std::collections::BTreeMap<String, String>,
    }
}

/// ```text
/// Installing ──▶ Succeeded
///     └──▶ Returning ──▶ Returned
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SwitchPhase {
    #[default]
    Installing,
    Succeeded,
    /// The new program has failed, and the node installs the old one again.
    Returning,
    Returned,
}

impl ProgramSwitch {
    pub fn is_in_progress(&self) -> bool {
        matches!(self.phase, SwitchPhase::Installing | SwitchPhase::Returning)
    }
}
