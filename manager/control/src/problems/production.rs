//! The checklist for production (`swarm doctor --production`): what a cluster lacks to run without attention.

use model::engine_api::problem::Problem;
use model::object::{Cluster, VolumeCopy};
use model::policy::backup::can_be_copied;
use model::policy::data::LostDataPolicy;

use super::{ProblemView, cluster, sockets};
use crate::cluster_backups::problems::{is_outside, obstacle_for_cluster, obstacle_for_volume};
use crate::placement::policy_of;
use crate::services::problems::advice::command;
use crate::volumes::problems::backups;
use crate::volumes::{backup, members};

pub(super) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let Some(settings) = view.tables.cluster() else { return Vec::new() };
    let of_cluster = [
        few_managers(view),
        no_notifications(view),
        no_entry_address(view, settings),
        no_cluster_backup(view),
    ];
    let of_volumes = members::copies_to_back_up(view.tables).map(|copy| {
        no_backup(view, copy)
            .or_else(|| backup_next_to_data(view, copy))
            .or_else(|| not_restorable(view, copy))
    });
    of_cluster.into_iter().chain(of_volumes).flatten().chain(sockets::privileged_services(view)).collect()
}

/// These problems have no start time, because they describe something that was never set up.
fn missing(view: &ProblemView<'_>, kind: &str, part: &str, topic: &str) -> Problem {
    Problem {
        since: String::new(),
        command: command("Read", format!("swarm help {topic}")),
        ..cluster::problem(view, kind, part, view.now)
    }
}

fn few_managers(view: &ProblemView<'_>) -> Option<Problem> {
    let count = view.tables.managers().count();
    (count < 3).then(|| Problem {
        summary: format!("The cluster has {count} of at least 3 managers"),
        effect: "If a manager fails, the cluster refuses changes and replaces no tasks.".into(),
        command: command("Add a manager", "swarm join-token manager".into()),
        ..missing(view, "few-managers", "managers", "production")
    })
}

fn no_notifications(view: &ProblemView<'_>) -> Option<Problem> {
    let has_target = view.tables.notification_targets.iter().any(|target| target.gets_messages());
    (!has_target).then(|| Problem {
        summary: "No target gets notifications".into(),
        effect: "Problems stay unnoticed until a user runs `swarm doctor`.".into(),
        command: command("Fix", "swarm notify add URL".into()),
        ..missing(view, "no-notifications", "notifications", "production")
    })
}

/// Trusted proxies indicate an external load balancer, which replaces an entry address.
fn no_entry_address(view: &ProblemView<'_>, settings: &Cluster) -> Option<Problem> {
    let has_entry = settings.entry.is_configured() || !settings.http.settings.trusted_proxies.is_empty();
    (!has_entry).then(|| Problem {
        summary: "The cluster has neither an entry address nor an external load balancer".into(),
        effect: "If the machine to which a domain points fails, visitors get no response.".into(),
        ..missing(view, "no-entry-address", "entry", "https")
    })
}

fn no_cluster_backup(view: &ProblemView<'_>) -> Option<Problem> {
    Some(Problem {
        summary: obstacle_for_cluster(view.tables)?,
        effect: "After a loss of all machines, `swarm restore` cannot bring the cluster back.".into(),
        ..missing(view, "no-cluster-backup", "backup", "backups")
    })
}

fn not_restorable(view: &ProblemView<'_>, copy: &VolumeCopy) -> Option<Problem> {
    Some(Problem {
        object: backups::problem(copy, "", String::new(), view.now).object,
        summary: format!(
            "`swarm restore` cannot bring the data back: {}",
            obstacle_for_volume(view.tables, copy)?
        ),
        effect: "After a loss of all machines, its tasks wait for it.".into(),
        ..missing(view, "not-restorable", "", "backups")
    })
}

fn backup_next_to_data(view: &ProblemView<'_>, copy: &VolumeCopy) -> Option<Problem> {
    let (_, policy) = backup::policy(view.tables, copy).filter(|(_, policy)| policy.schedule.is_some())?;
    let target = backup::target(view.tables, &policy.target).ok()?;
    (target.node() == Some(copy.node) && !is_outside(view.tables, target)).then(|| Problem {
        object: backups::problem(copy, "", String::new(), view.now).object,
        summary: format!("The backups are stored on {}, like the data itself", copy.hostname),
        effect: "They are lost together with the machine. Use a target on another node, or in S3.".into(),
        ..missing(view, "backup-on-same-node", "", "backups")
    })
}

/// Ignores caches, and data that Swarm cannot back up.
fn no_backup(view: &ProblemView<'_>, copy: &VolumeCopy) -> Option<Problem> {
    let (service, policy) = backup::policy(view.tables, copy)?;
    let is_cache = policy_of(service, service.spec(), &copy.data) == LostDataPolicy::Empty;
    if policy.schedule.is_some() || is_cache || !can_be_copied(service.spec(), &copy.data) {
        return None;
    }
    Some(Problem {
        object: backups::problem(copy, "", String::new(), view.now).object,
        summary: format!("The data of {} on {} has no scheduled backup", service.name(), copy.hostname),
        effect: "It is lost together with the disk. Set the label swarm.backup.".into(),
        ..missing(view, "no-backup", "", "backups")
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::container::Mount;
    use model::object::notification::{NotificationFormat, NotificationTarget};
    use model::object::sensitive::Sensitive;
    use model::object::service::ServiceMode;
    use model::object::{
        LocalData, NodeId, NotificationTargetId, Service, ServiceId, ServiceSpec, VolumeCopyId,
    };

    use super::super::testing::{NOW, TestView};
    use super::*;

    fn kinds(view: &TestView) -> Vec<String> {
        let kinds = view.problems(problems).into_iter().map(|problem| problem.kind);
        kinds.filter(|kind| kind != "no-cluster-backup").collect() // tested in `cluster_backups`
    }

    #[test]
    fn checklist_names_what_is_missing() {
        assert_eq!(kinds(&TestView::new(2, 1)), ["few-managers", "no-notifications", "no-entry-address"]);
        let mut view = TestView::new(3, 0);
        view.cluster(|cluster| cluster.http.settings.trusted_proxies = vec!["10.0.0.0/8".parse().unwrap()]);
        for (format, missing) in [(NotificationFormat::Heartbeat, 1), (NotificationFormat::Slack, 0)] {
            let url = Sensitive::new(String::new());
            let target = NotificationTarget::new(NotificationTargetId(1), "a".into(), url, format);
            view.tables.set(target.id, Some(Arc::new(target)));
            assert_eq!(kinds(&view).len(), missing, "{format}");
        }
        let mut copy = VolumeCopy::new(VolumeCopyId(1), LocalData::Volume("data".into()), NodeId(1));
        copy.users.insert("db".into(), [1].into());
        view.tables.set(copy.id, Some(Arc::new(copy)));
        for (label, value, missing) in
            [("a", "b", 1), ("swarm.backup", "@daily", 0), ("swarm.volume.lost", "empty", 1)]
        {
            let labels = [(label.to_owned(), value.to_owned())].into_iter().collect();
            let mut spec = ServiceSpec { name: "db".into(), labels, ..ServiceSpec::default() };
            spec.task.container.mounts = vec![Mount { source: "data".into(), ..Mount::default() }];
            view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, NOW))));
            assert_eq!(kinds(&view).len(), missing, "{label}");
        }
        // A global service cannot have the label that the problem would recommend.
        let mut spec = ServiceSpec { name: "db".into(), mode: ServiceMode::Global, ..ServiceSpec::default() };
        spec.task.container.mounts = vec![Mount { source: "data".into(), ..Mount::default() }];
        view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, NOW))));
        let copy = view.tables.volume_copies.get(VolumeCopyId(1)).unwrap();
        assert!(backup::policy(&view.tables, copy).is_some());
        assert!(kinds(&view).is_empty());
    }
}
