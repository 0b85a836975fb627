//! Stores blobs as files that are named by their digest. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::PathBuf;

use model::object::image::parse_hex;
use model::object::project_blobs::{BLOB_BYTES_MAX, BlobDigest, sha256};
use model::random::{Random, SystemRandom};
use nix::sys::statvfs::statvfs;

use crate::disk;

/// Free space that blobs leave for other files, such as the Raft log. A small disk only keeps a twentieth of its size.
const RESERVE_BYTES: u64 = 1 << 30;
const INCOMPLETE_EXTENSION: &str = "next";

/// A folder with blobs. It is created when the first blob is written.
#[derive(Clone, Debug)]
pub struct BlobFolder(PathBuf);

/// A file whose writes fail before they fill the disk.
pub struct TemporaryFile {
    pub file: File,
    folder: BlobFolder,
}

impl Write for TemporaryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.folder.check_space()?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl BlobFolder {
    pub fn new(path: PathBuf) -> Self {
        Self(path)
    }

    pub fn contains(&self, digest: &BlobDigest) -> bool {
        self.path(digest).exists()
    }

    /// Reads and verifies a blob. Deletes a damaged file, so that an intact copy from another node can replace it.
    pub fn read(&self, digest: &BlobDigest) -> io::Result<Vec<u8>> {
        let path = self.path(digest);
        let mut blob = Vec::new();
        let read =
            File::open(&path).and_then(|file| file.take(BLOB_BYTES_MAX as u64 + 1).read_to_end(&mut blob));
        read.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
        })?;
        if sha256(&blob) != *digest {
            self.remove(digest)?;
            return Err(io::Error::other(format!(
                "{} is damaged: its digest does not match",
                path.display()
            )));
        }
        Ok(blob)
    }

    /// Writes a blob atomically, and syncs it to the disk.
    pub fn write(&self, blob: &[u8]) -> io::Result<BlobDigest> {
        let next = self.new_path()?;
        let digest = sha256(blob);
        let written = File::create_new(&next)
            .and_then(|mut file| file.write_all(blob).and_then(|()| file.sync_all()))
            .and_then(|()| fs::rename(&next, self.path(&digest)));
        if let Err(error) = written {
            let _ = fs::remove_file(&next); // the file may not exist
            return Err(io::Error::other(format!("cannot write to {}: {error}", self.0.display())));
        }
        disk::sync_dir(&self.0).map(|()| digest).map_err(io::Error::other)
    }

    /// Creates a file without a name on the disk of the blobs.
    pub fn temporary_file(&self) -> io::Result<TemporaryFile> {
        let path = self.new_path()?;
        let file = File::create_new(&path)?;
        fs::remove_file(path)?;
        Ok(TemporaryFile { file, folder: self.clone() })
    }

    /// Returns a path for an incomplete file. It is random, because several threads can write the same blob at once.
    fn new_path(&self) -> io::Result<PathBuf> {
        if !self.0.exists() {
            disk::create_private_dir(&self.0).map_err(io::Error::other)?;
            self.0.parent().map_or(Ok(()), disk::sync_dir).map_err(io::Error::other)?;
        }
        self.check_space()?;
        Ok(self.0.join(format!("{:x}.{INCOMPLETE_EXTENSION}", SystemRandom.next_u64())))
    }

    pub fn list(&self) -> io::Result<BTreeSet<BlobDigest>> {
        Ok(self.files()?.iter().filter_map(|path| parse_hex(path.file_name()?.to_str()?)).collect())
    }

    pub fn remove(&self, digest: &BlobDigest) -> io::Result<()> {
        unless_missing(fs::remove_file(self.path(digest)))
    }

    /// Deletes the files of writes that a crash has interrupted.
    pub fn remove_incomplete(&self) -> io::Result<()> {
        let mut files = self.files()?;
        files.retain(|path| path.extension().is_some_and(|extension| extension == INCOMPLETE_EXTENSION));
        files.iter().try_for_each(|path| unless_missing(fs::remove_file(path)))
    }

    /// Deletes the folder with all blobs.
    pub fn remove_all(&self) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(&self.0))
    }

    #[allow(clippy::useless_conversion, reason = "the types of the counts depend on the platform")]
    fn check_space(&self) -> io::Result<()> {
        let disk = statvfs(&self.0)?;
        let bytes = |blocks| u64::from(blocks).saturating_mul(u64::from(disk.fragment_size()));
        let free = bytes(disk.blocks_available());
        let reserve = RESERVE_BYTES.min(bytes(disk.blocks()) / 20);
        if free < reserve + BLOB_BYTES_MAX as u64 {
            let folder = self.0.display();
            let free = free / 1_000_000;
            return Err(io::Error::other(format!("the disk of {folder} only has {free} MB of free space")));
        }
        Ok(())
    }

    fn files(&self) -> io::Result<Vec<PathBuf>> {
        unless_missing(fs::read_dir(&self.0).and_then(|files| files.map(|file| Ok(file?.path())).collect()))
    }

    fn path(&self, digest: &BlobDigest) -> PathBuf {
        self.0.join(digest.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
    }
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_and_incomplete_blobs_are_never_returned() {
        let root = tempfile::tempdir().unwrap();
        let folder = BlobFolder::new(root.path().join("blobs"));
        assert!(folder.list().unwrap().is_empty());
        let (first, second) = (folder.write(b"one").unwrap(), folder.write(b"two").unwrap());
        fs::write(folder.0.join("1.next"), "half").unwrap();
        assert_eq!(folder.list().unwrap(), [first, second].into());
        fs::write(folder.path(&second), "tw").unwrap();
        assert!(folder.read(&second).unwrap_err().to_string().contains("is damaged"));
        folder.remove_incomplete().unwrap();
        assert_eq!(folder.files().unwrap(), [folder.path(&first)]);
        assert_eq!(folder.read(&first).unwrap(), b"one");
    }
}
