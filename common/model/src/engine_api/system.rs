//! `/version`, `/info` with its member `Swarm`, and extensions to Docker's API under `/swarm/x/`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::null_as_default;
use super::swarm::Swarm;
use crate::member_state::MemberState;
use crate::object::words::words;

/// Response of `GET /version`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VersionInfo {
    pub platform: PlatformName,
    pub components: Vec<Component>,
    pub version: String,
    pub api_version: String,
    #[serde(rename = "MinAPIVersion")]
    pub min_api_version: String,
    /// Version of Go with which the Docker Engine was built. Docker's clients expect this member, so it is empty, but not
    /// omitted, on a node without an engine.
    pub go_version: String,
    pub os: String,
    pub arch: String,
    pub kernel_version: String,
}

impl VersionInfo {
    /// The entry of `components` that has the version of Swarm. The field `version` has a version of Docker, as tools expect.
    pub const SWARM_COMPONENT: &str = "Swarm";

    pub fn swarm_version(&self) -> &str {
        let own = self.components.iter().find(|component| component.name == Self::SWARM_COMPONENT);
        own.map_or(&self.version, |component| &component.version)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlatformName {
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Component {
    pub name: String,
    pub version: String,
    /// Further information about the component. Docker's client expects all values to be strings.
    #[serde(deserialize_with = "null_as_default")]
    pub details: BTreeMap<String, String>,
}

/// Response of `GET /info` if this node has no Docker Engine, or if the engine does not respond. Otherwise, the
/// response is based on the engine's own document, which has many more members.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Info {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub server_version: String,
    #[serde(rename = "OSType")]
    pub os_type: String,
    pub architecture: String,
    pub kernel_version: String,
    pub operating_system: String,
    #[serde(rename = "NCPU")]
    pub ncpu: u64,
    pub mem_total: u64,
    pub system_time: String,
    #[serde(deserialize_with = "null_as_default")]
    pub labels: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub warnings: Vec<String>,
    pub swarm: SwarmInfo,
}

/// Member `Swarm` of the response of `/info`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmInfo {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_addr: String,
    /// `None` if the response contains no state, which Docker's API permits.
    #[serde(with = "super::optional_word")]
    pub local_node_state: Option<LocalNodeState>,
    pub control_available: bool,
    pub error: String,
    #[serde(deserialize_with = "null_as_default")]
    pub remote_managers: Vec<RemoteManager>,
    #[serde(skip_serializing_if = "is_zero")]
    pub nodes: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub managers: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Swarm>,
    /// Extension to Docker's API: the feature level of the cluster. Only managers return it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<super::upgrade::UpgradeStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub warnings: Vec<String>,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RemoteManager {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub addr: String,
}

/// Response of `GET /swarm/x/raft`: the state of the Raft group, as seen by this manager.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftStatus {
    pub term: u64,
    /// State of this manager in the Raft group: `leader`, `leader without a majority`, `follower`, `candidate`, `learner`
    /// or `stopped`.
    pub state: String,
    /// ID of the leader, or an empty string if this manager knows no working leader.
    #[serde(rename = "LeaderID")]
    pub leader_id: String,
    /// Time since which the cluster has no working leader, as far as this manager knows. Empty if there is a leader.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub no_leader_since: String,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    pub snapshot_index: u64,
    pub purged_index: u64,
    /// Version of the data key that encrypts this manager's Raft data.
    pub data_key_version: u64,
    /// Version of the unlock key that this manager requires after a restart. The version also increases when autolock
    /// is disabled.
    pub unlock_key_version: u64,
    pub members: Vec<RaftMemberStatus>,
}

impl RaftStatus {
    pub fn has_voter(&self, node_id: &str) -> bool {
        self.members.iter().any(|member| member.voter && member.node_id == node_id)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftMemberStatus {
    pub raft_id: u64,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub hostname: String,
    pub addr: String,
    pub voter: bool,
    pub leader: bool,
    /// Index of the last log entry that this member has acknowledged. Known to the leader only.
    pub matched_index: Option<u64>,
    /// Number of log entries that the leader has and this member lacks. Known to the leader only.
    pub lag: Option<u64>,
    /// Milliseconds since the leader last received a response from this member. Known to the leader only.
    pub heard_ms_ago: Option<u64>,
}

/// Response of `GET /swarm/x/debug`: diagnostics of one daemon.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DebugInfo {
    pub version: String,
    /// Commit from which the program was built, or the build ID that the linker assigned.
    pub build: String,
    /// Last lines of the daemon's log, oldest first.
    pub log: Vec<String>,
    pub crashes: Vec<CrashFile>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CrashFile {
    pub name: String,
    pub text: String,
}

/// A row in the response of `GET /swarm/x/gossip`: the state of a node, as seen by the responding node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GossipMember {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub hostname: String,
    pub addr: String,
    pub state: MemberState,
    pub generation: u64,
    pub manager: bool,
    /// ID of the responding node, which reports this state.
    #[serde(rename = "SeenBy")]
    pub seen_by: String,
    /// Round-trip time from the responding node to this node in milliseconds. `None` if they are not connected, and for
    /// the responding node itself.
    #[serde(rename = "RoundTripMs")]
    pub round_trip_ms: Option<f64>,
}

/// State of the responding node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LocalNodeState {
    Inactive,
    Pending,
    Active,
    Error,
    Locked,
}

words!(
    LocalNodeState,
    "state of the local node",
    "inactive, pending, active, error or locked",
    Inactive = "inactive",
    Pending = "pending",
    Active = "active",
    Error = "error",
    Locked = "locked"
);
