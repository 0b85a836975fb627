//! Raft logs on real files, and simulated disks that count, delay and reject operations.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::object::ClusterId;
use redb::backends::FileBackend;
use redb::{BackendError, Database, StorageBackend};

use crate::failure::FailureLatch;
use crate::log::LogStore;
use crate::log_disk::LogDisk;
use crate::log_file::{LogFile, LogFileError, RaftDataOwner, file_backend};
use crate::seal::RecordCipher;

pub const OWNER: RaftDataOwner = RaftDataOwner { cluster: ClusterId(5), raft_id: 1 };
pub const KEY: [u8; 32] = [1; 32];

pub fn open_log(folder: &Path, failure: FailureLatch) -> Result<LogStore, LogFileError> {
    let path = folder.join("log");
    let backend = file_backend(&path)?;
    LogStore::new(LogFile::open(&path, backend, Arc::new(RecordCipher::new(&KEY)))?, failure)
}

/// Opens a log on a simulated disk, and returns the switches for its faults.
pub fn open_faulty_log(folder: &Path, failure: FailureLatch) -> (LogStore, Arc<DiskFaults>) {
    let path = folder.join("log");
    let faults = Arc::new(DiskFaults::default());
    let backend = FaultyDisk::open(&path, faults.clone()).unwrap();
    let file = LogFile::open(&path, backend, Arc::new(RecordCipher::new(&KEY))).unwrap();
    (LogStore::new(file, failure).unwrap(), faults)
}

/// Opens the database in the file of a closed log, so that a test can change it directly.
pub fn open_database(path: &Path) -> Database {
    let (disk, _) = LogDisk::open(file_backend(path).unwrap()).unwrap();
    disk.accept().unwrap();
    Database::builder().create_with_backend(disk).unwrap()
}

#[derive(Debug, Default)]
pub struct DiskFaults {
    /// `true` makes every sync fail with an I/O error.
    pub fail_syncs: AtomicBool,
    /// `true` makes every write fail as if the disk were full.
    pub full: AtomicBool,
    pub sync_takes_ms: AtomicU64,
    pub syncs: AtomicU64,
}

#[derive(Debug)]
pub struct FaultyDisk {
    file: FileBackend,
    faults: Arc<DiskFaults>,
}

impl FaultyDisk {
    pub fn open(path: &Path, faults: Arc<DiskFaults>) -> Result<Self, LogFileError> {
        Ok(Self { file: file_backend(path)?, faults })
    }

    fn check_space(&self) -> io::Result<()> {
        if self.faults.full.load(Ordering::SeqCst) {
            Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on device"))
        } else {
            Ok(())
        }
    }
}

impl StorageBackend for FaultyDisk {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check_space()?;
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        std::thread::sleep(Duration::from_millis(self.faults.sync_takes_ms.load(Ordering::SeqCst)));
        if self.faults.fail_syncs.load(Ordering::SeqCst) {
            return Err(io::Error::other("simulated sync error").into());
        }
        self.faults.syncs.fetch_add(1, Ordering::SeqCst);
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check_space()?;
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }
}

/// A disk in memory that loses all data since the last sync when the power is cut.
#[derive(Clone, Debug, Default)]
pub struct VolatileDisk(Arc<Mutex<Pages>>);

#[derive(Debug, Default)]
struct Pages {
    synced: Vec<u8>,
    written: Vec<u8>,
}

impl VolatileDisk {
    /// Returns a disk with only the synced data, as it is after a power failure.
    pub fn cut_power(&self) -> Self {
        let synced = self.0.lock().unwrap().synced.clone();
        VolatileDisk(Arc::new(Mutex::new(Pages { written: synced.clone(), synced })))
    }

    pub fn open_log(&self, failure: FailureLatch) -> LogStore {
        let path = Path::new("volatile/log");
        let file = LogFile::open(path, self.clone(), Arc::new(RecordCipher::new(&KEY))).unwrap();
        LogStore::new(file, failure).unwrap()
    }
}

impl StorageBackend for VolatileDisk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().unwrap().written.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let pages = self.0.lock().unwrap();
        let start = offset as usize;
        let bytes = pages
            .written
            .get(start..start + out.len())
            .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(bytes);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.lock().unwrap().written.resize(len as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut pages = self.0.lock().unwrap();
        pages.synced = pages.written.clone();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let start = offset as usize;
        self.0.lock().unwrap().written[start..start + data.len()].copy_from_slice(data);
        Ok(())
    }
}
