//! Manages the snapshot files: creates, receives, installs and deletes them.
//!
//! A snapshot gets its final name when it is complete and on disk, and is reported to openraft only afterwards. This
//! order is necessary because openraft then deletes the log entries that the snapshot replaces. All functions can block
//! on the disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use model::random::{Random, SystemRandom};
use store::Tables;
use system::disk::sync_dir;
use tracing::warn;

use super::metrics;
use super::seal::RecordCipher;
use super::snapshot_file::{ChunkReader, ChunkWriter, SnapshotError};
use super::types::{Snapshot, SnapshotMeta};

const NAME: &str = "snapshot-";
const UNFINISHED: &str = "unfinished-";

/// The snapshots of one manager.
pub struct Snapshots {
    folder: PathBuf,
    sealer: Arc<RecordCipher>,
    /// Number of old snapshots to keep, in addition to the newest.
    keep_old: AtomicUsize,
    /// Held while complete snapshots are added, replaced or deleted. `true` when none of these changes is allowed any
    /// longer.
    closed: Mutex<bool>,
}

/// An open snapshot file. It stays readable even if a newer snapshot replaces it.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    path: PathBuf,
    file: Arc<File>,
    /// Cipher with the data keys that this snapshot file needs. It keeps these keys if the data key of the manager
    /// changes.
    sealer: Arc<RecordCipher>,
    /// Set for a received snapshot. Deletes the file if the snapshot is dropped before it is installed.
    unfinished: Option<Arc<UnfinishedSnapshot>>,
}

/// An incomplete snapshot file with a temporary name. Deletes the file when dropped.
#[derive(Debug)]
pub struct UnfinishedSnapshot {
    path: PathBuf,
    /// Cipher with the data key that encrypts this snapshot file.
    sealer: Arc<RecordCipher>,
}

impl Snapshots {
    /// Opens the folder and deletes incomplete snapshots.
    pub fn open(folder: &Path, sealer: Arc<RecordCipher>, keep_old: usize) -> Result<Self, SnapshotError> {
        let snapshots = Self {
            folder: folder.to_path_buf(),
            sealer,
            keep_old: AtomicUsize::new(keep_old),
            closed: Mutex::new(false),
        };
        for name in snapshots.names()? {
            if name.starts_with(UNFINISHED) {
                let path = snapshots.folder.join(name);
                fs::remove_file(&path).map_err(SnapshotError::io("remove", &path))?;
            }
        }
        Ok(snapshots)
    }

    pub fn set_keep_old(&self, keep_old: usize) {
        self.keep_old.store(keep_old, Ordering::Relaxed);
    }

    /// Returns the newest snapshot. A damaged snapshot is an error, because an older one would revert committed
    /// changes.
    pub fn newest(&self) -> Result<Option<Snapshot>, SnapshotError> {
        let (path, file) = loop {
            let Some(name) = self.finished()?.pop() else { return Ok(None) };
            let path = self.folder.join(name);
            match File::open(&path) {
                Ok(file) => break (path, file),
                // The file was deleted after the folder was listed, which only happens when a newer snapshot exists.
                // List the folder again.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(SnapshotError::io("open", &path)(error)),
            }
        };
        let sealer = Arc::new(self.sealer.with_fixed_keys());
        let snapshot = SnapshotFile { path, file: Arc::new(file), sealer, unfinished: None };
        let meta = self.read(&snapshot)?.meta().clone();
        Ok(Some(Snapshot { meta, snapshot }))
    }

    /// Writes the tables to a new snapshot. If a newer snapshot has arrived in the meantime, returns that one instead.
    pub fn build(&self, meta: &SnapshotMeta, tables: &Tables) -> Result<Snapshot, SnapshotError> {
        let closed = self.closed.lock().expect("no holder panics");
        if *closed {
            return Err(SnapshotError::Closed);
        }
        if let Some(newest) = self.newest()?
            && newest.meta.last_log_id > meta.last_log_id
        {
            return Ok(newest);
        }
        let (unfinished, writer) = self.create_unfinished(meta)?;
        writer.write_tables(tables)?;
        let path = self.name(&unfinished, meta)?;
        metrics::SNAPSHOTS.add(1);
        let file = File::open(&path).map_err(SnapshotError::io("open", &path))?;
        let sealer = Arc::new(self.sealer.with_fixed_keys());
        let snapshot = SnapshotFile { path, file: Arc::new(file), sealer, unfinished: None };
        Ok(Snapshot { meta: meta.clone(), snapshot })
    }

    /// Creates an incomplete snapshot file, and returns a writer for its content.
    pub fn create_unfinished(
        &self,
        meta: &SnapshotMeta,
    ) -> Result<(UnfinishedSnapshot, ChunkWriter), SnapshotError> {
        let path = self.folder.join(format!("{UNFINISHED}{:016x}", SystemRandom.next_u64()));
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .map_err(SnapshotError::io("create", &path))?;
        let unfinished = UnfinishedSnapshot { path, sealer: Arc::new(self.sealer.with_fixed_keys()) };
        let writer = ChunkWriter::new(file, &unfinished.path, unfinished.sealer.clone(), meta)?;
        Ok((unfinished, writer))
    }

    /// Opens a received snapshot file that is complete, so that it can be installed.
    pub fn received(&self, unfinished: UnfinishedSnapshot) -> Result<SnapshotFile, SnapshotError> {
        let path = unfinished.path.clone();
        let file = File::open(&path).map_err(SnapshotError::io("open", &path))?;
        let sealer = unfinished.sealer.clone();
        Ok(SnapshotFile { path, file: Arc::new(file), sealer, unfinished: Some(Arc::new(unfinished)) })
    }

    /// Reads a snapshot, makes it the newest one on disk, and returns its tables.
    pub fn install(&self, snapshot: &SnapshotFile) -> Result<Tables, SnapshotError> {
        let closed = self.closed.lock().expect("no holder panics");
        if *closed {
            return Err(SnapshotError::Closed);
        }
        let reader = self.read(snapshot)?;
        let meta = reader.meta().clone();
        let tables = reader.read_tables()?;
        if let Some(unfinished) = &snapshot.unfinished {
            self.name(unfinished, &meta)?;
        } else if snapshot.path.parent() != Some(&self.folder) {
            let (unfinished, writer) = self.create_unfinished(&meta)?;
            writer.write_tables(&tables)?;
            self.name(&unfinished, &meta)?;
        }
        Ok(tables)
    }

    /// Reads the newest snapshot completely, to find damage.
    pub fn check(&self) -> Result<(), SnapshotError> {
        match self.newest()? {
            Some(newest) => self.install(&newest.snapshot).map(drop),
            None => Ok(()),
        }
    }

    /// Returns a reader that starts at the beginning of a snapshot.
    pub fn read(&self, snapshot: &SnapshotFile) -> Result<ChunkReader, SnapshotError> {
        ChunkReader::new(snapshot.file.clone(), &snapshot.path, snapshot.sealer.clone())
    }

    /// Re-encrypts all snapshots that are not encrypted with the current data key. Each snapshot is replaced
    /// atomically.
    pub fn reencrypt(&self) -> Result<(), SnapshotError> {
        let closed = self.closed.lock().expect("no holder panics");
        if *closed {
            return Err(SnapshotError::Closed);
        }
        for name in self.finished()? {
            let path = self.folder.join(name);
            let file = Arc::new(File::open(&path).map_err(SnapshotError::io("open", &path))?);
            let sealer = Arc::new(self.sealer.with_fixed_keys());
            if !ChunkReader::is_current(file.clone(), &path, &sealer)? {
                let snapshot = SnapshotFile { path: path.clone(), file, sealer, unfinished: None };
                self.replace(&self.copy(&snapshot)?, &path)?;
            }
        }
        Ok(())
    }

    /// Copies a snapshot to a new file that is encrypted with the current data key.
    fn copy(&self, snapshot: &SnapshotFile) -> Result<UnfinishedSnapshot, SnapshotError> {
        let mut reader = self.read(snapshot)?;
        let (unfinished, mut writer) = self.create_unfinished(&reader.meta().clone())?;
        while let Some(chunk) = reader.next_chunk()? {
            writer.write_all(&chunk).map_err(SnapshotError::io("write", &unfinished.path))?;
        }
        writer.finish()?;
        Ok(unfinished)
    }

    fn replace(&self, unfinished: &UnfinishedSnapshot, path: &Path) -> Result<(), SnapshotError> {
        fs::rename(&unfinished.path, path).map_err(SnapshotError::io("rename", path))?;
        sync_dir(&self.folder)
            .map_err(|error| SnapshotError::io("rename", path)(io::Error::other(error.to_string())))
    }

    /// Waits until the current change of the snapshot folder is complete, and rejects further changes.
    pub fn close(&self) {
        *self.closed.lock().expect("no holder panics") = true;
    }

    /// Gives a complete snapshot file its final name, and deletes snapshots that are no longer needed.
    fn name(&self, unfinished: &UnfinishedSnapshot, meta: &SnapshotMeta) -> Result<PathBuf, SnapshotError> {
        let entries = meta.last_log_id.map_or(0, |last| last.index() + 1);
        let path = self.folder.join(format!("{NAME}{entries:020}"));
        if unfinished.sealer.key_version() == self.sealer.key_version() {
            self.replace(unfinished, &path)?;
        } else {
            // The data key has changed while the file was being written. The old key may be deleted before the file is
            // read, so re-encrypt the file first.
            let file = File::open(&unfinished.path).map_err(SnapshotError::io("open", &unfinished.path))?;
            let file = Arc::new(file);
            let sealer = unfinished.sealer.clone();
            let old = SnapshotFile { path: unfinished.path.clone(), file, sealer, unfinished: None };
            self.replace(&self.copy(&old)?, &path)?;
        }
        self.prune();
        Ok(path)
    }

    fn prune(&self) {
        let Ok(mut names) = self.finished() else { return };
        let kept = self.keep_old.load(Ordering::Relaxed).saturating_add(1);
        names.truncate(names.len().saturating_sub(kept));
        for name in names {
            let path = self.folder.join(name);
            if let Err(error) = fs::remove_file(&path) {
                warn!(path = %path.display(), %error, "cannot delete an old snapshot");
            }
        }
    }

    /// Returns the names of complete snapshots, oldest first.
    fn finished(&self) -> Result<Vec<String>, SnapshotError> {
        let mut names = self.names()?;
        names.retain(|name| name.starts_with(NAME));
        names.sort();
        Ok(names)
    }

    fn names(&self) -> Result<Vec<String>, SnapshotError> {
        let read = || -> io::Result<Vec<String>> {
            fs::read_dir(&self.folder)?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        };
        read().map_err(SnapshotError::io("read", &self.folder))
    }
}

impl SnapshotFile {
    pub fn bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }
}

impl Drop for UnfinishedSnapshot {
    fn drop(&mut self) {
        // This fails if the file was already renamed to its final name. In this case, the file must be kept.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogId, Vote};

    #[test]
    fn keeping_every_old_snapshot_deletes_none() {
        let folder = tempfile::tempdir().unwrap();
        let sealer = Arc::new(RecordCipher::new(&[1; 32]));
        let snapshots = Snapshots::open(folder.path(), sealer, usize::MAX).unwrap();
        for index in 1..=3 {
            let last_log_id = Some(LogId::new(Vote::new(1, 1).leader_id, index));
            let meta = SnapshotMeta { last_log_id, ..SnapshotMeta::default() };
            snapshots.build(&meta, &Tables::default()).unwrap();
        }
        assert_eq!(snapshots.finished().unwrap().len(), 3);
    }
}
