//! Interfaces between the API and the daemon: `ApiHost` for this node, and `ClusterControl` for the cluster.
//!
//! The daemon implements `ApiHost`, and a manager implements `ClusterControl`. Neither depends on HTTP, except for the
//! error type.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::anyhow;
use bytes::Bytes;
use control::history::HistorySubject;
use control::load::LoadQuery;
use control::problems::{self, ProblemView};
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use model::engine_api::access::AuditAnswer;
use model::engine_api::history::UsageHistory;
use model::engine_api::mesh::MeshView;
use model::engine_api::problem::Problem;
use model::engine_api::system::{DebugInfo, GossipMember, LocalNodeState, RaftStatus};
use model::error_chain::Report;
use model::identity::UnlockKey;
use model::object::backup_target::BackupLocation;
use model::object::cluster::{Authority, ExternalAuthority};
use model::object::container_networks::NetworkedContainer;
use model::object::http::AcmeAccount;
use model::object::notification::{Notification, NotificationTarget};
use model::object::project_blobs::BlobDigest;
use model::object::sensitive::Sensitive;
use model::object::{
    AccessRole, ClusterSpec, FeatureLevel, NodeAvailability, NodeId, NodeRole, TaskId, TaskState, Version,
};
use model::time::Timestamp;
use model::wire::attach::AttachRequest;
use model::wire::join::KnownManager;
use model::wire::logs::LogRequest;
use store::{ClusterStore, ProposedChange, RaftLeaderTerm, Rejection, Tables};
use system::backup::BackupMeta;
use system::blob::BlobFolder;
use tokio::sync::oneshot;
use transport::{OpenStreamError, TransportStream};
use volume_io::VolumeNodes;

use crate::audit::select::AuditFilter;
use crate::engine::storage::NodeStorage;
use crate::http::error::{ApiError, ApiErrorKind, NO_LEADER};
use crate::process::ProcessTaskServer;

/// Operations of this node that the API uses. The node may be outside a cluster.
///
/// `init`, `join`, `restore`, `unlock` and `leave` run to completion, even if the client disconnects or the API stops
/// waiting for them. They can be called at any time and concurrently: the implementation runs one after the other.
pub trait ApiHost: Send + Sync + 'static {
    /// Returns the current state of this node. Never waits, but examines files and disks for its warnings.
    fn status(&self) -> HostStatus;

    /// Returns the ID of this node. `status` also contains the ID, but takes much longer.
    fn node(&self) -> Option<NodeId>;

    /// Returns the interface to the cluster, or `None` if this node is not an active manager. Never waits.
    fn manager(&self) -> Option<Arc<dyn ClusterControl>>;

    /// Creates a cluster and returns the ID of this node. With `force_new_cluster`, a manager keeps the state of its
    /// cluster instead, and becomes the only manager.
    fn init(&self, init: InitOptions) -> BoxFuture<'_, Result<NodeId, ApiError>>;

    /// Joins a cluster. Returns when this node has its certificate and the first contact with the leader. A manager is
    /// also a voter in the Raft group by then.
    fn join(&self, join: JoinOptions) -> BoxFuture<'_, Result<(), ApiError>>;

    /// Creates a cluster from a backup, with this node as the only manager. Returns the ID of this node.
    fn restore(&self, restore: RestoreOptions) -> BoxFuture<'_, Result<NodeId, ApiError>>;

    /// Returns the folder in which this node stores large project files if it is a manager.
    fn blob_folder(&self) -> BlobFolder;

    /// Leaves the cluster and deletes its state from this node. The API has already checked that managers and locked
    /// nodes only leave with `force`. A node that could not be started also needs `force`, because it cannot notify the
    /// other nodes.
    fn leave(&self, force: bool) -> BoxFuture<'_, Result<(), ApiError>>;

    /// Decrypts the files of this locked manager and starts it. Fails with status 401 if the key is wrong.
    fn unlock(&self, key: UnlockKey) -> BoxFuture<'_, Result<(), ApiError>>;

    /// Returns all nodes that this node knows from gossip, including itself. Never waits.
    fn gossip(&self) -> Vec<GossipMember>;

    /// Lets a manager connect to the address that this node advertises. Returns a warning for the user if this fails.
    fn test_way_back(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }

    /// Returns the endpoints and connection statistics of this node's mesh, or `None` outside a cluster.
    fn mesh(&self) -> BoxFuture<'_, Option<MeshView>>;

    /// Returns the metrics of this node in the text format of Prometheus.
    fn metrics(&self) -> BoxFuture<'_, String>;

    /// Returns the port of the daemon's option `--api-addr`, which overrides the setting of the cluster.
    fn fixed_api_port(&self) -> Option<u16> {
        None
    }

    /// Returns the latest log lines and the crash reports of this daemon.
    fn debug(&self) -> DebugInfo {
        DebugInfo::default()
    }

    /// Attaches a container to networks of the cluster before the Docker Engine creates the container on this node.
    /// Returns `None` if this node is in no cluster, or if one of the networks does not exist in the cluster. Fails if
    /// no manager responds in time.
    fn attach(&self, _: AttachRequest) -> BoxFuture<'_, Result<Option<ContainerAttachment>, ApiError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Releases the attachment of a container that the Docker Engine could not create.
    fn detach(&self, _: TaskId) {}

    /// Must be called before the engine starts a container for a user. The caller drops the result after the start.
    fn watch_start<'a>(&'a self, _container: &'a str) -> BoxFuture<'a, Option<oneshot::Sender<()>>> {
        Box::pin(std::future::ready(None))
    }

    /// Returns the containers of this node that the cluster knows. Requires no manager. Never waits.
    fn networked_containers(&self) -> Vec<NetworkedContainer> {
        Vec::new()
    }

    /// Returns the path of the socket that containers get if they mount `docker.sock`, or `None` outside a cluster.
    fn docker_socket(&self) -> Option<String> {
        None
    }

    /// Returns the complete ID of the container of a task on this node, and the state of the task. If the task runs as
    /// a process, returns the ID of the task instead. The name is `web.1` or `web.1.<task id>`. Requires no manager.
    /// Never waits.
    fn task_container(&self, _name: &str) -> Option<(String, TaskState)> {
        None
    }

    /// Returns the role that an admin has given the users of this node's socket in the cluster, as this node knows it.
    /// Managers check it again for each request. Never waits.
    fn cluster_access(&self) -> Option<AccessRole> {
        None
    }

    /// Opens a stream to a manager. On this stream, the manager handles one API request of a user of this node. If no
    /// stream can be opened, returns the reason.
    fn open_api(&self) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        Box::pin(std::future::ready(Err(OpenStreamError::NoCluster)))
    }

    /// Returns the server for requests that concern the process tasks of this node, or `None` outside a cluster.
    fn process_tasks(&self) -> Option<ProcessTaskServer> {
        None
    }

    /// Returns the disk and the images of this node, or `None` outside a cluster.
    fn storage(&self) -> Option<Arc<dyn NodeStorage>> {
        None
    }

    /// Starts or ends a simulated network fault on this node. Fails unless `swarm lab` has created the cluster.
    fn inject_fault(&self, fault: LabFault) -> Result<(), ApiError>;
}

/// Reads and changes the cluster through this manager.
pub trait ClusterControl: VolumeNodes + 'static {
    /// Returns the interface to the whole cluster, if this interface only shows the stacks of one client.
    fn unlimited(&self) -> Option<&dyn ClusterControl> {
        None
    }

    /// Returns the state that this manager has applied, which may be outdated. Never waits.
    fn local_tables(&self) -> Tables;

    /// Returns the local state for display to users. If there is no leader, no manager records that nodes fail. In this
    /// case only, the returned state shows the nodes as down that gossip reports as failed. Never waits.
    fn observed_tables(&self) -> Tables {
        self.local_tables()
    }

    /// Returns the current state, including every write that was committed before the call. Fails with `NoLeader` if no
    /// leader responds within `limits::LEADER_WAIT`.
    fn read(&self) -> BoxFuture<'_, Result<Tables, ControlError>>;

    /// Returns the state that this manager has applied, together with its leadership term, or `None` if this manager is
    /// not the leader. Never waits, and therefore does not check with the other managers that this manager still leads.
    /// Only a successful write in the same term proves that the state was current.
    fn tables_if_leader(&self) -> Option<(Tables, RaftLeaderTerm)>;

    /// Writes all of `changes` or none, if this manager still leads in the term `lead`. If the term has ended, writes
    /// nothing and returns `None`.
    fn propose_in_term(
        &self,
        lead: RaftLeaderTerm,
        changes: Vec<ProposedChange>,
    ) -> BoxFuture<'_, Result<Option<Version>, ControlError>>;

    /// Writes all of `changes` or none, through the leader. If no leader is found within `limits::LEADER_WAIT`, writes
    /// nothing and fails with `NoLeader`. After a success, `read` returns a state that contains the changes.
    fn propose(&self, changes: Vec<ProposedChange>) -> BoxFuture<'_, Result<Version, ControlError>>;

    /// Returns the state of the Raft group, as this manager knows it. Never waits.
    fn raft_status(&self) -> RaftStatus;

    /// Returns the problems of the cluster according to the state of this manager. Requires no leader, and never waits.
    fn problems(&self) -> Vec<Problem> {
        self.find_problems(problems::find)
    }

    /// Like `problems`, with other rules.
    fn find_problems(&self, rules: fn(&ProblemView<'_>) -> Vec<Problem>) -> Vec<Problem> {
        rules(&ProblemView {
            tables: &self.observed_tables(),
            now: self.now(),
            raft: &self.raft_status(),
            is_reachable: &|node| self.reachable(node),
        })
    }

    /// Returns the current leader, which may be this manager. Returns `None` if the last leader has failed or has lost its
    /// majority. Writes then fail. Never waits.
    fn leader(&self) -> Option<NodeId>;

    /// Returns `true` if gossip reports that the node is alive and runs a manager. True for this node itself.
    fn reachable(&self, node: NodeId) -> bool;

    /// Waits until this manager stops, for example after a demotion. Its store no longer changes then.
    fn stopped(&self) -> BoxFuture<'_, ()>;

    /// Returns the time that is stored in objects, for example as their creation time. It can be ahead of the real time
    /// after the clock of a manager was corrected.
    fn now(&self) -> Timestamp;

    /// Returns the store of this manager, which provides the change feed. Never waits.
    fn store(&self) -> &ClusterStore;

    /// Requests the logs of a node's tasks. The node sends them as `LogMessage`s on the returned stream.
    fn open_logs(
        &self,
        node: NodeId,
        request: LogRequest,
    ) -> BoxFuture<'_, Result<TransportStream, LogsError>>;

    /// Opens a stream to another node. On this stream, the node handles HTTP requests for its images and for the
    /// containers of its tasks. Requests from `cluster.sock` can concern all objects in its Docker Engine.
    fn open_engine(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>>;

    /// Permits a node to request an image from this manager although none of its tasks needs the image, until the returned
    /// value is dropped.
    fn permit_fetch(&self, _node: NodeId, _image: &str) -> Box<dyn Send> {
        Box::new(())
    }

    /// Opens a stream to another node, or to the worker on this node. On this stream, the node accepts one connection to
    /// one of its tasks.
    fn open_mesh(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>>;

    /// Syncs a blob to the disks of a majority of the managers. Otherwise, returns the reasons of the managers.
    fn store_blob(&self, _: Bytes) -> BoxFuture<'_, anyhow::Result<BlobDigest>> {
        Box::pin(std::future::ready(Err(anyhow!("blobs are not supported"))))
    }

    /// Queries which managers store these blobs. They then keep the blobs for an hour, even if no config refers to them.
    fn keep_blobs<'a>(&'a self, _: &'a BTreeSet<BlobDigest>) -> BoxFuture<'a, BlobCopies> {
        Box::pin(async { BlobCopies::default() })
    }

    /// Copies those of the blobs that this manager lacks from other managers, as far as possible.
    fn fetch_blobs<'a>(&'a self, _: &'a BTreeSet<BlobDigest>) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Checks that one of the external CAs can issue a certificate for this node that the given root CA verifies.
    /// Otherwise, returns the reason. Each external CA must respond within a timeout.
    fn test_external_cas<'a>(
        &'a self,
        _external: Vec<&'a ExternalAuthority>,
        _root_pem: &'a str,
    ) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(std::future::ready(Err(anyhow!("external CAs are not supported"))))
    }

    /// Creates an ACME account with the credentials of an external account, and returns its key.
    fn bind_acme_account<'a>(
        &'a self,
        _account: &'a AcmeAccount,
        _key_id: &'a str,
        _hmac_key: &'a Sensitive,
    ) -> BoxFuture<'a, Result<Sensitive, ApiError>> {
        Box::pin(std::future::ready(Err(ApiError::not_implemented("ACME is not supported"))))
    }

    /// Sends a message to a target from this manager, or a heartbeat if `message` is `None`.
    fn send_notification<'a>(
        &'a self,
        _target: &'a NotificationTarget,
        _message: Option<&'a Notification>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(std::future::ready(Err(ApiError::not_implemented("notifications are not supported"))))
    }

    /// Queries the running program of a manager for its highest feature level. Returns `None` if it does not respond.
    fn level_max_of(&self, _manager: NodeId) -> BoxFuture<'_, Option<FeatureLevel>> {
        Box::pin(async { None })
    }

    /// Returns the matching audit records of all other managers. If a manager does not respond in time, its
    /// `AuditAnswer` contains the reason in `missing`.
    fn audit_of_other_managers(&self, _: AuditFilter) -> BoxFuture<'_, Vec<AuditAnswer>> {
        Box::pin(async { Vec::new() })
    }

    /// Returns the last seconds from this manager's copy of the history, without the name of the object.
    fn history(&self, _: HistorySubject, _seconds: u64) -> UsageHistory {
        UsageHistory::default()
    }

    /// Returns the load of nodes and services that the leader knows, as the JSON of the API. Fails with `NoLeader` if
    /// no leader responds in time.
    fn load(&self, _: LoadQuery) -> BoxFuture<'_, Result<Vec<u8>, ControlError>> {
        Box::pin(std::future::ready(Err(ControlError::NoLeader)))
    }

    /// Generates a join token that contains the digest of the root CA certificate.
    fn new_join_token(&self, authority: &Authority) -> Result<Sensitive, ControlError>;
}

/// Which managers store which blobs of large project files.
#[derive(Debug, Default)]
pub struct BlobCopies {
    /// All voters of the Raft group, including those that have not responded.
    pub voters: BTreeSet<NodeId>,
    pub stored: BTreeMap<NodeId, BTreeSet<BlobDigest>>,
}

/// Attachment to networks of the cluster for a container that does not exist yet. The Docker Engine must create the
/// container with these settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerAttachment {
    pub task: TaskId,
    /// Local Docker network of this node. It replaces the cluster networks in the client's request.
    pub network: String,
    /// DNS server of the container: this node. `None` if this node runs no DNS server for containers.
    pub resolver: Option<IpAddr>,
    /// Labels for the container, by which this node finds the attachment of the container.
    pub labels: BTreeMap<String, String>,
}

/// State of this node, as shown by `/info` and by the `Swarm` header of `/_ping`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostStatus {
    pub state: LocalState,
    /// ID of this node. `None` outside a cluster, while the node is starting, joining or leaving, and if it could not
    /// be started.
    pub node: Option<NodeId>,
    /// Role in the certificate of this node. `None` if this node has no certificate or could not be started.
    pub role: Option<NodeRole>,
    /// Address at which other nodes reach this node.
    pub advertise_ip: Option<IpAddr>,
    pub hostname: String,
    /// Managers of the cluster that this node knows, including itself if it is a manager.
    pub managers: Vec<KnownManager>,
    /// Warnings that `docker info` shows to users, one sentence each.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LocalState {
    #[default]
    Inactive,
    /// The node is joining or leaving a cluster, or is starting as a member of one.
    Pending,
    Active,
    /// The node belongs to a cluster, but cannot take part in it.
    Error(NodeFailure),
    Locked,
}

impl LocalState {
    pub fn to_api(&self) -> LocalNodeState {
        match self {
            Self::Inactive => LocalNodeState::Inactive,
            Self::Pending => LocalNodeState::Pending,
            Self::Active => LocalNodeState::Active,
            Self::Error(_) => LocalNodeState::Error,
            Self::Locked => LocalNodeState::Locked,
        }
    }
}

/// Why a node cannot take part in its cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeFailure {
    /// The certificates have expired so long ago that they cannot be renewed. The text is Docker's.
    #[error("Swarm certificates have expired. To replace them, leave the swarm and join again.")]
    CertificatesExpired,
    #[error("{0}")]
    Other(String),
}

/// Options of a valid `POST /swarm/init` request. If an address is empty, the node selects it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitOptions {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    pub data_path_port: u32,
    pub address_pools: Vec<String>,
    pub subnet_size: u32,
    pub force_new_cluster: bool,
    pub spec: ClusterSpec,
    pub availability: NodeAvailability,
}

/// Options and decrypted backup of a valid `POST /swarm/x/restore` request. If an address is empty, the node selects
/// it.
pub struct RestoreOptions {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    /// New availability of this node. `None` keeps the availability that the backup contains for this node, or uses the
    /// default for a node that is not in the backup.
    pub availability: Option<NodeAvailability>,
    pub meta: BackupMeta,
    pub tables: Tables,
    /// Name and current location of the backup target, if all machines are lost. A folder is on this node, whose ID is not
    /// known yet.
    pub origin: Option<(String, BackupLocation)>,
}

/// Options of a valid `POST /swarm/join` request. If an address is empty, the node selects it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinOptions {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    /// Addresses of managers of the cluster to join. At least one.
    pub remote_addrs: Vec<String>,
    pub token: Sensitive,
    pub availability: NodeAvailability,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabFault {
    /// Drops all packets between this node and the other nodes.
    Cut,
    /// Delivers packets again, after `Cut`.
    Heal,
}

/// Why the logs of a node's tasks could not be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read logs from node {node}: {reason}")]
pub struct LogsError {
    pub node: NodeId,
    pub reason: String,
}

/// Why cluster objects could not be read or written through a manager.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("{NO_LEADER}")]
    NoLeader,
    /// The manager on this node is starting or stopping.
    #[error("the manager on this node is not ready")]
    NotReady,
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The changes were sent to the leader, but may or may not have been written.
    #[error("unknown outcome of the write: {reason}")]
    OutcomeUnknown { reason: String },
    #[error("cannot {action}")]
    Failed {
        action: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        let message = Report(&error).to_string();
        let error = match &error {
            ControlError::NoLeader => ApiError::no_leader(),
            ControlError::NotReady => ApiError::manager_not_ready(),
            ControlError::Rejected(Rejection::Exists { .. }) => ApiError::conflict(message),
            ControlError::Rejected(Rejection::NameTaken { .. }) => {
                ApiError::conflict(message).with_kind(ApiErrorKind::NameConflict)
            }
            ControlError::Rejected(Rejection::Conflict { .. }) => ApiError::out_of_sequence(),
            ControlError::Rejected(Rejection::Missing { .. }) => ApiError::not_found(message),
            ControlError::Rejected(Rejection::Forbidden { .. }) => {
                ApiError::new(StatusCode::FORBIDDEN, message)
            }
            ControlError::Rejected(Rejection::Level { .. }) => ApiError::precondition(message),
            ControlError::Rejected(Rejection::Invalid { .. })
            | ControlError::OutcomeUnknown { .. }
            | ControlError::Failed { .. } => ApiError::internal(message),
        };
        error.with_code()
    }
}
