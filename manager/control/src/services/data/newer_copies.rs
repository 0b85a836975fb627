//! Corrects the records of volumes if a node reports a later state of the data than the cluster knows. This happens after
//! the restore of a cluster backup that is older than a move or a recovery. The newer copy wins, and nothing is deleted.
//! Any node can have such a copy, so the restored records are unconfirmed until all nodes have reported.
//!
//! Pure. Not here: machines that have joined again with their data, for which a user decides (`problems::copies`).

use std::collections::BTreeSet;

use model::object::data_stamp::{DataStamp, ExpectedData};
use model::object::{LocalData, NodeId, VolumeCopy, VolumeCopyId};
use store::{ObjectWrite, ProposedChange, Tables};

use crate::services::pass::PlanningPass;

/// Returns the changes that mark the copies in a restored backup as unconfirmed, if their data can have continued on
/// another node. The volumes of global services never leave their nodes.
pub fn unconfirm_copies(tables: &Tables) -> impl Iterator<Item = ProposedChange> {
    let can_move = |copy: &VolumeCopy| {
        let is_global = !copy.users.is_empty() && copy.users.values().flatten().all(|slot| *slot == 0);
        matches!(copy.data, LocalData::Volume(_)) && copy.expected.identity.is_some() && !is_global
    };
    tables.volume_copies.iter().filter(move |copy| !copy.is_outdated && can_move(copy)).map(|copy| {
        let mut copy = VolumeCopy::clone(copy);
        copy.expected.is_unconfirmed = true;
        ProposedChange::VolumeCopy(ObjectWrite::update(copy))
    })
}

/// Confirms the copies as soon as all nodes have reported their volumes. Only a change of nodes or copies can cause this.
pub(crate) fn confirm_copies(pass: &mut PlanningPass, has_changes: bool) {
    if !has_changes
        || !pass.tables().volume_copies.iter().any(|copy| copy.expected.is_unconfirmed)
        || pass.tables().nodes.iter().any(|node| node.status.has_unknown_volumes)
    {
        return;
    }
    // Compare the stamps of all nodes again: a volume job that was active in the cluster backup may have
    // postponed the check.
    let nodes = pass.tables().nodes.iter().map(|node| node.id).collect();
    check_nodes(pass, &nodes);
    let tables = pass.tables();
    let is_confirmed = |copy: &VolumeCopy| {
        copy.expected.is_unconfirmed
            && (copy.is_outdated
                || !tables
                    .reported_stamps(&copy.data)
                    .any(|(_, stamp)| copy.expected.is_superseded_by(stamp)))
    };
    let confirmed: Vec<_> = tables.volume_copies.iter().filter(|copy| is_confirmed(copy)).cloned().collect();
    for copy in confirmed {
        let mut copy = VolumeCopy::clone(&copy);
        copy.expected.is_unconfirmed = false;
        pass.draft.set_copy(copy);
    }
}

/// Compares the volumes that these nodes report with the records.
pub(crate) fn check_nodes(pass: &mut PlanningPass, nodes: &BTreeSet<NodeId>) {
    for id in nodes {
        let Some(node) = pass.tables().nodes.get(*id).cloned() else { continue };
        for (name, stamp) in node.description.iter().flat_map(|description| &description.inventory.volumes) {
            check_volume(pass, *id, &LocalData::Volume(name.clone()), stamp);
        }
    }
}

fn check_volume(pass: &mut PlanningPass, node: NodeId, data: &LocalData, stamp: &DataStamp) {
    // Skip copies with an active volume job, because the job writes new generations that it only records at its end.
    let is_superseded = |copy: &VolumeCopy| {
        !copy.is_outdated && pass.tables().active_job(copy).is_none() && copy.expected.is_superseded_by(stamp)
    };
    let Some(old) = pass.tables().copies_of(data).find(|copy| is_superseded(copy)).cloned() else { return };
    let expected = ExpectedData { is_unconfirmed: old.expected.is_unconfirmed, ..ExpectedData::from(*stamp) };
    if old.node == node {
        pass.draft.set_copy(VolumeCopy { expected, ..VolumeCopy::clone(&old) });
        return;
    }
    // Nodes that share one engine report the same volume.
    if pass
        .tables()
        .reported_stamps(data)
        .any(|(other, own)| other == old.node && own.generation >= stamp.generation && !own.is_retired)
    {
        return;
    }
    let mut new = match pass.tables().copy_on(data, node) {
        Some(copy) => VolumeCopy::clone(copy),
        None => VolumeCopy::new(VolumeCopyId::generate(pass.random), data.clone(), node),
    };
    // Give the newer copy a separate history, so that it never overwrites the old copy. Tasks may have written to the
    // old copy since the cluster was restored.
    new.revive(pass.random.next_u64());
    new.hostname = pass.tables().hostname_or_id(node);
    new.users = old.users.clone();
    new.expected = expected;
    pass.draft.set_copy(new);
    pass.draft.set_copy(VolumeCopy { is_outdated: true, ..VolumeCopy::clone(&old) });
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::{Node, NodeAvailability, NodeRole};
    use model::random::SeededRandom;
    use model::time::Timestamp;

    use super::*;

    #[test]
    fn restored_copy_is_confirmed_after_all_nodes_have_reported() {
        #[rustfmt::skip]
        let cases = [ // generations that the nodes 2 and 3 report; node of the current copy, is unconfirmed
            ([Some(4), None],    1, true),
            ([Some(4), Some(4)], 1, false),
            ([Some(6), None],    2, true),
            ([Some(6), Some(7)], 3, false),
        ];
        for (others, current, is_unconfirmed) in cases {
            let mut tables = Tables::default();
            let mut copy = VolumeCopy::new(VolumeCopyId(1), LocalData::Volume("data".into()), NodeId(1));
            copy.expected = ExpectedData { is_unconfirmed: true, ..DataStamp::new(7, 5).into() };
            tables.set(copy.id, Some(Arc::new(copy)));
            for (id, generation) in (1..).zip([Some(5)].into_iter().chain(others)) {
                let mut node = Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active);
                node.status.has_unknown_volumes = generation.is_none();
                let stamp = generation.map(|generation| ("data".into(), DataStamp::new(7, generation)));
                node.description.get_or_insert_default().inventory.volumes.extend(stamp);
                tables.set(node.id, Some(Arc::new(node)));
            }
            let mut random = SeededRandom::new(1, "copies");
            let mut pass = PlanningPass::new(&tables, Timestamp(1), &mut random);
            check_nodes(&mut pass, &[NodeId(2)].into());
            confirm_copies(&mut pass, true);
            let copies = pass.tables().volume_copies.iter().filter(|copy| !copy.is_outdated);
            let found: Vec<_> = copies.map(|copy| (copy.node, copy.expected.is_unconfirmed)).collect();
            assert_eq!(found, [(NodeId(current), is_unconfirmed)], "{others:?}");
        }
    }
}
