//! The source of a transfer: copies volumes while they are in use, and then the last changes while nothing writes to them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use model::error_chain::Report;
use model::limits::ENGINE_RETRY_MAX;
use model::object::LocalData;
use model::time::Clock;
use model::wire::codec;
use model::wire::volumes::{
    BaseRecord, VOLUME_MESSAGE_BYTES_MAX, VOLUME_STALL_MAX, VolumeRecord, VolumeReport, VolumeTransfer,
    VolumeTransferStart,
};
use system::clock::SystemClock;
use system::frame::{MessageError, expect_message, write_frame, write_message};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::warn;
use transport::TransportStream;

use super::exchange::{
    MESSAGE_WAIT, OrderResult, VolumeExchange, cancelled, folder_of, proceed, refused, report,
};
use crate::folder::handle::{invalid, remove};
use crate::folder::helper::{HelperPacker, survey_with_steps};
use crate::folder::pack::{PackPass, RecordSink};
use crate::folder::survey::FolderSurvey;
use crate::folder::volume_folder::VolumeFolder;
use crate::folder::{base, blocking};
use crate::runtime::docker::NamedVolumes;
use crate::runtime::docker::inspected_data::InspectedData;

/// While volumes are in use, a transfer repeatedly copies the files that have changed, at most this many times. It stops
/// earlier if a pass no longer halves the amount of changes.
const LIVE_PASSES_MAX: usize = 5;
/// Maximum time for which containers are paused. After that, they continue and the transfer fails.
const PAUSE_TIME_MAX: Duration = Duration::from_secs(10);
/// Number of attempts to let a paused container continue.
const CONTINUE_ATTEMPTS_MAX: usize = 3;
/// How long the source waits for `Proceed`. The leader gives up earlier if the tasks do not stop.
const PROCEED_WAIT: Duration = Duration::from_secs(3_600);
/// Maximum size of a message in which the target describes a file or block that it has. A larger one fails the transfer.
const BASE_RECORD_BYTES_MAX: usize = 1 << 10;
/// Maximum number of these messages that the daemon passes to the helper process in one request.
const BASE_RECORDS_AT_ONCE_MAX: usize = 1_000;
/// Maximum number of records that wait for the network. The packer waits if the queue is full.
const RECORDS_WAITING_MAX: usize = 32;
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);

pub(super) struct OutgoingTransfer {
    pub stream: TransportStream,
    pub packers: Vec<HelperPacker>,
    pub progress: Arc<SendProgress>,
}

#[derive(Default)]
pub(super) struct SendProgress {
    pub sent_bytes: AtomicU64,
    pub total_bytes: AtomicU64,
    pub steps: AtomicU64,
}

struct ChannelSink {
    records: mpsc::Sender<Vec<u8>>,
    progress: Arc<SendProgress>,
}

impl VolumeExchange {
    pub(super) async fn send(
        &self,
        transfer: &VolumeTransfer,
        is_move: bool,
        order: &mut TransportStream,
    ) -> OrderResult {
        let progress = Arc::new(SendProgress::default());
        let (mut outgoing, folders) = tokio::select! {
            copied = self.send_live(transfer, is_move, progress.clone()) => copied?,
            error = cancelled(&mut order.recv) => return Err(error),
            failed = progress.report(&mut order.send) => return failed,
        };
        await_proceed(order).await?;
        let last = async {
            if let Some(change) = transfer.stamp_change {
                for folder in &folders {
                    let folder = folder.clone();
                    blocking(move || folder.change_stamp(change)).await?;
                }
            }
            if is_move {
                self.send_stopped(transfer, &mut outgoing, folders).await?
            } else {
                self.send_paused(transfer, &mut outgoing, folders).await?
            }
            outgoing.confirmed().await
        };
        tokio::select! {
            sent = last => sent?,
            error = cancelled(&mut order.recv) => return Err(error),
            failed = progress.report(&mut order.send) => return failed,
        }
        report(&mut order.send, &progress.current()).await
    }

    async fn send_live(
        &self,
        transfer: &VolumeTransfer,
        is_move: bool,
        progress: Arc<SendProgress>,
    ) -> OrderResult<(OutgoingTransfer, Vec<VolumeFolder>)> {
        let mut start = VolumeTransferStart {
            ticket: transfer.ticket,
            total_bytes: 0,
            labels: Vec::new(),
            stamps: Vec::new(),
            base_records_max: 0,
        };
        let mut folders = Vec::new();
        for ((name, _), expected) in transfer.volumes.iter().zip(&transfer.expected) {
            let data = LocalData::Volume(name.clone());
            let inspected = InspectedData::of(&self.engine, &data).await?;
            expected.check(inspected.found).map_err(|fault| refused(format!("the {data} {fault}")))?;
            start.stamps.push(inspected.take_into_use(expected, None).await?);
            let volume = self.engine.find(name).await?;
            let volume = volume.ok_or_else(|| refused(format!("the volume {name} does not exist")))?;
            folders.push(folder_of(&volume)?);
            if is_move {
                self.check_anonymous(name).await?;
            }
            start.labels.push(volume.labels.clone());
            let found = progress.survey(volume.folder).await?;
            start.total_bytes += found.disk_bytes;
            start.base_records_max = start.base_records_max.max(base::records_max(&found));
        }
        progress.total_bytes.store(start.total_bytes, Relaxed);
        let mut stream = timeout(MESSAGE_WAIT, self.open_transfer(transfer)).await??;
        timeout(MESSAGE_WAIT, write_message(&mut stream.send, &start)).await??;
        let mut packers = Vec::new();
        for folder in &folders {
            let packer = HelperPacker::new(&folder.data);
            packers.push(read_base(&mut stream, packer, start.base_records_max, &progress).await?);
        }
        let mut outgoing = OutgoingTransfer { stream, packers, progress };
        outgoing.live_passes().await?;
        Ok((outgoing, folders))
    }

    async fn open_transfer(&self, transfer: &VolumeTransfer) -> OrderResult<TransportStream> {
        let open = self.open.get().ok_or_else(|| refused("the node is still starting"))?;
        let opened = open(transfer.peer).await;
        opened.map_err(|error| refused(format!("cannot reach the target: {}", Report(&error))))
    }

    /// Sends the last pass of a move, and seals the volumes, so that they can move back later.
    async fn send_stopped(
        &self,
        transfer: &VolumeTransfer,
        outgoing: &mut OutgoingTransfer,
        folders: Vec<VolumeFolder>,
    ) -> OrderResult {
        for (name, _) in &transfer.volumes {
            self.check_unused(name).await?;
            self.check_anonymous(name).await?;
        }
        // Seal the volumes before sending the last changes, so that a seal never covers a change that
        // the target node lacks.
        for (folder, (name, history)) in folders.into_iter().zip(transfer.volumes.clone()) {
            // A volume must be able to leave a full disk.
            if let Err(error) = blocking(move || folder.seal(history)).await {
                warn!(volume = name, %error, "volume not sealed");
            }
        }
        outgoing.pass(PackPass::Last).await?;
        for (name, _) in &transfer.volumes {
            self.check_unused(name).await?;
        }
        Ok(())
    }

    /// Sends the last pass while all containers of the volumes are paused. The copy then has the same state as after a
    /// power failure.
    pub(super) async fn send_paused(
        &self,
        transfer: &VolumeTransfer,
        outgoing: &mut OutgoingTransfer,
        folders: Vec<VolumeFolder>,
    ) -> OrderResult {
        let writers = self.writers(transfer).await?;
        let (paused, is_paused) = oneshot::channel();
        let (_resume, resumed) = oneshot::channel::<()>();
        // The containers must also continue if this future is dropped.
        self.tasks.spawn(pause(self.engine.clone(), writers, folders, paused, resumed));
        is_paused.await.map_err(|_| refused("the node is stopping"))??;
        let Ok(sent) = timeout(PAUSE_TIME_MAX, outgoing.pass(PackPass::Last)).await else {
            return Err(refused(format!("the last changes could not be copied within {PAUSE_TIME_MAX:?}")));
        };
        sent?;
        if self.writers(transfer).await?.is_empty() {
            Ok(())
        } else {
            Err(refused("a container has started during the last pass"))
        }
    }

    /// Returns the IDs of the containers that can write to the volumes now.
    async fn writers(&self, transfer: &VolumeTransfer) -> OrderResult<BTreeSet<String>> {
        let mut writers = BTreeSet::new();
        for (name, _) in &transfer.volumes {
            let containers = self.engine.containers(name).await?.into_iter();
            writers.extend(
                containers.filter(|found| found.is_running && !found.is_paused).map(|found| found.id),
            );
        }
        Ok(writers)
    }

    /// Returns an error if a task of the volume has data in an anonymous volume, which would stay on this node. Images
    /// can declare such volumes, so managers do not know all of them.
    async fn check_anonymous(&self, name: &str) -> OrderResult {
        let tasks = self.engine.containers(name).await?.into_iter().filter(|container| container.is_task);
        let mut slots = BTreeSet::new();
        for container in tasks {
            let slot = container.name.rsplit_once('.').map_or("", |(slot, _)| slot);
            let is_newest = slots.insert(slot.to_owned());
            for (path, anonymous) in container.anonymous.iter().filter(|_| is_newest) {
                let Some(volume) = self.engine.find(anonymous).await? else { continue };
                if anonymous != name && !(VolumeFolder { data: volume.folder }).is_empty()? {
                    return Err(refused(format!(
                        "{slot} has data in an anonymous volume at {path}, which would be left behind. Mount a named \
                         volume there, and copy the data into it"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// Reports `Ready`, and waits for `Proceed`.
pub(super) async fn await_proceed(order: &mut TransportStream) -> OrderResult {
    report(&mut order.send, &VolumeReport::Ready).await?;
    timeout(PROCEED_WAIT, proceed(&mut order.recv)).await?
}

/// Passes the description of the target's files to the packer.
async fn read_base(
    stream: &mut TransportStream,
    mut packer: HelperPacker,
    records_max: u64,
    progress: &SendProgress,
) -> OrderResult<HelperPacker> {
    let mut is_complete = false;
    while !is_complete {
        let mut records = Vec::new();
        while !is_complete && records.len() < BASE_RECORDS_AT_ONCE_MAX {
            let record = expect_message(&mut stream.recv, BASE_RECORD_BYTES_MAX);
            let record = timeout(VOLUME_STALL_MAX, record).await??;
            progress.steps.fetch_add(1, Relaxed);
            is_complete = record == BaseRecord::End;
            records.push(record);
        }
        packer = blocking(move || packer.add_base(records_max, records).map(|()| packer)).await?;
    }
    Ok(packer)
}

/// Pauses the containers until `resumed` is closed. The markers let the next daemon continue the containers after a crash.
async fn pause(
    engine: NamedVolumes,
    containers: BTreeSet<String>,
    folders: Vec<VolumeFolder>,
    paused: oneshot::Sender<OrderResult>,
    resumed: oneshot::Receiver<()>,
) {
    let mut tried = Vec::new();
    let pausing = async {
        folders.iter().try_for_each(|folder| File::create(folder.pause_marker()).map(drop))?;
        for container in &containers {
            tried.push(container);
            engine.set_paused(container, true).await?;
        }
        Ok(())
    };
    let _ = paused.send(pausing.await);
    let _ = resumed.await;
    for attempt in 0..CONTINUE_ATTEMPTS_MAX {
        if attempt > 0 {
            tokio::time::sleep(ENGINE_RETRY_MAX).await;
        }
        for container in &tried {
            let _ = engine.set_paused(container, false).await; // fails if the container is not paused
        }
        let left = engine.paused_containers().await;
        if left.is_ok_and(|left| !left.iter().any(|container| containers.contains(&container.id))) {
            return folders.iter().for_each(|folder| drop(remove(&folder.pause_marker())));
        }
    }
    tracing::error!(?containers, "containers are still paused after a copy of their volumes");
}

impl OutgoingTransfer {
    /// Sends passes while the volumes are in use, until few changes are left.
    pub async fn live_passes(&mut self) -> OrderResult {
        let mut previous = u64::MAX;
        for _ in 0..LIVE_PASSES_MAX {
            let sent = self.pass(PackPass::Live { now: SystemClock.now() }).await?;
            self.confirmed().await?;
            if sent == 0 || sent > previous / 2 {
                break;
            }
            previous = sent;
        }
        Ok(())
    }

    /// Sends one pass over all volumes, and returns the number of bytes of file content in it.
    pub async fn pass(&mut self, pass: PackPass) -> OrderResult<u64> {
        let before = self.progress.sent_bytes.load(Relaxed);
        let (records, mut queue) = mpsc::channel(RECORDS_WAITING_MAX);
        let mut sink = ChannelSink { records, progress: self.progress.clone() };
        let mut packers = std::mem::take(&mut self.packers);
        let packing = tokio::task::spawn_blocking(move || {
            packers.iter_mut().try_for_each(|packer| packer.pass(pass, &mut sink)).map(|()| packers)
        });
        while let Some(record) = queue.recv().await {
            timeout(VOLUME_STALL_MAX, write_frame(&mut self.stream.send, &record)).await??;
        }
        self.packers = packing.await.map_err(io::Error::from)??;
        Ok(self.progress.sent_bytes.load(Relaxed) - before)
    }

    /// Waits until the target has the pass on its disk.
    pub async fn confirmed(&mut self) -> OrderResult {
        timeout(VOLUME_STALL_MAX, self.stream.recv.read_u8()).await?.map_err(MessageError::Io)?;
        Ok(())
    }
}

impl SendProgress {
    /// Measures a folder, and counts this work as progress.
    pub async fn survey(self: &Arc<Self>, folder: PathBuf) -> OrderResult<FolderSurvey> {
        let progress = self.clone();
        let step = move || {
            progress.steps.fetch_add(1, Relaxed);
        };
        Ok(blocking(move || survey_with_steps(&folder, step)).await?)
    }

    /// Reports the progress regularly. Only returns with an error.
    pub async fn report(&self, order: &mut (impl AsyncWrite + Unpin)) -> OrderResult {
        loop {
            tokio::time::sleep(PROGRESS_PERIOD).await;
            report(order, &self.current()).await?;
        }
    }

    fn current(&self) -> VolumeReport {
        VolumeReport::Progress {
            sent_bytes: self.sent_bytes.load(Relaxed),
            total_bytes: self.total_bytes.load(Relaxed),
            steps: self.steps.load(Relaxed),
        }
    }
}

impl RecordSink for ChannelSink {
    fn record(&mut self, record: VolumeRecord) -> io::Result<()> {
        if let VolumeRecord::Data { bytes, .. } = &record {
            self.progress.sent_bytes.fetch_add(bytes.len() as u64, Relaxed);
        }
        let bytes = codec::encode(&record);
        if bytes.len() > VOLUME_MESSAGE_BYTES_MAX {
            return Err(invalid("the extended attributes of a file are too large"));
        }
        self.records.blocking_send(bytes).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn step(&mut self) -> io::Result<()> {
        self.progress.steps.fetch_add(1, Relaxed);
        if self.records.is_closed() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn scan_of_a_volume_counts_as_progress() {
        let folder = tempfile::tempdir().unwrap();
        for number in 0..100 {
            File::create(folder.path().join(number.to_string())).unwrap();
        }
        let progress = Arc::new(SendProgress::default());
        assert_eq!(progress.survey(folder.path().into()).await.unwrap().entries, 100);
        assert!(progress.steps.load(Relaxed) > 1);
    }
}
