//! Differences between the records of volumes and what the nodes report: copies that were deleted or replaced, copies
//! without a record, and machines that have joined again with their data.

use std::collections::BTreeSet;
use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemCommand, ProblemObject, ProblemSeverity};
use model::object::backup_target::BackupLocation;
use model::object::data_stamp::{DataStamp, FoundData};
use model::object::{LocalData, Node, NodeId, NodeState, VolumeCopy};
use store::Tables;

use super::backups::problem;
use crate::nodes::problems::node_reference;
use crate::problems::ProblemView;
use crate::services::problems::advice::command;
use crate::volumes::members;

/// How long a node may take to report a new volume. After that, an unreported volume counts as lost.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(30);

/// Returns the current copies and standby copies of services that their nodes no longer have.
pub(crate) fn lost_copies(view: &ProblemView<'_>) -> Vec<Problem> {
    let tables = view.tables;
    let lost = |copy: &VolumeCopy| {
        let node = tables.nodes.get(copy.node).filter(|node| node.status.state == NodeState::Ready)?;
        let inventory = &node.description.as_ref()?.inventory;
        let since = copy.meta.created_at.max(node.status.since).plus(REPORT_DELAY_MAX);
        if !inventory.is_complete || view.now < since || !matches!(copy.data, LocalData::Volume(_)) {
            return None;
        }
        // Only a missing stamp proves a loss. A different stamp does not, because the node's inventory can predate the
        // last volume job or task start.
        let is_lost =
            inventory.stamp_of(&copy.data).is_none() && copy.expected.check(FoundData::Missing).is_err();
        let mut services = copy.users.keys().filter_map(|name| tables.service_by_name(name));
        let service = services.next().filter(|_| is_lost)?;
        let kind = if copy.is_standby { "standby copy" } else { "data" };
        let summary =
            format!("the {kind} of {} on {} was deleted or replaced", service.name(), copy.hostname);
        let effect = if copy.is_standby {
            "The service cannot be recovered until the next update of the copy."
        } else {
            "Its tasks do not start until you recover, restore, accept or release the volume."
        };
        Some(Problem { effect: effect.into(), ..problem(copy, "data-lost", summary, since) })
    };
    // Without a leader, the stored lists of volumes can be older than the records.
    let copies = tables.volume_copies.iter().filter(|_| view.raft.no_leader_since.is_empty());
    copies.filter(|copy| !copy.is_outdated || copy.is_standby).filter_map(|copy| lost(copy)).collect()
}

/// Returns the volumes in use for which another node has different data that no record mentions. This happens after the
/// restore of a cluster backup that is older than the first use of this data, and if Docker Compose has used the volume.
pub(crate) fn unknown_copies(view: &ProblemView<'_>) -> Vec<Problem> {
    let tables = view.tables;
    let unknown = |node: &Node, name: &str, stamp: Option<&DataStamp>| {
        let data = LocalData::Volume(name.into());
        let may_be_same = |copy: &VolumeCopy| {
            let is_same = |known| match stamp {
                Some(stamp) => known == stamp.identity,
                // A report can be older than the first task, and the target of a job gets its stamp last.
                None => {
                    view.now < copy.meta.created_at.plus(REPORT_DELAY_MAX)
                        || tables.job_of(copy).is_some_and(|job| job.target == node.id)
                }
            };
            copy.node == node.id || copy.expected.identity.is_none_or(is_same)
        };
        if stamp.is_some_and(|stamp| stamp.is_retired)
            || tables.copies_of(&data).any(|copy| may_be_same(copy))
        {
            return None;
        }
        let is_used =
            |copy: &VolumeCopy| copy.users.keys().any(|service| tables.service_by_name(service).is_some());
        let used = tables.copies_of(&data).find(|copy| !copy.is_outdated && is_used(copy))?;
        let summary = format!("{} has other data with this name, which no task uses", node.hostname_or_id());
        Some(Problem {
            severity: ProblemSeverity::Warning,
            effect: format!(
                "It can be newer than the data on {}. Use it with `swarm volume accept {name} --node {}`, or delete it on its \
                 machine with `docker volume rm {name}`.",
                used.hostname,
                node_reference(tables, node)
            ),
            ..problem(used, "data-unknown", summary, node.status.since)
        })
    };
    let mut problems = Vec::new();
    for node in tables.nodes.iter().filter(|node| node.status.state == NodeState::Ready) {
        let Some(inventory) = node.description.as_ref().map(|description| &description.inventory) else {
            continue;
        };
        problems
            .extend(inventory.volumes.iter().filter_map(|(name, stamp)| unknown(node, name, Some(stamp))));
        problems.extend(inventory.unstamped.iter().filter_map(|name| unknown(node, name, None)));
    }
    problems
}

/// Returns the volumes of services of which a node may have a later state than the restored backup of the cluster knows.
pub(crate) fn unconfirmed_copies(view: &ProblemView<'_>) -> Vec<Problem> {
    let tables = view.tables;
    let Some(missing) = tables.nodes.iter().find(|node| node.status.has_unknown_volumes) else {
        return Vec::new();
    };
    let unconfirmed = |copy: &VolumeCopy| {
        copy.users.keys().find_map(|service| tables.service_by_name(service))?;
        let summary = format!(
            "{} may have newer data, and has not reported its volumes since the cluster was restored",
            missing.hostname_or_id()
        );
        Some(Problem {
            effect: format!(
                "No task starts with the volume, and it is not copied. Start the node, remove it with `swarm node rm {}`, or \
                 use the data on {} with `swarm volume accept {} --node {}`.",
                node_reference(tables, missing),
                copy.hostname,
                copy.data.name(),
                node_reference(tables, tables.nodes.get(copy.node)?)
            ),
            ..problem(copy, "data-unconfirmed", summary, copy.meta.updated_at)
        })
    };
    let copies = tables.volume_copies.iter().filter(|copy| !copy.is_outdated && copy.expected.is_unconfirmed);
    copies.filter_map(|copy| unconfirmed(copy)).collect()
}

/// Returns the outdated copies that keep a waiting member of a service with a primary task away from their nodes.
pub(crate) fn outdated_members(view: &ProblemView<'_>) -> Vec<Problem> {
    let tables = view.tables;
    let obstacle = |copy: &VolumeCopy| {
        let node = tables.nodes.get(copy.node).filter(|node| node.status.state == NodeState::Ready)?;
        let service = members::service_of(tables, copy)?;
        let waiting =
            tables.tasks_of_service(service.id).find(|task| task.should_run() && task.node.is_none())?;
        let has_primary = tables.primary_task(service.id).is_some();
        let (label, action, effect) = match (has_primary, members::may_have_last_writes(copy)) {
            (true, false) => (
                "Fix",
                "rm",
                "After its removal, the member starts there, and copies the data of the primary task.",
            ),
            (true, true) => (
                "Delete the copy",
                "rm",
                "The copy can have writes that the members lack. `swarm help databases` shows how to read it first.",
            ),
            (false, true) => (
                "Fix",
                "recover",
                "The copy can have the last writes, and its member can still return with them.",
            ),
            (false, false) => return None,
        };
        let summary =
            format!("its outdated copy on {} keeps a new member of {} away", copy.hostname, service.name());
        let line = format!(
            "swarm volume {action} {} --node {}",
            copy.data.name_in_command(),
            node_reference(tables, node)
        );
        Some(Problem {
            severity: ProblemSeverity::Warning,
            effect: effect.into(),
            command: command(label, line),
            ..problem(copy, "member-outdated", summary, waiting.meta.created_at)
        })
    };
    tables.volume_copies.iter().filter(|copy| copy.is_outdated).filter_map(|copy| obstacle(copy)).collect()
}

/// Returns a problem for each node whose machine has data that the cluster still expects on its earlier node.
pub(crate) fn rejoined_nodes(view: &ProblemView<'_>) -> Vec<Problem> {
    let tables = view.tables;
    // Only a stamp proves that the new node has the data. For other data, `missing_data` names the new node if a task waits.
    let is_verified =
        |copy: &VolumeCopy| matches!(copy.data, LocalData::Volume(_)) && copy.expected.identity.is_some();
    let current = tables.volume_copies.iter().filter(|copy| !copy.is_outdated && is_verified(copy));
    let mut nodes: BTreeSet<NodeId> = current.filter_map(|copy| Some(successor(tables, copy)?.id)).collect();
    for target in tables.cluster().into_iter().flat_map(|cluster| cluster.backup_targets.values()) {
        if let BackupLocation::Folder { node, .. } = target.location {
            let lost = tables.nodes.get(node).filter(|_| tables.is_lost(node));
            nodes.extend(lost.and_then(|lost| namesake(tables, lost.hostname())).map(|node| node.id));
        }
    }
    let rejoined = nodes.into_iter().filter_map(|node| tables.nodes.get(node)).map(|node| Problem {
        kind: "data-on-new-node".into(),
        severity: ProblemSeverity::Error,
        object: ProblemObject { kind: "node".into(), id: node.id.to_string(), name: node.hostname_or_id() },
        summary: "has joined again, but its volumes or backup targets still belong to its earlier node"
            .into(),
        effect: "Tasks wait for their data, and backups to this machine fail.".into(),
        since: node.meta.created_at.to_rfc3339(),
        command: recover_all(tables, node),
        ..Problem::default()
    });
    rejoined.collect()
}

pub(crate) fn recover_all(tables: &Tables, node: &Node) -> ProblemCommand {
    command("Fix", format!("swarm volume recover --all --node {}", node_reference(tables, node)))
}

/// Returns the ready node that probably has the data of a copy whose own node is lost.
pub(crate) fn successor<'a>(tables: &'a Tables, copy: &VolumeCopy) -> Option<&'a Node> {
    if !tables.is_lost(copy.node) {
        return None;
    }
    let found = match (&copy.data, copy.expected.identity) {
        (LocalData::Volume(_), Some(_)) => {
            let mut stamps = tables.reported_stamps(&copy.data).filter(|(node, _)| !tables.is_lost(*node));
            let (node, _) =
                stamps.find(|(_, stamp)| copy.expected.check(FoundData::Stamped(**stamp)).is_ok())?;
            tables.nodes.get(node)?
        }
        _ => namesake(tables, &copy.hostname)?,
    };
    tables.copy_on(&copy.data, found.id).is_none().then_some(found)
}

fn namesake<'a>(tables: &'a Tables, hostname: &str) -> Option<&'a Node> {
    let mut nodes = tables.nodes.iter().map(|node| &**node);
    nodes.find(|node| node.status.state == NodeState::Ready && node.hostname() == hostname)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::data_stamp::DataInventory;
    use model::object::{Service, ServiceId, ServiceSpec, VolumeCopyId};

    use super::*;
    use crate::problems::testing::{TestView, ago};

    const STAMP: DataStamp = DataStamp::new(7, 1);

    /// Returns a cluster that expects the volume of `db` on n2, and in which only `node` reports the volume.
    fn volume_found_on(node: u128) -> TestView {
        let mut view = TestView::new(1, 2);
        let spec = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
        view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, ago(100)))));
        let mut copy = VolumeCopy::new(VolumeCopyId(1), LocalData::Volume("data".into()), NodeId(2));
        (copy.hostname, copy.expected) = ("n2".into(), STAMP.into());
        copy.users.insert("db".into(), [1].into());
        view.tables.set(copy.id, Some(Arc::new(copy)));
        for id in 1..=3 {
            let volumes = (id == node).then(|| ("data".into(), STAMP)).into_iter().collect();
            let inventory = DataInventory { is_complete: true, volumes, ..DataInventory::default() };
            view.node(id, |node| node.description.as_mut().unwrap().inventory = inventory);
        }
        view
    }

    #[test]
    fn volume_that_its_node_no_longer_reports_is_lost() {
        assert_eq!(volume_found_on(2).summaries(lost_copies), []);
        let [(_, summary, _)] = &volume_found_on(3).summaries(lost_copies)[..] else { panic!("no problem") };
        assert_eq!(summary, "the data of db on n2 was deleted or replaced");
    }

    #[test]
    fn other_data_without_a_record_is_reported() {
        #[rustfmt::skip]
        let cases = [ // identity on n3, is retired, problems
            (7, false, 0),
            (8, true,  0),
            (8, false, 1),
        ];
        for (identity, is_retired, expected) in cases {
            let volumes = [("data".into(), DataStamp { identity, is_retired, ..STAMP })].into();
            let mut view = volume_found_on(2);
            view.node(3, |node| node.description.as_mut().unwrap().inventory.volumes = volumes);
            assert_eq!(view.problems(unknown_copies).len(), expected, "{identity} {is_retired}");
        }
    }

    #[test]
    fn node_that_an_unconfirmed_copy_waits_for_is_reported() {
        let mut view = volume_found_on(2);
        view.node(3, |node| node.status.has_unknown_volumes = true);
        assert_eq!(view.summaries(unconfirmed_copies), []);
        let mut copy = VolumeCopy::clone(view.tables.volume_copies.get(VolumeCopyId(1)).unwrap());
        copy.expected.is_unconfirmed = true;
        view.tables.set(copy.id, Some(Arc::new(copy)));
        let [(_, summary, _)] = &view.summaries(unconfirmed_copies)[..] else { panic!("no problem") };
        assert!(summary.starts_with("n3 may have newer data"), "{summary}");
    }

    #[test]
    fn node_with_the_data_of_a_lost_node_is_reported() {
        let mut view = volume_found_on(3);
        assert_eq!(view.summaries(rejoined_nodes), []);
        let [(name, ..)] = &view.fail(2, ago(100)).summaries(rejoined_nodes)[..] else {
            panic!("no problem")
        };
        assert_eq!(name, "n3");
    }
}
