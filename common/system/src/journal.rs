//! Journal: an append-only file of records, for state that changes often in small parts.
//!
//! ```text
//! "swarm KIND FORMAT\n", then the mark: acknowledged length u64, checksum
//! then the records:               length u32, checksum, content
//! ```
//!
//! The mark distinguishes damage from an incomplete write. It is updated after every sync and needs no sync of its own.
//! - All bytes before the acknowledged length were synced to disk. If some of them are wrong or missing, `open` reports
//!   the damage, keeps the damaged file under another name, and returns all intact records.
//! - Bytes after the acknowledged length were never acknowledged. The journal ends before the first incomplete record.
//!
//! After a power failure, the mark may be as old as the kernel's last write-back. Damage to newer records then looks
//! like an incomplete write.
//!
//! The functions block, so async code must not call them directly.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use aws_lc_rs::digest::{Context, SHA256};

use crate::disk::{DiskError, create_private_dir, sync_dir};

/// A worker stores changes of its tasks in a journal file. The file is rewritten without outdated records when it is
/// larger than twice its size after the last rewrite plus this number of bytes.
const JOURNAL_OUTDATED_BYTES_MAX: u64 = 1 << 20;

/// Length of the checksums in a journal, which are truncated SHA-256 digests.
const CHECKSUM_BYTES: usize = 8;
/// Size of the header in front of each journal record: length and checksum.
const HEAD_BYTES: usize = 4 + CHECKSUM_BYTES;
/// Size of the mark after the first line of a journal: the length that is safely on disk, and a checksum.
const MARK_BYTES: usize = 8 + CHECKSUM_BYTES;

/// An open journal file. Only one process may have it open.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    header: String,
    file: File,
    /// Length of the journal up to the end of its last acknowledged record. The next record is written there.
    bytes: u64,
    /// Length of the journal when it was opened or last rewritten. `is_mostly_outdated` compares the current length
    /// with it.
    bytes_replaced: u64,
    /// Set if records of a failed write may follow the last acknowledged record.
    has_failed_write: bool,
}

/// Records and damage that `Journal::open` has found in the file.
#[derive(Debug, Default)]
pub struct RecoveredJournal {
    /// Intact records of the journal, oldest first.
    pub records: Vec<Vec<u8>>,
    /// Set if the journal is damaged, so that acknowledged records may be lost.
    pub damage: Option<JournalDamage>,
}

/// Describes a damaged journal, and where the damaged file was kept.
#[derive(Debug, PartialEq, Eq)]
pub struct JournalDamage {
    pub reason: String,
    /// New name of the damaged file, whose content is unchanged.
    pub set_aside: PathBuf,
}

impl Journal {
    /// Opens the journal at `path` and reads its records. Creates the file if it does not exist. If its first line
    /// names another `kind` or `format`, the journal counts as damaged.
    pub fn open(path: &Path, kind: &str, format: u32) -> Result<(Self, RecoveredJournal), DiskError> {
        create_private_dir(folder_of(path))?;
        let header = format!("swarm {kind} {format}\n");
        let bytes = match fs::read(path) {
            Ok(bytes) => Some(bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(at("read", path)(error)),
        };
        let ParsedJournal { records, length, damage } =
            bytes.map(|bytes| read(&bytes, &header)).unwrap_or_default();
        let damage = match damage {
            Some(reason) => {
                let set_aside = free_name(path);
                fs::hard_link(path, &set_aside).map_err(at("set aside", path))?;
                Some(JournalDamage { reason, set_aside })
            }
            None => None,
        };
        let (file, bytes) = if length == 0 || damage.is_some() {
            let written = write(path, &header, &records)?;
            sync_dir(folder_of(path))?;
            written
        } else {
            let file = open_file(path)?;
            file.set_len(length).map_err(at("truncate", path))?;
            (file, length)
        };
        let journal =
            Self { path: path.into(), header, file, bytes, bytes_replaced: bytes, has_failed_write: false };
        Ok((journal, RecoveredJournal { records, damage }))
    }

    /// Appends records and syncs them to disk. If an error is returned, none of the records is stored.
    ///
    /// There is one exception: if the disk also rejects the removal of these records, and no later `append` or
    /// `replace` succeeds, the next `open` can return them.
    pub fn append(&mut self, records: &[Vec<u8>]) -> Result<(), DiskError> {
        if self.has_failed_write {
            // If the new records were shorter than those of the failed write, the end of the old records would remain
            // in the file, and `open` could return them.
            self.remove_failed_write().map_err(at("truncate", &self.path))?;
        }
        let bytes = frames(&self.header, records);
        let length = self.bytes + bytes.len() as u64;
        let mark_at = self.header.len() as u64;
        let written = self
            .file
            .write_all_at(&bytes, self.bytes)
            .and_then(|()| self.file.sync_data())
            .and_then(|()| self.file.write_all_at(&mark(&self.header, length), mark_at));
        if let Err(error) = written {
            self.has_failed_write = true;
            let _ = self.remove_failed_write(); // if this fails, the next `append` tries again
            return Err(at("append to", &self.path)(error));
        }
        self.bytes = length;
        Ok(())
    }

    /// Removes everything after the last acknowledged record.
    fn remove_failed_write(&mut self) -> io::Result<()> {
        self.file.set_len(self.bytes)?;
        self.file.sync_data()?;
        self.has_failed_write = false;
        Ok(())
    }

    /// Returns `true` if the journal has grown so much since it was opened or rewritten that most records are probably
    /// outdated.
    pub fn is_mostly_outdated(&self) -> bool {
        self.bytes > self.bytes_replaced.saturating_mul(2).saturating_add(JOURNAL_OUTDATED_BYTES_MAX)
    }

    /// Atomically replaces all records of the journal with `records`.
    pub fn replace(&mut self, records: &[Vec<u8>]) -> Result<(), DiskError> {
        (self.file, self.bytes) = write(&self.path, &self.header, records)?;
        self.bytes_replaced = self.bytes;
        self.has_failed_write = false;
        sync_dir(folder_of(&self.path))
    }
}

/// Result of parsing the bytes of a journal.
#[derive(Debug, Default, PartialEq, Eq)]
struct ParsedJournal {
    records: Vec<Vec<u8>>,
    /// Offset after the last intact record. If the journal is not damaged, `open` truncates the file there.
    length: u64,
    /// Reason why acknowledged records may be lost, if the bytes are damaged.
    damage: Option<String>,
}

fn read(bytes: &[u8], header: &str) -> ParsedJournal {
    let (acknowledged, mut damage) = match acknowledged(bytes, header) {
        Ok(length) if length > bytes.len() => {
            (length, Some(format!("the file has {} bytes instead of {length}", bytes.len())))
        }
        Ok(length) => (length, None),
        Err(reason) => (bytes.len(), Some(format!("{reason:#}"))),
    };
    let mut records = Vec::new();
    let mut at = header.len() + MARK_BYTES;
    while at < bytes.len() {
        if let Some(record) = record_at(at, bytes, header) {
            at += HEAD_BYTES + record.len();
            records.push(record.to_vec());
        } else if at < acknowledged {
            damage.get_or_insert_with(|| format!("the record at byte {at} is damaged"));
            let intact = (at + 1..bytes.len()).find(|at| record_at(*at, bytes, header).is_some());
            at = intact.unwrap_or(bytes.len());
        } else {
            break; // an incomplete write, which was never acknowledged
        }
    }
    ParsedJournal { records, length: at as u64, damage }
}

/// Returns the acknowledged length, up to which the journal was synced to disk. Returns the reason if this length is
/// not readable.
fn acknowledged(bytes: &[u8], header: &str) -> anyhow::Result<usize> {
    let Some(rest) = bytes.strip_prefix(header.as_bytes()) else {
        let found = String::from_utf8_lossy(&bytes[..bytes.len().min(header.len())]);
        bail!("the file starts with {found:?} instead of {header:?}");
    };
    let length = rest.first_chunk().map(|length| u64::from_be_bytes(*length));
    length
        .filter(|length| rest.starts_with(&mark(header, *length)))
        .and_then(|length| usize::try_from(length).ok())
        .context("the acknowledged length is not readable")
}

fn mark(header: &str, length: u64) -> [u8; MARK_BYTES] {
    let mut mark = [0; MARK_BYTES];
    mark[..8].copy_from_slice(&length.to_be_bytes());
    mark[8..].copy_from_slice(&checksum(&[header.as_bytes(), b"mark", &length.to_be_bytes()]));
    mark
}

/// Returns the record that starts at offset `at`. Returns `None` if the record is incomplete or damaged, or if it
/// belongs to a journal of another kind or format.
fn record_at<'a>(at: usize, bytes: &'a [u8], header: &str) -> Option<&'a [u8]> {
    let (length, rest) = bytes.get(at..)?.split_first_chunk::<4>()?;
    let (sum, rest) = rest.split_first_chunk::<CHECKSUM_BYTES>()?;
    let record = rest.get(..u32::from_be_bytes(*length) as usize)?;
    (*sum == checksum(&[header.as_bytes(), length, record])).then_some(record)
}

fn frames(header: &str, records: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(records.iter().map(|record| HEAD_BYTES + record.len()).sum());
    for record in records {
        let length = u32::try_from(record.len()).expect("a record is smaller than 4 GiB").to_be_bytes();
        bytes.extend_from_slice(&length);
        bytes.extend_from_slice(&checksum(&[header.as_bytes(), &length, record]));
        bytes.extend_from_slice(record);
    }
    bytes
}

fn checksum(parts: &[&[u8]]) -> [u8; CHECKSUM_BYTES] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    *context.finish().as_ref().first_chunk().expect("SHA-256 is longer")
}

/// Writes a complete journal and atomically replaces the file at `path`. Returns the new file and its length.
fn write(path: &Path, header: &str, records: &[Vec<u8>]) -> Result<(File, u64), DiskError> {
    let next = suffixed(path, ".next");
    let written = write_through(&next, path, header, records);
    if written.is_err() {
        let _ = fs::remove_file(&next);
    }
    written
}

fn write_through(
    next: &Path,
    path: &Path,
    header: &str,
    records: &[Vec<u8>],
) -> Result<(File, u64), DiskError> {
    match fs::remove_file(next) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(at("remove", next)(error)),
        _ => {}
    }
    let file = open_file(next)?;
    let records = frames(header, records);
    let length = (header.len() + MARK_BYTES + records.len()) as u64;
    let bytes = [header.as_bytes(), &mark(header, length), &records].concat();
    file.write_all_at(&bytes, 0).and_then(|()| file.sync_all()).map_err(at("write", next))?;
    fs::rename(next, path).map_err(at("replace", path))?;
    Ok((file, length))
}

fn open_file(path: &Path) -> Result<File, DiskError> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600).open(path).map_err(at("open", path))
}

fn folder_of(path: &Path) -> &Path {
    path.parent().expect("state files are stored in the state folder")
}

fn at<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> DiskError + 'a {
    move |source| DiskError::Io { action, path: path.to_path_buf(), source }
}

/// Returns an unused name under which a damaged journal is kept, so that it does not overwrite an earlier one.
fn free_name(path: &Path) -> PathBuf {
    let numbered = (1..).map(|number| suffixed(path, &format!(".damaged.{number}")));
    let mut names = std::iter::once(suffixed(path, ".damaged")).chain(numbered);
    names.find(|name| !name.exists()).expect("there is always an unused number")
}

fn suffixed(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const HEADER: &str = "swarm test 1\n";

    fn texts(found: &RecoveredJournal) -> Vec<&str> {
        found.records.iter().map(|record| std::str::from_utf8(record).unwrap()).collect()
    }

    fn records(texts: &[&str]) -> Vec<Vec<u8>> {
        texts.iter().map(|text| text.as_bytes().to_vec()).collect()
    }

    /// Writes a journal with one `append` call for each text, and returns the bytes of the file.
    fn journal_of(path: &Path, texts: &[&str]) -> Vec<u8> {
        let (mut journal, _) = Journal::open(path, "test", 1).unwrap();
        texts.iter().for_each(|text| journal.append(&records(&[text])).unwrap());
        fs::read(path).unwrap()
    }

    #[test]
    fn records_are_read_in_order_after_append_and_replace() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/journal");
        let (mut journal, found) = Journal::open(&path, "test", 1).unwrap();
        assert!(found.records.is_empty() && found.damage.is_none());
        journal.append(&records(&["one", ""])).unwrap();
        drop(journal);
        let (mut journal, found) = Journal::open(&path, "test", 1).unwrap();
        assert_eq!(texts(&found), ["one", ""]);
        journal.append(&records(&["three"])).unwrap();
        journal.replace(&records(&["only"])).unwrap();
        journal.append(&records(&["and this"])).unwrap();
        drop(journal);
        let (_, found) = Journal::open(&path, "test", 1).unwrap();
        assert_eq!(texts(&found), ["only", "and this"]);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn incomplete_write_is_dropped_without_reporting_damage() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let before = journal_of(&path, &["first", "second"]);
        let torn = frames(HEADER, &records(&["third", "fourth"]));
        let third = HEAD_BYTES + "third".len();
        for end in 0..=torn.len() {
            // An incomplete write leaves a short file, or a file of full length whose last pages contain zeros.
            for missing in [0, torn.len() - end] {
                fs::write(&path, [&before, &torn[..end], &vec![0; missing]].concat()).unwrap();
                let (mut journal, found) = Journal::open(&path, "test", 1).unwrap();
                assert_eq!(found.damage, None, "{end} bytes were written");
                let complete = 2 + usize::from(end >= third) + usize::from(end == torn.len());
                assert_eq!(texts(&found), ["first", "second", "third", "fourth"][..complete]);
                journal.append(&records(&["next"])).unwrap();
                let (_, found) = Journal::open(&path, "test", 1).unwrap();
                assert_eq!((found.records.len(), texts(&found).last()), (complete + 1, Some(&"next")));
            }
        }
    }

    #[test]
    fn records_of_a_failed_write_are_removed_before_the_next_write() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let before = journal_of(&path, &["first"]);
        let (mut journal, _) = Journal::open(&path, "test", 1).unwrap();
        // Simulates a disk that stores the records, but then fails to sync and to truncate the file: the records are
        // in the file, and a file that is opened for reading rejects all changes.
        let failed = records(&["one", "two"]);
        fs::write(&path, [before, frames(HEADER, &failed)].concat()).unwrap();
        let writable = std::mem::replace(&mut journal.file, File::open(&path).unwrap());
        journal.append(&failed).unwrap_err();
        journal.append(&records(&["new"])).unwrap_err();
        journal.file = writable;
        journal.append(&records(&["new"])).unwrap();
        let (_, found) = Journal::open(&path, "test", 1).unwrap();
        assert_eq!(texts(&found), ["first", "new"]);
    }

    #[test]
    fn damage_at_any_byte_is_reported_and_loses_at_most_one_record() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let texts = ["first", "second", "", "fourth"];
        let intact = journal_of(&path, &texts);
        for at in 0..intact.len() {
            for bit in [0x01, 0x80] {
                let mut bytes = intact.clone();
                bytes[at] ^= bit;
                let contents = read(&bytes, HEADER);
                assert!(contents.damage.is_some(), "byte {at} of {}", intact.len());
                assert!(contents.records.len() >= texts.len() - 1, "byte {at}: {contents:?}");
                let known = |record: &Vec<u8>| texts.iter().any(|text| text.as_bytes() == record);
                assert!(contents.records.iter().all(known), "byte {at}: {contents:?}");
            }
        }
        for end in 0..intact.len() {
            assert!(read(&intact[..end], HEADER).damage.is_some(), "cut at {end} of {}", intact.len());
        }
    }

    #[test]
    fn damaged_journal_is_kept_and_intact_records_remain() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let mut bytes = journal_of(&path, &["first", "second", "third"]);
        let at = bytes.windows(6).position(|window| window == b"second").unwrap();
        bytes[at] ^= 1;
        fs::write(&path, &bytes).unwrap();
        let (mut journal, found) = Journal::open(&path, "test", 1).unwrap();
        assert_eq!(texts(&found), ["first", "third"]);
        let damage = found.damage.unwrap();
        assert_eq!(damage.set_aside, folder.path().join("journal.damaged"));
        journal.append(&records(&["fourth"])).unwrap();
        assert_eq!(fs::read(&damage.set_aside).unwrap(), bytes);
        let (_, found) = Journal::open(&path, "test", 1).unwrap();
        assert!(texts(&found) == ["first", "third", "fourth"] && found.damage.is_none());
    }

    #[test]
    fn records_of_another_format_are_not_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        journal_of(&path, &["first"]);
        let (_, found) = Journal::open(&path, "test", 2).unwrap();
        assert!(found.records.is_empty() && found.damage.is_some());
    }

    #[test]
    fn journal_size_stays_proportional_to_its_content() {
        let folder = tempfile::tempdir().unwrap();
        let (mut journal, _) = Journal::open(&folder.path().join("journal"), "test", 1).unwrap();
        let record = vec![vec![7; 64 << 10]];
        let appended = (0..).take_while(|_| {
            journal.append(&record).unwrap();
            !journal.is_mostly_outdated()
        });
        assert!(appended.count() < 20);
        journal.replace(&record).unwrap();
        assert!(!journal.is_mostly_outdated());
    }

    proptest::proptest! {
        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            read(&bytes, HEADER);
            read(&[HEADER.as_bytes(), &mark(HEADER, 1 << 40), &bytes].concat(), HEADER);
        }
    }
}
