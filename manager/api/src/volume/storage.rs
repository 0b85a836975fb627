//! Lists, writes, reads and deletes the backups of a target, which is a bucket or a folder on a node.

use model::object::NodeId;
use model::object::backup_name::BackupName;
use model::object::backup_target::BackupLocation;
use model::wire::backups::{BACKUPS_LISTED_MAX, BackupOrder, FolderAction};
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport};
use tokio::time::timeout;

use super::NodeOrder;
use super::s3::{S3Client, S3Upload};
use crate::host::ClusterControl;

/// Usual amount of a backup that a manager has in memory.
pub const BACKUP_PART_BYTES: u64 = 8 << 20;
/// Maximum number of parts in an upload, which S3 defines. Large backups have larger parts.
const PARTS_MAX: u64 = 10_000;
/// Maximum size of a backup. A larger one fails, because its parts would need too much memory.
const BACKUP_BYTES_MAX: u64 = 1 << 40;

pub struct BackupStorage<'a>(StoragePlace<'a>);

enum StoragePlace<'a> {
    Folder(RemoteFolder<'a>),
    S3(S3Client),
}

struct RemoteFolder<'a> {
    control: &'a dyn ClusterControl,
    node: NodeId,
    path: String,
}

/// A backup that is being written. Listings only contain it after `finish`.
pub struct BackupUpload<'a> {
    /// Size of each part except for the last one.
    pub part_bytes: u64,
    to: UploadPlace<'a>,
}

enum UploadPlace<'a> {
    Folder(NodeOrder),
    S3(S3Upload<'a>),
}

impl<'a> BackupStorage<'a> {
    pub async fn open(control: &'a dyn ClusterControl, location: &BackupLocation) -> Result<Self, String> {
        Ok(Self(match location {
            BackupLocation::Folder { node, path } => {
                StoragePlace::Folder(RemoteFolder { control, node: *node, path: path.clone() })
            }
            BackupLocation::S3(location) => StoragePlace::S3(S3Client::new(location).await?),
        }))
    }

    /// Returns the backups with their sizes, the oldest first. `prefix` is empty, or a folder with a slash at its end.
    pub async fn list(&self, prefix: &str) -> Result<Vec<(BackupName, u64)>, String> {
        let listing = async {
            match &self.0 {
                StoragePlace::Folder(folder) => folder.list(prefix).await,
                StoragePlace::S3(client) => client.list(prefix).await,
            }
        };
        let files = timeout(VOLUME_STALL_MAX, listing)
            .await
            .map_err(|_| "the target did not list its backups in time")??;
        let mut backups: Vec<_> =
            files.into_iter().filter_map(|(name, size)| Some((BackupName::parse(&name)?, size))).collect();
        backups.sort();
        Ok(backups)
    }

    /// Returns exactly `length` bytes of a backup.
    pub async fn read(&self, backup: &str, offset: u64, length: u64) -> Result<Vec<u8>, String> {
        match &self.0 {
            StoragePlace::Folder(folder) => {
                let mut order =
                    folder.order(FolderAction::Read { backup: backup.into(), offset, length }).await?;
                order.receive_bytes(length as usize, &mut Vec::new()).await
            }
            StoragePlace::S3(client) => client.read(backup, offset, length).await,
        }
    }

    pub async fn delete(&self, name: &BackupName) -> Result<(), String> {
        match &self.0 {
            StoragePlace::Folder(folder) => {
                let mut order = folder.order(FolderAction::Delete { backup: name.to_string() }).await?;
                order.expect(VolumeReport::Done, VOLUME_STALL_MAX).await
            }
            StoragePlace::S3(client) => client.delete(&name.to_string()).await,
        }
    }

    pub async fn upload(&self, name: &BackupName, size_bytes: u64) -> Result<BackupUpload<'_>, String> {
        if !(1..=BACKUP_BYTES_MAX).contains(&size_bytes) {
            return Err("the backup is empty or larger than 1 TiB".into());
        }
        let to = match &self.0 {
            StoragePlace::Folder(folder) => {
                let mut order =
                    folder.order(FolderAction::Write { backup: name.to_string(), size_bytes }).await?;
                order.expect(VolumeReport::Ready, VOLUME_STALL_MAX).await?;
                UploadPlace::Folder(order)
            }
            StoragePlace::S3(client) => UploadPlace::S3(client.upload(name).await?),
        };
        Ok(BackupUpload { part_bytes: size_bytes.div_ceil(PARTS_MAX).max(BACKUP_PART_BYTES), to })
    }
}

impl BackupUpload<'_> {
    pub async fn write(&mut self, part: Vec<u8>) -> Result<(), String> {
        match &mut self.to {
            UploadPlace::Folder(order) => order.send_bytes(&part).await,
            UploadPlace::S3(upload) => upload.write(part).await,
        }
    }

    pub async fn finish(self) -> Result<(), String> {
        match self.to {
            UploadPlace::Folder(mut order) => order.expect(VolumeReport::Done, VOLUME_STALL_MAX).await,
            UploadPlace::S3(upload) => upload.finish().await,
        }
    }
}

impl RemoteFolder<'_> {
    async fn order(&self, action: FolderAction) -> Result<NodeOrder, String> {
        let order = VolumeOrder::Backup(BackupOrder::Folder { path: self.path.clone(), action });
        NodeOrder::send(self.control, self.node, &order).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, String> {
        let (mut order, mut files) =
            (self.order(FolderAction::List { prefix: prefix.into() }).await?, Vec::new());
        loop {
            match order.next().await? {
                VolumeReport::Stored { backup, size_bytes }
                    if files.len() < BACKUPS_LISTED_MAX && BackupName::parse(&backup).is_some() =>
                {
                    files.push((backup, size_bytes))
                }
                VolumeReport::Done => return Ok(files),
                _ => return Err("the node with the folder has sent an invalid list".into()),
            }
        }
    }
}
