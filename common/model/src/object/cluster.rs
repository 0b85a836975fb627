//! The cluster object: settings, certificate authority and join tokens. The store contains exactly one cluster object,
//! which is named `default`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::backup_target::BackupTarget;
use super::client::Clients;
use super::doubt::KnownProblem;
use super::entry::ClusterEntry;
use super::http::HttpState;
use super::registry::RegistryLogin;
use super::sensitive::Sensitive;
use super::stack_access::StackAccess;
use super::{ClusterId, FeatureLevel, NodeId, ObjectMeta};
use crate::policy::Labels;
use crate::policy::other_schedulers::JobLabelSettings;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// How long the cluster continues to reject a removed node after all certificates of the node must have expired.
pub const DENIED_AFTER_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub meta: ObjectMeta,
    pub spec: ClusterSpec,
    /// Determines which fields and kinds of objects the store may contain.
    pub level: FeatureLevel,
    pub authority: Authority,
    /// Nodes that were removed from the cluster, which rejects them. Each entry is kept at least until the given time,
    /// when all certificates of the node have expired.
    pub denied: BTreeMap<NodeId, Timestamp>,
    /// The next Raft ID to assign. A Raft ID is never reused, so this number only grows.
    pub next_raft_id: u64,
    /// When a manager was last added to or removed from the Raft group, apart from the first manager. Zero if this has
    /// never happened.
    pub managers_changed_at: Timestamp,
    /// When a client has last changed this object, for example to revoke a certificate, or to rotate a join token.
    #[serde(default, skip_serializing_if = "is_default")]
    pub changed_by_client_at: Timestamp,
    pub address_pools: Vec<String>,
    pub subnet_size: u32,
    pub data_path_port: u32,
    /// Records of the client certificates that the cluster has issued. The API rejects a client certificate without a
    /// record.
    pub clients: Clients,
    pub at_rest: EncryptionAtRest,
    /// Credentials for image registries, by the host of the registry.
    pub registry_logins: BTreeMap<String, RegistryLogin>,
    /// Places for the backups of volumes, by their name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup_targets: BTreeMap<String, BackupTarget>,
    /// Settings and certificates for routing by domain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub http: HttpState,
    #[serde(default, skip_serializing_if = "is_default")]
    pub job_labels: JobLabelSettings,
    #[serde(default, skip_serializing_if = "is_default")]
    pub stack_access: StackAccess,
    #[serde(default, skip_serializing_if = "is_default")]
    pub known_problems: Vec<KnownProblem>,
    /// Raft ID of the manager that has last returned the cluster to an earlier state, or 0 if this has never happened.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restored_by: u64,
    /// Name of the backup target from which the cluster is being restored. No service starts until its volumes are back.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restoring_from: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub entry: ClusterEntry,
}

impl Cluster {
    /// Rejects the connections of a removed node until all its certificates have expired, and for `DENIED_AFTER_EXPIRY` longer.
    pub fn deny(&mut self, node: &super::Node, now: Timestamp) {
        self.denied.retain(|_, until| *until > now);
        // The node can still have a certificate from before an admin shortened the expiry.
        let expiry = self.spec.node_certificate_expiry.max(ClusterSpec::default().node_certificate_expiry);
        let until = now.plus(expiry).max(node.status.issued.as_ref().map_or(now, |issued| issued.until));
        self.denied.insert(node.id, until.plus(DENIED_AFTER_EXPIRY));
    }

    /// Creates a cluster with the default settings.
    pub fn new(id: ClusterId, authority: Authority) -> Self {
        Self {
            id,
            meta: ObjectMeta::default(),
            spec: ClusterSpec::default(),
            level: FeatureLevel::FIRST,
            authority,
            denied: BTreeMap::new(),
            // The first manager has Raft ID 1.
            next_raft_id: 2,
            managers_changed_at: Timestamp::default(),
            changed_by_client_at: Timestamp::default(),
            address_pools: Vec::new(),
            subnet_size: 24,
            data_path_port: 4789,
            clients: Clients::default(),
            at_rest: EncryptionAtRest::default(),
            registry_logins: BTreeMap::new(),
            backup_targets: BTreeMap::new(),
            known_problems: Vec::new(),
            http: HttpState::default(),
            job_labels: JobLabelSettings::default(),
            stack_access: StackAccess::default(),
            restored_by: 0,
            restoring_from: None,
            entry: ClusterEntry::default(),
        }
    }
}

/// Encryption of the managers' data on disk: the unlock key, and the versions of the keys. Versions never decrease. A
/// manager that replays its Raft log after a restart can therefore recognize and ignore outdated versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionAtRest {
    /// Key that users need to unlock a manager after a restart. `None` if autolock is disabled.
    pub unlock_key: Option<Sensitive>,
    /// Version of the unlock key. It increases when the key changes, and when autolock is enabled or disabled.
    pub unlock_key_version: u64,
    /// Minimum version of the data keys. A manager with an older data key generates a new one.
    pub data_key_version: u64,
}

/// Settings of the cluster that users can change, for example with `swarm init`, `swarm update` and `swarm ca`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    pub name: String,
    pub labels: Labels,
    pub task_history_limit: i64,
    pub snapshot_interval: u64,
    pub snapshots_kept: u64,
    pub log_entries_for_slow_followers: u64,
    pub election_tick: u32,
    pub heartbeat_tick: u32,
    /// Heartbeat period of Docker's dispatcher. The value is stored and returned, but not used: `liveness` controls the
    /// detection of failed nodes.
    pub dispatcher_heartbeat: Duration,
    pub node_certificate_expiry: Duration,
    pub autolock_managers: bool,
    pub liveness: LivenessPreset,
    /// External CAs. Those that belong to the current root CA sign all node certificates, even if the cluster has the
    /// key of the root CA. They are tried in this order.
    pub external_authorities: Vec<ExternalAuthority>,
    /// A change of this number requests a new root CA.
    pub force_rotate: u64,
    /// TCP port on which the managers serve the API to clients with a certificate. 0 turns this off.
    #[serde(default, skip_serializing_if = "is_default")]
    pub api_port: u16,
}

/// A certificate authority outside of the cluster, with the API of CFSSL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalAuthority {
    pub url: String,
    /// Options that the cluster adds to each request to the CA, such as `profile` or `label`.
    pub options: BTreeMap<String, String>,
    /// Root certificate of this CA in PEM format. Empty if it is the cluster's own root CA.
    pub certificate_pem: String,
}

/// Preset for failure detection: how long a node can be unresponsive before it is marked down. `gossip::presets`
/// contains the values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LivenessPreset {
    /// For nodes on a single machine, where responses are fast.
    Local,
    #[default]
    Lan,
    Wan,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        ClusterSpec {
            name: "default".into(),
            labels: Labels::default(),
            task_history_limit: 5,
            snapshot_interval: 10_000,
            snapshots_kept: 0,
            log_entries_for_slow_followers: 500,
            election_tick: 10,
            heartbeat_tick: 1,
            dispatcher_heartbeat: Duration::from_secs(5),
            node_certificate_expiry: Duration::from_secs(2160 * 3600),
            autolock_managers: false,
            liveness: LivenessPreset::default(),
            external_authorities: Vec::new(),
            force_rotate: 0,
            api_port: 0,
        }
    }
}

/// The root CA of the cluster, and the join tokens for new nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    pub certificate_pem: String,
    /// Private key of the root CA in PEM format. Empty if the cluster does not have it: then, only an external CA can
    /// sign certificates.
    pub key_pem: Sensitive,
    pub worker_token: Sensitive,
    pub manager_token: Sensitive,
    /// The new root CA, while a CA rotation is in progress.
    pub rotation: Option<Box<RootCaRotation>>,
    /// Certificates that link newer root CAs to older ones. They are sent with each node certificate, so that a node
    /// that only knows an older root CA can verify the node certificate.
    pub intermediates: Vec<IntermediateCertificate>,
}

/// A CA rotation that is in progress. Until it is complete, nodes trust both root CAs, and the new root CA signs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootCaRotation {
    pub certificate_pem: String,
    /// Private key of the new root CA in PEM format. Empty if the cluster does not have it: then, only an external CA
    /// can sign certificates.
    pub key_pem: Sensitive,
    /// Certificate with the name and public key of the new root CA, signed by the current root CA.
    pub cross_signed_pem: String,
    pub started_at: Timestamp,
    /// Nodes that have been asked to request a certificate from the new root CA.
    pub renewal_requested: BTreeSet<NodeId>,
}

/// A certificate with the name and public key of a root CA, signed by the previous root CA.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntermediateCertificate {
    pub certificate_pem: String,
    pub until: Timestamp,
}

/// The CA that currently signs certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SigningCa<'a> {
    pub certificate_pem: &'a str,
    /// Private key of the CA in PEM format. `None` if the cluster does not have it: then, only an external CA can sign
    /// certificates.
    pub key_pem: Option<&'a Sensitive>,
}

impl Authority {
    /// Creates an authority without a CA rotation in progress.
    pub fn new(
        certificate_pem: String,
        key_pem: Sensitive,
        worker_token: Sensitive,
        manager_token: Sensitive,
    ) -> Self {
        let rotation = None;
        let intermediates = Vec::new();
        Self { certificate_pem, key_pem, worker_token, manager_token, rotation, intermediates }
    }

    pub fn signer(&self) -> SigningCa<'_> {
        let (certificate_pem, key) = match &self.rotation {
            Some(rotation) => (&rotation.certificate_pem, &rotation.key_pem),
            None => (&self.certificate_pem, &self.key_pem),
        };
        SigningCa { certificate_pem, key_pem: Some(key).filter(|key| !key.reveal().is_empty()) }
    }

    /// Returns the root certificates that each node must trust: one, or two during a CA rotation.
    pub fn trust_pem(&self) -> String {
        match &self.rotation {
            Some(rotation) => format!("{}{}", self.certificate_pem, rotation.certificate_pem),
            None => self.certificate_pem.clone(),
        }
    }

    /// Returns the intermediate certificates to send with a node certificate. The newest comes first, so that they form
    /// a chain from the issuer to the oldest root CA.
    pub fn intermediates_pem(&self, now: Timestamp) -> String {
        let rotation = self.rotation.iter().map(|rotation| rotation.cross_signed_pem.as_str());
        let earlier = self.intermediates.iter().filter(|intermediate| intermediate.until > now);
        rotation.chain(earlier.map(|intermediate| intermediate.certificate_pem.as_str())).collect()
    }
}
