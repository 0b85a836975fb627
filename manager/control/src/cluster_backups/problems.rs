//! Backups of the cluster that fail, a restore that has not ended, and what would prevent such a restore.

use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::backup_target::{BackupLocation, BackupTarget};
use model::object::{LocalData, VolumeCopy};
use model::policy::backup::{BackupMode, RESTORE_COMMAND_LABEL};
use store::Tables;

use crate::problems::{ProblemView, cluster};
use crate::services::problems::advice::command;
use crate::volumes::backup;

/// How long backups can fail before this is a problem. A target on a node is unavailable during each reboot.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(30 * 60);

pub(super) fn find(view: &ProblemView<'_>) -> Vec<Problem> {
    let Some(settings) = view.tables.cluster() else { return Vec::new() };
    if let Some(target) = &settings.restoring_from {
        return vec![Problem {
            severity: ProblemSeverity::Error,
            summary: format!("The restore of the cluster from the target {target} has not ended"),
            effect: "No service, job or backup starts. If `swarm restore` no longer runs, repeat the same command.".into(),
            command: command("Read", "swarm help backups".into()),
            ..cluster::problem(view, "restore-incomplete", "restore", settings.meta.updated_at)
        }];
    }
    let failed = settings.backup_targets.iter().filter_map(|(name, target)| {
        let failure = target.cluster.as_ref()?.failure.as_ref()?;
        (view.now.since(failure.first_at) >= FAILURE_TIME_MAX).then(|| Problem {
            severity: ProblemSeverity::Warning,
            summary: format!("The backup of the cluster to the target {name} has failed: {}", failure.reason),
            effect: "After a loss of all machines, a restore would lack recent changes.".into(),
            command: command("Inspect", "swarm volume target ls".into()),
            ..cluster::problem(view, "cluster-backup-failed", &format!("target {name}"), failure.first_at)
        })
    });
    failed.collect()
}

/// Returns why `swarm restore` could not bring the cluster back after a loss of all machines.
pub(crate) fn obstacle_for_cluster(tables: &Tables) -> Option<String> {
    let targets = tables.cluster().into_iter().flat_map(|cluster| &cluster.backup_targets);
    let outside: Vec<_> = targets.filter(|(_, target)| is_outside(tables, target)).collect();
    if outside.iter().any(|(_, target)| is_complete(target)) {
        return None;
    }
    let Some((name, target)) = outside.into_iter().max_by_key(|(_, target)| target.cluster.is_some()) else {
        return Some("No backup target is outside of the cluster".into());
    };
    Some(match target.cluster.as_ref().map(|backups| &backups.failure) {
        None => format!(
            "The target {name} gets no backups of the cluster, because it was created without --key-file"
        ),
        Some(None) => format!("The first backup of the cluster to the target {name} has not ended"),
        Some(Some(failure)) => {
            format!("The backup of the cluster to the target {name} has failed: {}", failure.reason)
        }
    })
}

/// Returns why `swarm restore` could not bring back a volume with scheduled backups.
pub(crate) fn obstacle_for_volume(tables: &Tables, copy: &VolumeCopy) -> Option<String> {
    let (service, policy) = backup::policy(tables, copy).filter(|(_, policy)| policy.schedule.is_some())?;
    let target = backup::target(tables, &policy.target).ok().filter(|_| !copy.is_outdated)?;
    let spec = service.spec();
    let mut constraints = spec.task.placement.constraints.iter().map(|text| text.replace(' ', ""));
    if policy.mode == BackupMode::Command && spec.policy().backup.restore_command.is_none() {
        Some(format!("{} lacks the label {RESTORE_COMMAND_LABEL}", spec.name))
    } else if constraints.any(|text| text.starts_with("node.id==")) {
        Some(format!("a constraint binds {} to the ID of a node", spec.name))
    } else {
        // Without any usable target, `obstacle_for_cluster` names the cause.
        let is_usable =
            is_outside(tables, target) && is_complete(target) || obstacle_for_cluster(tables).is_some();
        (!is_usable)
            .then(|| format!("its target {} is on a node, or has no backup of the cluster", policy.target))
    }
}

fn is_complete(target: &BackupTarget) -> bool {
    target.cluster.as_ref().is_some_and(|backups| backups.last_at.is_some() && backups.failure.is_none())
}

/// Returns `true` for a bucket, and for a folder on a network file system.
pub(crate) fn is_outside(tables: &Tables, target: &BackupTarget) -> bool {
    let BackupLocation::Folder { node, path } = &target.location else { return true };
    let description = tables.nodes.get(*node).and_then(|node| node.description.as_ref());
    description.is_some_and(|node| LocalData::Folder(path.clone()).is_on_network(node))
}
