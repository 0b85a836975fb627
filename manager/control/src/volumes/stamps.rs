//! Reserves the generations of a job, and records the stamps that its nodes have written.

use std::sync::Arc;

use model::object::VolumeCopy;
use model::object::data_stamp::{DataStamp, ExpectedData, StampChange};
use model::object::volume_job::{VolumeJob, VolumeJobKind};
use model::time::Timestamp;

use super::StoredJob;

/// Reserves new generations for an attempt that begins.
pub(super) fn reserve(stored: &mut StoredJob, now: Timestamp) {
    record_failure(stored);
    if !matches!(stored.job.kind, VolumeJobKind::Backup { .. }) {
        let generations =
            stored.copies.iter().chain(&stored.members).map(|copy| copy.expected.next_generation(now));
        stored.job.generation = generations.max().unwrap_or_default();
    }
}

/// An attempt that has not stopped the tasks has not retired its source. It may have failed because the source was already
/// retired, by a move that a restored cluster does not know. A higher issued generation would let tasks start with this source.
pub(super) fn record_failure(stored: &mut StoredJob) {
    if stored.job.excludes_tasks() {
        record_issued(stored);
    }
}

/// Marks the generations of an ended attempt as issued, whether or not its nodes have written them. After a failed move,
/// tasks can then start with the retired source, which gets a higher generation than the unused copy on the target.
fn record_issued(stored: &mut StoredJob) {
    let job = &stored.job;
    for copy in
        stored.copies.iter_mut().chain(&mut stored.members).filter(|_| job.generation > 0).map(Arc::make_mut)
    {
        copy.expected.issued = copy.expected.issued.max(job.generation.saturating_add(2));
    }
}

/// Records the stamps of the job's own copies after a success.
pub(super) fn record_success(stored: &mut StoredJob) {
    let job = &stored.job;
    for copy in stored.copies.iter_mut().map(Arc::make_mut) {
        match &job.kind {
            VolumeJobKind::Restore(restore) if job.target == copy.node => {
                copy.expected = restored_stamp(job, copy).into();
                if restore.replaces_lost_data {
                    copy.inherited_history = Some(job.new_history());
                }
            }
            _ => {
                copy.expected =
                    job.stamp_changes().0.map_or(copy.expected, |change| changed(copy.expected, change))
            }
        }
    }
    for copy in stored.members.iter_mut().map(Arc::make_mut) {
        copy.expected = restored_stamp(job, copy).into();
    }
    record_issued(stored);
}

/// Returns the data that the target has received for a copy.
pub(super) fn on_target(job: &VolumeJob, source: &VolumeCopy) -> ExpectedData {
    match job.kind {
        VolumeJobKind::Restore(_) => restored_stamp(job, source).into(),
        _ => changed(source.expected, job.stamp_changes().1),
    }
}

pub fn restored_stamp(job: &VolumeJob, copy: &VolumeCopy) -> DataStamp {
    let is_same_data = matches!(&job.kind, VolumeJobKind::Restore(restore) if !restore.replaces_lost_data);
    let identity = copy.expected.identity.filter(|_| is_same_data).unwrap_or(job.new_history());
    job.stamp_changes().1.of(DataStamp::new(identity, 0))
}

fn changed(before: ExpectedData, StampChange { generation, .. }: StampChange) -> ExpectedData {
    ExpectedData { generation, issued: before.issued.max(generation), ..before }
}
