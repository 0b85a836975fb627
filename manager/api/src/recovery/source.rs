//! Reads a backup target on a node that belongs to no cluster yet.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Bytes;
use model::engine_api::volume::BackupTargetSpec;
use model::object::NodeId;
use model::object::backup_name::BackupName;
use model::object::backup_target::{BackupLocation, S3Location};
use system::backup::folder;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use volume_io::{BACKUP_PART_BYTES, BackupStorage};

use crate::http::error::ApiError;
use crate::http::response::BodyChunk;

pub(super) struct RestoreSource {
    /// The node of a folder is not known yet.
    pub location: BackupLocation,
    place: SourcePlace,
    /// All files with their sizes, the oldest first.
    pub stored: Vec<(BackupName, u64)>,
}

enum SourcePlace {
    Bucket(Box<BackupStorage<'static>>),
    Folder(PathBuf),
}

impl RestoreSource {
    pub async fn open(spec: &BackupTargetSpec) -> Result<Self, ApiError> {
        let BackupTargetSpec { folder, url, region, access_key, secret_key, .. } = spec.clone();
        let location = match secret_key {
            Some(secret_key) => BackupLocation::S3(S3Location { url, region, access_key, secret_key }),
            None if folder.starts_with('/') => {
                BackupLocation::Folder { node: NodeId::default(), path: folder }
            }
            None => {
                return Err(ApiError::invalid("a restore needs an absolute path, or a URL and credentials"));
            }
        };
        let listed = Self::list(location).await;
        listed.map_err(|error| ApiError::conflict(format!("cannot read the backup target: {error:#}")))
    }

    async fn list(location: BackupLocation) -> anyhow::Result<Self> {
        let (stored, place) = match &location {
            BackupLocation::S3(bucket) => {
                let storage = BackupStorage::open_bucket(bucket).await?;
                (storage.list("").await?, SourcePlace::Bucket(Box::new(storage)))
            }
            BackupLocation::Folder { path, .. } => {
                let top = PathBuf::from(path);
                let files = spawn_blocking(move || folder::list(&top, "")).await??.into_iter();
                let mut stored: Vec<_> =
                    files.filter_map(|(name, size)| Some((BackupName::parse(&name)?, size))).collect();
                stored.sort();
                (stored, SourcePlace::Folder(path.into()))
            }
        };
        Ok(Self { location, place, stored })
    }

    /// Sends a file or an error to a reader, until the reader ends.
    pub async fn send(&self, (name, size): &(BackupName, u64), sender: mpsc::Sender<BodyChunk>) {
        for offset in (0..*size).step_by(BACKUP_PART_BYTES as usize) {
            let part = self.read(name, offset, BACKUP_PART_BYTES.min(size - offset)).await;
            let has_failed = part.is_err();
            if sender.send(part.map(Bytes::from).map_err(Into::into)).await.is_err() || has_failed {
                return;
            }
        }
    }

    async fn read(&self, name: &BackupName, offset: u64, length: u64) -> anyhow::Result<Vec<u8>> {
        match &self.place {
            SourcePlace::Bucket(storage) => Ok(storage.read(&name.to_string(), offset, length).await?),
            SourcePlace::Folder(top) => {
                let path = top.join(name.to_string());
                let mut part = vec![0; length as usize];
                let reading =
                    move || std::fs::File::open(path)?.read_exact_at(&mut part, offset).map(|()| part);
                Ok(spawn_blocking(reading).await??)
            }
        }
    }
}
