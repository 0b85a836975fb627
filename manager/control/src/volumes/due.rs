//! When the leader starts a scheduled backup, a standby copy or a move back, so that it never has to poll.

use model::object::{Node, Service, Task, VolumeJobId};
use model::time::Timestamp;
use store::{AppliedChange, ProposedChange, Tables};

use super::{backup, move_back, standby};

/// Returns the changes that start the next job that is due, with the ID `id`, or that record why it cannot start.
pub fn start_next(tables: &Tables, id: VolumeJobId, now: Timestamp) -> Option<Vec<ProposedChange>> {
    move_back::start_due(tables, id, now)
        .or_else(|| backup::start_due(tables, id, now))
        .or_else(|| standby::start_due_standby(tables, id, now))
}

/// Returns the next time at which the result of `start_next` can change without a write.
pub fn next_start(tables: &Tables, now: Timestamp) -> Option<Timestamp> {
    let times = tables.volume_copies.iter().flat_map(|copy| {
        [
            backup::due_at(tables, copy),
            tables.job_of(copy).and_then(|job| backup::result_kept_until(job)),
            standby::due_at(tables, copy),
            tables.job_of(copy).and_then(|job| move_back::due_at(job)),
        ]
    });
    times.flatten().filter(|at| *at > now).min()
}

/// Returns `true` if the change can affect the result of `start_next`.
pub fn can_make_due(change: &AppliedChange) -> bool {
    match change {
        AppliedChange::VolumeCopy { .. } => true,
        AppliedChange::VolumeJob { after, .. } => after.as_ref().is_none_or(|job| !job.is_active()),
        AppliedChange::Service { before, after } => {
            let spec = |service: &Service| (service.current.number, service.removed);
            let has_mounts = |service: &Service| !service.spec().task.container.mounts.is_empty();
            before.as_deref().map(spec) != after.as_deref().map(spec)
                && before.iter().chain(after).any(|service| has_mounts(service))
        }
        AppliedChange::Node { before, after } => {
            let state = |node: &Node| node.status.state;
            before.as_deref().map(state) != after.as_deref().map(state)
        }
        AppliedChange::Task { before, after } => {
            let role = |task: &Task| task.status.primary_since;
            after.as_deref().is_some_and(move_back::cannot_start)
                || before.as_deref().and_then(role) != after.as_deref().and_then(role)
        }
        AppliedChange::Cluster { .. }
        | AppliedChange::Payload { .. }
        | AppliedChange::Network { .. }
        | AppliedChange::StackRevision { .. }
        | AppliedChange::Attachment { .. }
        | AppliedChange::ManagedCertificate { .. }
        | AppliedChange::Doubt { .. }
        | AppliedChange::NotificationTarget { .. }
        | AppliedChange::Maintenance { .. }
        | AppliedChange::TrialRecord { .. } => false,
    }
}
