//! Turns a dump into files: runs the restore command in a temporary task with empty volumes, stops this task, and takes the
//! content of its volumes.
//!
//! Not here: the spec of the task, which the leader creates and removes (`control::volumes::importer`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::object::TaskId;
use model::wire::backups::{BACKUP_CHUNK_BYTES, RestoredVolume, TaskCommand};
use tokio::sync::oneshot;
use transport::TransportStream;

use super::backup::{BlockingPipe, supervise_silent};
use super::exchange::{OrderResult, VolumeExchange, refused};
use super::restore::ReceivedBackup;
use crate::folder::blocking;
use crate::folder::volume_folder::VolumeFolder;
use crate::runtime::docker::ImporterEnd;

impl VolumeExchange {
    /// Fills the incoming folders of the volumes.
    pub(super) async fn import(
        &self,
        backup: Arc<ReceivedBackup>,
        command: &TaskCommand,
        volumes: &[RestoredVolume],
        folders: &[VolumeFolder],
        order: &mut TransportStream,
    ) -> OrderResult {
        supervise_silent(async { Ok(self.engine.wait_for_listener(command.task).await?) }, order).await?;
        self.feed(backup, command, order).await?;
        let sources = supervise_silent(self.stop_importer(command.task, volumes), order).await?;
        let folders = folders.to_vec();
        let mut taking = std::pin::pin!(blocking(move || {
            folders.iter().zip(&sources).try_for_each(|(folder, source)| folder.take_as_incoming(source))
        }));
        match supervise_silent(async { Ok(taking.as_mut().await) }, order).await {
            Ok(taken) => taken?,
            // The caller removes the incoming folders, so the thread must have ended.
            Err(error) => return taking.await.map_err(Into::into).and(Err(error)),
        }
        // The engine deletes the volumes after their container, so they were complete if it still exists.
        match self.engine.task_container(command.task).await? {
            Some(_) => Ok(()),
            None => Err(refused("the temporary task was removed")),
        }
    }

    /// Returns the folder with the new content of each volume.
    async fn stop_importer(&self, task: TaskId, volumes: &[RestoredVolume]) -> OrderResult<Vec<PathBuf>> {
        let mounted = match self.engine.stop_importer(task).await? {
            ImporterEnd::Stopped { volumes } => volumes,
            ImporterEnd::EndedEarly => return Err(refused("the temporary task has ended during the import")),
            ImporterEnd::Killed => {
                return Err(refused(
                    "the program did not end after its stop signal, so it may not have saved the imported data. Give the \
                     service a longer stop_grace_period, or `stop_signal: KILL` if the program needs no shutdown",
                ));
            }
        };
        let mut sources = Vec::new();
        for volume in volumes {
            let found = volume.imported_at.as_ref().and_then(|path| mounted.get(Path::new(path)));
            let missing = || refused(format!("the temporary task has no volume for {}", volume.name));
            sources.push(found.cloned().ok_or_else(missing)?);
        }
        let is_empty = |data: &PathBuf| VolumeFolder { data: data.clone() }.is_empty().unwrap_or(true);
        if sources.iter().all(is_empty) {
            return Err(refused("the restore command has written nothing to the volumes"));
        }
        Ok(sources)
    }

    /// Runs the command with the dump as its standard input.
    async fn feed(
        &self,
        backup: Arc<ReceivedBackup>,
        command: &TaskCommand,
        order: &mut TransportStream,
    ) -> OrderResult {
        let (input, far) = tokio::io::duplex(BACKUP_CHUNK_BYTES);
        let (sender, ended) = oneshot::channel();
        let feeding = tokio::task::spawn_blocking(move || {
            let mut pipe = BlockingPipe(far);
            let copied = backup.open().and_then(|mut content| io::copy(&mut content, &mut pipe));
            let is_complete = copied.is_ok();
            let _ = sender.send((copied, pipe)); // the command may have ended
            is_complete
        });
        // The pipe only ends after a success, so that the command never takes a part of the backup for all of it.
        let failed = async {
            match ended.await {
                Ok((Ok(_), pipe)) => drop(pipe),
                Ok((Err(error), _)) => return error,
                Err(error) => return io::Error::other(error),
            }
            std::future::pending().await
        };
        self.run_command(command, input, tokio::io::sink(), failed, order).await?;
        if feeding.await.map_err(io::Error::from)? {
            Ok(())
        } else {
            Err(refused("the restore command has not read the whole backup from its standard input"))
        }
    }
}
