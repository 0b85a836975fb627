//! Decides whether the disk of a node may be erased without losing data of tasks.

use model::object::{LocalData, Node, VolumeCopy};
use store::Tables;

use super::safety::NodeObstacle;
use crate::placement::task_data::is_cache;
use crate::volumes::active_jobs;

/// Returns an error if the node has data that no other node has. This includes the data of removed services.
pub fn check_erasable(tables: &Tables, node: &Node) -> Result<(), NodeObstacle> {
    let copies = || tables.volume_copies.iter().filter(|copy| copy.node == node.id);
    if let Some(copy) = copies().find(|copy| is_needed(tables, node, copy)) {
        return Err(NodeObstacle::Data(copy.data.clone()));
    }
    if node.status.has_unknown_volumes || active_jobs(tables).any(|job| job.target == node.id) {
        return Err(NodeObstacle::UnknownData);
    }
    // Data has no record after its machine has joined again, or after an old backup of the cluster was restored.
    for (name, stamp) in node.description.iter().flat_map(|description| &description.inventory.volumes) {
        let data = LocalData::Volume(name.clone());
        if !stamp.is_retired && tables.copy_on(&data, node.id).is_none() {
            return Err(NodeObstacle::Data(data));
        }
    }
    Ok(())
}

fn is_needed(tables: &Tables, node: &Node, copy: &VolumeCopy) -> bool {
    if copy.is_outdated {
        // A standby copy, or the source of a move, is all that remains after the current copy was lost.
        return tables.copies_of(&copy.data).any(|other| !other.is_outdated && is_lost(tables, other));
    }
    let is_on_network = node.description.as_ref().is_some_and(|node| copy.data.is_on_network(node));
    !is_on_network && !is_cache(tables, copy)
}

fn is_lost(tables: &Tables, copy: &VolumeCopy) -> bool {
    let description = tables.nodes.get(copy.node).and_then(|node| node.description.as_ref());
    let inventory = description.map(|node| &node.inventory).filter(|inventory| inventory.is_complete);
    let is_deleted = matches!(copy.data, LocalData::Volume(_))
        && inventory.is_some_and(|inventory| {
            inventory.stamp_of(&copy.data).map(|stamp| stamp.identity) != copy.expected.identity
        });
    (tables.is_lost(copy.node) || is_deleted) && !is_cache(tables, copy)
}
