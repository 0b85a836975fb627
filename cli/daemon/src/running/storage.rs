//! The disks of this node: cleans up its images, and tells managers what uses the space.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use agent::runtime::docker::{DiskLevel, ImageCleaner, ImageExchange};
use anyhow::{Context, bail};
use api::NodeStorage;
use futures_util::future::BoxFuture;
use model::engine_api::disk::NodeDiskUsage;
use model::object::image::{ImageContent, ImageDigest};
use model::object::node::NodeProblem;
use model::time::Clock;
use system::clock::SystemClock;
use tokio::io::AsyncRead;
use tokio::sync::Notify;
use tracing::debug;

use super::{NodeSetup, RunningNode};
use crate::disk_space;

pub(super) struct LocalStorage {
    setup: NodeSetup,
    images: Option<Arc<ImageExchange>>,
    /// Notified together with each inventory of the volumes, so that the cleanup needs no timer.
    pub tick: Notify,
    /// Results of the last cleanup.
    unneeded: Mutex<BTreeSet<String>>,
    problems: Mutex<Vec<NodeProblem>>,
}

impl LocalStorage {
    pub fn new(setup: &NodeSetup, images: Option<Arc<ImageExchange>>) -> Arc<Self> {
        let (tick, unneeded, problems) = Default::default();
        Arc::new(Self { setup: setup.clone(), images, tick, unneeded, problems })
    }

    /// Returns the folders of the daemon and of its engine.
    pub fn folders(&self) -> impl Iterator<Item = PathBuf> {
        [self.setup.folder.path().to_owned()].into_iter().chain(self.engine_folder())
    }

    pub fn image_problems(&self) -> Vec<NodeProblem> {
        self.problems.lock().expect("no holder panics").clone()
    }

    fn engine_folder(&self) -> Option<PathBuf> {
        self.setup.describer.engine_state().borrow().data_folder.clone()
    }
}

impl RunningNode {
    pub fn storage(&self) -> Arc<dyn NodeStorage> {
        self.storage.clone()
    }

    pub(super) fn start_image_cleanup(&self) {
        let (storage, Some(images)) = (self.storage.clone(), self.images.clone()) else { return };
        let mut cleaner = ImageCleaner::new(images.clone(), self.node);
        self.tasks.spawn_until_stopped(async move {
            loop {
                let has_new_image = tokio::select! {
                    biased;
                    () = images.wait_for_new_image() => true,
                    () = storage.tick.notified() => false,
                };
                let disk = disk_space::level(storage.folders());
                if !has_new_image && disk == DiskLevel::Sufficient && SystemClock.monotonic() < cleaner.due_at
                {
                    continue;
                }
                if let Err(error) = cleaner.clean(disk).await {
                    debug!(%error, "could not clean up images");
                }
                storage.unneeded.lock().expect("no holder panics").clone_from(&cleaner.unneeded);
                *storage.problems.lock().expect("no holder panics") = cleaner.problems();
            }
        });
    }
}

impl NodeStorage for LocalStorage {
    fn measure(&self) -> BoxFuture<'_, NodeDiskUsage> {
        Box::pin(async {
            let disks = self.folders().filter_map(|folder| disk_space::measure(&folder));
            let fullest = disks.min_by_key(|disk| disk.free_bytes);
            let (size, free) = fullest.map(|disk| (disk.total_bytes, disk.free_bytes)).unwrap_or_default();
            let folder = self.engine_folder();
            let logs =
                tokio::task::spawn_blocking(move || folder.map_or(0, |folder| log_bytes(&folder))).await;
            NodeDiskUsage { size, free, logs: logs.unwrap_or_default(), ..NodeDiskUsage::default() }
        })
    }

    fn unneeded_images(&self) -> BTreeSet<String> {
        self.unneeded.lock().expect("no holder panics").clone()
    }

    fn count_known_layers<'a>(&'a self, layers: &'a [ImageDigest]) -> BoxFuture<'a, usize> {
        Box::pin(async {
            match &self.images {
                Some(images) => images.count_known_layers(layers).await,
                None => 0,
            }
        })
    }

    fn load_upload<'a>(
        &'a self,
        content: ImageContent,
        archive: &'a mut (dyn AsyncRead + Send + Unpin),
    ) -> BoxFuture<'a, anyhow::Result<String>> {
        Box::pin(async move {
            let images = self.images.as_ref().context("this manager has no Docker Engine")?;
            if disk_space::level(self.folders()) == DiskLevel::NearlyFull {
                bail!("the disk of this manager is nearly full");
            }
            images.load_upload(&content, archive).await.map_err(anyhow::Error::from)
        })
    }

    fn record_build(&self, id: &str, is_new: bool, names: &[&str]) {
        if let Some(images) = &self.images {
            images.record_build(id, is_new, names);
        }
    }
}

/// Returns the size of the files of the log drivers `json-file` and `local`, which the engine does not report.
fn log_bytes(engine_folder: &Path) -> u64 {
    let entries = |folder: PathBuf| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let folders =
        entries(engine_folder.join("containers")).flat_map(|it| [it.path(), it.path().join("local-logs")]);
    let logs = folders.flat_map(entries).filter(|file| file.file_name().to_string_lossy().contains(".log"));
    logs.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}
