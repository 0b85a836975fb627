//! Creates a consistent copy of volumes in their incoming folders, with the same passes as a transfer to another node.
//!
//! Containers are therefore only paused or stopped for the last changes, and the copy can then be read for as long as needed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use model::wire::volumes::{VOLUME_MESSAGE_BYTES_MAX, VolumeTransfer};
use system::frame::expect_message;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::runtime::Handle;
use transport::TransportStream;

use super::backup::supervise;
use super::exchange::{OrderResult, VolumeExchange};
use super::send::{OutgoingTransfer, SendProgress, await_proceed};
use crate::folder::helper::HelperPacker;
use crate::folder::pack::PackPass;
use crate::folder::unpack::{FolderUnpacker, UnpackState, check_space};
use crate::folder::volume_folder::VolumeFolder;

/// What keeps the containers from writing during the last pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StageMode {
    Pause,
    /// The node reports `Ready`, and the leader sends `Proceed` when the tasks have stopped.
    Stop,
}

impl VolumeExchange {
    /// The caller must hold the locks of the volumes, and remove the incoming folders, also after an error.
    pub(super) async fn stage(
        &self,
        names: &[String],
        folders: &[VolumeFolder],
        mode: StageMode,
        order: &mut TransportStream,
    ) -> OrderResult {
        let (near, far) = tokio::io::duplex(VOLUME_MESSAGE_BYTES_MAX);
        let (recv, send) = tokio::io::split(near);
        let outgoing = OutgoingTransfer {
            stream: TransportStream { send: Box::new(send), recv: Box::new(recv) },
            packers: folders.iter().map(|folder| HelperPacker::for_backup(&folder.data)).collect(),
            progress: Arc::new(SendProgress::default()),
        };
        let all = folders.to_vec();
        let unpacking = tokio::task::spawn_blocking(move || unpack(&all, far));
        let packed = self.send_passes(names, folders, mode, outgoing, order).await;
        // Report an error from writing the local copy first, because such an error also makes `send_passes` fail.
        unpacking.await.map_err(io::Error::from)??;
        packed
    }

    async fn send_passes(
        &self,
        names: &[String],
        folders: &[VolumeFolder],
        mode: StageMode,
        mut outgoing: OutgoingTransfer,
        order: &mut TransportStream,
    ) -> OrderResult {
        let progress = outgoing.progress.clone();
        let live = async {
            for folder in folders {
                let bytes = progress.survey(folder.data.clone()).await?.disk_bytes;
                // Check the free space for the sum of the volumes, because their temporary copies all
                // exist at the same time.
                let earlier_bytes = progress.total_bytes.fetch_add(bytes, Relaxed);
                check_space(&folder.data, earlier_bytes.saturating_add(bytes))?;
            }
            outgoing.live_passes().await
        };
        supervise(live, &progress, order).await?;
        if mode == StageMode::Stop {
            await_proceed(order).await?;
        }
        let last = async {
            match mode {
                StageMode::Stop => {
                    self.check_all_unused(names).await?;
                    outgoing.pass(PackPass::Last).await?;
                    self.check_all_unused(names).await?;
                }
                StageMode::Pause => {
                    let volumes = names.iter().map(|name| (name.clone(), 0)).collect();
                    let transfer = VolumeTransfer { peer: self.engine.node(), volumes, ..Default::default() };
                    self.send_paused(&transfer, &mut outgoing, folders.to_vec()).await?;
                }
            }
            outgoing.confirmed().await
        };
        supervise(last, &progress, order).await
    }
}

/// Unpacks and confirms passes until the stream ends. The other side reports why it has ended.
fn unpack(folders: &[VolumeFolder], mut stream: DuplexStream) -> io::Result<()> {
    let runtime = Handle::current();
    let mut unpackers = Vec::new();
    for folder in folders {
        folder.remove_incoming()?;
        unpackers.push(FolderUnpacker::create(&folder.incoming())?);
    }
    loop {
        for unpacker in &mut unpackers {
            let mut state = UnpackState::InPass;
            while state == UnpackState::InPass {
                let Ok(record) = runtime.block_on(expect_message(&mut stream, VOLUME_MESSAGE_BYTES_MAX))
                else {
                    return Ok(());
                };
                state = unpacker.apply(record)?;
            }
        }
        let _ = runtime.block_on(stream.write_u8(0)); // the next read notices the end of the stream
    }
}
