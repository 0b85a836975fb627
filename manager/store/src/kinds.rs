//! The list of object kinds in the store. One line per kind creates its variants of `ProposedChange` and
//! `AppliedChange`, and its part of a snapshot.
//!
//! Not here: the tables (`tables`), and the rules and indexes of each kind (`StoredObject` in `apply`).

use std::io::{self, Read, Write};
use std::sync::Arc;

use model::object::doubt::Doubt;
use model::object::{
    Attachment, CertificateId, Cluster, ClusterId, DoubtId, Maintenance, MaintenanceId, ManagedCertificate,
    Network, NetworkId, Node, NodeId, NotificationTarget, NotificationTargetId, ObjectKind, ObjectMeta,
    Payload, PayloadId, Service, ServiceId, StackRevision, StackRevisionId, Task, TaskId, TrialRecord,
    Version, VolumeCopy, VolumeCopyId, VolumeJob, VolumeJobId,
};
use model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::apply::{WriteStamp, applied_version, write_object};
use super::change::{ObjectWrite, Rejection};
use super::format::{FormatError, read_table, write_table};
use super::table::{Object, ObjectTable};
use super::tables::Tables;

macro_rules! object_kinds {
    ($($kind:ident: $id:ident in $table:ident;)+) => {
        $(impl Object for $kind {
            type Id = $id;
            const KIND: ObjectKind = ObjectKind::$kind;

            fn id(&self) -> $id {
                self.id
            }

            fn meta(&self) -> &ObjectMeta {
                &self.meta
            }

            fn meta_mut(&mut self) -> &mut ObjectMeta {
                &mut self.meta
            }

            fn table(tables: &Tables) -> &ObjectTable<Self> {
                &tables.$table
            }

            fn table_mut(tables: &mut Tables) -> &mut ObjectTable<Self> {
                &mut tables.$table
            }
        })+

        /// A write to one object, of any kind.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub enum ProposedChange {
            $($kind(ObjectWrite<$kind>),)+
        }

        impl ProposedChange {
            /// Returns the version at which the proposal `id` wrote this object, or `None` if another proposal wrote it
            /// last.
            pub(crate) fn applied_version(&self, tables: &Tables, id: u64) -> Option<Version> {
                match self {
                    $(ProposedChange::$kind(write) => applied_version(tables, write, id),)+
                }
            }

            pub(crate) fn apply(
                self,
                tables: &mut Tables,
                stamp: &WriteStamp,
            ) -> Result<AppliedChange, Rejection> {
                match self {
                    $(ProposedChange::$kind(write) => {
                        let (before, after) = write_object(tables, write, stamp)?;
                        Ok(AppliedChange::$kind { before, after })
                    })+
                }
            }

            /// Applies this change without any checks to `tables`, a copy of the state, so that later changes of the
            /// same proposal can be computed from the copy. The object keeps the version at which it was read, because
            /// these changes need it as `read_at`.
            pub fn preview(&self, tables: &mut Tables) {
                match self {
                    $(ProposedChange::$kind(
                        ObjectWrite::Create(value) | ObjectWrite::Update { value, .. },
                    ) => drop(tables.set(value.id, Some(value.clone()))),
                    ProposedChange::$kind(ObjectWrite::Remove { id, .. }) => {
                        drop(tables.set::<$kind>(*id, None))
                    })+
                }
            }
        }

        /// An object before and after a change. `before` is `None` for a new object, and `after` is `None` for a
        /// removed one.
        #[derive(Clone, Debug)]
        pub enum AppliedChange {
            $($kind { before: Option<Arc<$kind>>, after: Option<Arc<$kind>> },)+
        }

        impl AppliedChange {
            /// Returns the time at which the object was created or updated, or `None` for a removal.
            pub fn updated_at(&self) -> Option<Timestamp> {
                match self {
                    $(AppliedChange::$kind { after, .. } => {
                        after.as_ref().map(|object| object.meta.updated_at)
                    })+
                }
            }
        }

        pub(crate) fn table_counts(tables: &Tables) -> impl Iterator<Item = (ObjectKind, u64)> {
            [$((ObjectKind::$kind, tables.$table.len() as u64)),+].into_iter()
        }

        pub(crate) fn write_objects(tables: &Tables, stream: &mut dyn Write) -> io::Result<()> {
            $(write_table(stream, &tables.$table)?;)+
            Ok(())
        }

        pub(crate) fn read_objects(
            tables: &mut Tables,
            kind: ObjectKind,
            count: u64,
            stream: &mut dyn Read,
        ) -> Result<(), FormatError> {
            match kind {
                $(ObjectKind::$kind => read_table::<$kind>(stream, count, tables),)+
            }
        }
    };
}

// Add new kinds at the end. Their order determines the bytes of a snapshot, and therefore the digest of the state.
object_kinds! {
    Cluster: ClusterId in clusters;
    Node: NodeId in nodes;
    Service: ServiceId in services;
    Task: TaskId in tasks;
    Payload: PayloadId in payloads;
    Network: NetworkId in networks;
    StackRevision: StackRevisionId in stack_revisions;
    Attachment: TaskId in attachments;
    VolumeCopy: VolumeCopyId in volume_copies;
    VolumeJob: VolumeJobId in volume_jobs;
    ManagedCertificate: CertificateId in certificates;
    NotificationTarget: NotificationTargetId in notification_targets;
    Maintenance: MaintenanceId in maintenances;
    TrialRecord: ClusterId in trial_records;
    Doubt: DoubtId in doubts;
}
