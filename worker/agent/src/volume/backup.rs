//! Writes a backup to a temporary file next to its volumes, and then sends the file to the leader.
//!
//! The service therefore never waits for the target. The file is encrypted, and has no name.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use model::object::backup_name::BackupName;
use model::policy::backup::BackupMode;
use model::wire::backups::{BACKUP_CHUNK_BYTES, BackupOrder, TaskCommand};
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeReport};
use system::backup::age_key::PublicBackupKey;
use system::backup::volume_file;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::timeout;
use transport::TransportStream;

use super::exchange::{OrderResult, VolumeExchange, cancelled, folder_of, refused, report};
use super::send::SendProgress;
use super::stage::StageMode;
use crate::folder::archive::{self, BoundedFile};
use crate::folder::blocking;
use crate::folder::volume_folder::VolumeFolder;

/// Maximum time of a backup command or a restore command. After that, the command is killed.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(24 * 3_600);

/// One end of a pipe, for a thread that blocks.
pub(super) struct BlockingPipe(pub DuplexStream);

/// Lets the thread of `supervise_thread` report its progress and its result.
pub(super) struct ThreadProgress<T> {
    pub shared: Arc<SendProgress>,
    result: oneshot::Sender<io::Result<T>>,
}

impl VolumeExchange {
    pub(super) async fn serve_backup(&self, wanted: BackupOrder, order: &mut TransportStream) -> OrderResult {
        match wanted {
            BackupOrder::Create { backup, public_key, mode, command } => {
                let key = PublicBackupKey::parse(&public_key).map_err(io::Error::other)?;
                let mut file = self.write_backup(parse_name(&backup)?, key, mode, command, order).await?;
                let size = file.stream_position()?;
                report(&mut order.send, &VolumeReport::Size(Some(size))).await?;
                send_file(file, 0, size, order).await
            }
            BackupOrder::Key => report(&mut order.send, &VolumeReport::Key(self.restore_key.public())).await,
            BackupOrder::Restore { job, volumes, command } => {
                self.restore(job, &volumes, command, order).await
            }
            BackupOrder::Empty { volumes } => self.empty(&volumes, order).await,
            BackupOrder::Folder { path, action } => self.serve_folder(path.into(), action, order).await,
        }
    }

    async fn write_backup(
        &self,
        name: BackupName,
        key: PublicBackupKey,
        mode: BackupMode,
        command: Option<TaskCommand>,
        order: &mut TransportStream,
    ) -> OrderResult<File> {
        let mut folders = Vec::new();
        for name in &name.volumes {
            let volume = self.engine.find(name).await?;
            let volume = volume.ok_or_else(|| refused(format!("the volume {name} does not exist")))?;
            folders.push(if command.is_some() {
                VolumeFolder { data: volume.folder }
            } else {
                folder_of(&volume)?
            });
        }
        match command {
            Some(command) => self.write_dump(name, key, temporary_file(&folders)?, &command, order).await,
            None => {
                let _guards = self.lock_all(&name.volumes).await?;
                let written = self.write_files(name, key, &folders, mode, order).await;
                blocking(move || folders.iter().try_for_each(VolumeFolder::remove_incoming)).await?;
                written
            }
        }
    }

    async fn write_dump(
        &self,
        name: BackupName,
        key: PublicBackupKey,
        file: BoundedFile,
        command: &TaskCommand,
        order: &mut TransportStream,
    ) -> OrderResult<File> {
        let (content, far) = tokio::io::duplex(BACKUP_CHUNK_BYTES);
        let writing = tokio::task::spawn_blocking(move || {
            volume_file::write(file, &key, &name.to_string(), |output| {
                io::copy(&mut BlockingPipe(far), output).map(drop)
            })
        });
        let produced =
            self.run_command(command, tokio::io::empty(), content, std::future::pending(), order).await;
        // Report an error from writing the backup file first, because such an error also makes the backup command fail.
        let written = writing.await.map_err(io::Error::from)??;
        if produced? == 0 {
            return Err(refused("the backup command has written nothing to its standard output"));
        }
        report(&mut order.send, &VolumeReport::Ready).await?;
        Ok(written.file)
    }

    async fn write_files(
        &self,
        name: BackupName,
        key: PublicBackupKey,
        folders: &[VolumeFolder],
        mode: BackupMode,
        order: &mut TransportStream,
    ) -> OrderResult<File> {
        let file = temporary_file(folders)?;
        let stage_mode = match mode {
            BackupMode::Live => None,
            BackupMode::Stop => Some(StageMode::Stop),
            BackupMode::Pause | BackupMode::Command => Some(StageMode::Pause),
        };
        let sources: Vec<_> = match stage_mode {
            Some(mode) => {
                self.stage(&name.volumes, folders, mode, order).await?;
                folders.iter().map(VolumeFolder::incoming).collect()
            }
            None => folders.iter().map(|folder| folder.data.clone()).collect(),
        };
        report(&mut order.send, &VolumeReport::Ready).await?;
        let writing = move |progress: &ThreadProgress<File>| {
            let step = |bytes| {
                progress.shared.sent_bytes.fetch_add(bytes, Relaxed);
                progress.step()
            };
            let content = |output: &mut dyn Write| archive::write(output, &name.volumes, &sources, &step);
            Ok(volume_file::write(file, &key, &name.to_string(), content)?.file)
        };
        supervise_thread(writing, order).await
    }

    /// Locks volumes. `names` must be sorted, so that two orders cannot deadlock.
    pub(super) async fn lock_all(&self, names: &[String]) -> OrderResult<Vec<OwnedMutexGuard<()>>> {
        let mut guards = Vec::new();
        for name in names {
            guards.push(timeout(VOLUME_STALL_MAX, self.locks.get(name.clone()).lock_owned()).await?);
        }
        Ok(guards)
    }

    pub(super) async fn check_all_unused(&self, names: &[String]) -> OrderResult {
        for name in names {
            self.check_unused(name).await?;
        }
        Ok(())
    }

    /// Runs a command that must succeed, and returns the number of bytes of its input and output. Kills the command if
    /// the order ends, or if `failed` returns an error of the input.
    pub(super) async fn run_command(
        &self,
        command: &TaskCommand,
        input: impl AsyncRead + Unpin,
        output: impl AsyncWrite + Unpin,
        failed: impl Future<Output = io::Error>,
        order: &mut TransportStream,
    ) -> OrderResult<u64> {
        let progress = SendProgress::default();
        let stop = async {
            tokio::select! {
                error = failed => Err(error.into()),
                ended = supervise(count_seconds::<()>(&progress), &progress, order) => ended,
            }
        };
        match self.engine.run_in_task(command, input, output, &progress.sent_bytes, stop).await? {
            Ok(result) if result.code == 0 => Ok(progress.sent_bytes.load(Relaxed)),
            Ok(result) => {
                report(&mut order.send, &VolumeReport::Output(result.output)).await?;
                Err(refused(format!("the command has failed with exit code {}", result.code)))
            }
            Err(stopped) => stopped.and(Err(refused("the command was stopped"))),
        }
    }
}

/// Reports the progress of `work`, and ends it if the manager ends the order.
pub(super) async fn supervise<T>(
    work: impl Future<Output = OrderResult<T>>,
    progress: &SendProgress,
    order: &mut TransportStream,
) -> OrderResult<T> {
    tokio::select! {
        result = work => result,
        error = cancelled(&mut order.recv) => Err(error),
        failed = progress.report(&mut order.send) => failed.and(Err(refused("the order has ended"))),
    }
}

/// Like `supervise`, for work that has no progress to report.
pub(super) async fn supervise_silent<T>(
    work: impl Future<Output = OrderResult<T>>,
    order: &mut TransportStream,
) -> OrderResult<T> {
    let progress = SendProgress::default();
    tokio::select! {
        result = work => result,
        failed = supervise(count_seconds(&progress), &progress, order) => failed,
    }
}

/// Counts each second as a step. Work can be silent for a long time, for example while a database builds an index.
async fn count_seconds<T>(progress: &SendProgress) -> OrderResult<T> {
    for _ in 0..COMMAND_TIME_MAX.as_secs() {
        progress.steps.fetch_add(1, Relaxed);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Err(refused("the command did not end within a day"))
}

/// Like `supervise`, for work that blocks. Only returns when its thread has ended, so that its files can be removed.
pub(super) async fn supervise_thread<T: Send + 'static>(
    work: impl FnOnce(&ThreadProgress<T>) -> io::Result<T> + Send + 'static,
    order: &mut TransportStream,
) -> OrderResult<T> {
    let shared = Arc::new(SendProgress::default());
    let (sender, result) = oneshot::channel();
    let progress = ThreadProgress { shared: shared.clone(), result: sender };
    let thread = tokio::task::spawn_blocking(move || {
        let result = work(&progress);
        let _ = progress.result.send(result); // the order may have ended
    });
    let waiting = async { Ok(result.await.map_err(io::Error::other)??) };
    let result = supervise(waiting, &shared, order).await;
    thread.await.map_err(io::Error::from)?;
    result
}

impl<T> ThreadProgress<T> {
    /// Counts a step, and returns an error if the order has ended.
    pub fn step(&self) -> io::Result<()> {
        self.shared.steps.fetch_add(1, Relaxed);
        if self.result.is_closed() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }
}

pub(super) fn parse_name(text: &str) -> OrderResult<BackupName> {
    BackupName::parse(text).ok_or_else(|| refused("invalid name of a backup"))
}

/// Creates a file on the disk of the first volume.
pub(super) fn temporary_file(folders: &[VolumeFolder]) -> OrderResult<BoundedFile> {
    let parent =
        folders.first().and_then(|folder| folder.data.parent()).ok_or_else(|| refused("no volume"))?;
    BoundedFile::temporary(parent)
        .map_err(|error| refused(format!("cannot create a file in {}: {error}", parent.display())))
}

/// Sends a part of a file in chunks.
pub(super) async fn send_file(
    mut file: File,
    offset: u64,
    length: u64,
    order: &mut TransportStream,
) -> OrderResult {
    file.seek(io::SeekFrom::Start(offset))?;
    let mut file = tokio::fs::File::from_std(file).take(length);
    loop {
        let mut chunk = Vec::with_capacity(BACKUP_CHUNK_BYTES);
        if file.read_buf(&mut chunk).await? == 0 {
            return Ok(());
        }
        report(&mut order.send, &VolumeReport::Chunk(chunk)).await?;
    }
}

impl Read for BlockingPipe {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        Handle::current().block_on(self.0.read(bytes))
    }
}

impl Write for BlockingPipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Handle::current().block_on(self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
