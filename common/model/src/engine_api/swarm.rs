//! Types of `/swarm`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::document::document;
use super::{ObjectVersion, null_as_default};

/// Response of `GET /swarm`. Without `join_tokens`, it is the member `Cluster` of `/info`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Swarm {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: String,
    pub updated_at: String,
    pub spec: SwarmSpec,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    pub root_rotation_in_progress: bool,
    pub data_path_port: u32,
    pub default_addr_pool: Vec<String>,
    pub subnet_size: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join_tokens: Option<JoinTokens>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinTokens {
    pub worker: String,
    pub manager: String,
}

impl std::fmt::Debug for JoinTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JoinTokens(..)")
    }
}

/// Root CA that nodes trust, and the issuer of their certificates. Subject and public key are base64-encoded DER.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TlsInfo {
    #[serde(deserialize_with = "null_as_default")]
    pub trust_root: String,
    #[serde(deserialize_with = "null_as_default")]
    pub cert_issuer_subject: String,
    #[serde(deserialize_with = "null_as_default")]
    pub cert_issuer_public_key: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmSpec {
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    pub orchestration: Orchestration,
    #[serde(deserialize_with = "null_as_default")]
    pub raft: Raft,
    #[serde(deserialize_with = "null_as_default")]
    pub dispatcher: Dispatcher,
    #[serde(rename = "CAConfig", deserialize_with = "null_as_default")]
    pub ca_config: CaConfig,
    #[serde(deserialize_with = "null_as_default")]
    pub task_defaults: TaskDefaults,
    #[serde(deserialize_with = "null_as_default")]
    pub encryption_config: EncryptionConfig,
    /// Extension to Docker's API: TCP port of the API on all managers, or 0 for none. `None` in a request keeps the current
    /// port.
    #[serde(rename = "APIPort", skip_serializing_if = "Option::is_none")]
    pub api_port: Option<u16>,
    /// Extension to Docker's API: preset for failure detection, `local`, `lan` or `wan`. An empty value in a request
    /// keeps the current preset.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub liveness: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Orchestration {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_history_retention_limit: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Raft {
    #[serde(deserialize_with = "null_as_default")]
    pub snapshot_interval: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_old_snapshots: Option<u64>,
    #[serde(deserialize_with = "null_as_default")]
    pub log_entries_for_slow_followers: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub election_tick: i64,
    #[serde(deserialize_with = "null_as_default")]
    pub heartbeat_tick: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Dispatcher {
    /// Interval between Docker's heartbeats, in nanoseconds. The value is stored and returned, but not used.
    #[serde(deserialize_with = "null_as_default")]
    pub heartbeat_period: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaConfig {
    /// Validity period of node certificates, in nanoseconds.
    #[serde(deserialize_with = "null_as_default")]
    pub node_cert_expiry: i64,
    #[serde(
        rename = "ExternalCAs",
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_default"
    )]
    pub external_cas: Vec<ExternalCa>,
    #[serde(
        rename = "SigningCACert",
        skip_serializing_if = "String::is_empty",
        deserialize_with = "null_as_default"
    )]
    pub signing_ca_cert: String,
    #[serde(
        rename = "SigningCAKey",
        skip_serializing_if = "String::is_empty",
        deserialize_with = "null_as_default"
    )]
    pub signing_ca_key: String,
    #[serde(deserialize_with = "null_as_default")]
    pub force_rotate: u64,
}

document! {
    pub struct ExternalCa {
        always:
        /// Protocol of the external CA. `cfssl` is the only value and the default.
        pub protocol: String,
        #[serde(rename = "URL")]
        pub url: String,
        pub options: BTreeMap<String, String>,
        #[serde(rename = "CACert")]
        pub ca_cert: String,
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskDefaults {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<serde_json::Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EncryptionConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_lock_managers: Option<bool>,
}

/// Body of `POST /swarm/init`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct InitRequest {
    #[serde(deserialize_with = "null_as_default")]
    pub listen_addr: String,
    #[serde(deserialize_with = "null_as_default")]
    pub advertise_addr: String,
    #[serde(deserialize_with = "null_as_default")]
    pub data_path_addr: String,
    #[serde(deserialize_with = "null_as_default")]
    pub data_path_port: u32,
    #[serde(deserialize_with = "null_as_default")]
    pub default_addr_pool: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub subnet_size: u32,
    #[serde(deserialize_with = "null_as_default")]
    pub force_new_cluster: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub spec: SwarmSpec,
    #[serde(deserialize_with = "null_as_default")]
    pub auto_lock_managers: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub availability: String,
}

/// Body of `POST /swarm/join`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinRequest {
    #[serde(deserialize_with = "null_as_default")]
    pub listen_addr: String,
    #[serde(deserialize_with = "null_as_default")]
    pub advertise_addr: String,
    #[serde(deserialize_with = "null_as_default")]
    pub data_path_addr: String,
    #[serde(deserialize_with = "null_as_default")]
    pub remote_addrs: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub join_token: String,
    #[serde(deserialize_with = "null_as_default")]
    pub availability: String,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest").field("remote_addrs", &self.remote_addrs).finish_non_exhaustive()
    }
}

/// Response of `GET /swarm/unlockkey`, and body of `POST /swarm/unlock`. The key is empty if autolock is disabled.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnlockKey {
    #[serde(deserialize_with = "null_as_default")]
    pub unlock_key: String,
}

impl std::fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UnlockKey(..)")
    }
}
