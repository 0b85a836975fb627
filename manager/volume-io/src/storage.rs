//! Lists, writes, reads and deletes the backups of a target, which is a bucket or a folder on a node.

use model::object::NodeId;
use model::object::backup_name::BackupName;
use model::object::backup_target::{BackupLocation, S3Location};
use model::wire::backups::{BACKUPS_LISTED_MAX, BackupOrder, FolderAction};
use model::wire::volumes::{VOLUME_STALL_MAX, VolumeOrder, VolumeReport};
use tokio::time::timeout;

use crate::order::{NodeOrder, NodeOrderError, VolumeNodes};
use crate::s3::{S3Client, S3Upload};
use crate::s3_request::S3Error;

/// Usual amount of a backup that a manager has in memory.
pub const BACKUP_PART_BYTES: u64 = 8 << 20;
/// Maximum number of parts in an upload, which S3 defines. Large backups have larger parts.
const PARTS_MAX: u64 = 10_000;
/// Maximum size of a backup. A larger one fails, because its parts would need too much memory.
const BACKUP_BYTES_MAX: u64 = 1 << 40;

#[derive(Debug, thiserror::Error)]
pub enum BackupStorageError {
    #[error(transparent)]
    Node(#[from] NodeOrderError),
    #[error(transparent)]
    S3(#[from] S3Error),
    #[error("the target did not list its backups in time")]
    ListTimeout,
    #[error("the node with the folder has sent an invalid list")]
    InvalidList,
    #[error("the backup is empty or larger than 1 TiB")]
    InvalidSize,
}

pub struct BackupStorage<'a>(StoragePlace<'a>);

enum StoragePlace<'a> {
    Folder(RemoteFolder<'a>),
    S3(S3Client),
}

struct RemoteFolder<'a> {
    nodes: &'a dyn VolumeNodes,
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
    pub async fn open(
        nodes: &'a dyn VolumeNodes,
        location: &BackupLocation,
    ) -> Result<Self, BackupStorageError> {
        Ok(Self(match location {
            BackupLocation::Folder { node, path } => {
                StoragePlace::Folder(RemoteFolder { nodes, node: *node, path: path.clone() })
            }
            BackupLocation::S3(location) => StoragePlace::S3(S3Client::new(location).await?),
        }))
    }

    /// Opens a bucket, which needs no cluster.
    pub async fn open_bucket(location: &S3Location) -> Result<Self, BackupStorageError> {
        Ok(Self(StoragePlace::S3(S3Client::new(location).await?)))
    }

    /// Returns the backups with their sizes, the oldest first. `prefix` is empty, or a folder with a slash at its end.
    pub async fn list(&self, prefix: &str) -> Result<Vec<(BackupName, u64)>, BackupStorageError> {
        let listing = async {
            match &self.0 {
                StoragePlace::Folder(folder) => folder.list(prefix).await,
                StoragePlace::S3(client) => Ok(client.list(prefix).await?),
            }
        };
        let files =
            timeout(VOLUME_STALL_MAX, listing).await.map_err(|_| BackupStorageError::ListTimeout)??;
        let mut backups: Vec<_> =
            files.into_iter().filter_map(|(name, size)| Some((BackupName::parse(&name)?, size))).collect();
        backups.sort();
        Ok(backups)
    }

    /// Returns exactly `length` bytes of a backup.
    pub async fn read(&self, backup: &str, offset: u64, length: u64) -> Result<Vec<u8>, BackupStorageError> {
        match &self.0 {
            StoragePlace::Folder(folder) => {
                let mut order =
                    folder.order(FolderAction::Read { backup: backup.into(), offset, length }).await?;
                Ok(order.receive_bytes(length as usize, &mut Vec::new()).await?)
            }
            StoragePlace::S3(client) => Ok(client.read(backup, offset, length).await?),
        }
    }

    pub async fn delete(&self, name: &BackupName) -> Result<(), BackupStorageError> {
        match &self.0 {
            StoragePlace::Folder(folder) => {
                let mut order = folder.order(FolderAction::Delete { backup: name.to_string() }).await?;
                Ok(order.expect(VolumeReport::Done, VOLUME_STALL_MAX).await?)
            }
            StoragePlace::S3(client) => Ok(client.delete(&name.to_string()).await?),
        }
    }

    pub async fn upload(
        &self,
        name: &BackupName,
        size_bytes: u64,
    ) -> Result<BackupUpload<'_>, BackupStorageError> {
        if !(1..=BACKUP_BYTES_MAX).contains(&size_bytes) {
            return Err(BackupStorageError::InvalidSize);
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
    pub async fn write(&mut self, part: Vec<u8>) -> Result<(), BackupStorageError> {
        match &mut self.to {
            UploadPlace::Folder(order) => Ok(order.send_bytes(&part).await?),
            UploadPlace::S3(upload) => Ok(upload.write(part).await?),
        }
    }

    pub async fn finish(self) -> Result<(), BackupStorageError> {
        match self.to {
            UploadPlace::Folder(mut order) => Ok(order.expect(VolumeReport::Done, VOLUME_STALL_MAX).await?),
            UploadPlace::S3(upload) => Ok(upload.finish().await?),
        }
    }
}

impl RemoteFolder<'_> {
    async fn order(&self, action: FolderAction) -> Result<NodeOrder, NodeOrderError> {
        let order = VolumeOrder::Backup(BackupOrder::Folder { path: self.path.clone(), action });
        NodeOrder::send(self.nodes, self.node, &order).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, BackupStorageError> {
        let mut order = self.order(FolderAction::List { prefix: prefix.into() }).await?;
        let mut files = Vec::new();
        loop {
            match order.next().await? {
                VolumeReport::Stored { backup, size_bytes }
                    if files.len() < BACKUPS_LISTED_MAX && BackupName::parse(&backup).is_some() =>
                {
                    files.push((backup, size_bytes))
                }
                VolumeReport::Done => return Ok(files),
                _ => return Err(BackupStorageError::InvalidList),
            }
        }
    }
}
