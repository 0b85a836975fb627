//! Compares the program with the encoded samples in `tests/formats`, which earlier versions have written.
//!
//! A sample must keep its meaning and its bytes, and each field and variant needs a sample. `SWARM_REWRITE=1` adds the
//! missing samples, but never changes an existing one.

mod generate;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};

use agent::task::disk::TaskRecord;
use model::object::client::ClientState;
use model::object::container::Mount;
use model::object::doubt::Doubt;
use model::object::lifecycle::{RestartPolicy, UpdateConfig};
use model::object::project_archive::ProjectArchive;
use model::object::service::{RuntimeKind, ServiceMode, UpdateStatus};
use model::object::trial::{TrialMessage, TrialRecord};
use model::object::{
    Attachment, Cluster, Maintenance, ManagedCertificate, Network, Node, NotificationTarget, Payload,
    Service, StackRevision, Task, VolumeCopy, VolumeJob,
};
use model::wire::attach::{AttachRequest, AttachResponse};
use model::wire::blobs::{BlobRequest, BlobResponse};
use model::wire::codec;
use model::wire::evidence::WayBack;
use model::wire::http::HttpTablePart;
use model::wire::images::{
    ImagePlan, ImagePlanRequest, ImageRequest, ImageResponse, ImageSendOrder, ImageSendResult,
    ImageTransferStart,
};
use model::wire::join::{NodeJoinRequest, NodeJoinResponse, RenewRequest};
use model::wire::lease::{LeaseRequest, LeaseResponse};
use model::wire::logs::{LogMessage, LogRequest};
use model::wire::mesh::{MeshRequest, MeshResponse};
use model::wire::session::{ManagerMessage, NodeMessage};
use model::wire::volumes::{BaseRecord, VolumeOrder, VolumeRecord, VolumeReport, VolumeTransferStart};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use raft::message::{
    RaftRequest, SnapshotOffer, SnapshotReply, StreamAppendReply, TransferLeaderReply, VoteReply,
};
use raft::{LogEntry, LogMetadata};
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::forward::{ManagerRequest, ManagerResponse};
use store::Proposal;
use store::format::TablesHeader;
use system::backup::BackupMeta;

use self::generate::ValueGenerator;

/// Source files and folders in which each type that serde can encode needs a sample.
const SOURCES: [&str; 8] = [
    "common/model/src/object",
    "common/model/src/wire",
    "common/system/src/backup",
    "manager/server/src/forward.rs",
    "manager/raft/src/message.rs",
    "manager/raft/src/log_file.rs",
    "manager/store/src",
    "worker/agent/src/task/disk.rs",
];

/// Number of values that are created of each type. It is sufficient to reach every variant of nested enums.
const VALUES_PER_TYPE: usize = 600;
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b' ');

#[test]
fn samples_keep_their_meaning_and_none_is_missing() {
    let mut check = SampleCheck::default();
    macro_rules! check_types {
        ($($name:ident)+) => { $(check.run::<$name>(stringify!($name));)+ };
    }
    // Add new types at the end. A type needs no further samples for the parts that it shares with earlier types. The
    // parts of `Service` precede it, because each of its samples is large.
    check_types! {
        Cluster Node Task Mount UpdateStatus UpdateConfig RestartPolicy ServiceMode RuntimeKind Service Payload Network StackRevision Attachment VolumeCopy
        VolumeJob ManagedCertificate NotificationTarget Maintenance Doubt WayBack
        Proposal TablesHeader LogEntry LogMetadata BackupMeta
        NodeMessage ManagerMessage TaskRecord NodeJoinRequest NodeJoinResponse RenewRequest
        AttachRequest AttachResponse LogRequest LogMessage MeshRequest MeshResponse
        ImageRequest ImageResponse ImageSendOrder ImageSendResult ImageTransferStart
        ManagerRequest ManagerResponse
        RaftRequest SnapshotOffer StreamAppendReply VoteReply TransferLeaderReply SnapshotReply
        TrialRecord TrialMessage LeaseRequest LeaseResponse
        VolumeOrder VolumeReport VolumeTransferStart VolumeRecord BaseRecord
        ProjectArchive BlobRequest BlobResponse
        HttpTablePart
        ImagePlanRequest ImagePlan ClientState
    }
    let types = SOURCES.iter().flat_map(|path| encodable_types(&folder().join("../..").join(path)));
    let unlisted = types.filter(|name| !check.covered.contains(name));
    check.errors.extend(unlisted.map(|name| format!("{name} has no sample: add it to `check_types!`")));
    assert!(check.errors.is_empty(), "\n{}", check.errors.join("\n"));
}

#[test]
fn changed_types_are_detected() {
    macro_rules! version {
        ($($fields:tt)+) => {{
            #[derive(Debug, Serialize, serde::Deserialize)]
            struct Limits { $($fields)+ }
            (EncodedSample::check::<Limits> as fn(&EncodedSample) -> Result<(), String>, ValueGenerator::default().next::<Limits>())
        }};
    }
    let (_, (value, names)) = version!(soft: u64, hard: u64);
    let sample = EncodedSample::of(&value, names);
    #[rustfmt::skip]
    let cases = [ // change, new type, whether it is compatible
        ("none",             version!(soft: u64, hard: u64).0,                                      true),
        ("optional field",   version!(soft: u64, #[serde(default, skip_serializing_if = "codec::is_default")] new: u64, hard: u64).0, true),
        ("required field",   version!(soft: u64, hard: u64, new: u64).0,                            false),
        ("always written",   version!(soft: u64, hard: u64, new: Option<u64>).0,                    false),
        ("removed field",    version!(soft: u64).0,                                                 false),
        ("renamed field",    version!(soft: u64, #[serde(default)] max: u64).0,                     false),
        ("other type",       version!(soft: u64, hard: model::time::Timestamp).0,                  false),
        ("swapped meanings", version!(#[serde(rename = "soft")] hard: u64, #[serde(rename = "hard")] soft: u64).0, false),
    ];
    for (change, check, is_compatible) in cases {
        assert_eq!(check(&sample).is_ok(), is_compatible, "{change}: {:?}", check(&sample));
    }
}

#[derive(Default)]
struct SampleCheck {
    /// Names of the types, fields and variants that have a sample.
    covered: BTreeSet<String>,
    errors: Vec<String>,
}

impl SampleCheck {
    fn run<T: Serialize + DeserializeOwned + Debug>(&mut self, name: &str) {
        let path = folder().join(format!("{name}.txt"));
        let mut text = fs::read_to_string(&path).unwrap_or_default();
        for (number, sample) in text.split_terminator("\n\n").map(EncodedSample::parse).enumerate() {
            let error = sample.check::<T>().err();
            self.errors.extend(error.map(|error| format!("sample {} of {name}: {error}", number + 1)));
            self.covered.extend(sample.names);
        }
        let mut generator = ValueGenerator::default();
        for _ in 0..VALUES_PER_TYPE {
            let (value, names) = generator.next::<T>();
            let new: BTreeSet<String> = names.difference(&self.covered).cloned().collect();
            if new.is_empty() && !text.is_empty() {
                continue;
            }
            self.covered.extend(new.clone());
            text += &EncodedSample::of(&value, new.clone()).to_text();
            if std::env::var_os("SWARM_REWRITE").is_some() {
                fs::write(&path, &text).unwrap();
            } else {
                self.errors
                    .push(format!("{name} has no sample with {new:?}: run this test with SWARM_REWRITE=1"));
            }
        }
        let unreached = generator.variants.difference(&self.covered);
        self.errors.extend(unreached.map(|variant| format!("no created value of {name} contains {variant}")));
    }
}

/// An encoded value. In a file, each sample consists of three lines and an empty one.
struct EncodedSample {
    /// Names of the types, fields and variants for which the sample was added.
    names: BTreeSet<String>,
    bytes: Vec<u8>,
    /// Output of `Debug` for the value, in the version that has added the sample.
    meaning: String,
}

impl EncodedSample {
    fn of<T: Serialize + Debug>(value: &T, names: BTreeSet<String>) -> Self {
        Self { names, bytes: codec::encode(value), meaning: format!("{value:?}") }
    }

    fn parse(text: &str) -> Self {
        let line = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)).expect(key).trim();
        Self {
            names: line("covers:").split_whitespace().map(Into::into).collect(),
            bytes: percent_decode_str(line("bytes:")).collect(),
            meaning: line("means:").into(),
        }
    }

    fn to_text(&self) -> String {
        let names: String = self.names.iter().map(|name| format!(" {name}")).collect();
        format!(
            "covers:{names}\nbytes: {}\nmeans: {}\n\n",
            percent_encode(&self.bytes, ESCAPED),
            self.meaning
        )
    }

    fn check<T: Serialize + DeserializeOwned + Debug>(&self) -> Result<(), String> {
        let value: T = codec::decode(&self.bytes).map_err(|error| error.to_string())?;
        if codec::encode(&value) != self.bytes {
            return Err(
                "the value is encoded differently: a field is missing, or a new field is not skipped".into(),
            );
        }
        // New fields add words to the meaning. The old words must remain, in the same order.
        let meaning = format!("{value:?}");
        let mut found = words(&meaning);
        match words(&self.meaning).find(|word| !found.any(|other| other == *word)) {
            Some(word) => Err(format!("the meaning has changed at `{word}`: {meaning}")),
            None => Ok(()),
        }
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split([' ', ',', '(', ')', '{', '}', '[', ']']).filter(|word| !word.is_empty())
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../formats")
}

/// Returns the names of the types in a source file or folder that derive `Serialize`, except for those of tests.
fn encodable_types(path: &Path) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|entry| encodable_types(&entry.unwrap().path())).collect();
    }
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("\nmod tests {").next().unwrap_or_default();
    let items = code.split("#[derive(").skip(1).filter_map(|item| item.split_once(")]"));
    let encodable = items.filter(|(traits, _)| traits.contains("Serialize"));
    let name = |(_, rest): (&str, &str)| {
        let words = rest.split(|letter: char| !letter.is_alphanumeric());
        words.skip_while(|word| !["struct", "enum"].contains(word)).nth(1).map(Into::into)
    };
    encodable.filter_map(name).collect()
}
