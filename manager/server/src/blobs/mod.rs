//! Stores the blobs of large project files on this manager, and deletes those that are no longer needed.
//!
//! A blob arrives before the config that refers to it. It is therefore only deleted after the current state has not
//! referred to it for `UNUSED_TIME_MAX`. This time is only kept in memory, and starts again with the manager.
//!
//! - `serve`: responds to the requests of other nodes.
//!
//! Not here: copying blobs between managers (`manager::blobs`), and the endpoints (`api::blobs`).

mod serve;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use model::object::NodeId;
use model::object::project_blobs::BlobDigest;
use model::time::Monotonic;
use system::blob::BlobFolder;
use system::permits::PermitPool;
use tokio::sync::Semaphore;

pub use self::serve::{BlobAccess, has_task_with_blob};

/// How long a blob is kept without a config that refers to it. It covers slow uploads, and backups in progress.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(3600);
/// Maximum number of open requests of one node. Further streams are closed.
const REQUESTS_PER_NODE_MAX: usize = 16;
/// Maximum number of blobs that are in memory for other nodes. Further requests wait.
const TRANSFERS_MAX: usize = 64;

/// The blobs of this manager. Errors are texts for other nodes and for users.
pub struct LocalBlobs {
    folder: BlobFolder,
    /// Time since which each unused blob is unused. The lock is also held while blobs are deleted.
    unused_since: Mutex<BTreeMap<BlobDigest, Monotonic>>,
    requests: Arc<PermitPool<NodeId>>,
    transfers: Semaphore,
}

impl LocalBlobs {
    pub fn folder(&self) -> &BlobFolder {
        &self.folder
    }

    pub fn new(folder: BlobFolder) -> Arc<Self> {
        Arc::new(Self {
            folder,
            unused_since: Mutex::default(),
            requests: PermitPool::new(usize::MAX, REQUESTS_PER_NODE_MAX),
            transfers: Semaphore::new(TRANSFERS_MAX),
        })
    }

    /// Writes a blob and syncs it.
    pub async fn store(self: &Arc<Self>, blob: Bytes) -> anyhow::Result<BTreeSet<BlobDigest>> {
        let digest = self.on_disk(move |blobs| blobs.folder.write(&blob)).await?;
        self.keep([digest].into()).await
    }

    /// Returns those of the blobs that exist. They are not deleted within the next `UNUSED_TIME_MAX`.
    pub async fn keep(
        self: &Arc<Self>,
        mut digests: BTreeSet<BlobDigest>,
    ) -> anyhow::Result<BTreeSet<BlobDigest>> {
        self.on_disk(move |blobs| {
            let mut unused_since = blobs.unused_since.lock().expect("no holder panics");
            unused_since.retain(|digest, _| !digests.contains(digest));
            digests.retain(|digest| blobs.folder.contains(digest));
            Ok(digests)
        })
        .await
    }

    pub async fn list(self: &Arc<Self>) -> anyhow::Result<BTreeSet<BlobDigest>> {
        self.on_disk(|blobs| blobs.folder.list()).await
    }

    pub async fn remove_incomplete(self: &Arc<Self>) -> anyhow::Result<()> {
        self.on_disk(|blobs| blobs.folder.remove_incomplete()).await
    }

    /// Deletes the blobs that have been unused for long enough. `needed` must come from a linearizable read.
    pub async fn remove_unused(
        self: &Arc<Self>,
        needed: BTreeSet<BlobDigest>,
        now: Monotonic,
    ) -> anyhow::Result<()> {
        self.on_disk(move |blobs| {
            let mut unused_since = blobs.unused_since.lock().expect("no holder panics");
            let unused = &blobs.folder.list()? - &needed;
            unused_since.retain(|digest, _| unused.contains(digest));
            for digest in unused {
                if now.since(*unused_since.entry(digest).or_insert(now)) >= UNUSED_TIME_MAX {
                    blobs.folder.remove(&digest)?;
                    unused_since.remove(&digest);
                }
            }
            Ok(())
        })
        .await
    }

    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let blobs = self.clone();
        Ok(tokio::task::spawn_blocking(move || work(&blobs)).await??)
    }
}

#[cfg(test)]
mod tests {
    use model::object::project_blobs::sha256;

    use super::*;

    #[tokio::test]
    async fn blobs_are_only_deleted_after_an_uninterrupted_time_without_use() {
        let root = tempfile::tempdir().unwrap();
        let blobs = LocalBlobs::new(BlobFolder::new(root.path().into()));
        let digests = |names: &[&str]| BTreeSet::from_iter(names.iter().map(|name| sha256(name.as_bytes())));
        let pass = async |needed: &[&str], halves: u32| {
            let now = Monotonic::default().plus(UNUSED_TIME_MAX / 2 * halves);
            blobs.remove_unused(digests(needed), now).await.unwrap();
            blobs.list().await.unwrap()
        };
        let all = ["needed", "restored", "kept", "uploaded", "unused"];
        for name in all {
            blobs.store(name.into()).await.unwrap();
        }
        assert_eq!(pass(&["needed"], 0).await, digests(&all));
        assert_eq!(pass(&["needed", "restored"], 1).await, digests(&all));
        assert_eq!(blobs.keep(digests(&["kept", "unknown"])).await.unwrap(), digests(&["kept"]));
        blobs.store("uploaded".into()).await.unwrap();
        assert_eq!(pass(&["needed"], 2).await, digests(&all[..4]));
        assert_eq!(pass(&["needed"], 4).await, digests(&["needed"]));
    }
}
