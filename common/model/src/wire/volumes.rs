//! Messages that copy volumes between nodes, and the records into which a folder is packed.
//!
//! ```text
//! source ◀── VolumeOrder::Send ── leader ── VolumeOrder::Receive ──▶ target
//!    ├────────── VolumeTransferStart, VolumeRecords of each pass ──────▶┤
//!    └◀───────── BaseRecords, confirmation of each pass ────────────────┘
//! ```
//!
//! A node prepares an order, reports `Ready`, and waits for `Proceed` before each step that cannot be undone. If the
//! stream of the order ends, the node discards what it has prepared.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::backups::BackupOrder;
use crate::identity::ValueEncryptionKey;
use crate::object::data_stamp::{DataStamp, ExpectedData, FoundData, StampChange};
use crate::object::{LocalData, NodeId};

/// Maximum size of each message in this module. Larger messages end their stream.
pub const VOLUME_MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum time without progress, after which a transfer fails.
pub const VOLUME_STALL_MAX: Duration = Duration::from_secs(300);

/// Order from a manager to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeOrder {
    /// Copy volumes while they are in use, and report `Ready`. After `Proceed`, send the last changes.
    Send {
        transfer: VolumeTransfer,
        /// `true` if the tasks are stopped before `Proceed`. Otherwise, the node pauses their containers.
        is_move: bool,
    },
    /// Report `Ready` if the volumes may be replaced, and again when their new content is complete. After `Proceed`,
    /// replace the volumes.
    Receive(VolumeTransfer),
    /// Report `Ready`. After `Proceed`, delete the volume.
    Remove {
        name: String,
    },
    /// Report the size of each volume, in this order.
    Measure {
        names: Vec<String>,
    },
    Proceed,
    /// Report `Done` if the volume is an unchanged state of this `VolumeCopy::history`.
    Verify {
        name: String,
        history: u64,
    },
    /// Report the data as `Found`. With `adopts`, content without a stamp gets a new identity first.
    Inspect {
        data: LocalData,
        adopts: bool,
    },
    /// Report `Ready`. After `Proceed`, delete the project folder with its changes.
    RemoveProjectFolder {
        name: String,
    },
    /// Report which of these paths exist on the node.
    FindPaths {
        paths: Vec<String>,
    },
    Backup(BackupOrder),
    /// The next part of a backup.
    Chunk(#[serde(with = "serde_bytes")] Vec<u8>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeTransfer {
    /// The other node of the transfer.
    pub peer: NodeId,
    /// Random number. The target only accepts a transfer that starts with this number.
    pub ticket: u64,
    /// Names of the volumes on the node that receives the order, each with its `VolumeCopy::history`.
    pub volumes: Vec<(String, u64)>,
    /// For the source: the data that each volume must contain.
    pub expected: Vec<ExpectedData>,
    /// How the transfer changes the stamps on the node that receives the order.
    pub stamp_change: Option<StampChange>,
}

/// Response of a node to an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeReport {
    /// `steps` grows as long as the source makes progress, also if it finds nothing to send.
    Progress {
        sent_bytes: u64,
        total_bytes: u64,
        steps: u64,
    },
    /// Disk usage of a volume, or `None` if it could not be measured.
    Size(Option<u64>),
    Ready,
    Done,
    Failed {
        reason: String,
    },
    /// What the node has at each path of the order.
    Paths(Vec<PathContent>),
    Found(FoundData),
    /// The next part of a backup.
    Chunk(#[serde(with = "serde_bytes")] Vec<u8>),
    Key(ValueEncryptionKey),
    /// A backup in the folder of a target.
    Stored {
        backup: String,
        size_bytes: u64,
    },
    /// The last output of a command that has failed. `Failed` follows.
    Output(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathContent {
    Missing,
    EmptyFolder,
    /// A file, a folder with files, or a path that the daemon cannot read.
    Other,
}

/// First message of a transfer. The target responds with the `BaseRecord`s of all volumes. Each pass then contains the
/// records of all volumes, in this order. The target confirms each pass with one byte, as soon as the pass is on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeTransferStart {
    pub ticket: u64,
    /// Disk usage of all volumes.
    pub total_bytes: u64,
    /// Docker's labels of each volume.
    pub labels: Vec<BTreeMap<String, String>>,
    /// The stamp of each volume before the transfer, if it can have one.
    pub stamps: Vec<Option<DataStamp>>,
    /// Maximum number of `BaseRecord`s for each volume, without `End`. Further ones end the transfer.
    pub base_records_max: u64,
}

/// One step of a walk through the *base*: the files with which the target starts. The first pass only contains the
/// differences to the base.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BaseRecord {
    /// The following records describe the entries of this folder, until `Close`.
    Folder(#[serde(with = "serde_bytes")] Vec<u8>),
    /// The following records describe the blocks of this regular file, until `Close`. All other blocks contain zeros.
    File(#[serde(with = "serde_bytes")] Vec<u8>),
    Block {
        offset: u64,
        digest: u128,
    },
    Close,
    /// An entry of another kind, or a further name of a file. The first pass replaces it.
    Other(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Closes everything, and ends the base of this volume.
    End,
}

/// One step of a walk through a folder. A `name` is a single component of a path, in the folder that was entered last.
/// A record replaces an existing entry of another kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeRecord {
    /// Enters a folder, which is created if necessary.
    Enter {
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    /// Opens a regular file and sets its size. With `is_new`, the file starts as a single hole.
    Open {
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        size: u64,
        is_new: bool,
    },
    /// Overwrites a part of the open file.
    Data {
        offset: u64,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Closes the open file, or else leaves the folder.
    Close(FileAttributes),
    /// Creates a hard link to a regular file. `path` starts at the top of the packed folder.
    HardLink {
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        #[serde(with = "serde_bytes")]
        path: Vec<u8>,
    },
    /// Creates a symbolic link to `target`, or a named pipe, a socket or a device. The mode contains the kind.
    Special {
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        #[serde(with = "serde_bytes")]
        target: Vec<u8>,
        device: u64,
        attributes: FileAttributes,
    },
    Remove {
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    /// Ends a pass, with the attributes of the packed folder. Only the last pass has a `listing`: a digest of the names,
    /// sizes and attributes of all entries, which the unpacked folder must match.
    End { attributes: FileAttributes, listing: Option<u64> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAttributes {
    pub mode: u32,
    pub user: u32,
    pub group: u32,
    /// Seconds and nanoseconds since 1970.
    pub modified: (i64, u32),
    pub accessed: (i64, u32),
    /// Extended attributes, which include ACLs and file capabilities.
    pub extended: Vec<ExtendedAttribute>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendedAttribute {
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
}
