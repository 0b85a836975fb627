//! A backup target in a folder of this node. Only files with the name of a backup are listed, read or deleted.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use model::object::backup_name::BackupName;
use model::wire::backups::FolderAction;
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeReport};
use system::backup::folder;
use tokio::time::timeout;
use transport::TransportStream;

use super::backup::{parse_name, send_file};
use super::exchange::{OrderResult, VolumeExchange, refused, report};
use super::restore::receive_file;
use crate::folder::archive::BoundedFile;
use crate::folder::blocking;
use crate::folder::handle::unless_missing;

impl VolumeExchange {
    pub(super) async fn serve_folder(
        &self,
        top: PathBuf,
        action: FolderAction,
        order: &mut TransportStream,
    ) -> OrderResult {
        // The folder is never created, because it is often missing when its disk is not mounted.
        let checked = top.clone();
        blocking(move || fs::read_dir(checked))
            .await
            .map_err(|error| refused(format!("cannot read {}: {error}", top.display())))?;
        let path = |backup: &str| parse_name(backup).map(|name| top.join(name.to_string()));
        match action {
            FolderAction::List { prefix } => {
                for (backup, size_bytes) in blocking(move || folder::list(&top, &prefix)).await? {
                    report(&mut order.send, &VolumeReport::Stored { backup, size_bytes }).await?;
                }
                Ok(())
            }
            FolderAction::Write { backup, size_bytes } => {
                self.write_file(&top, &parse_name(&backup)?, size_bytes, order).await
            }
            FolderAction::Read { backup, offset, length } => {
                let path = path(&backup)?;
                send_file(blocking(move || File::open(path)).await?, offset, length, order).await
            }
            FolderAction::Delete { backup } => Ok(tokio::fs::remove_file(path(&backup)?).await?),
        }
    }

    async fn write_file(
        &self,
        top: &Path,
        name: &BackupName,
        size: u64,
        order: &mut TransportStream,
    ) -> OrderResult {
        let folder = top.join(name.folder());
        let path = top.join(name.to_string());
        // The next backup of the same data replaces the file that a killed daemon has left.
        let partial = folder.join(format!("{:016x}.partial", name.history));
        let _guard =
            timeout(VOLUME_STALL_MAX, self.locks.get(partial.display().to_string()).lock_owned()).await?;
        let parent = folder.clone();
        let new = partial.clone();
        let file = blocking(move || {
            DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
            unless_missing(fs::remove_file(&new))?;
            Ok(BoundedFile {
                file: File::options().write(true).create_new(true).mode(0o600).open(new)?,
                folder: parent,
            })
        });
        let received = receive_file(file.await?, size, order).await;
        let top = top.to_owned();
        let finishing = blocking(move || {
            let stored = received.map(|file| {
                file.sync_all()?;
                fs::rename(&partial, path)?;
                [folder, top].iter().try_for_each(|folder| File::open(folder)?.sync_all())
            });
            unless_missing(fs::remove_file(partial)).map(|_| stored)
        });
        Ok(finishing.await???)
    }
}
