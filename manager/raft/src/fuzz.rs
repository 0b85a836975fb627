//! Entry points for `tests/fuzz`, which tests all code that parses Raft messages and files.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;

use model::object::NodeId;
use model::wire::codec;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use store::Proposal;

use super::acknowledged::AcknowledgedEntry;
use super::log_file::RaftDataOwner;
use super::message::{
    RaftHello, RaftRequest, RaftRequestBody, SnapshotOffer, SnapshotReply, StreamAppendReply,
    TransferLeaderReply, VoteReply,
};
use super::seal::{KEY_BYTES, RecordCipher};
use super::snapshot_file::{ChunkReader, ChunkWriter};
use super::types::{
    EncodedProposal, LogEntry, LogId, RaftMember, SnapshotMeta, TypeConfig, Vote, entry_bytes,
};

const READERS: [fn(&[u8]); 12] = [
    check::<RaftRequest>,
    |bytes| {
        if let Some(request) = read::<AppendEntriesRequest<TypeConfig>>(bytes) {
            request.entries.iter().for_each(look_at);
        }
    },
    |bytes| {
        if let Some(entry) = read::<LogEntry>(bytes) {
            look_at(&entry);
        }
    },
    check::<RaftHello>,
    check::<SnapshotOffer>,
    check::<StreamAppendReply>,
    check::<VoteReply>,
    check::<TransferLeaderReply>,
    check::<SnapshotReply>,
    check::<Vote>,
    check::<LogId>,
    check::<RaftDataOwner>,
];

/// Parses a message from another manager, or a record of the log. `kind` selects the type.
pub fn message(kind: u8, bytes: &[u8]) {
    READERS[usize::from(kind) % READERS.len()](bytes);
}

fn read<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) -> Option<T> {
    let value: T = codec::decode(bytes).ok()?;
    let encoded = codec::encode(&value);
    let again: T = codec::decode(&encoded).expect("an encoded value can be decoded");
    assert_eq!(codec::encode(&again), encoded, "decoding and encoding changes nothing");
    let _ = format!("{value:?}");
    Some(value)
}

fn check<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) {
    read::<T>(bytes);
}

fn look_at(entry: &LogEntry) {
    entry_bytes(entry);
    let _ = entry.to_string();
    match &entry.payload {
        EntryPayload::Normal(command) => drop(command.apply(&Default::default(), 1)),
        EntryPayload::Membership(membership) => drop(membership.voter_ids().count()),
        EntryPayload::Blank => {}
    }
}

pub fn message_seeds() -> Vec<Vec<u8>> {
    let hello = RaftHello {
        from: 1,
        to: 2,
        addr: ([10, 0, 0, 1], 2377).into(),
        acknowledged: Some(AcknowledgedEntry { term: 1, index: 2 }),
    };
    let vote = Vote::new_committed(3, 1);
    let proposal = Proposal { id: 7, at: Default::default(), changes: Vec::new() };
    let log_id = LogId::new(vote.leader_id, 5);
    let member = RaftMember { node: NodeId(9), addr: "10.0.0.1:2377".into() };
    let members: BTreeMap<u64, RaftMember> = [(1, member)].into();
    let membership = openraft::Membership::new(vec![[1].into()], members).expect("the voter is a member");
    let payloads = [
        EntryPayload::Normal(EncodedProposal::new(&proposal)),
        EntryPayload::Membership(membership),
        EntryPayload::Blank,
    ];
    let entries: Vec<LogEntry> = payloads.into_iter().map(|payload| LogEntry { log_id, payload }).collect();
    let append = AppendEntriesRequest::<TypeConfig> {
        vote,
        prev_log_id: Some(log_id),
        entries: entries.clone(),
        leader_commit: Some(log_id),
    };
    let ballot = VoteRequest::<TypeConfig>::new(vote, Some(log_id));
    let offer = SnapshotOffer { hello, vote, meta: SnapshotMeta::default() };
    vec![
        seed(0, &RaftRequest { hello, body: RaftRequestBody::Vote(ballot) }),
        seed(1, &append),
        seed(2, &entries[0]),
        seed(2, &entries[1]),
        seed(3, &hello),
        seed(4, &offer),
        seed(9, &vote),
        seed(10, &log_id),
    ]
}

fn seed<T: Serialize>(kind: u8, value: &T) -> Vec<u8> {
    [vec![kind], codec::encode(value)].concat()
}

/// Parses a snapshot file with arbitrary content.
pub fn snapshot_file(bytes: &[u8]) {
    let file = file_of(bytes);
    if let Ok(reader) = ChunkReader::new(Arc::new(file), Path::new("snapshot"), sealer()) {
        let _ = reader.read_tables();
    }
}

pub fn snapshot_file_seeds() -> Vec<Vec<u8>> {
    let mut file = file_of(&[]);
    let copy = file.try_clone().expect("a second handle");
    let writer =
        ChunkWriter::new(copy, Path::new("snapshot"), sealer(), &SnapshotMeta::default()).expect("written");
    writer.write_tables(&Default::default()).expect("written");
    let mut bytes = Vec::new();
    file.rewind().and_then(|()| file.read_to_end(&mut bytes)).expect("the snapshot was written");
    vec![bytes]
}

fn sealer() -> Arc<RecordCipher> {
    Arc::new(RecordCipher::new(&[3; KEY_BYTES]))
}

/// Creates a file without a name. The system deletes it when it is closed.
fn file_of(bytes: &[u8]) -> File {
    let memory = Path::new("/dev/shm");
    let folder = if memory.is_dir() { memory.into() } else { std::env::temp_dir() };
    let path = folder.join(format!("swarm-fuzz-{}", std::process::id()));
    let mut file =
        File::options().read(true).write(true).create(true).truncate(true).open(&path).expect("a file");
    std::fs::remove_file(&path).expect("the file was just created");
    file.write_all(bytes).and_then(|()| file.rewind()).expect("room for a small file");
    file
}
