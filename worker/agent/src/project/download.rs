//! Downloads the blobs of large project files from the managers, and decrypts them while they are unpacked.
//!
//! A node downloads for one task at a time, so that further tasks of the service find the unpacked folder. The blobs are
//! deleted when the download is dropped.

use std::io::{self, Cursor, Read};

use model::object::project_blobs::{BlobDigest, ProjectBlobs};
use system::blob::BlobFolder;
use tokio::sync::MutexGuard;
use tracing::warn;
use transport::blob_client::fetch_blob;
use transport::{Peer, StreamKind, StreamOpener};

use super::ProjectFolders;
use crate::folder::handle::invalid;

/// The exclusive use of the node's folder for downloaded blobs.
pub struct BlobDownload<'a> {
    folder: BlobFolder,
    _turn: MutexGuard<'a, ()>,
}

impl ProjectFolders {
    /// Waits until no other task downloads blobs.
    pub async fn start_download(&self) -> BlobDownload<'_> {
        BlobDownload { _turn: self.downloading.lock().await, folder: self.downloads() }
    }

    pub fn downloads(&self) -> BlobFolder {
        BlobFolder::new(self.root.join("downloads"))
    }
}

impl BlobDownload<'_> {
    /// Downloads and verifies blobs. The error is the reason for the status of the task.
    pub async fn fetch(
        &self,
        digests: &[BlobDigest],
        mut managers: Vec<Peer>,
        open: &StreamOpener,
    ) -> anyhow::Result<()> {
        let open = |peer| async move { open(peer, StreamKind::Blob).await.map_err(anyhow::Error::from) };
        for digest in digests.iter().filter(|digest| !self.folder.contains(digest)) {
            let blob = fetch_blob(&mut managers, open, *digest).await?;
            let folder = self.folder.clone();
            let written = tokio::task::spawn_blocking(move || folder.write(&blob)).await;
            written??;
        }
        Ok(())
    }
}

impl Drop for BlobDownload<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.folder.remove_all() {
            warn!(%error, "could not delete downloaded project files");
        }
    }
}

/// Reads the content of an archive's large files, in the order of its entries.
pub struct BlobContentReader<'a> {
    blobs: Option<&'a ProjectBlobs>,
    folder: &'a BlobFolder,
    next: usize,
    current: Cursor<Vec<u8>>,
}

impl<'a> BlobContentReader<'a> {
    pub fn new(blobs: Option<&'a ProjectBlobs>, folder: &'a BlobFolder) -> Self {
        Self { blobs, folder, next: 0, current: Cursor::default() }
    }
}

impl Read for BlobContentReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64
            && let Some(blobs) = self.blobs
            && let Some(digest) = blobs.digests.get(self.next)
        {
            let content = blobs.decrypt(self.next, self.folder.read(digest)?);
            self.current = Cursor::new(content.ok_or_else(|| invalid("their config has a wrong key"))?);
            self.next += 1;
        }
        self.current.read(out)
    }
}
