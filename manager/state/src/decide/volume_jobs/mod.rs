//! Jobs that copy volumes to another place: moves, clones, standby copies, backups and restores. This folder is pure.
//!
//! - `group`: which volumes belong together, and which tasks use them. `rules`: whether a job is safe.
//! - `steps`: the changes for each step of a job. `stop`: stops the tasks of a move. `standby`: when a standby copy is due.
//! - `stamps`: the generations that a job gives to the data. `due`: when the leader starts a job by itself.
//! - `backup`: the labels that apply to a volume, and when its backup is due. `restore`: which backup replaces which volumes.
//!
//! The source stays the current copy until the last step, which is a single proposal. A job can therefore fail at any
//! time, and the tasks then continue on the source.
//!
//! Not here: the orders to the nodes (`manager/src/effects/volumes`).

pub mod backup;
#[cfg(test)]
mod backup_test;
mod due;
mod group;
pub mod restore;
mod rules;
mod stamps;
mod standby;
mod steps;
mod stop;

pub use due::{can_make_due, next_start, start_next};
pub use group::{CopyUser, tasks_using, users};
pub use rules::check;
pub use stamps::restored_stamp;
pub use steps::{JobRequest, JobStep, advance, start};
pub(super) use stop::{replace_task, stop_tasks};

use std::collections::BTreeSet;
use std::sync::Arc;

use common::object::volume_job::{VolumeJob, VolumeJobKind};
use common::object::{LocalData, NodeId, VolumeCopy};

use crate::store::{ProposedChange, Tables};

/// A job with the copies that it reads. All of them are on the same node.
#[derive(Clone, Debug)]
pub struct StoredJob {
    pub job: VolumeJob,
    pub source: NodeId,
    /// Sorted by name.
    pub copies: Vec<Arc<VolumeCopy>>,
}

pub fn active_jobs(tables: &Tables) -> BTreeSet<u64> {
    tables.volume_copies.iter().filter_map(|copy| Some(copy.active_job()?.id)).collect()
}

/// Returns the jobs whose records these changes write.
pub fn written_jobs(changes: &[ProposedChange]) -> BTreeSet<u64> {
    let job = |change: &ProposedChange| {
        let ProposedChange::VolumeCopy(write) = change else { return None };
        Some(write.value()?.job.as_ref()?.id)
    };
    changes.iter().filter_map(job).collect()
}

impl StoredJob {
    /// Finds a job, also if it has ended. Returns `None` after the next job of its volumes has replaced it.
    pub fn find(tables: &Tables, id: u64) -> Option<Self> {
        let has_job = |copy: &&Arc<VolumeCopy>| copy.job.as_ref().is_some_and(|job| job.id == id);
        let mut copies: Vec<_> = tables.volume_copies.iter().filter(has_job).cloned().collect();
        copies.sort_by(|one, other| one.data.cmp(&other.data));
        let first = copies.first()?;
        Some(Self { job: first.job.clone()?, source: first.node, copies })
    }

    /// Returns the name and the history that one of the job's copies gets on the target.
    pub fn on_target(&self, copy: &VolumeCopy) -> (LocalData, u64) {
        match &self.job.kind {
            VolumeJobKind::Clone { name } => (LocalData::Volume(name.clone()), self.job.id),
            VolumeJobKind::Move
            | VolumeJobKind::Standby
            | VolumeJobKind::Backup { .. }
            | VolumeJobKind::Restore(_) => (copy.data.clone(), copy.history()),
        }
    }
}
