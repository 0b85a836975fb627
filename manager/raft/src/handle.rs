//! Starts, stops and reconfigures this manager's member of the Raft group.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

use model::error_chain::Report;
use model::identity::DataKeys;
use model::object::{ClusterId, NodeId};
use model::time::Clock;
use openraft::async_runtime::watch::WatchReceiver;
use redb::StorageBackend;
use store::ClusterStore;
use system::shutdown::BackgroundTasks;
use tokio::sync::{Mutex, RwLockReadGuard, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use transport::{IncomingStream, Transport};

use super::beat::LeaderContact;
use super::compact::{Compaction, SnapshotPolicy};
use super::failure::{FailureLatch, StopReason};
use super::folder::{self, FolderError};
use super::instance::{RaftComponents, RaftInstance};
use super::log::LogStore;
use super::log_file::{LogFile, LogFileError, RaftDataOwner, file_backend};
use super::network::AddressResolver;
use super::seal::{DecryptError, RecordCipher, RecordLocation};
use super::snapshot::Snapshots;
use super::snapshot_file::SnapshotError;
use super::status::{self, Leadership};
use super::timing::RaftTiming;
use super::types::OpenRaft;

/// Maximum total size of the proposals that wait for their result on a leader. Further proposals wait before they
/// are submitted.
const PROPOSALS_PENDING_BYTES_MAX: usize = 64 << 20;

pub struct RaftSettings {
    /// Folder of the Raft data. Only the `raft` module uses this folder. The module also creates files next to it, with
    /// the same name and an extension.
    pub folder: PathBuf,
    pub cluster: ClusterId,
    /// ID of this member in the Raft group. Each promotion to manager gets a new ID, and no ID is ever reused.
    pub raft_id: u64,
    /// Address at which other managers reach this manager.
    pub addr: SocketAddr,
    pub data_keys: DataKeys,
    pub timing: RaftTiming,
    pub snapshots: SnapshotPolicy,
    /// Number of old snapshots to keep, in addition to the newest.
    pub snapshots_kept: usize,
}

/// Why the Raft member of a manager did not start, or could not create a new Raft group.
#[derive(Debug, thiserror::Error)]
pub enum RaftStartError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Log(#[from] LogFileError),
    #[error(transparent)]
    Snapshots(#[from] SnapshotError),
    #[error("invalid Raft timing: {0}")]
    Timing(String),
    #[error("cannot start Raft: {0}")]
    Raft(String),
}

impl RaftStartError {
    /// Returns `true` if Raft data is damaged or missing, so that this manager cannot continue with it.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Folder(error) => error.is_damage(),
            Self::Log(error) => error.is_damage(),
            Self::Snapshots(error) => error.is_damage(),
            Self::Timing(_) | Self::Raft(_) => false,
        }
    }
}

/// Why some Raft data on disk is still encrypted with the previous data key.
#[derive(Debug, thiserror::Error)]
pub enum ResealError {
    #[error("cannot re-encrypt the Raft log")]
    Log(#[source] std::io::Error),
    #[error(transparent)]
    Snapshots(#[from] SnapshotError),
}

/// A running member of the Raft group. Clones refer to the same member.
#[derive(Clone)]
pub struct RaftHandle {
    pub(crate) shared: Arc<RaftShared>,
}

pub(crate) struct RaftShared {
    pub raft_id: u64,
    pub resolve: AddressResolver,
    pub clock: Arc<dyn Clock>,
    pub failure: FailureLatch,
    pub leadership: watch::Sender<Leadership>,
    /// Limits the size of the proposals that wait for their outcome. One permit stands for one KiB.
    pub pending: Semaphore,
    /// Held during a membership change. Two concurrent changes could leave the group in an intermediate configuration.
    pub changing: Mutex<()>,
    pub setup: RaftComponents,
    log_path: PathBuf,
    instance: RwLock<Arc<RaftInstance>>,
    /// Held for reading during calls to openraft that a restart must not interrupt, and for writing while openraft
    /// restarts.
    calls: tokio::sync::RwLock<()>,
    /// Held while openraft is restarted or stopped.
    restarting: Mutex<()>,
    stopping: CancellationToken,
}

impl RaftHandle {
    /// Starts a member from the data on disk, which can be empty, and restores `store` from this data.
    pub async fn start(
        settings: RaftSettings,
        store: ClusterStore,
        transport: Arc<dyn Transport>,
        resolve: AddressResolver,
        clock: Arc<dyn Clock>,
        tasks: &BackgroundTasks,
    ) -> Result<Self, RaftStartError> {
        Self::start_on(settings, store, transport, resolve, clock, tasks, file_backend).await
    }

    /// Starts a member whose log file is accessed through the storage backend that `disk` opens. Tests use this to
    /// simulate disk faults.
    pub(crate) async fn start_on<B: StorageBackend>(
        settings: RaftSettings,
        store: ClusterStore,
        transport: Arc<dyn Transport>,
        resolve: AddressResolver,
        clock: Arc<dyn Clock>,
        tasks: &BackgroundTasks,
        disk: impl FnOnce(&Path) -> Result<B, LogFileError> + Send + 'static,
    ) -> Result<Self, RaftStartError> {
        let RaftSettings {
            folder,
            cluster,
            raft_id,
            addr,
            data_keys,
            timing,
            snapshots: policy,
            snapshots_kept,
        } = settings;
        let log_path = folder::log_path(&folder);
        let owner = RaftDataOwner { cluster, raft_id };
        let sealer = Arc::new(RecordCipher::from_data_keys(&data_keys));
        let failure = FailureLatch::default();
        let sealing = sealer.clone();
        let latch = failure.clone();
        let opened = move || open(&folder, owner, sealing, snapshots_kept, latch, disk);
        let opened = tokio::task::spawn_blocking(opened).await;
        let (log, snapshots) = opened.map_err(|error| RaftStartError::Raft(error.to_string()))??;
        let setup = RaftComponents {
            raft_id,
            addr,
            log,
            snapshots,
            compaction: Arc::new(Compaction::new(policy)),
            sealer,
            store,
            position: Arc::default(),
            transport,
            resolve: resolve.clone(),
            clock: clock.clone(),
            leader_contact: Arc::new(LeaderContact::new(clock.clone())),
            failure: failure.clone(),
            acknowledgements: Arc::default(),
            tasks: tasks.child(),
        };
        let instance = Arc::new(setup.start(timing).await?);
        let shared = Arc::new(RaftShared {
            raft_id,
            resolve,
            clock,
            failure,
            leadership: watch::Sender::new(Leadership::default()),
            pending: Semaphore::new(PROPOSALS_PENDING_BYTES_MAX / 1024),
            changing: Mutex::new(()),
            setup,
            log_path,
            instance: RwLock::new(instance.clone()),
            calls: tokio::sync::RwLock::new(()),
            restarting: Mutex::new(()),
            stopping: CancellationToken::new(),
        });
        shared.monitor(&instance);
        Ok(Self { shared })
    }

    /// Changes the heartbeat interval and the election timeouts. Openraft must restart for this: the restart waits for
    /// calls in progress, and new calls wait for the restart.
    pub async fn set_timing(&self, timing: RaftTiming) {
        let shared = &self.shared;
        if shared.instance().timing == timing {
            return;
        }
        let _restarting = shared.restarting.lock().await;
        let _calls = tokio::select! {
            biased;
            () = shared.stopping.cancelled() => return,
            calls = shared.calls.write() => calls,
        };
        info!(?timing, "restarting openraft with new timing");
        shared.instance().stop().await;
        match shared.setup.restart(timing).await {
            Ok(instance) => {
                let instance = Arc::new(instance);
                *shared.instance.write().expect("no holder panics") = instance.clone();
                shared.monitor(&instance);
                instance.ready().await;
            }
            Err(error) => shared.failure.set(Report(&error)),
        }
    }

    /// Creates a new Raft group with this member as its only voter, and waits until the member is the leader.
    pub async fn initialize(&self, node: NodeId, addr: &str) -> Result<(), RaftStartError> {
        let member = super::types::RaftMember { node, addr: addr.into() };
        let members = std::collections::BTreeMap::from([(self.shared.raft_id, member)]);
        let initialized = self.shared.instance().raft.initialize(members).await;
        initialized.map_err(|error| RaftStartError::Raft(error.to_string()))?;
        let mut leadership = self.watch_leadership();
        let leads = leadership.wait_for(|now| now.is_me).await.is_ok();
        leads.then_some(()).ok_or_else(|| RaftStartError::Raft(self.shared.stop_reason()))
    }

    /// Serves one Raft stream from another manager until it ends. The caller runs this in a task of its own.
    pub async fn serve(&self, incoming: IncomingStream) {
        let instance = self.shared.instance();
        tokio::select! {
            () = instance.server.serve(incoming) => {}
            () = instance.tasks.stopping() => {} // the other manager reopens the stream
        }
    }

    /// Returns a receiver for the reason why this member can no longer take part in the Raft group. When there is a
    /// reason, the manager must stop.
    pub fn watch_failure(&self) -> watch::Receiver<Option<StopReason>> {
        self.shared.failure.watch()
    }

    /// Returns a receiver for the current leader of the Raft group.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.subscribe()
    }

    /// Triggers a snapshot immediately, regardless of the snapshot policy. Does not wait until the snapshot is
    /// complete.
    pub async fn snapshot_now(&self) -> Result<(), super::ProposeError> {
        let (instance, _call) = self.shared.call().await;
        let triggered = instance.raft.trigger().snapshot().await;
        triggered.map_err(|_| super::ProposeError::Stopped(self.shared.stop_reason()))
    }

    /// Changes how often snapshots are created, and how many snapshots and log entries are kept.
    pub fn set_snapshot_policy(&self, policy: SnapshotPolicy, snapshots_kept: usize) {
        self.shared.setup.compaction.set_policy(policy);
        self.shared.setup.snapshots.set_keep_old(snapshots_kept);
    }

    /// Encrypts new data with `keys.current`, and re-encrypts all existing Raft data with this key.
    ///
    /// When this function returns, no data on disk needs the previous key. After a crash during the call, the manager
    /// needs both keys to start, and must call this function again.
    pub async fn reencrypt(&self, keys: &DataKeys) -> Result<(), ResealError> {
        let setup = &self.shared.setup;
        setup.sealer.set_keys(keys);
        setup.log.reencrypt().await.map_err(ResealError::Log)?;
        let snapshots = setup.snapshots.clone();
        let resealed = tokio::task::spawn_blocking(move || snapshots.reencrypt()).await;
        resealed.map_err(|error| ResealError::Log(std::io::Error::other(error)))??;
        Ok(())
    }

    /// Drops the previous data key from memory. Call this only after `reencrypt`, when all data uses the current key.
    pub fn forget_previous_key(&self, keys: &DataKeys) {
        self.shared.setup.sealer.set_keys(&DataKeys { previous: None, ..keys.clone() });
    }

    /// Encrypts a part of the load's history with the data key. The caller stores it, and repeats this after `reencrypt`.
    pub fn encrypt_history(&self, plain: &[u8]) -> Vec<u8> {
        self.shared.setup.sealer.encrypt(RecordLocation::History, plain)
    }

    pub fn decrypt_history(&self, record: &[u8]) -> Result<zeroize::Zeroizing<Vec<u8>>, DecryptError> {
        self.shared.setup.sealer.decrypt(RecordLocation::History, record)
    }

    /// Returns the size of the Raft log's file in bytes, or 0 if it cannot be read.
    pub fn log_bytes(&self) -> u64 {
        std::fs::metadata(&self.shared.log_path).map_or(0, |metadata| metadata.len())
    }

    /// Returns the size of the newest snapshot in bytes, or 0 if there is none.
    pub fn snapshot_bytes(&self) -> u64 {
        self.shared.setup.compaction.snapshot_bytes()
    }

    /// Returns the version of the data key that encrypts new data.
    pub fn data_key_version(&self) -> u64 {
        self.shared.setup.sealer.key_version()
    }

    /// Stops openraft, writes the pending log operations, and closes the files, in this order.
    pub async fn shutdown(&self) {
        let shared = &self.shared;
        shared.stopping.cancel();
        let _restarting = shared.restarting.lock().await;
        shared.instance().stop().await;
        shared.clear_leadership();
        if let Err(error) = shared.setup.log.close().await {
            warn!(%error, "cannot close the Raft log cleanly");
        }
        let snapshots = shared.setup.snapshots.clone();
        // Waits until a snapshot in progress is complete.
        let _ = tokio::task::spawn_blocking(move || snapshots.close()).await;
    }
}

impl RaftShared {
    /// Returns the current openraft instance without waiting. A call to this instance can fail if openraft restarts.
    pub fn instance(&self) -> Arc<RaftInstance> {
        self.instance.read().expect("no holder panics").clone()
    }

    /// Returns the openraft instance for one call. Openraft does not restart while the guard exists.
    pub async fn call(&self) -> (Arc<RaftInstance>, RwLockReadGuard<'_, ()>) {
        let call = self.calls.read().await;
        (self.instance(), call)
    }

    /// Returns why this member no longer accepts calls: its failure, or that the manager is stopping.
    pub fn stop_reason(&self) -> String {
        self.failure.get().unwrap_or_else(|| "this manager is stopping".into())
    }

    /// Starts a background task that publishes the current leader. If openraft fails, the task records this as the
    /// failure of this member.
    fn monitor(self: &Arc<Self>, instance: &RaftInstance) {
        let shared = self.clone();
        let raft = instance.raft.clone();
        instance.tasks.spawn_until_stopped(async move {
            shared.publish_leadership(&raft).await;
            shared.clear_leadership();
            let state = raft.metrics().borrow_watched().running_state.clone();
            if let Err(error) = state {
                shared.failure.set(Report(&error));
            }
        });
    }

    /// Publishes each change of the leader in `leadership`, until openraft ends.
    async fn publish_leadership(&self, raft: &OpenRaft) {
        let mut metrics = raft.server_metrics();
        loop {
            let now = status::leadership(&metrics.borrow_and_update(), &self.resolve);
            self.leadership.send_if_modified(|before| {
                let changed = *before != now;
                *before = now;
                changed
            });
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    fn clear_leadership(&self) {
        self.leadership.send_modify(|now| {
            now.leader = None;
            now.leader_raft_id = None;
            now.is_me = false;
        });
    }
}

fn open<B: StorageBackend>(
    folder: &Path,
    owner: RaftDataOwner,
    sealer: Arc<RecordCipher>,
    snapshots_kept: usize,
    failure: FailureLatch,
    disk: impl FnOnce(&Path) -> Result<B, LogFileError>,
) -> Result<(LogStore, Arc<Snapshots>), RaftStartError> {
    folder::prepare(folder, owner)?;
    let snapshots = Arc::new(Snapshots::open(folder, sealer.clone(), snapshots_kept)?);
    let path = folder::log_path(folder);
    let file = LogFile::open(&path, disk(&path)?, sealer)?;
    if file.metadata().owner.is_none() {
        folder::check_id_unused(folder, owner)?; // the log is new, so `owner` must not have had a log before
    }
    folder::check_owner(folder, file.owner_or(owner)?, owner)?;
    Ok((LogStore::new(file, failure)?, snapshots))
}
