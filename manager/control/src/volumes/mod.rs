//! Jobs that copy volumes to another place: moves, clones, standby copies, backups and restores. This folder is pure.
//!
//! - `group`: which volumes belong together, and which tasks use them. `rules`: whether a job is safe.
//! - `steps`: the changes for each step of a job. `standby`: when a standby copy is due.
//! - `stamps`: the generations that a job gives to the data. `due`: when the leader starts a job by itself.
//! - `backup`: the labels that apply to a volume, and when its backup is due. `restore`: which backup replaces which volumes.
//!   `importer`: the temporary service that turns a dump into files.
//! - `members`: backups and restores of a service with a primary task.
//! - `move_back`: undoes a move whose tasks cannot start. `leases`: which task may write to shared data.
//!
//! The source stays the current copy until the last step, which is a single proposal. A job can therefore fail at any
//! time, and the tasks then continue on the source.
//!
//! Not here: the orders to the nodes (`manager/effects/src/volume_jobs`).

pub mod backup;
mod due;
pub(crate) mod group;
pub mod importer;
pub mod leases;
pub mod members;
mod move_back;
pub(crate) mod problems;
pub mod restore;
mod rules;
mod stamps;
mod standby;
mod steps;
pub(crate) mod topic;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use due::{can_make_due, next_start, start_next};
pub use group::{CopyUser, tasks_using, users};
use model::limits::PROPOSAL_CHANGES_MAX;
use model::object::volume_job::{VolumeJob, VolumeJobKind};
use model::object::{LocalData, NodeId, VolumeCopy, VolumeJobId};
pub use rules::check;
pub use stamps::restored_stamp;
pub use standby::standby_interval;
pub use steps::{JobRequest, JobStep, advance, start};
use store::{ObjectWrite, ProposedChange, Tables};

/// A job with the copies that it reads. All of them are on the same node.
#[derive(Clone, Debug)]
pub struct StoredJob {
    pub job: VolumeJob,
    pub source: NodeId,
    /// Sorted by name.
    pub copies: Vec<Arc<VolumeCopy>>,
    /// The copies on other nodes that a restore empties (`RestoreJob::members`).
    pub members: Vec<Arc<VolumeCopy>>,
}

pub fn active_jobs(tables: &Tables) -> impl Iterator<Item = &Arc<VolumeJob>> {
    tables.volume_jobs.iter().filter(|job| job.is_active() && copies_of(tables, job).next().is_some())
}

/// Returns the jobs that these changes write.
pub fn written_jobs(changes: &[ProposedChange]) -> BTreeSet<VolumeJobId> {
    let job = |change: &ProposedChange| {
        let ProposedChange::VolumeJob(write) = change else { return None };
        Some(write.id())
    };
    changes.iter().filter_map(job).collect()
}

/// Returns the changes that delete jobs whose copies were removed, or have newer jobs.
pub fn remove_obsolete(tables: &Tables) -> Vec<ProposedChange> {
    let obsolete = tables.volume_jobs.iter().filter(|job| copies_of(tables, job).next().is_none());
    obsolete.take(PROPOSAL_CHANGES_MAX).map(|job| removal(job)).collect()
}

fn removal(job: &VolumeJob) -> ProposedChange {
    ProposedChange::VolumeJob(ObjectWrite::Remove { id: job.id, read_at: job.meta.version })
}

fn copies_of<'a>(tables: &'a Tables, job: &'a VolumeJob) -> impl Iterator<Item = &'a Arc<VolumeCopy>> {
    job.copies.iter().filter_map(|id| tables.volume_copies.get(*id)).filter(|copy| copy.job == Some(job.id))
}

impl StoredJob {
    /// Finds a job, also if it has ended. Returns `None` after the next job of its volumes has replaced it.
    pub fn find(tables: &Tables, id: VolumeJobId) -> Option<Self> {
        let job = tables.volume_jobs.get(id)?;
        let copies: Vec<_> = copies_of(tables, job).cloned().collect();
        let ids = if let VolumeJobKind::Restore(restore) = &job.kind { &restore.members[..] } else { &[] };
        let members = ids.iter().filter_map(|id| tables.volume_copies.get(*id)).cloned().collect();
        Some(Self { job: VolumeJob::clone(job), source: copies.first()?.node, copies, members })
    }

    /// Returns `true` for a restore that replaces the copies of a lost node with new ones on another node.
    pub fn restores_elsewhere(&self) -> bool {
        matches!(self.job.kind, VolumeJobKind::Restore(_)) && self.job.target != self.source
    }

    /// Returns the name and the history that one of the job's copies gets on the target.
    pub fn on_target(&self, copy: &VolumeCopy) -> (LocalData, u64) {
        match &self.job.kind {
            VolumeJobKind::Clone { name } => (LocalData::Volume(name.clone()), self.job.new_history()),
            VolumeJobKind::Restore(_) => (copy.data.clone(), self.job.new_history()),
            VolumeJobKind::Move | VolumeJobKind::Standby | VolumeJobKind::Backup { .. } => {
                (copy.data.clone(), copy.history())
            }
        }
    }
}
