//! The format of a snapshot file. It consists of encrypted chunks, is written once, and is read from start to end.
//!
//! ```text
//! "SWARMSNP", format u8, id u128, then chunks: last u8, length u32, encrypted bytes
//! ```
//!
//! The first chunk contains the Raft metadata of the snapshot. The other chunks contain the tables as one stream. The
//! encryption of each chunk authenticates its file, its number and whether it is the last one. Any change, swap or
//! truncation is therefore detected.
//!
//! The tasks come last in the stream, and are compressed. Other objects are not, because they can contain secrets.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::limits::SNAPSHOT_CHUNK_BYTES;
use model::random::{Random, SystemRandom};
use model::wire::codec::{self, DecodeError};
use store::Tables;
use store::format::{self, FormatError};
use system::compression::{decompressing, write_compressed};
use zeroize::Zeroizing;

use super::failure::is_disk_full;
use super::seal::{DecryptError, OVERHEAD_BYTES, RecordCipher, RecordLocation};
use super::types::SnapshotMeta;

const MAGIC: &[u8; 8] = b"SWARMSNP";
const FORMAT: u8 = 2;
const HEADER_BYTES: usize = MAGIC.len() + 1 + 16;
/// Maximum length of an encrypted chunk. The first chunk contains the membership, so it can be slightly larger than the
/// others.
const CHUNK_BYTES_MAX: usize = 2 * SNAPSHOT_CHUNK_BYTES + OVERHEAD_BYTES;

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("cannot {action} the snapshot {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the snapshot {} is damaged: {what}", path.display())]
    Damaged { path: PathBuf, what: String },
    #[error("the snapshot {} is damaged: chunk {number}", path.display())]
    Unseal {
        path: PathBuf,
        number: u64,
        #[source]
        source: DecryptError,
    },
    #[error("the snapshot {} is damaged: its first chunk", path.display())]
    Meta {
        path: PathBuf,
        #[source]
        source: DecodeError,
    },
    #[error("cannot read the tables in the snapshot {}", path.display())]
    Tables {
        path: PathBuf,
        #[source]
        source: FormatError,
    },
    #[error("this manager is stopping")]
    Closed,
}

impl SnapshotError {
    /// Returns `true` if the content of the file is damaged. Other errors, such as a full disk, return `false`.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Io { source, .. } => source.kind() == io::ErrorKind::UnexpectedEof,
            Self::Tables { source: FormatError::Level(_), .. } => false,
            Self::Damaged { .. } | Self::Unseal { .. } | Self::Meta { .. } | Self::Tables { .. } => true,
            Self::Closed => false,
        }
    }

    /// Returns `true` if the disk has no space for a write.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_disk_full(source))
    }

    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
        let path = path.to_path_buf();
        move |source| SnapshotError::Io { action, path, source }
    }
}

/// Writes the stream of tables into a new snapshot file, chunk by chunk.
pub struct ChunkWriter {
    file: BufWriter<File>,
    path: PathBuf,
    sealer: Arc<RecordCipher>,
    id: u128,
    number: u64,
    pending: Zeroizing<Vec<u8>>,
}

impl ChunkWriter {
    pub fn new(
        file: File,
        path: &Path,
        sealer: Arc<RecordCipher>,
        meta: &SnapshotMeta,
    ) -> Result<Self, SnapshotError> {
        let mut id = [0; 16];
        SystemRandom.fill(&mut id);
        let mut writer = Self {
            file: BufWriter::new(file),
            path: path.to_path_buf(),
            sealer,
            id: u128::from_be_bytes(id),
            number: 0,
            // The buffer is allocated at full size. If it grew, the old allocations would leave unencrypted copies in
            // memory.
            pending: Zeroizing::new(Vec::with_capacity(SNAPSHOT_CHUNK_BYTES)),
        };
        let header = [&MAGIC[..], &[FORMAT], &id].concat();
        writer.file.write_all(&header).map_err(SnapshotError::io("write", path))?;
        writer.put(&codec::encode(meta), false).map_err(SnapshotError::io("write", path))?;
        Ok(writer)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the whole stream of tables, and finishes the file.
    pub fn write_tables(mut self, tables: &Tables) -> Result<(), SnapshotError> {
        let mut others = tables.clone();
        let tasks = std::mem::take(&mut others.tasks);
        format::write_tables(&others, &mut self)
            .and_then(|()| write_compressed(&mut self, |stream| format::write_tasks(&tasks, stream)))
            .map_err(SnapshotError::io("write", &self.path))?;
        self.finish()
    }

    /// Writes the last chunk. On success, the whole file is on disk.
    pub fn finish(mut self) -> Result<(), SnapshotError> {
        let last = std::mem::take(&mut self.pending);
        self.put(&last, true)
            .and_then(|()| self.file.flush())
            .and_then(|()| self.file.get_ref().sync_all())
            .map_err(SnapshotError::io("write", &self.path))
    }

    fn put(&mut self, chunk: &[u8], last: bool) -> io::Result<()> {
        let place = RecordLocation::SnapshotChunk { snapshot: self.id, number: self.number, last };
        let sealed = self.sealer.encrypt(place, chunk);
        let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
        self.number += 1;
        self.file.write_all(&[last.into()])?;
        self.file.write_all(&length.to_be_bytes())?;
        self.file.write_all(&sealed)
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.pending.len() == SNAPSHOT_CHUNK_BYTES {
            let full = std::mem::replace(
                &mut self.pending,
                Zeroizing::new(Vec::with_capacity(SNAPSHOT_CHUNK_BYTES)),
            );
            self.put(&full, false)?;
        }
        let taken = bytes.len().min(SNAPSHOT_CHUNK_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(()) // Full chunks are written immediately, and `finish` writes the last one.
    }
}

/// Reads a snapshot file. The `Read` implementation returns the stream of tables.
pub struct ChunkReader {
    file: BufReader<FromStart>,
    path: PathBuf,
    sealer: Arc<RecordCipher>,
    id: u128,
    number: u64,
    ended: bool,
    meta: SnapshotMeta,
    current: Zeroizing<Vec<u8>>,
    taken: usize,
}

impl ChunkReader {
    /// Opens a snapshot at the start of `file`. Several readers can share one file, even after it was deleted.
    pub fn new(file: Arc<File>, path: &Path, sealer: Arc<RecordCipher>) -> Result<Self, SnapshotError> {
        let mut file = BufReader::new(FromStart { file, position: 0 });
        let mut header = [0; HEADER_BYTES];
        file.read_exact(&mut header).map_err(SnapshotError::io("read", path))?;
        let damaged = |what: String| SnapshotError::Damaged { path: path.to_path_buf(), what };
        if &header[..8] != MAGIC {
            return Err(damaged("it has no snapshot header".into()));
        }
        if header[8] != FORMAT {
            return Err(damaged(format!("its format {} is not known to this version of swarm", header[8])));
        }
        let mut reader = Self {
            file,
            path: path.to_path_buf(),
            sealer,
            id: u128::from_be_bytes(header[9..].try_into().expect("16 bytes are left")),
            number: 0,
            ended: false,
            meta: SnapshotMeta::default(),
            current: Zeroizing::default(),
            taken: 0,
        };
        let first = reader.next_chunk()?.ok_or_else(|| damaged("it has no chunks".into()))?;
        reader.meta = codec::decode(&first)
            .map_err(|source| SnapshotError::Meta { path: path.to_path_buf(), source })?;
        Ok(reader)
    }

    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// Reads the whole stream of tables.
    pub fn read_tables(mut self) -> Result<Tables, SnapshotError> {
        let mut read = || {
            let mut tables = format::read_leading_tables(&mut self, model::program::level_max())?;
            format::read_tasks(&mut decompressing(&mut self)?, &mut tables)?;
            Ok(tables)
        };
        read().map_err(|source| SnapshotError::Tables { path: self.path, source })
    }

    /// Returns `true` if a snapshot file is encrypted with the current data key. Checking the first chunk is
    /// sufficient, because all chunks use the same key.
    pub fn is_current(file: Arc<File>, path: &Path, sealer: &RecordCipher) -> Result<bool, SnapshotError> {
        let mut file = FromStart { file, position: HEADER_BYTES as u64 - 16 };
        let mut id = [0; 16];
        let mut head = [0; 5];
        file.read_exact(&mut id).map_err(SnapshotError::io("read", path))?;
        file.read_exact(&mut head).map_err(SnapshotError::io("read", path))?;
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let mut sealed = vec![0; length.min(CHUNK_BYTES_MAX)];
        file.read_exact(&mut sealed).map_err(SnapshotError::io("read", path))?;
        let place = RecordLocation::SnapshotChunk {
            snapshot: u128::from_be_bytes(id),
            number: 0,
            last: head[0] == 1,
        };
        Ok(sealer.is_current(place, &sealed))
    }

    /// Returns the next chunk of the stream of tables, or `None` after the last one.
    pub fn next_chunk(&mut self) -> Result<Option<Zeroizing<Vec<u8>>>, SnapshotError> {
        if self.ended {
            return Ok(None);
        }
        let mut head = [0; 5];
        self.file.read_exact(&mut head).map_err(SnapshotError::io("read", &self.path))?;
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        if length > CHUNK_BYTES_MAX || head[0] > 1 {
            return Err(SnapshotError::Damaged {
                path: self.path.clone(),
                what: format!("chunk {}", self.number),
            });
        }
        let mut sealed = vec![0; length];
        self.file.read_exact(&mut sealed).map_err(SnapshotError::io("read", &self.path))?;
        let last = head[0] == 1;
        let place = RecordLocation::SnapshotChunk { snapshot: self.id, number: self.number, last };
        let chunk = self.sealer.decrypt(place, &sealed).map_err(|source| SnapshotError::Unseal {
            path: self.path.clone(),
            number: self.number,
            source,
        })?;
        self.number += 1;
        self.ended = last;
        Ok(Some(chunk))
    }
}

/// Reads a file from its start. Several readers can share the file, because each reader has its own position.
struct FromStart {
    file: Arc<File>,
    position: u64,
}

impl Read for FromStart {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(out, self.position)?;
        self.position += length as u64;
        Ok(length)
    }
}

impl Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.current.len() {
            match self.next_chunk().map_err(io::Error::other)? {
                Some(chunk) => (self.current, self.taken) = (chunk, 0),
                None => return Ok(0),
            }
        }
        let length = out.len().min(self.current.len() - self.taken);
        out[..length].copy_from_slice(&self.current[self.taken..self.taken + length]);
        self.taken += length;
        Ok(length)
    }
}
