//! The identity and the generation of data, and whether a task may start with the data that its node has found. Pure.
//!
//! A node stores a `DataStamp` with each volume and folder, and the cluster stores `ExpectedData` in the record of the
//! copy. Managers issue all generations. They are times, so they also grow after an old backup of the cluster was restored.
//!
//! Not here: how a node stores the stamp (`worker/agent/src/folder/stamp.rs`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::LocalData;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// Names of the anonymous volumes of a task, by their path in the container.
pub type AnonymousVolumes = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataStamp {
    /// Random number from the first use of the data. All copies have the same one.
    pub identity: u64,
    /// Grows whenever the data is copied, restored or recovered.
    pub generation: u64,
    /// `true` if the data has continued on another node: this copy is a standby copy, or the source of a move.
    pub is_retired: bool,
    /// The replica that has used the data last, or 0 if the data belongs to no single replica. It identifies the data of
    /// each replica if the cluster has no record of it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slot: u64,
}

/// The part of a stamp that a job changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampChange {
    pub generation: u64,
    pub is_retired: bool,
}

/// What the cluster knows about the stamp of one copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedData {
    /// Expected `DataStamp::identity`. `None` until the node has reported a stamp, or if the node cannot store stamps.
    pub identity: Option<u64>,
    /// Minimum generation of the copy's stamp. Data with a lower generation is outdated.
    pub generation: u64,
    /// No copy has received a higher generation from this cluster. A copy that was retired up to this generation is
    /// current nevertheless, because its move has failed or a user has recovered it.
    pub issued: u64,
    /// `true` after the restore of a cluster backup, until all nodes have reported that they have no later state of the data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_unconfirmed: bool,
}

/// What a node has found in the place of a volume or folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FoundData {
    /// The volume or folder does not exist, or has neither content nor a stamp.
    Missing,
    /// No task has used the content yet.
    Unstamped,
    Stamped(DataStamp),
    /// The data exists, but the daemon has no access to it, or its file system cannot store a stamp.
    Unverifiable,
}

/// Why a task must not start with the data on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataFault {
    #[error("is missing")]
    Missing,
    #[error("contains other data than the service has used")]
    Different,
    #[error("is older than the data that the service has used")]
    Older,
    #[error("is outdated, because the data has continued on another node")]
    Superseded,
    #[error("belongs to replica {0}")]
    OfSlot(u64),
    #[error(
        "may be outdated, because some nodes have not reported their volumes since the cluster was restored"
    )]
    Unconfirmed,
}

/// A volume or folder of a task, as its node receives it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedData {
    pub data: LocalData,
    pub requirement: DataRequirement,
    /// `true` if the task must not run while another replica of its service writes to the data.
    pub is_exclusive: bool,
    /// The volumes that `LocalData::Anonymous` stands for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub anonymous: AnonymousVolumes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataRequirement {
    /// The task may start with any data or without data, for example because it is a cache.
    Any,
    /// The data on the node must match the given stamp. Before the first use, the default value accepts
    /// any existing data.
    Expected(ExpectedData),
    /// The data of the task is on another node, so the task must not start.
    Elsewhere,
}

/// The data with which a task has started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskData {
    pub stamps: BTreeMap<LocalData, DataStamp>,
    pub anonymous: AnonymousVolumes,
}

/// The stamps of the volumes on a node, including volumes that the cluster does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataInventory {
    pub volumes: BTreeMap<String, DataStamp>,
    /// Named volumes with files that no task has used, such as those of Docker Compose.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unstamped: BTreeSet<String>,
    /// `false` if the node has not listed its volumes yet, or has too many.
    pub is_complete: bool,
}

impl ExpectedData {
    /// Returns an error if the data on the node is not the expected data.
    pub fn check(&self, found: FoundData) -> Result<(), DataFault> {
        match (self.identity, found) {
            (_, FoundData::Unverifiable) | (None, FoundData::Missing | FoundData::Unstamped) => Ok(()),
            (Some(_), FoundData::Missing) => Err(DataFault::Missing),
            (Some(_), FoundData::Unstamped) => Err(DataFault::Different),
            (Some(identity), FoundData::Stamped(stamp)) if stamp.identity != identity => {
                Err(DataFault::Different)
            }
            (_, FoundData::Stamped(stamp)) if stamp.generation < self.generation => Err(DataFault::Older),
            (_, FoundData::Stamped(stamp)) if stamp.is_retired && stamp.generation > self.issued => {
                Err(DataFault::Superseded)
            }
            (_, FoundData::Stamped(_)) => Ok(()),
        }
    }

    /// Like `check`, for the start of a task. `slot` is its slot if it needs a copy of its own.
    pub fn check_start(&self, found: FoundData, slot: Option<u64>) -> Result<(), DataFault> {
        self.check(found)?;
        match (self.identity, found, slot) {
            _ if self.is_unconfirmed => Err(DataFault::Unconfirmed),
            (None, FoundData::Stamped(stamp), Some(slot)) if ![0, slot].contains(&stamp.slot) => {
                Err(DataFault::OfSlot(stamp.slot))
            }
            _ => Ok(()),
        }
    }

    /// Returns the stamp of accepted data that is about to be used. Its generation then exceeds those of all copies that
    /// failed jobs have left. Data without a stamp gets `new_identity`.
    pub fn stamp_for_use(&self, found: FoundData, new_identity: u64) -> DataStamp {
        let stamp = match found {
            FoundData::Stamped(stamp) => stamp,
            FoundData::Missing | FoundData::Unstamped | FoundData::Unverifiable => {
                DataStamp::new(new_identity, 0)
            }
        };
        DataStamp { generation: stamp.generation.max(self.issued), is_retired: false, ..stamp }
    }

    /// Returns a generation that is higher than all known ones, also if the clock is behind.
    pub fn next_generation(&self, now: Timestamp) -> u64 {
        now.0.max(self.issued.max(self.generation).saturating_add(1))
    }

    /// Returns `true` if the stamp belongs to a later state of this data that the cluster does not know. This happens
    /// after an old backup of the cluster was restored.
    pub fn is_superseded_by(&self, stamp: &DataStamp) -> bool {
        self.identity == Some(stamp.identity)
            && !stamp.is_retired
            && stamp.generation > self.issued.max(self.generation)
    }
}

impl From<DataStamp> for ExpectedData {
    fn from(stamp: DataStamp) -> Self {
        Self {
            identity: Some(stamp.identity),
            generation: stamp.generation,
            issued: stamp.generation,
            is_unconfirmed: false,
        }
    }
}

impl DataStamp {
    pub const fn new(identity: u64, generation: u64) -> Self {
        Self { identity, generation, is_retired: false, slot: 0 }
    }

    /// Returns `true` if data with this stamp may replace a copy with the stamp `copy`.
    pub fn is_later_state_of(&self, copy: &DataStamp) -> bool {
        self.identity == copy.identity && self.generation > copy.generation
    }
}

impl StampChange {
    pub fn of(self, stamp: DataStamp) -> DataStamp {
        DataStamp { generation: self.generation, is_retired: self.is_retired, ..stamp }
    }
}

impl DataInventory {
    pub fn stamp_of(&self, data: &LocalData) -> Option<&DataStamp> {
        self.volumes.get(data.name()).filter(|_| matches!(data, LocalData::Volume(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamped(identity: u64, generation: u64, is_retired: bool) -> FoundData {
        FoundData::Stamped(DataStamp { is_retired, ..DataStamp::new(identity, generation) })
    }

    #[test]
    fn only_the_expected_data_or_a_later_state_is_accepted() {
        use DataFault::{Different, Missing, Older, Superseded};
        let known = ExpectedData { identity: Some(7), generation: 10, issued: 20, is_unconfirmed: false };
        #[rustfmt::skip]
        let cases = [ // found, fault of known data, fault at the first use
            (FoundData::Missing,      Some(Missing),    None),
            (FoundData::Unstamped,    Some(Different),  None),
            (FoundData::Unverifiable, None,             None),
            (stamped(8, 10, false),   Some(Different),  None),
            (stamped(7, 9, false),    Some(Older),      None),
            (stamped(7, 10, false),   None,             None),
            (stamped(7, 30, false),   None,             None),
            (stamped(7, 20, true),    None,             Some(Superseded)), // the cluster knows that the move has failed
            (stamped(7, 21, true),    Some(Superseded), Some(Superseded)),
        ];
        for (found, of_known, at_first_use) in cases {
            assert_eq!(known.check(found).err(), of_known, "{found:?}");
            assert_eq!(ExpectedData::default().check(found).err(), at_first_use, "{found:?}");
        }
    }

    #[test]
    fn replica_does_not_adopt_the_data_of_another_replica() {
        #[rustfmt::skip]
        let cases = [ // recorded identity, slot in the stamp, slot that needs its own copy, fault
            (None,    2, Some(1), Some(DataFault::OfSlot(2))),
            (None,    2, Some(2), None),
            (None,    0, Some(1), None),
            (None,    2, None,    None),
            (Some(7), 2, Some(1), None), // a clone, or data that a user has accepted
        ];
        for (identity, stamped, slot, fault) in cases {
            let found = FoundData::Stamped(DataStamp { slot: stamped, ..DataStamp::new(7, 0) });
            let expected = ExpectedData { identity, ..ExpectedData::default() };
            assert_eq!(expected.check_start(found, slot).err(), fault, "{identity:?} {stamped} {slot:?}");
        }
    }

    #[test]
    fn data_that_continues_after_a_failed_move_is_newer_than_the_unused_copy() {
        let expected = ExpectedData { identity: Some(7), generation: 10, issued: 22, is_unconfirmed: false };
        let unused = DataStamp::new(7, 21);
        let continued = expected.stamp_for_use(stamped(7, 20, true), 0);
        assert!(!expected.is_superseded_by(&unused));
        assert!(continued.is_later_state_of(&unused) && !continued.is_retired);
    }
}
