//! Serves the orders of managers for the volumes of this node, and cleans up after a crash of the daemon.
//!
//! An order lasts only as long as its stream, and the node never repeats it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::error_chain::Report;
use model::identity::ValueDecryptionKey;
use model::limits::ENGINE_RETRY_MAX;
use model::object::NodeId;
use model::object::project::ProjectFolderName;
use model::random::SystemRandom;
use model::wire::volumes::{
    PathContent, VOLUME_MESSAGE_BYTES_MAX, VOLUME_STALL_MAX, VolumeOrder, VolumeReport, VolumeTransferStart,
};
use system::frame::{MessageError, expect_message, write_message};
use system::keyed_locks::KeyedLocks;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, Semaphore, broadcast, oneshot};
use tokio::time::timeout;
use tracing::{debug, info};
use transport::{TransportError, TransportStream};

use crate::folder::blocking;
use crate::folder::handle::remove;
use crate::folder::helper::survey;
use crate::folder::volume_folder::VolumeFolder;
use crate::runtime::docker::inspected_data::InspectError;
use crate::runtime::docker::{EngineCallError, EngineVolume, NamedVolumes};

/// How long the node waits for the first message of a stream, and for the confirmation of a removal.
pub(super) const MESSAGE_WAIT: Duration = Duration::from_secs(10);
/// Number of attempts to clean up after the start, while the engine is unavailable.
const CLEAN_UP_ATTEMPTS_MAX: usize = 120;
/// Maximum number of orders that measure volumes at the same time. Further orders wait up to `MESSAGE_WAIT`.
const MEASUREMENTS_MAX: usize = 2;

/// Opens the stream for a transfer to a node, which can also be this node.
pub type TransferOpener =
    Arc<dyn Fn(NodeId) -> BoxFuture<'static, Result<TransportStream, TransportError>> + Send + Sync>;

pub struct VolumeExchange {
    pub(super) engine: NamedVolumes,
    pub(super) tasks: BackgroundTasks,
    pub(super) open: OnceLock<TransferOpener>,
    /// Orders that wait for their transfer, by its sender and its ticket.
    pub(super) expected: Mutex<BTreeMap<(NodeId, u64), oneshot::Sender<IncomingTransfer>>>,
    /// Names of the volumes that a new order receives. Older orders for them end, because their leader was replaced.
    pub(super) superseded: broadcast::Sender<String>,
    /// The holder of a volume's lock may replace or remove the volume.
    pub(super) locks: KeyedLocks<String>,
    measurements: Semaphore,
    /// Notified after this node has removed a volume, or has found one that the inventory may lack.
    pub inventory_changes: Notify,
    /// Decrypts the keys of the backups that this node restores.
    pub(super) restore_key: ValueDecryptionKey,
}

pub(super) type IncomingTransfer = (VolumeTransferStart, TransportStream);

/// Why an order has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeOrderError {
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Engine(#[from] EngineCallError),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The details do not help users, because the other node reports the cause.
    #[error("the transfer was interrupted")]
    Interrupted,
    #[error("another node did not respond in time")]
    TimedOut(#[from] tokio::time::error::Elapsed),
}

impl From<MessageError> for VolumeOrderError {
    fn from(error: MessageError) -> Self {
        match error {
            MessageError::Io(_) | MessageError::Ended => Self::Interrupted,
            MessageError::TooLarge { .. } | MessageError::Decode(_) => refused(Report(&error).to_string()),
        }
    }
}

impl From<InspectError> for VolumeOrderError {
    fn from(error: InspectError) -> Self {
        match error {
            InspectError::Engine(error) => error.into(),
            InspectError::Disk(error) => error.into(),
            InspectError::BeingReplaced => refused(error.to_string()),
        }
    }
}

pub(super) type OrderResult<T = ()> = Result<T, VolumeOrderError>;

impl VolumeExchange {
    pub fn new(engine: NamedVolumes, tasks: BackgroundTasks) -> Self {
        Self {
            engine,
            tasks,
            open: OnceLock::new(),
            expected: Mutex::default(),
            superseded: broadcast::Sender::new(256),
            locks: KeyedLocks::default(),
            inventory_changes: Notify::new(),
            measurements: Semaphore::new(MEASUREMENTS_MAX),
            restore_key: ValueDecryptionKey::generate(&mut SystemRandom),
        }
    }

    /// Connects the exchange to the cluster, and starts to clean up what a killed daemon has left. Must be called once.
    pub fn connect(self: &Arc<Self>, open: TransferOpener) {
        let _ = self.open.set(open);
        let exchange = self.clone();
        self.tasks.spawn_until_stopped(async move {
            for _ in 0..CLEAN_UP_ATTEMPTS_MAX {
                let Err(error) = exchange.clean_up().await else { return };
                debug!(error = %Report(&error), "volumes not cleaned up");
                tokio::time::sleep(ENGINE_RETRY_MAX).await;
            }
        });
    }

    /// Serves one order. The caller must have checked that the stream comes from a current manager.
    pub async fn serve_order(&self, mut stream: TransportStream) {
        let Ok(Ok(order)) = timeout(MESSAGE_WAIT, read_order(&mut stream.recv)).await else { return };
        let result = match order {
            VolumeOrder::Send { transfer, is_move } => self.send(&transfer, is_move, &mut stream).await,
            VolumeOrder::Receive(transfer) => self.receive(&transfer, &mut stream).await,
            VolumeOrder::Remove { name } => {
                self.remove(&name, &mut stream).await.inspect(|()| self.inventory_changes.notify_one())
            }
            VolumeOrder::Measure { names } => self.measure(&names, &mut stream).await,
            VolumeOrder::Verify { name, history } => self.verify(&name, history).await,
            VolumeOrder::Inspect { data, adopts } => self.inspect(&data, adopts, &mut stream).await,
            VolumeOrder::RemoveProjectFolder { name } => self.remove_project_folder(&name, &mut stream).await,
            VolumeOrder::FindPaths { paths } => self.find_paths(paths, &mut stream).await,
            VolumeOrder::Backup(order) => self.serve_backup(order, &mut stream).await,
            VolumeOrder::Proceed | VolumeOrder::Chunk(_) => return,
        };
        let last = match result {
            Ok(()) => VolumeReport::Done,
            Err(error) => VolumeReport::Failed { reason: Report(&error).to_string() },
        };
        let _ = report(&mut stream.send, &last).await; // the manager may have stopped in the meantime
    }

    /// Passes a transfer to the order that expects it from this node with this ticket. Closes all other transfers.
    pub async fn serve_transfer(&self, from: NodeId, mut stream: TransportStream) {
        if !self.expected.lock().expect("no holder panics").keys().any(|(node, _)| *node == from) {
            return;
        }
        let reading = expect_message::<VolumeTransferStart>(&mut stream.recv, VOLUME_MESSAGE_BYTES_MAX);
        let Ok(Ok(start)) = timeout(MESSAGE_WAIT, reading).await else { return };
        if let Some(order) = self.expected.lock().expect("no holder panics").remove(&(from, start.ticket)) {
            let _ = order.send((start, stream)); // the order may have ended in the meantime
        }
    }

    /// Returns an error if a running container uses the volume.
    pub(super) async fn check_unused(&self, name: &str) -> OrderResult {
        match self.engine.containers(name).await?.into_iter().find(|container| container.is_running) {
            Some(container) => {
                Err(refused(format!("the container {} is using the volume {name}", container.name)))
            }
            None => Ok(()),
        }
    }

    async fn remove(&self, name: &str, order: &mut TransportStream) -> OrderResult {
        let lock = self.locks.get(name.into());
        let _guard = lock.try_lock().map_err(|_| refused(format!("the volume {name} is being replaced")))?;
        let exists = self.engine.find(name).await?.is_some();
        let containers = if exists { self.engine.containers(name).await? } else { Vec::new() };
        if let Some(container) =
            containers.iter().find(|container| container.is_running || !container.is_task)
        {
            return Err(refused(format!("the container {} is using the volume {name}", container.name)));
        }
        // An order that was delayed must not delete data after the user has received an error.
        report(&mut order.send, &VolumeReport::Ready).await?;
        timeout(MESSAGE_WAIT, proceed(&mut order.recv)).await??;
        for container in containers {
            self.engine.remove_container(&container.id).await?;
        }
        if exists {
            self.engine.remove(name).await?;
            info!(volume = name, "volume removed");
        }
        Ok(())
    }

    async fn remove_project_folder(&self, name: &str, order: &mut TransportStream) -> OrderResult {
        let folder =
            ProjectFolderName::parse(name).ok_or_else(|| refused("invalid name of a project folder"))?;
        report(&mut order.send, &VolumeReport::Ready).await?;
        timeout(MESSAGE_WAIT, proceed(&mut order.recv)).await??;
        let projects = self.engine.projects.clone();
        blocking(move || projects.delete(&folder)).await?;
        info!(folder = name, "project folder removed");
        Ok(())
    }

    async fn find_paths(&self, paths: Vec<String>, order: &mut TransportStream) -> OrderResult {
        // The permit limits the number of threads that a network file system can block.
        let _turn = timeout(MESSAGE_WAIT, self.measurements.acquire()).await?;
        // A daemon that does not run as root cannot enter all folders, but the engine can.
        let is_empty = |mut entries: std::fs::ReadDir| {
            entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
        };
        let content = move |path: &String| match std::fs::metadata(path) {
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => PathContent::Missing,
            _ if std::fs::read_dir(path).is_ok_and(is_empty) => PathContent::EmptyFolder,
            _ => PathContent::Other,
        };
        let found = blocking(move || Ok(paths.iter().map(content).collect())).await?;
        report(&mut order.send, &VolumeReport::Paths(found)).await
    }

    async fn measure(&self, names: &[String], order: &mut TransportStream) -> OrderResult {
        let _turn = timeout(MESSAGE_WAIT, self.measurements.acquire()).await?;
        for name in names {
            let size = match self.engine.find(name).await?.filter(|volume| volume.is_plain) {
                Some(volume) => blocking(move || survey(&volume.folder)).await.ok(),
                None => None,
            };
            report(&mut order.send, &VolumeReport::Size(size.map(|found| found.disk_bytes))).await?;
        }
        Ok(())
    }

    async fn verify(&self, name: &str, history: u64) -> OrderResult {
        let volume = self.engine.find(name).await?;
        let folder = folder_of(&volume.ok_or_else(|| refused(format!("the volume {name} was deleted")))?)?;
        if blocking(move || folder.is_sealed(history)).await? {
            Ok(())
        } else {
            Err(refused(format!("the volume {name} has changed since it was copied")))
        }
    }

    /// Continues the containers that a transfer has paused, completes replacements, and removes incomplete copies.
    async fn clean_up(&self) -> OrderResult {
        for container in self.engine.paused_containers().await? {
            if container.folders.into_iter().any(|data| VolumeFolder { data }.pause_marker().exists()) {
                self.engine.set_paused(&container.id, false).await?;
            }
        }
        for volume in self.engine.list_all().await?.into_iter().filter(|volume| volume.is_plain) {
            let folder = VolumeFolder { data: volume.folder };
            // Remove a leftover pause marker, which remains if the paused container has been stopped in the meantime.
            if folder.pause_marker().exists() {
                remove(&folder.pause_marker())?;
            }
            if folder.is_being_replaced() {
                let _guard = self.locks.get(volume.name).lock_owned().await;
                blocking(move || folder.complete_replacement()).await?;
            }
        }
        for volume in self.engine.list().await?.into_iter().filter(|volume| volume.is_plain) {
            let lock = self.locks.get(volume.name);
            let folder = VolumeFolder { data: volume.folder };
            if let (true, Ok(_guard)) = (folder.incoming().exists(), lock.try_lock()) {
                blocking(move || folder.remove_incoming()).await?;
            }
        }
        Ok(())
    }
}

/// Returns the folder of a volume, if the daemon can copy its files.
pub(super) fn folder_of(volume: &EngineVolume) -> OrderResult<VolumeFolder> {
    let name = &volume.name;
    let data = volume.folder.clone();
    if !volume.is_plain {
        return Err(refused(format!(
            "the volume {name} has a driver or options, so its data is stored elsewhere"
        )));
    }
    match std::fs::read_dir(&data) {
        Ok(_) => Ok(VolumeFolder { data }),
        Err(error) => Err(refused(format!("the daemon cannot read {}: {error}", data.display()))),
    }
}

pub(super) fn refused(reason: impl Into<String>) -> VolumeOrderError {
    VolumeOrderError::Refused(reason.into())
}

pub(super) async fn report(order: &mut (impl AsyncWrite + Unpin), report: &VolumeReport) -> OrderResult {
    Ok(timeout(VOLUME_STALL_MAX, write_message(order, report)).await??)
}

/// Waits for `Proceed`. Fails if the manager ends the order.
pub(super) async fn proceed(order: &mut (impl AsyncRead + Unpin)) -> OrderResult {
    match read_order(order).await? {
        VolumeOrder::Proceed => Ok(()),
        _ => Err(refused("unexpected order")),
    }
}

/// Waits until the manager ends an order for which no further message is due.
pub(super) async fn cancelled(order: &mut (impl AsyncRead + Unpin)) -> VolumeOrderError {
    let _ = read_order(order).await;
    refused("the order was cancelled")
}

pub(super) async fn read_order(order: &mut (impl AsyncRead + Unpin)) -> Result<VolumeOrder, MessageError> {
    expect_message(order, VOLUME_MESSAGE_BYTES_MAX).await
}
