//! State of this node as the API reports it, and the operations that create, join and leave a cluster.
//!
//! The operations run one at a time. If the node cannot start in a cluster that it creates, joins or restores, its
//! files are deleted.

mod force;
mod leave;
mod ready;
mod removed;
mod restart;
mod sealed;
mod upgraded;

use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use anyhow::Context;
use api::{
    ApiError, ApiHost, ClusterControl, ContainerAttachment, HostStatus, InitOptions, JoinOptions, LabFault,
    LocalState, NodeFailure, ProcessTaskServer, RestoreOptions,
};
use futures_util::future::BoxFuture;
use model::engine_api::mesh::MeshView;
use model::engine_api::system::{DebugInfo, GossipMember};
use model::identity::UnlockKey;
use model::limits::JOIN_WAIT;
use model::object::container_networks::NetworkedContainer;
use model::object::{AccessRole, NodeId, NodeRole, TaskId, TaskState};
use model::wire::attach::AttachRequest;
use model::wire::session::GoodbyeReason;
use system::blob::BlobFolder;
use tokio::sync::{mpsc, oneshot};
use tracing::{error, info, warn};
use transport::identity_file::{self, IdentityFile, LockedIdentity, StoredIdentity};
use transport::{OpenStreamError, TransportStream};

use super::address::{self, NodeAddresses};
use super::encryption_keys::manage_encryption_keys;
use super::new_cluster::{self, NewCluster};
use super::recovery::{self, MissingFile};
use super::running::{NodeSetup, RunningNode};
use super::state::NodeFile;
use super::supervise::{NodeStopOrder, supervise};
use super::{api_port, attach, build, certificate, crash, log, metrics, port, view, worker_access};

/// Maximum number of queued orders to the daemon to stop its node. The node must stop, for example, after the cluster
/// has removed it.
const STOP_ORDERS_MAX: usize = 4;

/// Handle to the node of this daemon. All clones refer to the same node.
#[derive(Clone)]
pub struct NodeHost {
    shared: Arc<NodeHostState>,
}

/// Settings that apply only in a lab: a disposable cluster that `swarm lab` creates.
#[derive(Clone, Debug)]
pub struct LabSettings {
    /// Validity of node certificates, which can be a few seconds, so that tests can observe the expiry.
    pub certificate_expiry: Option<Duration>,
}

struct NodeHostState {
    setup: NodeSetup,
    /// Settings of the lab that this node belongs to, or `None` in a normal cluster.
    lab: Option<LabSettings>,
    phase: RwLock<NodePhase>,
    /// Held by each operation that changes `phase`, such as `init`, `join` and `leave`, so that only one of them runs
    /// at a time.
    operation_lock: Arc<tokio::sync::Mutex<()>>,
    stop_orders: mpsc::Sender<NodeStopOrder>,
    /// Unlock key that a user has entered since the daemon started. `swarm init --force-new-cluster` decrypts the
    /// identity file with this key if the manager is not running. The decryption fails if the cluster has changed the
    /// key in the meantime.
    unlocked_by: Mutex<Option<UnlockKey>>,
}

#[derive(Clone)]
enum NodePhase {
    Inactive,
    /// The node is starting, or is creating, joining, restoring or leaving a cluster. Contains the role of the node if
    /// it is resuming its membership after a restart.
    Pending(Option<NodeRole>),
    Running(Arc<RunningNode>),
    /// The files on disk belong to a manager and are encrypted. A user must unlock the manager.
    Locked(Arc<LockedState>),
    /// The node cannot run, although it has files of a cluster on disk. For example, a file is damaged, its address
    /// is missing, or another machine uses the same identity. Contains the reason.
    Broken(NodeFailure),
}

struct LockedState {
    file: NodeFile,
    identity: LockedIdentity,
}

impl NodeHost {
    /// Creates a node in the phase `Pending`. `resume` then reads the node's files.
    pub fn new(setup: NodeSetup, lab: Option<LabSettings>) -> Self {
        let (stop_orders, mut received_orders) = mpsc::channel(STOP_ORDERS_MAX);
        let tasks = setup.tasks.clone();
        let phase = RwLock::new(NodePhase::Pending(None));
        let host = Self {
            shared: Arc::new(NodeHostState {
                setup,
                lab,
                phase,
                operation_lock: Arc::default(),
                stop_orders,
                unlocked_by: Mutex::default(),
            }),
        };
        let listener = host.clone();
        tasks.spawn_until_stopped(async move {
            while let Some(order) = received_orders.recv().await {
                match order {
                    NodeStopOrder::Removed => {
                        info!("this node was removed from the swarm");
                        if let Err(error) = listener.handle_removal().await {
                            error!(error = format!("{error:#}"), "could not remove the state of the swarm");
                        }
                    }
                    NodeStopOrder::Copy { original } => listener.stop_copy(&original).await,
                }
            }
        });
        host
    }

    /// Resumes the state that the node's files describe: membership in a cluster, or no cluster. Files that cannot be
    /// used stay on disk, so that a user can examine them.
    ///
    /// Locks `operation_lock` immediately, not when the returned future is first polled. Other operations therefore
    /// wait until the node has resumed.
    pub fn resume(&self) -> impl Future<Output = ()> + Send + use<> {
        let turn = self
            .shared
            .operation_lock
            .clone()
            .try_lock_owned()
            .expect("no other operation runs before `resume`");
        let host = self.clone();
        async move {
            host.load_and_resume().await;
            drop(turn);
        }
    }

    async fn load_and_resume(&self) {
        let phase = match self.load() {
            Ok(Some((file, IdentityFile::Open(stored)))) => self.resume_membership(file, stored).await,
            Ok(Some((file, IdentityFile::Locked(identity)))) => {
                warn!(node.id = %identity.node, "manager is locked, run `swarm unlock` to unlock it");
                NodePhase::Locked(Arc::new(LockedState { file, identity }))
            }
            Ok(None) => NodePhase::Inactive,
            Err(error) => phase_after_error(&error),
        };
        self.set_phase(phase);
    }

    /// Stops the node and notifies the other nodes. The files of this node stay on disk, so that it can resume after a
    /// restart.
    pub async fn stop(&self) {
        let _turn = self.shared.operation_lock.lock().await;
        match self.phase() {
            NodePhase::Running(running) => running.stop(GoodbyeReason::Stops).await,
            // Ends the wait for an address, so that the node cannot start during the shutdown.
            NodePhase::Broken(_) => self.set_phase(NodePhase::Pending(None)),
            NodePhase::Inactive | NodePhase::Pending(_) | NodePhase::Locked(_) => {}
        }
    }

    fn load(&self) -> anyhow::Result<Option<(NodeFile, IdentityFile)>> {
        let folder = &self.shared.setup.folder;
        let node_file = folder.node_file();
        let identity_file = folder.identity_file();
        let Some(file) = NodeFile::load(folder)? else {
            let found = folder.find_cluster_file().context("cannot search for files of this node")?;
            return match found {
                Some(found) => Err(MissingFile::Node { missing: node_file, found }.into()),
                None => Ok(None),
            };
        };
        if file.delete_at_start {
            self.clear_disk()?;
            return Ok(None);
        }
        let stored = identity_file::load(&identity_file)?
            .ok_or(MissingFile::Identity { missing: identity_file, found: node_file })?;
        Ok(Some((file, stored)))
    }

    async fn start(&self, file: NodeFile, stored: StoredIdentity) -> anyhow::Result<Arc<RunningNode>> {
        let running = RunningNode::start(self.shared.setup.clone(), file, stored).await?;
        self.spawn_supervisors(&running);
        Ok(running)
    }

    fn spawn_supervisors(&self, running: &Arc<RunningNode>) {
        running.supervisor.spawn_until_stopped(supervise(running.clone(), self.shared.stop_orders.clone()));
        running.supervisor.spawn_until_stopped(manage_encryption_keys(running.clone()));
        running.supervisor.spawn_until_stopped(api_port::follow(running.clone()));
    }

    async fn init_new(&self, init: InitOptions) -> Result<NodeId, ApiError> {
        let addresses = choose(&init.listen_addr, &init.advertise_addr)?;
        check_data_path(&init.data_path_addr, &addresses)?;
        port::check_free(addresses.listen).await?;
        self.set_phase(NodePhase::Pending(None));
        match self.create_cluster(addresses, init).await {
            Ok(running) => {
                let node = running.node;
                self.set_phase(NodePhase::Running(running));
                Ok(node)
            }
            Err(error) => {
                self.delete_partial_state();
                Err(ApiError::internal(format!("{error:#}")))
            }
        }
    }

    async fn create_cluster(
        &self,
        addresses: NodeAddresses,
        mut init: InitOptions,
    ) -> anyhow::Result<Arc<RunningNode>> {
        let setup = &self.shared.setup;
        if let Some(expiry) = self.shared.lab.as_ref().and_then(|lab| lab.certificate_expiry) {
            init.spec.node_certificate_expiry = expiry;
        }
        let NewCluster { stored, cluster, node } = new_cluster::create(&init, setup.clock.now())?;
        let mut file = NodeFile::new(addresses, cluster.spec.liveness);
        file.level = cluster.level;
        file.delete_at_start = true;
        file.save(&setup.folder)?;
        identity_file::save(&setup.folder.identity_file(), &stored)?;
        let running = RunningNode::start(setup.clone(), file, stored).await?;
        let founded = async {
            let manager = running.start_manager(new_cluster::FIRST_RAFT_ID).await?;
            manager.create_cluster(cluster, node).await?;
            running.update_file(|file| file.delete_at_start = false)
        };
        if let Err(error) = founded.await {
            running.stop(GoodbyeReason::Leaves).await;
            return Err(error);
        }
        self.spawn_supervisors(&running);
        Ok(running)
    }

    async fn join_cluster(&self, join: JoinOptions) -> Result<(), ApiError> {
        let addresses = choose(&join.listen_addr, &join.advertise_addr)?;
        check_data_path(&join.data_path_addr, &addresses)?;
        // Checks the port before the node contacts a manager. A node that was admitted but cannot listen would stay in
        // the cluster's node list.
        port::check_free(addresses.listen).await?;
        self.set_phase(NodePhase::Pending(None));
        let admitted = certificate::request_first(&join.remote_addrs, &join.token, join.availability).await;
        let (identity, issued, remote) = match admitted {
            Ok(admitted) => admitted,
            Err(error) => {
                self.delete_partial_state();
                return Err(error.into_api_error());
            }
        };
        let lock = match certificate::lock_of(&issued) {
            Ok(lock) => lock.unwrap_or_default(),
            Err(error) => {
                self.delete_partial_state();
                return Err(error.into_api_error());
            }
        };
        let mut file = NodeFile::new(addresses, issued.liveness);
        file.managers = issued.managers;
        if file.managers.is_empty() {
            warn!(%remote, "manager returned an empty list of managers");
        }
        // Saves the unlock key (`lock`) together with the identity that the cluster has issued to this node. If the
        // cluster locks its managers, the identity file is therefore encrypted from the first write.
        match self
            .start_joined(file, StoredIdentity { lock, ..StoredIdentity::without_data_keys(identity) })
            .await
        {
            Ok(running) => {
                self.set_phase(NodePhase::Running(running.clone()));
                self.wait_until_joined(&running).await
            }
            Err(error) => {
                self.delete_partial_state();
                Err(ApiError::internal(format!("{error:#}")))
            }
        }
    }

    async fn start_joined(
        &self,
        mut file: NodeFile,
        stored: StoredIdentity,
    ) -> anyhow::Result<Arc<RunningNode>> {
        let folder = &self.shared.setup.folder;
        file.delete_at_start = true;
        file.save(folder)?;
        identity_file::save(&folder.identity_file(), &stored)?;
        file.delete_at_start = false;
        file.save(folder)?;
        self.start(file, stored).await
    }

    /// Waits until the node has joined the cluster: a worker has its first session, a manager is a voter in the Raft
    /// group.
    async fn wait_until_joined(&self, running: &Arc<RunningNode>) -> Result<(), ApiError> {
        let joined = async {
            let mut session = running.session.clone();
            let _ = session.wait_for(|session| session.leader.is_some() || session.removed).await;
            if running.identity().role != NodeRole::Manager {
                return;
            }
            let mut manager = running.watch_manager();
            if manager.wait_for(Option::is_some).await.is_err() {
                return;
            }
            let Some(manager) = running.manager() else { return };
            manager.wait_until_voter().await;
        };
        tokio::time::timeout(JOIN_WAIT, joined).await.map_err(|_| ApiError::join_timeout())
    }

    async fn handle_removal(&self) -> anyhow::Result<()> {
        let _turn = self.shared.operation_lock.lock().await;
        self.leave_if_removed().await
    }

    /// Stops this node, because another machine, at the address `original`, uses the same identity. The node's files
    /// stay on disk.
    async fn stop_copy(&self, original: &str) {
        let _turn = self.shared.operation_lock.lock().await;
        if let NodePhase::Running(running) = self.phase() {
            self.set_phase(NodePhase::Pending(None));
            running.stop_copy().await;
            self.set_phase(phase_after_error(&anyhow::anyhow!(
                "the identity of this node is already in use at {original}, so one of the two machines is a copy of the \
                 other. To use this machine as a new node, run `swarm leave --force` on it and join again. To replace \
                 the other machine with this one, stop the other one and restart this daemon"
            )));
        }
    }

    fn phase(&self) -> NodePhase {
        self.shared.phase.read().expect("no holder panics").clone()
    }

    fn running(&self) -> Option<Arc<RunningNode>> {
        match self.phase() {
            NodePhase::Running(running) => Some(running),
            NodePhase::Inactive | NodePhase::Pending(_) | NodePhase::Locked(_) | NodePhase::Broken(_) => None,
        }
    }

    fn set_phase(&self, phase: NodePhase) {
        *self.shared.phase.write().expect("no holder panics") = phase;
    }
}

impl ApiHost for NodeHost {
    fn status(&self) -> HostStatus {
        let hostname = self.shared.setup.describer.hostname();
        match self.phase() {
            NodePhase::Inactive => HostStatus { hostname, ..HostStatus::default() },
            NodePhase::Pending(role) => {
                HostStatus { hostname, role, state: LocalState::Pending, ..HostStatus::default() }
            }
            NodePhase::Broken(reason) => {
                HostStatus { hostname, state: LocalState::Error(reason), ..HostStatus::default() }
            }
            NodePhase::Locked(locked) => HostStatus {
                hostname,
                state: LocalState::Locked,
                node: Some(locked.identity.node),
                role: Some(locked.identity.role),
                advertise_ip: Some(locked.file.advertise.ip()),
                ..HostStatus::default()
            },
            NodePhase::Running(running) => view::status(&running, hostname),
        }
    }

    fn node(&self) -> Option<NodeId> {
        self.running().map(|running| running.node).or_else(|| self.status().node)
    }

    fn manager(&self) -> Option<Arc<dyn ClusterControl>> {
        match self.phase() {
            NodePhase::Running(running) => {
                running.manager().map(|manager| Arc::new(manager) as Arc<dyn ClusterControl>)
            }
            NodePhase::Inactive | NodePhase::Pending(_) | NodePhase::Locked(_) | NodePhase::Broken(_) => None,
        }
    }

    fn fixed_api_port(&self) -> Option<u16> {
        self.shared.setup.api_port.fixed()
    }

    fn init(&self, init: InitOptions) -> BoxFuture<'_, Result<NodeId, ApiError>> {
        Box::pin(async move {
            let _turn = self.shared.operation_lock.lock().await;
            let node = match self.phase() {
                // Without files of an earlier cluster, `force_new_cluster` has nothing to keep, so this creates a
                // normal new cluster.
                NodePhase::Inactive => self.init_new(init).await,
                _ if init.force_new_cluster => self.force_new_cluster(init).await,
                NodePhase::Pending(_)
                | NodePhase::Running(_)
                | NodePhase::Locked(_)
                | NodePhase::Broken(_) => Err(ApiError::already_member()),
            }?;
            self.wait_until_ready().await?;
            Ok(node)
        })
    }

    fn join(&self, join: JoinOptions) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            self.wait_for_first_contact().await;
            let _turn = self.shared.operation_lock.lock().await;
            self.leave_if_removed().await.map_err(|error| ApiError::internal(format!("{error:#}")))?;
            match self.phase() {
                NodePhase::Inactive => self.join_cluster(join).await,
                NodePhase::Running(running) if !running.session.borrow().had_contact() => {
                    Err(ApiError::unavailable(removed::NO_CONTACT))
                }
                NodePhase::Pending(_)
                | NodePhase::Running(_)
                | NodePhase::Locked(_)
                | NodePhase::Broken(_) => Err(ApiError::already_member()),
            }
        })
    }

    fn leave(&self, force: bool) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            let _turn = self.shared.operation_lock.lock().await;
            match self.phase() {
                NodePhase::Inactive => return Err(ApiError::not_a_member()),
                NodePhase::Running(running) => self.resign(&running).await,
                NodePhase::Broken(reason) if !force => {
                    let text = format!(
                        "This node cannot notify the other nodes: {reason}. Use `--force` to leave the swarm anyway."
                    );
                    return Err(ApiError::unavailable(text));
                }
                NodePhase::Pending(_) | NodePhase::Locked(_) | NodePhase::Broken(_) => {}
            }
            self.stop_and_delete_files().await.map_err(|error| ApiError::internal(format!("{error:#}")))
        })
    }

    fn restore(&self, restore: RestoreOptions) -> BoxFuture<'_, Result<NodeId, ApiError>> {
        Box::pin(async move {
            let _turn = self.shared.operation_lock.lock().await;
            match self.phase() {
                NodePhase::Inactive => self.restore_backup(restore).await,
                NodePhase::Pending(_)
                | NodePhase::Running(_)
                | NodePhase::Locked(_)
                | NodePhase::Broken(_) => Err(ApiError::already_member()),
            }
        })
    }

    fn blob_folder(&self) -> BlobFolder {
        self.shared.setup.folder.blob_folder()
    }

    fn unlock(&self, key: UnlockKey) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            let _turn = self.shared.operation_lock.lock().await;
            match self.phase() {
                NodePhase::Locked(locked) => self.unlock_with(&locked, &key).await,
                NodePhase::Running(_) => Err(ApiError::not_locked()),
                NodePhase::Inactive | NodePhase::Pending(_) => Err(ApiError::not_a_member()),
                NodePhase::Broken(reason) => Err(ApiError::internal(reason.to_string())),
            }
        })
    }

    fn gossip(&self) -> Vec<GossipMember> {
        self.running().map(|running| view::gossip(&running)).unwrap_or_default()
    }

    fn mesh(&self) -> BoxFuture<'_, Option<MeshView>> {
        Box::pin(async { Some(self.running()?.mesh.view().await) })
    }

    fn test_way_back(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { self.running()?.test_way_back().await })
    }

    fn storage(&self) -> Option<Arc<dyn api::NodeStorage>> {
        Some(self.running()?.storage())
    }

    fn process_tasks(&self) -> Option<ProcessTaskServer> {
        Some(self.running()?.processes.clone())
    }

    fn metrics(&self) -> BoxFuture<'_, String> {
        Box::pin(async { metrics::page(&self.status().state, self.running().as_deref()).await })
    }

    fn debug(&self) -> DebugInfo {
        DebugInfo {
            version: env!("CARGO_PKG_VERSION").into(),
            build: build::id().into(),
            log: log::recent(),
            crashes: crash::files(self.shared.setup.folder.path()),
        }
    }

    fn attach(&self, request: AttachRequest) -> BoxFuture<'_, Result<Option<ContainerAttachment>, ApiError>> {
        Box::pin(async move {
            match self.running() {
                Some(running) => attach::attach(&running, &request).await,
                None => Ok(None),
            }
        })
    }

    fn detach(&self, task: TaskId) {
        if let Some(attachments) = self.running().and_then(|running| running.attachments.clone()) {
            attachments.detach(task);
        }
    }

    fn watch_start<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Option<oneshot::Sender<()>>> {
        Box::pin(async move { self.running()?.attachments.clone()?.watch_start(container).await })
    }

    fn networked_containers(&self) -> Vec<NetworkedContainer> {
        self.running().map(|running| running.agent.networked_containers()).unwrap_or_default()
    }

    fn docker_socket(&self) -> Option<String> {
        Some(self.running()?.setup.docker_socket.as_ref()?.to_str()?.into())
    }

    fn task_container(&self, name: &str) -> Option<(String, TaskState)> {
        self.running()?.agent.task_container(name)
    }

    fn cluster_access(&self) -> Option<AccessRole> {
        worker_access::role(&*self.running()?)
    }

    fn open_api(&self) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        Box::pin(async move {
            let running = self.running().ok_or(OpenStreamError::NoCluster)?;
            worker_access::open_api(&running).await
        })
    }

    fn inject_fault(&self, fault: LabFault) -> Result<(), ApiError> {
        match self.phase() {
            _ if self.shared.lab.is_none() => Err(ApiError::invalid("faults can be injected only in a lab")),
            NodePhase::Running(running) => {
                running.transport.faults().cut_all(fault == LabFault::Cut);
                running.mesh.cut(fault == LabFault::Cut);
                Ok(())
            }
            NodePhase::Inactive | NodePhase::Pending(_) | NodePhase::Locked(_) | NodePhase::Broken(_) => {
                Err(ApiError::not_a_member())
            }
        }
    }
}

fn phase_after_error(error: &anyhow::Error) -> NodePhase {
    let reason = recovery::failure(error);
    error!(error = %reason, "could not start this node");
    NodePhase::Broken(reason)
}

fn choose(listen: &str, advertise: &str) -> Result<NodeAddresses, ApiError> {
    address::choose(listen, advertise, &address::machine_interfaces())
        .map_err(|error| ApiError::invalid(error.to_string()))
}

fn check_data_path(text: &str, addresses: &NodeAddresses) -> Result<(), ApiError> {
    address::check_data_path(text, addresses.advertise.ip(), &address::machine_interfaces())
        .map_err(|error| ApiError::invalid(error.to_string()))
}

#[cfg(test)]
mod tests;
