//! Writes the state of the cluster and its built images to a backup target, and deletes old backups.
//!
//! Each file is first written to the disk of the manager, because a target must know its size in advance.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Seek};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use control::cluster_backups::images::{BuiltImage, built_images, file_name, has_expired, stored_images};
use control::cluster_backups::{ClusterBackupOutcome, lasting_services};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Method, Response};
use model::object::backup_name::BackupName;
use model::object::backup_target::ClusterBackups;
use model::object::image::format_digest;
use model::policy::backup::BackupPolicy;
use model::time::Timestamp;
use store::Tables;
use system::backup::{BackupKey, KeySource, image_file};
use system::blob::{BlobFolder, TemporaryFile};
use system::shutdown::BackgroundTasks;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{info, warn};
use volume_io::BackupStorage;

use crate::cluster::backup::{ClusterState, describe};
use crate::cluster::backup_blobs;
use crate::engine::remote;
use crate::host::ClusterControl;
use crate::http::blocking_body::BodyReader;

/// Maximum duration of a backup, after which it fails. The next one continues with the images that are still missing.
const BACKUP_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);
/// Maximum number of old states that are deleted after one backup. The next backup deletes further ones.
const DELETIONS_MAX: usize = 100;

/// What a backup needs from its manager.
pub struct BackupManager<'a> {
    pub control: &'a dyn ClusterControl,
    pub blobs: &'a BlobFolder,
    pub tasks: &'a BackgroundTasks,
}

/// One backup in progress.
struct TargetBackup<'a> {
    manager: &'a BackupManager<'a>,
    tables: &'a Tables,
    storage: BackupStorage<'a>,
    key: BackupKey,
    /// Name of the file with the state.
    name: BackupName,
}

impl BackupManager<'_> {
    pub async fn back_up(self, target: &str) -> ClusterBackupOutcome {
        let mut outcome =
            ClusterBackupOutcome { began_at: self.control.now(), ..ClusterBackupOutcome::default() };
        let written = timeout(BACKUP_TIME_MAX, self.write(target, &mut outcome)).await;
        if let Err(error) = written.unwrap_or_else(|_| Err(anyhow!("it did not end within six hours"))) {
            warn!(name = target, error = format!("{error:#}"), "backup of the cluster failed");
            outcome.error = Some(format!("{error:#}"));
        }
        outcome
    }

    async fn write(&self, name: &str, outcome: &mut ClusterBackupOutcome) -> anyhow::Result<()> {
        let tables = self.control.read().await?;
        let cluster = tables.cluster().context("the cluster is still starting")?;
        let target =
            cluster.backup_targets.get(name).and_then(|target| Some((target, target.cluster.as_ref()?)));
        let (target, settings) = target.context("the target was removed")?;
        let backup = TargetBackup {
            manager: self,
            tables: &tables,
            storage: BackupStorage::open(self.control, &target.location).await?,
            key: BackupKey::parse(settings.key.reveal())?,
            name: BackupName::of_cluster(cluster, name, outcome.began_at),
        };
        let stored = backup.storage.list(&format!("{}/", backup.name.folder())).await?;
        // The images come first, because a restore uses the newest state. The state is still valuable if one is missing.
        let images = backup.write_images(&stored).await;
        let incomplete = backup.write_state().await?;
        outcome.has_state = true;
        outcome.services = lasting_services(&tables).count() as u64;
        info!(backup = %backup.name, "cluster backed up");
        images?;
        ensure!(incomplete.is_empty(), "it lacks the large project files of {}", incomplete.join(", "));
        outcome.unused_images = Some(backup.delete_old(&stored, settings, target.keep_days).await);
        Ok(())
    }
}

impl TargetBackup<'_> {
    /// Returns the names of the configs whose large project files are missing.
    async fn write_state(&self) -> anyhow::Result<Vec<String>> {
        let BackupManager { control, blobs: folder, .. } = *self.manager;
        let meta = describe(self.tables, control.raft_status().term, control.leader(), self.name.time);
        let (blobs, incomplete) = backup_blobs::collect(control, self.tables, folder).await;
        let state = ClusterState { meta, tables: self.tables.clone(), folder: folder.clone(), blobs };
        let key = self.key.clone();
        let writing = move || state.write(state.folder.temporary_file()?, KeySource::Generated, &key);
        self.upload(&self.name, spawn_blocking(writing).await??).await?;
        Ok(incomplete)
    }

    /// Writes the images that the target lacks, and returns the first error.
    async fn write_images(&self, stored: &[(BackupName, u64)]) -> anyhow::Result<()> {
        let present = stored_images(&self.name, stored);
        let mut result = Ok(());
        for (digest, image) in
            built_images(self.tables).into_iter().filter(|(digest, _)| !present.contains_key(&**digest))
        {
            let writing = async {
                let mut saved = self.save_image(&image).await?;
                self.upload(&file_name(&self.name, &digest, saved.file.stream_position()?), saved).await
            };
            let written = writing.await;
            result = result.and(written.with_context(|| format!("it lacks the image {}", image.name)));
        }
        result
    }

    async fn save_image(&self, image: &BuiltImage<'_>) -> anyhow::Result<TemporaryFile> {
        let mut archive = self.export(image).await?.into_body();
        let (sender, chunks) = mpsc::channel(4);
        let folder = self.manager.blobs.clone();
        let key = self.key.clone();
        let writing = spawn_blocking(move || {
            image_file::write(folder.temporary_file()?, &key, BodyReader::new(chunks))
        });
        while let Some(frame) = archive.frame().await {
            let chunk = frame?.into_data().unwrap_or_default();
            if sender.send(Ok(chunk)).await.is_err() {
                break; // the thread returns its error
            }
        }
        drop(sender);
        Ok(writing.await??)
    }

    /// Only asks managers, because a restore loads the archive unchecked, and a worker could add any image to it.
    async fn export(&self, image: &BuiltImage<'_>) -> anyhow::Result<Response<Incoming>> {
        let BackupManager { control, tasks, .. } = *self.manager;
        let mut error = anyhow!("no manager is ready");
        for manager in self.tables.managers().filter(|manager| self.tables.is_ready(manager.id)) {
            // The ID of an image depends on the image store of the engine.
            for id in BTreeSet::from([image.content.id(), image.content.config]) {
                let path = format!("/images/{}/get", format_digest(&id));
                match remote::open(control.open_engine(manager.id), Method::GET, &path, tasks).await {
                    Ok(response) => return Ok(response),
                    Err(failure) => error = failure.into(),
                }
            }
        }
        Err(error)
    }

    async fn upload(
        &self,
        name: &BackupName,
        TemporaryFile { mut file, .. }: TemporaryFile,
    ) -> anyhow::Result<()> {
        let size = file.stream_position()?;
        file.rewind()?;
        let mut upload = self.storage.upload(name, size).await?;
        for offset in (0..size).step_by(upload.part_bytes as usize) {
            let mut part = vec![0; upload.part_bytes.min(size - offset) as usize];
            let reading = move || -> io::Result<_> { file.read_exact(&mut part).map(|()| (file, part)) };
            (file, part) = spawn_blocking(reading).await??;
            upload.write(part).await?;
        }
        Ok(upload.finish().await?)
    }

    /// Deletes old states and images, and returns since when each image that no service uses is unused.
    async fn delete_old(
        &self,
        stored: &[(BackupName, u64)],
        settings: &ClusterBackups,
        keep_days: u32,
    ) -> BTreeMap<String, Timestamp> {
        let states = stored.iter().map(|(name, _)| name.clone()).collect();
        let mut expired = BackupPolicy::default().keep.expired(&self.name, states, keep_days);
        expired.truncate(DELETIONS_MAX);
        let needed = built_images(self.tables);
        let mut unused = BTreeMap::new();
        for (digest, (name, _)) in
            stored_images(&self.name, stored).into_iter().filter(|(digest, _)| !needed.contains_key(*digest))
        {
            let since = settings.unused_images.get(digest).copied().unwrap_or(self.name.time);
            if has_expired(since, keep_days, self.name.time) {
                expired.push(name.clone());
            } else {
                unused.insert(digest.to_owned(), since);
            }
        }
        for name in expired {
            // This does not fail the backup, because credentials may deliberately lack the permission.
            if let Err(error) = self.storage.delete(&name).await {
                warn!(backup = %name, %error, "old backups not deleted");
                break;
            }
        }
        unused
    }
}
