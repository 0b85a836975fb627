//! Backups of volumes that are late, have failed or have lost their target, and restores that have failed.

use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemObject, ProblemSeverity};
use model::object::VolumeCopy;
use model::object::backup_target::BackupLocation;
use model::object::volume_job::{JobFailure, VolumeJobKind};
use model::time::Timestamp;

use crate::problems::ProblemView;
use crate::services::problems::advice::command;
use crate::volumes::{backup, members};

/// Delay after which a backup is late if it has not started, and if it is still in progress.
const START_DELAY_MAX: Duration = Duration::from_secs(3_600);
const END_DELAY_MAX: Duration = Duration::from_secs(12 * 3_600);
/// How long a failed restore is a problem, unless another restore follows.
const RESTORE_FAILURE_SHOWN: Duration = Duration::from_secs(24 * 3_600);

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let copies = members::copies_to_back_up(view.tables);
    copies.flat_map(|copy| [missing_backup(view, copy), failed_restore(view, copy)]).flatten().collect()
}

fn missing_backup(view: &ProblemView<'_>, copy: &VolumeCopy) -> Option<Problem> {
    let scheduled = backup::scheduled_at(view.tables, copy)?;
    let is_running =
        view.tables.active_job(copy).is_some_and(|job| matches!(job.kind, VolumeJobKind::Backup { .. }));
    let late_at = scheduled.plus(if is_running { END_DELAY_MAX } else { START_DELAY_MAX });
    let found = match (removed_target(view, copy), &copy.backups.failure) {
        (Some(problem), _) => problem,
        (None, Some(failure)) => failed(copy, "backup", failure),
        (None, None) if view.now > late_at => {
            let summary = format!("the backup on {} that was due at {scheduled} is missing", copy.hostname);
            problem(copy, "backup-late", summary, late_at)
        }
        (None, None) => return None,
    };
    let effect = match copy.backups.last_at {
        Some(at) => format!("The last backup is from {}.", Timestamp(at.0 - at.0 % 1_000_000_000)),
        None => "The volume has no backup.".into(),
    };
    Some(Problem { effect, ..found })
}

/// Reports a target whose node was removed, before the next backup fails.
fn removed_target(view: &ProblemView<'_>, copy: &VolumeCopy) -> Option<Problem> {
    let cluster = view.tables.cluster()?;
    let name = backup::policy_or_default(view.tables, copy).target;
    let BackupLocation::Folder { node, path } = &cluster.backup_targets.get(&name)?.location else {
        return None;
    };
    view.tables.nodes.get(*node).is_none().then(|| {
        let summary = format!(
            "the backup target {name} is the folder {path} of a node that was removed. Create the target again"
        );
        Problem {
            command: command("Remove the target", format!("swarm volume target rm {name}")),
            ..problem(copy, "backup-target-lost", summary, cluster.meta.updated_at)
        }
    })
}

fn failed_restore(view: &ProblemView<'_>, copy: &VolumeCopy) -> Option<Problem> {
    let failure = copy.backups.restore_failure.as_ref()?;
    (view.now.since(failure.last_at) < RESTORE_FAILURE_SHOWN).then(|| failed(copy, "restore", failure))
}

fn failed(copy: &VolumeCopy, job: &str, failure: &JobFailure) -> Problem {
    let summary = format!("the last {job} on {} has failed: {}", copy.hostname, failure.reason);
    Problem {
        output: failure.output.clone(),
        ..problem(copy, &format!("{job}-failed"), summary, failure.first_at)
    }
}

pub(crate) fn problem(copy: &VolumeCopy, kind: &str, summary: String, since: Timestamp) -> Problem {
    Problem {
        kind: kind.into(),
        severity: ProblemSeverity::Error,
        object: ProblemObject {
            kind: "volume".into(),
            id: copy.id.to_string(),
            name: copy.data.name().into(),
        },
        summary,
        since: since.to_rfc3339(),
        command: command("Inspect", "swarm volume ls".into()),
        ..Problem::default()
    }
}
