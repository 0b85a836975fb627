//! The target of a transfer: builds the new content next to each volume, and replaces the old content at the end.
//!
//! Until then, the old content stays usable. It is only replaced if nothing is lost (`VolumeFolder::is_replaceable`).

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use model::object::data_stamp::{DataStamp, StampChange};
use model::wire::codec;
use model::wire::volumes::{
    BaseRecord, VOLUME_MESSAGE_BYTES_MAX, VOLUME_STALL_MAX, VolumeReport, VolumeTransfer, VolumeTransferStart,
};
use system::frame::{MessageError, read_frame, write_message};
use tokio::io::AsyncWriteExt;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::time::timeout;
use tracing::{info, warn};
use transport::TransportStream;

use super::exchange::{
    IncomingTransfer, OrderResult, VolumeExchange, cancelled, folder_of, proceed, refused, report,
};
use crate::folder::handle::invalid;
use crate::folder::unpack::{FolderUnpacker, UnpackState};
use crate::folder::volume_folder::VolumeFolder;
use crate::folder::{base, blocking};
use crate::runtime::docker::VOLUME_OWNER_LABEL;

/// Maximum number of records that wait for the disk. The network waits if the queue is full.
const RECORDS_WAITING_MAX: usize = 32;
/// Maximum duration of a transfer. The leader ends it much earlier if it makes no progress.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

#[derive(Clone)]
struct TargetVolume {
    name: String,
    history: u64,
    folder: VolumeFolder,
    /// The stamp of the data on the source.
    incoming: Option<DataStamp>,
    /// `true` if the volume only exists for this transfer, so that it is removed after an error.
    is_new: bool,
}

/// Message from the thread that unpacks a transfer.
enum UnpackEvent {
    Base(BaseRecord),
    PassEnded,
    Ended(io::Result<()>),
}

impl VolumeExchange {
    pub(super) async fn receive(
        &self,
        transfer: &VolumeTransfer,
        order: &mut TransportStream,
    ) -> OrderResult {
        let names: BTreeSet<&String> = transfer.volumes.iter().map(|(name, _)| name).collect();
        names.iter().for_each(|name| drop(self.superseded.send(String::clone(name))));
        let mut superseded = self.superseded.subscribe();
        let guards = self.lock_all(&Vec::from_iter(names.iter().copied().cloned())).await?;
        let mut volumes = Vec::new();
        let mut unpacking = None;
        let building = self.build(transfer, order, &mut volumes, &mut unpacking);
        let built = tokio::select! {
            built = timeout(TRANSFER_TIME_MAX, building) => built.unwrap_or_else(|elapsed| Err(elapsed.into())),
            () = is_named(&mut superseded, &names) => Err(refused("another order has replaced this one")),
        };
        self.expected.lock().expect("no holder panics").remove(&(transfer.peer, transfer.ticket));
        if let Some(unpacking) = unpacking {
            let _ = unpacking.await; // the thread must have ended before its files are removed
        }
        let result = match built {
            Ok(()) => self.replace(&mut volumes, transfer.stamp_change).await,
            failed => failed,
        };
        // Removing a large folder takes time, during which a moved service would still be stopped.
        let engine = self.engine.clone();
        self.tasks.spawn_until_stopped(async move {
            for TargetVolume { name, folder, is_new, .. } in volumes {
                match blocking(move || folder.remove_incoming().and_then(|()| folder.is_empty())).await {
                    Ok(true) if is_new => drop(engine.remove(&name).await), // an empty volume does no harm
                    Ok(_) => {}
                    Err(error) => warn!(volume = name, %error, "unused copy of a volume not removed"),
                }
            }
            drop(guards);
        });
        result
    }

    /// Receives the new content of all volumes, and waits for the order to use it. The caller must clean up `volumes`
    /// and `unpacking`, because this future can be dropped at any time.
    async fn build(
        &self,
        transfer: &VolumeTransfer,
        order: &mut TransportStream,
        volumes: &mut Vec<TargetVolume>,
        unpacking: &mut Option<tokio::task::JoinHandle<()>>,
    ) -> OrderResult {
        let (sender, arrival) = oneshot::channel();
        self.expected.lock().expect("no holder panics").insert((transfer.peer, transfer.ticket), sender);
        report(&mut order.send, &VolumeReport::Ready).await?;
        let receiving = async {
            let arrived = timeout(VOLUME_STALL_MAX, arrival).await?;
            let (start, stream): IncomingTransfer = arrived.map_err(|_| refused("the ticket is in use"))?;
            for (index, (name, history)) in transfer.volumes.iter().enumerate() {
                let found = self.engine.find(name).await?;
                let is_new = found.is_none();
                let labels = start.labels.get(index).cloned().unwrap_or_default();
                let owner = labels.get(VOLUME_OWNER_LABEL).cloned();
                let volume = match found {
                    Some(volume) => volume,
                    None => self.engine.create(name, labels).await?,
                };
                volumes.push(TargetVolume {
                    name: name.clone(),
                    history: *history,
                    folder: folder_of(&volume)?,
                    incoming: start.stamps.get(index).copied().flatten(),
                    is_new,
                });
                // The source and target volumes must have the same owner, so that operators cannot read or fill an
                // admin's volume.
                if volume.labels.get(VOLUME_OWNER_LABEL) != owner.as_ref() {
                    return Err(refused(format!(
                        "the volume {name} on the target has another owner than the source. Remove the volume on the \
                         target, or use another name"
                    )));
                }
            }
            for volume in &*volumes {
                self.check_replaceable(volume).await?;
            }
            unpack_stream(stream, volumes, start, unpacking).await
        };
        // The stream stays open, so that the source receives the confirmation of the last pass.
        let _stream = tokio::select! {
            received = receiving => received?,
            error = cancelled(&mut order.recv) => return Err(error),
        };
        report(&mut order.send, &VolumeReport::Ready).await?;
        timeout(VOLUME_STALL_MAX, proceed(&mut order.recv)).await?
    }

    async fn replace(&self, volumes: &mut [TargetVolume], change: Option<StampChange>) -> OrderResult {
        for volume in &*volumes {
            self.check_replaceable(volume).await?;
            if let Some((change, incoming)) = change.zip(volume.incoming) {
                let folder = volume.folder.clone();
                blocking(move || folder.stamp_incoming(change.of(incoming))).await?;
            }
        }
        let folders: Vec<VolumeFolder> = volumes.iter().map(|volume| volume.folder.clone()).collect();
        blocking(move || VolumeFolder::replace_all(&folders)).await?;
        for volume in volumes {
            volume.is_new = false;
            info!(volume = volume.name, "volume received");
        }
        Ok(())
    }

    async fn check_replaceable(&self, volume: &TargetVolume) -> OrderResult {
        let name = &volume.name;
        let checked = volume.clone();
        if !blocking(move || checked.folder.is_replaceable(checked.history, checked.incoming)).await? {
            return Err(refused(format!(
                "the node already has a volume {name} with other or newer data, which is never overwritten. If this data is not \
                 needed, delete it with `swarm volume rm {name} --node {}`",
                self.engine.node()
            )));
        }
        self.check_unused(name).await
    }
}

async fn is_named(superseded: &mut broadcast::Receiver<String>, names: &BTreeSet<&String>) {
    while !superseded.recv().await.is_ok_and(|name| names.contains(&name)) {}
}

/// Passes the records of a stream to a thread that unpacks them. Sends the base, and confirms each pass.
async fn unpack_stream(
    mut stream: TransportStream,
    volumes: &[TargetVolume],
    start: VolumeTransferStart,
    unpacking: &mut Option<tokio::task::JoinHandle<()>>,
) -> OrderResult<TransportStream> {
    let folders: Vec<_> = volumes.iter().map(|volume| (volume.folder.clone(), volume.history)).collect();
    let (records, queue) = mpsc::channel(RECORDS_WAITING_MAX);
    let (sender, mut events) = mpsc::channel(RECORDS_WAITING_MAX);
    *unpacking = Some(tokio::task::spawn_blocking(move || {
        let send = |event| sender.blocking_send(event).map_err(|_| io::ErrorKind::BrokenPipe.into());
        let _ = send(UnpackEvent::Ended(unpack(&folders, &start, queue, send))); // the order may have ended
    }));
    let reading = async {
        while let Some(record) = read_frame(&mut stream.recv, VOLUME_MESSAGE_BYTES_MAX).await? {
            if records.send(record).await.is_err() {
                return std::future::pending().await; // `confirming` returns the result of the thread
            }
        }
        Err(MessageError::Ended)
    };
    let confirming = async {
        loop {
            match events.recv().await.ok_or_else(|| refused("unpacking has failed"))? {
                UnpackEvent::Base(record) => write_message(&mut stream.send, &record).await?,
                UnpackEvent::PassEnded => stream.send.write_u8(0).await?,
                UnpackEvent::Ended(result) => {
                    result?;
                    return OrderResult::Ok(stream.send.write_u8(0).await?);
                }
            }
        }
    };
    tokio::select! {
        confirmed = confirming => confirmed?,
        failed = reading => failed?,
    }
    Ok(stream)
}

/// Builds the base, unpacks all passes, and seals the result. Sends `PassEnded` after each pass except for the last one.
fn unpack(
    folders: &[(VolumeFolder, u64)],
    start: &VolumeTransferStart,
    mut records: mpsc::Receiver<Vec<u8>>,
    send: impl Fn(UnpackEvent) -> io::Result<()>,
) -> io::Result<()> {
    let mut unpackers = Vec::new();
    for (folder, history) in folders {
        folder.remove_incoming()?;
        let mut unpacker = FolderUnpacker::create(&folder.incoming())?;
        unpacker.check_space(start.total_bytes)?;
        let mut send_base = |record| send(UnpackEvent::Base(record));
        // Send file names and digests to the source node only if the existing volume is an earlier state
        // of the source's data.
        if folder.is_sealed(*history)? {
            base::copy(&folder.data, &mut unpacker, start.base_records_max, &mut send_base)?;
        }
        send_base(BaseRecord::End)?;
        unpackers.push(unpacker);
    }
    loop {
        let mut complete = 0;
        for (unpacker, (folder, history)) in unpackers.iter_mut().zip(folders) {
            let mut state = UnpackState::InPass;
            while state == UnpackState::InPass {
                let record = records.blocking_recv().ok_or(io::ErrorKind::UnexpectedEof)?;
                state =
                    unpacker.apply(codec::decode(&record).map_err(|error| invalid(&error.to_string()))?)?;
            }
            if let UnpackState::Complete(found) = state {
                folder.seal_incoming(*history, found.fingerprint)?;
                complete += 1;
            }
        }
        if complete == folders.len() {
            return Ok(());
        }
        send(UnpackEvent::PassEnded)?;
    }
}
