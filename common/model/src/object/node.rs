//! A node of the cluster: its settings, its own description, and its state as seen by managers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::data_stamp::DataInventory;
use super::entry::EntryReport;
use super::image::ImageDigest;
use super::maintenance::BootReport;
use super::ports::PortProtocol;
use super::resources::GenericStock;
use super::words::words;
use super::{AccessRole, FeatureLevel, NodeId, NodeStateReason, ObjectMeta, Version};
use crate::policy::Labels;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// A node. The object is created when a new node joins the cluster and receives its first certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub meta: ObjectMeta,
    pub spec: NodeSpec,
    /// Used to reject conflicting updates of `spec`: the version of the node just before the last change of `spec`. A
    /// client that has read only this version or an older one does not know the current spec, so its update is
    /// rejected. Changes of other fields do not matter.
    pub version_before_spec_change: Version,
    /// Role that the node's certificate may contain at the moment. `control::roles::steps` changes it step by step until it
    /// matches `spec.role`.
    pub role: NodeRole,
    /// Latest description that the node has sent. `None` until its first session.
    pub description: Option<NodeDescription>,
    pub status: NodeStatus,
    /// Set while the node is a member of the Raft group, or is about to join it.
    pub manager: Option<ManagerRecord>,
}

impl Node {
    /// Creates a node when its first certificate is issued. A manager joins the Raft group later, once it is running.
    pub fn new(id: NodeId, role: NodeRole, availability: NodeAvailability) -> Self {
        Self {
            id,
            meta: ObjectMeta::default(),
            spec: NodeSpec { role, availability, ..NodeSpec::default() },
            version_before_spec_change: Version::default(),
            role,
            description: None,
            status: NodeStatus::default(),
            manager: None,
        }
    }

    /// Replaces the spec. Rejects later updates from clients that do not know this change yet.
    pub fn set_spec(&mut self, spec: NodeSpec) {
        if spec != self.spec {
            self.spec = spec;
            self.version_before_spec_change = self.meta.version;
        }
    }

    /// Returns `true` if the root user of this node is an admin of the cluster. Only such nodes run tasks with the role
    /// `admin`, so that nobody gains this role by moving a task.
    pub fn has_admin_access(&self) -> bool {
        self.spec.role == NodeRole::Manager || self.spec.labels.policy().access == Some(AccessRole::Admin)
    }

    /// Returns the highest feature level that the node has reported to support.
    pub fn level_max(&self) -> FeatureLevel {
        self.description.as_ref().map_or(FeatureLevel::FIRST, |description| description.level_max)
    }

    /// Returns the feature level that the node has reported to use.
    pub fn level(&self) -> FeatureLevel {
        self.description.as_ref().map_or(FeatureLevel::FIRST, |description| description.level)
    }

    /// Returns the problem of this kind, if the node reports it.
    pub fn problem(&self, kind: NodeProblemKind) -> Option<&NodeProblem> {
        self.description.as_ref()?.problems.iter().find(|problem| problem.kind == kind)
    }

    /// Returns the hostname, or an empty string until the node has sent its description.
    pub fn hostname(&self) -> &str {
        self.description.as_ref().map_or("", |description| &description.hostname)
    }

    /// Returns the hostname for display, or the ID until the node has sent its description.
    pub fn hostname_or_id(&self) -> String {
        match self.hostname() {
            "" => self.id.to_string(),
            hostname => hostname.into(),
        }
    }
}

/// Returns `true` if commands in messages can safely refer to the node by this hostname. Users copy these commands into
/// a shell, and nodes choose their hostnames themselves.
pub fn is_safe_hostname(hostname: &str) -> bool {
    // In commands, `self` means the connected node, and a hostname that looks like an ID can mean another node.
    is_safe_in_shell(hostname) && hostname != "self" && hostname.parse::<NodeId>().is_err()
}

/// Returns `true` if a name can be copied into a shell as part of a command: it is not an option, and has no characters
/// with a special meaning.
pub fn is_safe_in_shell(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Settings of a node that users can change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    pub name: String,
    pub labels: Labels,
    pub role: NodeRole,
    pub availability: NodeAvailability,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    #[default]
    Worker,
    Manager,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeAvailability {
    /// The node can receive new tasks.
    #[default]
    Active,
    /// The node keeps its tasks but receives no new ones.
    Pause,
    /// The node receives no new tasks. Its tasks are stopped, and those of replicated services are replaced on other
    /// nodes.
    Drain,
}

/// State of a node, as seen by managers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node is new, or has lost its session but may still be alive.
    #[default]
    Unknown,
    /// The node has failed, left, or not returned in time.
    Down,
    /// The node has a session with the leader.
    Ready,
    /// The node was stopped in an orderly way, for example to restart it, and is expected to return.
    Disconnected,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub state: NodeState,
    pub reason: NodeStateReason,
    /// IP address of the node, without the port, as Docker shows it.
    pub addr: String,
    /// Port of the node's Swarm daemon, to which other nodes connect. The default is 2377.
    pub port: u16,
    /// Time at which `state` last changed.
    pub since: Timestamp,
    /// The newest certificate that was issued to this node.
    pub issued: Option<IssuedNodeCertificate>,
    /// When the node first reported each kind of its current problems, by the clock of the managers.
    pub problems_since: BTreeMap<NodeProblemKind, Timestamp>,
    /// When the node first reported its current version of Swarm, by the clock of the managers.
    pub version_since: Timestamp,
    /// Difference between the node's clock and the leader's clock. Set when the difference exceeds `CLOCK_SKEW_MAX`,
    /// until it has dropped to half of this limit.
    pub clock_skew: Option<ClockSkew>,
    /// Time since which the manager on this node lags behind in storing the Raft log. `None` if it does not lag behind.
    pub log_behind_since: Option<Timestamp>,
    /// `true` after the restore of a cluster backup, until the node has reported its volumes again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_unknown_volumes: bool,
}

/// Difference between the clock of a node and the leader's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockSkew {
    /// Seconds by which the node's clock is ahead. Negative if it is behind.
    pub ahead_s: i64,
    pub since: Timestamp,
}

/// Data of an issued certificate that identifies the node even after the certificate has expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedNodeCertificate {
    /// Public key of the certificate, as an encoded point on the elliptic curve.
    #[serde(with = "serde_bytes")]
    pub public_key: Vec<u8>,
    pub issued_at: Timestamp,
    pub until: Timestamp,
}

/// Membership of a manager in the Raft group. A Raft ID is never reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerRecord {
    pub raft_id: u64,
    /// Address at which other nodes reach the manager: `ip:port`.
    pub addr: String,
}

/// Description that a node sends about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    pub hostname: String,
    /// Version of the program `swarm` on this node.
    pub swarm_version: String,
    /// The highest feature level that the program on this node supports.
    pub level_max: FeatureLevel,
    /// The feature level that the node uses: the cluster's level, or `level_max` if that is lower. The node has stored it
    /// on its disk, and no longer starts with a program that does not support it.
    pub level: FeatureLevel,
    pub platform: Platform,
    pub resources: NodeResources,
    pub engine: EngineDescription,
    pub tls: NodeTlsInfo,
    /// Runtimes that can run tasks on this node: `docker`, `process`, and `fake`, which only simulates tasks for tests.
    pub runtimes: Vec<String>,
    pub problems: Vec<NodeProblem>,
    /// Folders on which network file systems are mounted. Tasks with data there can run on other nodes, too.
    pub network_folders: Vec<String>,
    /// Subnets for which the machine has routes, such as those of a VPN. A cluster network would hide their hosts from tasks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub routed_subnets: Vec<super::Cidr>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub inventory: DataInventory,
    /// Raft ID under which this manager has lost data that it had acknowledged. The manager needs a new Raft ID to vote
    /// again.
    pub reverted_raft_id: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub entry: EntryReport,
    /// `None` if the daemon cannot reboot its machine.
    #[serde(default, skip_serializing_if = "is_default")]
    pub boot: Option<BootReport>,
}

/// Something that does not work on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProblem {
    pub kind: NodeProblemKind,
    /// Text for users: what does not work, why, and what to do about it.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NodeProblemKind {
    /// The node cannot listen on a published port.
    Port(PortProtocol, u16),
    /// The routing mesh does not work for some tasks.
    Mesh,
    /// The node cannot open TCP connections to some nodes, so the routing mesh uses the daemons' slower connections.
    MeshFallback,
    /// The traffic process does not start, so the node forwards no connections.
    Traffic,
    /// The Docker Engine does not respond.
    Engine,
    /// A disk that the node needs is nearly full.
    Disk,
    /// The manager on this node has stopped because of an error.
    Manager,
    /// A program that cluster networks need is not installed. The node gets no tasks with such networks.
    NetworkPrograms,
    /// A firewall of the node blocks a published port.
    ClosedPort(PortProtocol, u16),
    /// The node should keep a copy of this image for rollbacks, but cannot get it.
    ImageCopy(ImageDigest),
    /// The manager cannot listen on the cluster's TCP port for the API, or cannot open this port in its firewall.
    ApiPort,
    /// The node accepts the connections of its containers before a task has accepted them.
    UncheckedConnect,
    /// The traffic process drops connections, requests or datagrams, because one of its limits is exhausted.
    TrafficLimit,
    /// A firewall of the node blocks the connections from the node to its containers, or from them to other machines.
    ClosedOutput,
    /// The Docker Engine is also a node of Docker's Swarm mode.
    DockerSwarmMode,
    /// The node does not have the address to which a published port is restricted. Another node may have it.
    PortAddress(PortProtocol, u16),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    pub architecture: String,
    pub os: String,
}

/// Converts the kernel's name for an architecture to the name that images and the Engine API use. Keeps the variants of
/// 32-bit ARM, such as `armv7l`, because a node cannot run programs for newer variants.
pub fn image_architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" | "i686" => "386",
        other => other,
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeResources {
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    /// Generic resources that tasks can reserve on this node, by kind.
    pub generic: BTreeMap<String, GenericStock>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineDescription {
    pub version: String,
    pub labels: BTreeMap<String, String>,
    /// Plugins of the Docker Engine as pairs of type and name, sorted.
    pub plugins: Vec<(String, String)>,
}

/// Data about a node's certificate and its issuer. The name and the public key of the issuer are raw DER, and the API
/// returns them base64-encoded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTlsInfo {
    pub trust_root_pem: String,
    #[serde(with = "serde_bytes")]
    pub issuer_subject: Vec<u8>,
    #[serde(with = "serde_bytes")]
    pub issuer_public_key: Vec<u8>,
    /// Public key of the node's certificate, as an encoded point on the elliptic curve. The API does not return it.
    #[serde(with = "serde_bytes")]
    pub public_key: Vec<u8>,
}

words!(NodeRole, "role", "worker or manager", Worker = "worker", Manager = "manager");
words!(
    NodeAvailability,
    "availability",
    "active, pause or drain",
    Active = "active",
    Pause = "pause",
    Drain = "drain"
);
words!(
    NodeState,
    "node state",
    "unknown, down, ready or disconnected",
    Unknown = "unknown",
    Down = "down",
    Ready = "ready",
    Disconnected = "disconnected"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_spec_makes_older_versions_outdated() {
        let mut node = Node::new(NodeId(1), NodeRole::Manager, NodeAvailability::Active);
        node.meta.version = Version(7);
        node.set_spec(node.spec.clone());
        assert_eq!(node.version_before_spec_change, Version(0), "the spec is the same");
        node.set_spec(NodeSpec::default());
        assert_eq!((node.spec.role, node.version_before_spec_change), (NodeRole::Worker, Version(7)));
    }
}
