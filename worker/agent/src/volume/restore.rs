//! Restores a backup. Nothing changes until the whole backup was received, decrypted and checked.
//!
//! The previous content is never deleted: it moves into a new volume. Not here: turning a dump into files (`import`).

use std::fs::{self, File};
use std::io::{self, BufRead, Seek, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use model::object::sensitive::SensitiveBytes;
use model::object::volume_job::RestoreJob;
use model::time::Clock;
use model::wire::backups::{RestoredVolume, TaskCommand};
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport};
use system::backup::volume_file;
use system::clock::SystemClock;
use tokio::time::timeout;
use tracing::{info, warn};
use transport::TransportStream;

use super::backup::{ThreadProgress, supervise_thread, temporary_file};
use super::exchange::{OrderResult, VolumeExchange, folder_of, read_order, refused, report};
use super::send::await_proceed;
use crate::folder::archive::BoundedFile;
use crate::folder::blocking;
use crate::folder::extract::extract;
use crate::folder::handle::unless_missing;
use crate::folder::unpack::check_space;
use crate::folder::volume_folder::VolumeFolder;

/// A backup in a temporary file.
pub(super) struct ReceivedBackup {
    file: File,
    key: SensitiveBytes,
    job: RestoreJob,
}

impl VolumeExchange {
    pub(super) async fn restore(
        &self,
        job: RestoreJob,
        volumes: &[RestoredVolume],
        command: Option<TaskCommand>,
        order: &mut TransportStream,
    ) -> OrderResult {
        let key = self.restore_key.decrypt(&job.sealed_key).map(SensitiveBytes::new);
        let key =
            key.map_err(|_| refused("the daemon has restarted and lost the key. Start the restore again"))?;
        self.replace_content(volumes, order, async |folders, order| {
            let file = receive_file(temporary_file(folders)?, job.size_bytes, order).await?;
            let backup = Arc::new(ReceivedBackup { file, key, job });
            let Some(command) = command else { return check(backup, folders.to_vec(), order).await };
            check(backup.clone(), Vec::new(), order).await?;
            await_proceed(order).await?;
            self.import(backup, &command, volumes, folders, order).await
        })
        .await
    }

    pub(super) async fn empty(&self, volumes: &[RestoredVolume], order: &mut TransportStream) -> OrderResult {
        self.replace_content(volumes, order, async |folders, _| {
            let folders = folders.to_vec();
            Ok(blocking(move || folders.iter().try_for_each(VolumeFolder::create_empty_incoming)).await?)
        })
        .await
    }

    /// Calls `prepare` to fill the incoming folders. They replace the content of the volumes after the leader has sent `Proceed`.
    async fn replace_content(
        &self,
        volumes: &[RestoredVolume],
        order: &mut TransportStream,
        prepare: impl AsyncFnOnce(&[VolumeFolder], &mut TransportStream) -> OrderResult,
    ) -> OrderResult {
        let names: Vec<String> = volumes.iter().map(|volume| volume.name.clone()).collect();
        let guards = self.lock_all(&names).await?;
        let mut folders = Vec::new();
        for RestoredVolume { name, kept_as, owner, .. } in volumes {
            let volume = match self.engine.find(name).await? {
                Some(volume) => volume,
                None => self.engine.create_for(name, owner.as_deref()).await?,
            };
            let folder = folder_of(&volume)?;
            if kept_as.is_none() && !folder.is_empty()? {
                return Err(refused(format!(
                    "the volume {name} on this node has data that no service uses. Select another node with --node, or \
                     delete the data on its machine with `docker volume rm {name}`"
                )));
            }
            folders.push(folder);
        }
        let restoring = async {
            prepare(&folders, order).await?;
            await_proceed(order).await?;
            self.exchange_content(&names, volumes, &folders).await
        };
        let result = restoring.await;
        // Removing a large folder takes time, during which the service would still be stopped.
        self.tasks.spawn_until_stopped(async move {
            if let Err(error) =
                blocking(move || folders.iter().try_for_each(VolumeFolder::remove_incoming)).await
            {
                warn!(volumes = ?names, %error, "unused content of volumes not removed");
            }
            drop(guards);
        });
        result
    }

    async fn exchange_content(
        &self,
        names: &[String],
        volumes: &[RestoredVolume],
        folders: &[VolumeFolder],
    ) -> OrderResult {
        for (folder, stamp) in folders.iter().cloned().zip(volumes.iter().map(|volume| volume.stamp)) {
            blocking(move || folder.stamp_incoming(stamp)).await?;
        }
        let kept = self.create_kept(volumes).await?;
        self.check_all_unused(names).await?;
        let all = folders.to_vec();
        blocking(move || VolumeFolder::replace_and_keep_all(&all, &kept)).await?;
        // If the leader was replaced just now, a task can have started with the old content.
        if let Err(error) = self.check_all_unused(names).await {
            let name = format!("swarm-replaced-{}", SystemClock.now().to_compact());
            for folder in folders {
                unless_missing(fs::rename(folder.incoming(), folder.data.with_file_name(&name)))?;
            }
            return Err(refused(format!("{error}. Restart its tasks, which still use the previous content")));
        }
        info!(volumes = ?names, "volumes restored");
        Ok(())
    }

    /// Creates the empty volumes for the previous content.
    async fn create_kept(&self, volumes: &[RestoredVolume]) -> OrderResult<Vec<Option<VolumeFolder>>> {
        let mut folders = Vec::new();
        for volume in volumes {
            folders.push(match &volume.kept_as {
                Some(name) if self.engine.find(name).await?.is_some() => {
                    return Err(refused(format!(
                        "the volume {name} already exists. Start the restore again"
                    )));
                }
                Some(name) => Some(folder_of(&self.engine.create(name, Default::default()).await?)?),
                None => None,
            });
        }
        Ok(folders)
    }
}

impl ReceivedBackup {
    pub fn open(&self) -> io::Result<impl BufRead> {
        (&self.file).rewind()?;
        volume_file::open(&self.file, &self.key, &self.job.backup)
    }

    /// Reads the whole backup. Unpacks it next to the volumes, unless there are none.
    fn unpack(&self, folders: &[VolumeFolder], step: impl Fn() -> io::Result<()>) -> io::Result<()> {
        let mut content = self.open()?;
        if folders.is_empty() {
            while let length @ 1.. = content.fill_buf()?.len() {
                content.consume(length);
                step()?;
            }
            return Ok(());
        }
        folders.iter().try_for_each(VolumeFolder::remove_incoming)?;
        let incoming: Vec<_> = folders.iter().map(VolumeFolder::incoming).collect();
        extract(content, &incoming, self.job.allows_privileged_files, &step)
    }
}

/// Reads the whole backup, and unpacks it next to the volumes.
async fn check(
    backup: Arc<ReceivedBackup>,
    folders: Vec<VolumeFolder>,
    order: &mut TransportStream,
) -> OrderResult {
    let unpacking = move |progress: &ThreadProgress<()>| {
        progress.shared.total_bytes.store(backup.job.size_bytes, Relaxed);
        backup.unpack(&folders, || {
            progress.shared.sent_bytes.store((&backup.file).stream_position()?, Relaxed);
            progress.step()
        })
    };
    supervise_thread(unpacking, order).await
}

/// Reports `Ready` if there is enough space, and writes the chunks that follow to a file.
pub(super) async fn receive_file(
    mut file: BoundedFile,
    size: u64,
    order: &mut TransportStream,
) -> OrderResult<File> {
    check_space(&file.folder, size)?;
    report(&mut order.send, &VolumeReport::Ready).await?;
    let mut left = size;
    while left > 0 {
        match timeout(VOLUME_STALL_MAX, read_order(&mut order.recv)).await?? {
            VolumeOrder::Chunk(bytes) if (1..=left).contains(&(bytes.len() as u64)) => {
                left -= bytes.len() as u64;
                file = blocking(move || file.write_all(&bytes).map(|()| file)).await?;
            }
            _ => return Err(refused("unexpected order")),
        }
    }
    Ok(file.file)
}
