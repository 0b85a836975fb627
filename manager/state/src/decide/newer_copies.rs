//! Corrects the records of volumes if a node reports a later state of the data than the cluster knows. This happens after
//! the restore of a cluster backup that is older than a move or a recovery. The newer copy wins, and nothing is deleted.
//!
//! Pure. Not here: machines that have joined again with their data, for which a user decides (`problems::copies`).

use std::collections::BTreeSet;

use model::object::data_stamp::{DataStamp, ExpectedData};
use model::object::{LocalData, NodeId, VolumeCopy, VolumeCopyId};

use super::pass::PlanningPass;

/// Compares the volumes that these nodes report with the records.
pub(super) fn check_nodes(pass: &mut PlanningPass, nodes: &BTreeSet<NodeId>) {
    for id in nodes {
        let Some(node) = pass.tables().nodes.get(*id).cloned() else { continue };
        for (name, stamp) in node.description.iter().flat_map(|description| &description.inventory.volumes) {
            check_volume(pass, *id, &LocalData::Volume(name.clone()), stamp);
        }
    }
}

fn check_volume(pass: &mut PlanningPass, node: NodeId, data: &LocalData, stamp: &DataStamp) {
    // A job issues generations that it only records at its end.
    let is_superseded = |copy: &VolumeCopy| {
        !copy.is_outdated && pass.tables().active_job(copy).is_none() && copy.expected.is_superseded_by(stamp)
    };
    let Some(old) = pass.tables().copies_of(data).find(|copy| is_superseded(copy)).cloned() else { return };
    if old.node == node {
        pass.draft.set_copy(VolumeCopy { expected: ExpectedData::from(*stamp), ..VolumeCopy::clone(&old) });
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
    // Tasks may have written to the old copy since the restore, so the new one must not replace it.
    new.revive(pass.random.next_u64());
    new.hostname = pass.tables().hostname_or_id(node);
    new.users = old.users.clone();
    new.expected = ExpectedData::from(*stamp);
    pass.draft.set_copy(new);
    pass.draft.set_copy(VolumeCopy { is_outdated: true, ..VolumeCopy::clone(&old) });
}
