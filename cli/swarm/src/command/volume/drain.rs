//! The data on a node that is being drained: warns about the tasks that need it, or moves their volumes.

use std::collections::{BTreeSet, VecDeque};

use model::engine_api::node::Node;
use model::engine_api::volume::{VolumeCopySummary, VolumeRequest};

use super::{PATH, job};
use crate::client::{ApiClient, ClientError, escape};

/// Returns a warning that lists the tasks whose data is on the node, or `None` if there are none.
pub async fn data_warning(client: &ApiClient, node: &str) -> Result<Option<String>, ClientError> {
    Ok(warning(&copies_on(client, node).await?))
}

/// Moves the volumes of all tasks that are bound to the node, one after the other. Stops if a move fails.
pub async fn move_volumes(client: &ApiClient, node: &str, quiet: bool) -> anyhow::Result<()> {
    let mut left = VecDeque::from(copies_on(client, node).await?);
    left.retain(|copy| copy.kind == "volume" && !copy.bound.is_empty());
    let mut refusals = 0;
    while let Some(copy) = left.pop_front() {
        let request =
            VolumeRequest { name: copy.name.clone(), node: copy.node_id.clone(), ..VolumeRequest::default() };
        match job::start(client, "move", &request).await {
            Ok(started) => {
                let moved = job::wait(client, &started, quiet).await?;
                left.retain(|copy| !moved.contains(&copy.name));
                refusals = 0;
            }
            // A task with an affinity can only move after the service that it must be near to.
            Err(_) if refusals < left.len() => {
                refusals += 1;
                left.push_back(copy);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn copies_on(client: &ApiClient, node: &str) -> Result<Vec<VolumeCopySummary>, ClientError> {
    let node: Node = client.get(&format!("/nodes/{}", escape(node))).await?;
    let copies: Vec<VolumeCopySummary> = client.get(PATH).await?;
    Ok(copies.into_iter().filter(|copy| copy.node_id == node.id).collect())
}

fn warning(copies: &[VolumeCopySummary]) -> Option<String> {
    let bound: BTreeSet<&str> = copies.iter().flat_map(|copy| &copy.bound).map(String::as_str).collect();
    let unbound = copies.iter().flat_map(|copy| &copy.unbound).map(String::as_str);
    let unbound: BTreeSet<&str> = unbound.filter(|slot| !bound.contains(slot)).collect();
    let list = |slots: &BTreeSet<&str>| Vec::from_iter(slots.iter().copied()).join(", ");
    let mut lines = Vec::new();
    if !bound.is_empty() {
        let slots = list(&bound);
        lines.push(format!(
            "Warning: The data of {slots} is on this node. These tasks stop until the node is active again."
        ));
    }
    if copies.iter().any(|copy| copy.kind == "volume" && !copy.bound.is_empty()) {
        lines.push("To move their volumes to other nodes, repeat the command with --move-volumes.".into());
    }
    if !unbound.is_empty() {
        let slots = list(&unbound);
        lines.push(format!(
            "Warning: These tasks start on other nodes without their data (anonymous volumes, or swarm.volume.lost=empty): {slots}"
        ));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_distinguishes_tasks_that_wait_from_tasks_that_start_empty() {
        let copy = |bound: &[&str], unbound: &[&str]| VolumeCopySummary {
            bound: bound.iter().map(|slot| slot.to_string()).collect(),
            unbound: unbound.iter().map(|slot| slot.to_string()).collect(),
            ..VolumeCopySummary::default()
        };
        assert_eq!(warning(&[copy(&[], &[])]), None);
        let expected = "Warning: The data of db.1 is on this node. These tasks stop until the node is active again.\n\
                        Warning: These tasks start on other nodes without their data (anonymous volumes, or swarm.volume.lost=empty): cache.1";
        assert_eq!(
            warning(&[copy(&["db.1"], &[]), copy(&[], &["cache.1", "db.1"])]).as_deref(),
            Some(expected)
        );
    }
}
