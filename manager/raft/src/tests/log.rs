//! Guarantees of the Raft log: order, durability, detection of lost entries, and no acknowledgement after a failure.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use model::error_chain::Report;
use model::limits::LOG_MEMORY_BYTES_MAX;
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::OneshotReceiverOf;
use redb::backends::InMemoryBackend;
use redb::{ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};
use store::Proposal;

use super::disk::{KEY, OWNER, VolatileDisk, open_database, open_faulty_log, open_log};
use super::{SECRET, create_cluster, create_node};
use crate::failure::{FailureLatch, StopReason};
use crate::log::LogStore;
use crate::log_file::{LogFile, LogFileError, LogMetadata, LogWrite, file_backend};
use crate::seal::RecordCipher;
use crate::types::{EncodedProposal, LogEntry, LogId, TypeConfig, Vote};

fn id(index: u64) -> LogId {
    LogId::new(openraft::impls::leader_id_adv::LeaderId { term: 1, node_id: 1 }, index)
}

fn entry(index: u64, proposal: &Proposal) -> LogEntry {
    LogEntry { log_id: id(index), payload: EntryPayload::Normal(EncodedProposal::new(proposal)) }
}

fn entries(range: std::ops::Range<u64>, padding: usize) -> Vec<LogEntry> {
    range.map(|index| entry(index, &create_node(index, padding))).collect()
}

/// Submits entries to the log. The returned channel reports when they are on disk.
async fn hand_over(
    log: &mut LogStore,
    entries: Vec<LogEntry>,
) -> OneshotReceiverOf<TypeConfig, io::Result<()>> {
    let (done, written) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    written
}

async fn append(log: &mut LogStore, entries: Vec<LogEntry>) -> io::Result<()> {
    hand_over(log, entries).await.await.unwrap()
}

async fn indexes(log: &mut LogStore) -> Vec<u64> {
    log.try_get_log_entries(..).await.unwrap().iter().map(|entry| entry.log_id.index()).collect()
}

#[tokio::test]
async fn what_was_acknowledged_survives_a_power_cut() {
    let disk = VolatileDisk::default();
    let mut log = disk.open_log(FailureLatch::default());
    append(&mut log, entries(0..5, 100)).await.unwrap();
    log.save_vote(&Vote::new_committed(3, 2)).await.unwrap();
    log.save_committed(Some(id(7))).await.unwrap();
    append(&mut log, entries(5..8, 100)).await.unwrap();
    log.purge(id(1)).await.unwrap();
    append(&mut log, entries(8..9, 100)).await.unwrap();
    log.truncate_after(Some(id(7))).await.unwrap();
    let after = disk.cut_power();
    drop(log);

    let mut log = after.open_log(FailureLatch::default());
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1)), Some(id(7))));
    assert_eq!(indexes(&mut log).await, [2, 3, 4, 5, 6, 7]);
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new_committed(3, 2)));
    assert_eq!(log.read_committed().await.unwrap(), Some(id(7)));
    assert_eq!(log.try_get_log_entries(4..5).await.unwrap(), entries(4..5, 100));
}

#[tokio::test]
async fn stored_commit_index_never_exceeds_the_last_entry_on_disk() {
    let disk = VolatileDisk::default();
    let mut log = disk.open_log(FailureLatch::default());
    append(&mut log, entries(0..2, 0)).await.unwrap();
    // A follower can learn that an entry is committed before it receives the entry.
    log.save_committed(Some(id(9))).await.unwrap();
    append(&mut log, entries(2..3, 0)).await.unwrap();
    let mut after = disk.cut_power().open_log(FailureLatch::default());
    assert!(after.read_committed().await.unwrap().is_none_or(|committed| committed.index() <= 2));
    append(&mut log, entries(3..10, 0)).await.unwrap();
    let mut after = disk.cut_power().open_log(FailureLatch::default());
    assert_eq!(after.read_committed().await.unwrap(), Some(id(9)));
}

#[tokio::test]
async fn entries_are_readable_before_they_are_on_disk() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, faults) = open_faulty_log(folder.path(), FailureLatch::default());
    faults.sync_takes_ms.store(300, SeqCst);
    let mut written = hand_over(&mut log, entries(0..3, 0)).await;
    assert_eq!(indexes(&mut log).await, [0, 1, 2]);
    assert!(written.try_recv().is_err(), "acknowledged before the sync ended");
    written.await.unwrap().unwrap();
}

#[tokio::test]
async fn many_appends_share_a_sync() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, faults) = open_faulty_log(folder.path(), FailureLatch::default());
    faults.sync_takes_ms.store(50, SeqCst);
    let before = faults.syncs.load(SeqCst);
    let mut waiting = Vec::new();
    for index in 0..100 {
        waiting.push(hand_over(&mut log, entries(index..index + 1, 100)).await);
    }
    for written in waiting {
        written.await.unwrap().unwrap();
    }
    let syncs = faults.syncs.load(SeqCst) - before;
    assert!(syncs <= 10, "{syncs} syncs for 100 appends");
}

#[tokio::test]
async fn after_a_failed_sync_nothing_is_acknowledged_again() {
    let folder = tempfile::tempdir().unwrap();
    let failure = FailureLatch::default();
    let (mut log, faults) = open_faulty_log(folder.path(), failure.clone());
    append(&mut log, entries(0..1, 0)).await.unwrap();
    faults.fail_syncs.store(true, SeqCst);
    let error = append(&mut log, entries(1..2, 0)).await.unwrap_err();
    assert!(error.to_string().contains("simulated sync error"), "{error}");
    faults.fail_syncs.store(false, SeqCst);
    append(&mut log, entries(2..3, 0)).await.unwrap_err();
    log.save_vote(&Vote::new(9, 9)).await.unwrap_err();
    assert_eq!(log.read_vote().await.unwrap(), None);
    let reason = failure.get().expect("the failure is recorded");
    assert!(reason.contains(&folder.path().join("log").display().to_string()), "{reason}");
    assert!(reason.contains("simulated sync error"), "{reason}");
}

#[tokio::test]
async fn full_disk_is_reported_and_keeps_earlier_entries() {
    let folder = tempfile::tempdir().unwrap();
    let failure = FailureLatch::default();
    let (mut log, faults) = open_faulty_log(folder.path(), failure.clone());
    append(&mut log, entries(0..3, 0)).await.unwrap();
    faults.full.store(true, SeqCst);
    append(&mut log, entries(3..4, 1 << 20)).await.unwrap_err();
    let reason = failure.watch().borrow().clone();
    assert!(
        matches!(&reason, Some(StopReason::DiskFull(text)) if text.contains("no space left on device")),
        "{reason:?}"
    );
    let _ = log.close().await;
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    assert_eq!(indexes(&mut log).await, [0, 1, 2]);
}

#[tokio::test]
async fn old_entries_leave_memory_and_are_read_back() {
    const PADDING: usize = 1 << 20;
    let folder = tempfile::tempdir().unwrap();
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    let count = 2 * (LOG_MEMORY_BYTES_MAX / PADDING) as u64;
    for index in 0..count {
        append(&mut log, entries(index..index + 1, PADDING)).await.unwrap();
    }
    let all: Vec<u64> = (0..count).collect();
    assert_eq!(indexes(&mut log).await, all);
    assert_eq!(log.try_get_log_entries(0..1).await.unwrap(), entries(0..1, PADDING));
    let limited = log.limited_get_log_entries(0, count).await.unwrap();
    assert!((1..4).contains(&limited.len()), "{} entries", limited.len());
    assert_eq!(limited[0].log_id.index(), 0);
    // Truncated entries must not be read back from the file.
    log.truncate_after(Some(id(3))).await.unwrap();
    append(&mut log, entries(4..6, 0)).await.unwrap();
    log.purge(id(1)).await.unwrap();
    assert_eq!(indexes(&mut log).await, [2, 3, 4, 5]);
    log.close().await.unwrap();
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    assert_eq!(indexes(&mut log).await, [2, 3, 4, 5]);
}

#[tokio::test]
async fn truncating_behind_the_end_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    append(&mut log, entries(0..3, 0)).await.unwrap();
    log.truncate_after(Some(id(2))).await.unwrap();
    log.truncate_after(Some(id(20))).await.unwrap();
    assert_eq!(indexes(&mut log).await, [0, 1, 2]);
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(2)));
}

#[tokio::test]
async fn a_closed_log_takes_nothing_and_can_be_opened_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    let _written = hand_over(&mut log, entries(0..3, 0)).await;
    log.close().await.unwrap();
    log.save_vote(&Vote::new(1, 1)).await.unwrap_err();
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    assert_eq!(indexes(&mut log).await, [0, 1, 2]);
}

#[tokio::test]
async fn secrets_are_not_readable_on_disk() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    append(&mut log, vec![entry(0, &create_cluster(1))]).await.unwrap();
    log.close().await.unwrap();
    let bytes = std::fs::read(folder.path().join("log")).unwrap();
    assert!(!bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes()));
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), [entry(0, &create_cluster(1))]);
}

const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");

/// Creates a log with the entries 0 to 9, lets `change` damage its table of entries, and returns the error of the next
/// start.
async fn error_after(change: impl FnOnce(&mut redb::Table<u64, &'static [u8]>)) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    append(&mut log, entries(0..10, 50)).await.unwrap();
    log.purge(id(1)).await.unwrap();
    log.close().await.unwrap();
    let path = folder.path().join("log");
    {
        let database = open_database(&path);
        let transaction = database.begin_write().unwrap();
        change(&mut transaction.open_table(ENTRIES).unwrap());
        transaction.commit().unwrap();
    }
    let error = open_log(folder.path(), FailureLatch::default()).err().expect("damage is detected");
    let error = Report(&error).to_string();
    assert!(error.contains(&path.display().to_string()), "{error}");
    error
}

#[tokio::test]
async fn damage_is_named_and_never_skipped() {
    let flipped = error_after(|table| {
        let mut record = table.get(4).unwrap().unwrap().value().to_vec();
        record[30] ^= 1;
        table.insert(4, record.as_slice()).unwrap();
    });
    assert!(flipped.await.contains("entry 4"));
    let swapped = error_after(|table| {
        let record = table.get(4).unwrap().unwrap().value().to_vec();
        table.insert(5, record.as_slice()).unwrap();
    });
    assert!(swapped.await.contains("entry 5"));
    let cut = error_after(|table| {
        table.insert(9, &[1u8, 2, 3][..]).unwrap();
    });
    assert!(cut.await.contains("entry 9"));
    let missing = error_after(|table| drop(table.remove(6).unwrap()));
    assert!(missing.await.contains("entry 5 is followed by entry 7"));
    let beheaded = error_after(|table| drop(table.remove(2).unwrap()));
    assert!(beheaded.await.contains("its first entry is 3, expected 2"));
}

/// Opens a log file with this content.
fn open_bytes(path: &Path, bytes: &[u8]) -> Result<LogFile, LogFileError> {
    let disk = InMemoryBackend::new();
    disk.set_len(bytes.len() as u64).unwrap();
    disk.write(0, bytes).unwrap();
    LogFile::open(path, disk, Arc::new(RecordCipher::new(&KEY)))
}

/// Returns the content of a log file after its last write was acknowledged, and the entries and metadata in it.
fn acknowledged() -> (Vec<u8>, Vec<LogEntry>, LogMetadata) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let file = LogFile::open(&path, file_backend(&path).unwrap(), Arc::new(RecordCipher::new(&KEY))).unwrap();
    file.commit(&[LogWrite::Owner(OWNER), LogWrite::Vote(Vote::new(2, 1))]).unwrap();
    for entry in entries(0..5, 50) {
        file.commit(&[LogWrite::Entry(entry)]).unwrap();
    }
    (std::fs::read(&path).unwrap(), entries(0..5, 50), file.metadata())
}

#[test]
fn damage_at_any_byte_is_reported_or_harmless() {
    let path = Path::new("folder/log");
    let (intact, entries, marks) = acknowledged();
    let mut reported = 0;
    // Opening a log takes milliseconds, so this test only checks a sample: every 29th byte, and the start of each page.
    let sampled = |at: &usize| at.is_multiple_of(29) || at % 4096 < 16;
    for at in (0..intact.len()).filter(sampled).filter(|at| intact[*at] != 0) {
        let mut changed = intact.clone();
        changed[at] ^= 0x41;
        match open_bytes(path, &changed) {
            Ok(file) => {
                assert_eq!(file.metadata(), marks, "byte {at} of {}", intact.len());
                assert_eq!(file.entries(0..9, usize::MAX).unwrap(), entries, "byte {at} of {}", intact.len());
            }
            Err(error) => {
                reported += 1;
                assert!(error.is_damage(), "byte {at}: {error:?}");
                assert!(Report(&error).to_string().contains("folder/log"), "byte {at}: {error}");
            }
        }
    }
    assert!(reported > 50, "{reported}");
}

#[test]
fn truncated_file_is_not_mistaken_for_an_older_log() {
    let path = Path::new("folder/log");
    let (intact, entries, marks) = acknowledged();
    let used = intact.iter().rposition(|byte| *byte != 0).unwrap();
    for end in (1..intact.len()).filter(|end| *end < 64 || end % 509 == 0 || end % 4096 == 0) {
        match open_bytes(path, &intact[..end]) {
            Ok(file) => {
                assert!(end > used && file.metadata() == marks, "cut at {end} of {}", intact.len());
                assert_eq!(file.entries(0..9, usize::MAX).unwrap(), entries, "cut at {end}");
            }
            Err(error) => assert!(error.is_damage(), "cut at {end}: {error:?}"),
        }
    }
}

#[test]
fn a_damaged_file_is_left_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let (intact, _, _) = acknowledged();
    let last_page = intact.iter().rposition(|byte| *byte != 0).unwrap() / 4096 * 4096;
    for damaged in [4096..intact.len(), 4096..4500, last_page..last_page + 4096] {
        let mut bytes = intact.clone();
        bytes[damaged.clone()].iter_mut().for_each(|byte| *byte ^= 0x55);
        std::fs::write(&path, &bytes).unwrap();
        let opened = LogFile::open(&path, file_backend(&path).unwrap(), Arc::new(RecordCipher::new(&KEY)));
        assert!(opened.is_err(), "{damaged:?}");
        drop(opened);
        assert!(std::fs::read(&path).unwrap() == bytes, "{damaged:?}");
    }
}

#[tokio::test]
async fn another_key_opens_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = open_log(folder.path(), FailureLatch::default()).unwrap();
    append(&mut log, entries(0..1, 0)).await.unwrap();
    log.close().await.unwrap();
    let path = folder.path().join("log");
    let sealer = Arc::new(RecordCipher::new(&[9; 32]));
    let opened = LogFile::open(&path, file_backend(&path).unwrap(), sealer);
    let error = Report(&opened.err().expect("the key is wrong")).to_string();
    assert!(error.contains("changed or encrypted with another data key"), "{error}");
}

#[test]
fn marks_and_entries_are_one_transaction() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let sealer = Arc::new(RecordCipher::new(&KEY));
    let file = LogFile::open(&path, file_backend(&path).unwrap(), sealer).unwrap();
    file.commit(&[
        LogWrite::Owner(OWNER),
        LogWrite::Vote(Vote::new(2, 1)),
        LogWrite::Entry(entries(0..1, 0).remove(0)),
        LogWrite::Committed(id(0)),
        LogWrite::PurgeUpTo(id(0)),
    ])
    .unwrap();
    let marks = file.metadata();
    let expected = LogMetadata {
        owner: Some(OWNER),
        vote: Some(Vote::new(2, 1)),
        committed: Some(id(0)),
        purged: Some(id(0)),
        next_index: 1,
        commits: 1,
    };
    assert_eq!(marks, expected);
    assert!(file.entries(0..9, usize::MAX).unwrap().is_empty());
    drop(file);
    let database = open_database(&path);
    assert!(database.begin_read().unwrap().open_table(ENTRIES).is_ok());
}
