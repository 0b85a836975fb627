//! Lists the commands with which a task continues if the node of its data is lost.

use model::object::backup_name::BackupName;
use model::object::backup_target::BackupLocation;
use model::object::volume_job::BackupRecord;
use model::object::{LocalData, NodeId, VolumeCopy};
use model::time::{Timestamp, duration_in_words};
use store::Tables;

use crate::volumes::{backup, members};

struct WayBack {
    /// Time of the data with which the task would start.
    time: Timestamp,
    command: String,
    source: &'static str,
}

/// Returns the effect of the problem: the newest data comes first, and the start without data last.
pub(super) fn ways_back(tables: &Tables, data: &LocalData, node: NodeId, now: Timestamp) -> String {
    let name = data.name_in_command();
    let lost = tables.copy_on(data, node);
    let of_members = || lost.into_iter().flat_map(|copy| members::all_copies(tables, copy));
    let is_drained = tables.is_drained(node) && !tables.is_lost(node);
    let condition = match tables.nodes.get(node) {
        Some(_) if is_drained => "It starts as soon as the node is active. If you give up the node",
        Some(_) => "It starts as soon as the node returns. If the machine is lost and turned off",
        None => "If the machine is turned off",
    };
    let service = lost.and_then(|copy| members::service_of(tables, copy));
    if service.is_some_and(|service| tables.primary_task(service.id).is_some()) {
        return format!(
            "{condition}, `swarm volume release {name}` starts it on another node, where it gets the data from the other members."
        );
    }
    let release = if service.is_some() { "release --node-is-off" } else { "release" };
    if of_members().any(|copy| !tables.is_lost(copy.node)) {
        return format!(
            "{condition}, `swarm volume {release} {name}` continues with the remaining members. They can lack the last writes, \
             because there is no primary task."
        );
    }
    if is_drained && matches!(data, LocalData::Volume(_)) {
        return format!(
            "{condition}, `swarm volume move {name} --to NODE` starts it elsewhere with its data."
        );
    }
    let standbys = tables.copies_of(data).filter(|copy| {
        let is_same_data = lost.is_none_or(|lost| lost.history() == copy.history());
        copy.is_standby && is_same_data && !tables.is_lost(copy.node)
    });
    let recovery = standbys.filter_map(|copy| copy.copied_at).max().map(|time| WayBack {
        time,
        command: format!("swarm volume recover {name} --node-is-off"),
        source: "a standby copy",
    });
    let restore = lost.into_iter().chain(of_members()).find_map(|copy| restore(tables, copy));
    let mut ways = Vec::from_iter(recovery.into_iter().chain(restore));
    ways.sort_by_key(|way| std::cmp::Reverse(way.time));
    let describe = |WayBack { time, command, source }: &WayBack| {
        format!("`{command}` uses {source} from {} ago. ", duration_in_words(now.since(*time)).to_lowercase())
    };
    let with_data: String = ways.iter().map(describe).collect();
    format!("{condition}: {with_data}`swarm volume {release} {name}` starts it elsewhere without this data.")
}

/// Returns `None` if the copy has no backup, or if the target is lost, too.
fn restore(tables: &Tables, copy: &VolumeCopy) -> Option<WayBack> {
    let BackupRecord { last_at, last_target, restored_from, .. } = &copy.backups;
    let origin = || {
        restored_from
            .as_ref()
            .and_then(|origin| Some((&origin.target, BackupName::parse(&origin.backup)?.time)))
    };
    let (target, time) = last_target.as_ref().zip(*last_at).or_else(origin)?;
    if let BackupLocation::Folder { node, .. } = backup::target(tables, target).ok()?.location
        && tables.is_lost(node)
    {
        return None;
    }
    let mut command = format!("swarm volume restore {} --node-is-off", copy.data.name_in_command());
    if members::service_of(tables, copy).is_none()
        && tables.copies_of(&copy.data).any(|other| !other.is_outdated && other.node != copy.node)
    {
        command += &format!(" --node {}", copy.node);
    }
    if *target != backup::policy_or_default(tables, copy).target {
        command += &format!(" --target {target}");
    }
    Some(WayBack { time, command: command + " --key-file FILE", source: "a backup" })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::backup_target::BackupTarget;
    use model::object::{NodeAvailability, VolumeCopyId};

    use super::*;
    use crate::problems::testing::{NOW, TestView, ago};

    #[test]
    fn release_of_a_member_is_only_harmless_while_there_is_a_primary() {
        let data = LocalData::Volume("data".into());
        #[rustfmt::skip]
        let cases = [ // labels, roles, node 3 is drained instead of down, expected part of the text
            (&[("swarm.primary.cmd", "check")][..], "Ps-", false, "turned off, `swarm volume release data` starts it"),
            (&[("swarm.primary.cmd", "check")],     "Ps-", true,  "give up the node, `swarm volume release data` starts it"),
            (&[("swarm.primary.cmd", "check")],     "s--", false, "--node-is-off data` continues with the remaining members. They can lack"),
            (&[],                                   "ss-", true,  "`swarm volume move data --to NODE`"),
        ];
        for (labels, roles, is_drained, expected) in cases {
            let mut view = TestView::new(3, 1);
            view.add_members(roles, labels);
            if is_drained {
                view.node(3, |node| node.spec.availability = NodeAvailability::Drain);
            } else {
                view.fail(3, ago(60));
            }
            let text = ways_back(&view.tables, &data, NodeId(3), NOW);
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn newest_data_comes_first_and_the_empty_start_last() {
        let data = LocalData::Volume("shop".into());
        #[rustfmt::skip]
        let cases = [ // age of the standby copy, node of the target, expected parts of the text
            (120,   1, &["recover shop", "2 minutes ago", "restore shop", "5 hours ago", "release shop"][..]),
            (86400, 1, &["restore shop", "5 hours ago", "recover shop", "24 hours ago", "release shop"]),
            (120,   2, &["recover shop", "2 minutes ago. `swarm volume release shop"]),
        ];
        for (standby_age, target_node, expected) in cases {
            let mut view = TestView::new(1, 2);
            let location = BackupLocation::Folder { node: NodeId(target_node), path: "/backup".into() };
            let target = BackupTarget { public_key: String::new(), location, keep_days: 0, cluster: None };
            view.fail(2, ago(60))
                .cluster(|cluster| drop(cluster.backup_targets.insert("default".into(), target)));
            let mut lost = VolumeCopy::new(VolumeCopyId(1), data.clone(), NodeId(2));
            lost.backups.last_at = Some(ago(5 * 3_600));
            lost.backups.last_target = Some("default".into());
            let standby = VolumeCopy {
                is_outdated: true,
                is_standby: true,
                copied_at: Some(ago(standby_age)),
                inherited_history: Some(lost.history()),
                ..VolumeCopy::new(VolumeCopyId(2), data.clone(), NodeId(3))
            };
            for copy in [lost, standby] {
                view.tables.set(copy.id, Some(Arc::new(copy)));
            }
            let text = ways_back(&view.tables, &data, NodeId(2), NOW);
            let positions: Vec<_> = expected.iter().map(|part| text.find(part)).collect();
            assert!(positions[0].is_some() && positions.is_sorted(), "{text}");
        }
    }
}
