//! Invariant: a node only has secrets and configs that one of its tasks uses. An attacker who controls the node gets no
//! others. When the cluster is idle, a node has exactly the payloads of its tasks, and the tasks have them as files.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{NodeId, PayloadId, Task, TaskId, TaskState};
use model::wire::assignment::PayloadKey;
use store::Tables;

/// Payloads and files that a node has.
#[derive(Clone, Debug)]
pub struct NodePayloads {
    pub node: NodeId,
    pub payloads: BTreeSet<PayloadKey>,
    /// Contents of the files of each running task, in the order of its spec.
    pub files: BTreeMap<TaskId, Vec<Vec<u8>>>,
}

/// Payloads that any task of a node has ever used.
#[derive(Debug, Default)]
pub struct PayloadsStayClose {
    used: BTreeSet<(NodeId, PayloadId)>,
}

impl PayloadsStayClose {
    /// Records the payloads of a task. Call this after every write of a task.
    pub fn note(&mut self, after: &Tables, task: &Task) {
        let Some(node) = task.node else { return };
        let keys = payload_keys(after, task).into_iter().flatten();
        self.used.extend(keys.map(|(payload, _)| (node, payload)));
    }

    /// Checks at any time that a node only has payloads that one of its tasks has used.
    pub fn check(&self, node: NodeId, payloads: &[PayloadKey]) -> Result<(), String> {
        let strange = payloads.iter().find(|(payload, _)| !self.used.contains(&(node, *payload)));
        strange.map_or(Ok(()), |(payload, version)| {
            Err(format!(
                "node {node} has version {version} of payload {payload}, which none of its tasks has used"
            ))
        })
    }
}

/// Checks the payloads of a node at the end of a simulation, when the cluster is idle.
pub fn check_at_rest(tables: &Tables, holding: &NodePayloads) -> Result<(), String> {
    let node = holding.node;
    let tasks = tables.tasks_on_node(node);
    let users: Vec<&Task> =
        tasks.map(|task| &**task).filter(|task| task.should_run() && !task.status.state.is_final()).collect();
    let expected: BTreeSet<PayloadKey> =
        users.iter().flat_map(|task| payload_keys(tables, task)).flatten().collect();
    if holding.payloads != expected {
        return Err(format!(
            "node {node} has payloads {:?}, but its tasks use {expected:?}",
            holding.payloads
        ));
    }
    let none = Vec::new();
    for task in users.iter().filter(|task| task.status.state == TaskState::Running) {
        let value = |key: &Option<PayloadKey>| {
            let (id, version) = (*key)?;
            Some(tables.payloads.get(id)?.version(version)?.data.reveal().to_vec())
        };
        let expected: Vec<_> = payload_keys(tables, task).iter().filter_map(value).collect();
        let found = holding.files.get(&task.id).unwrap_or(&none);
        if *found != expected {
            return Err(format!("task {} on node {node} has the wrong files", task.id));
        }
    }
    Ok(())
}

/// Returns the payloads that a task should have, in the order of its spec. The element is `None` if the payload does
/// not exist.
fn payload_keys(tables: &Tables, task: &Task) -> Vec<Option<PayloadKey>> {
    let service = tables.services.get(task.service);
    let Some(spec) = service.and_then(|service| service.spec_at(task.spec)) else { return Vec::new() };
    let key = |reference: &model::object::container::FileReference| {
        let payload = tables.payloads.get(reference.payload()?)?;
        let newest = payload.newest().number;
        Some((payload.id, if reference.refresh.is_some() { newest } else { reference.version }))
    };
    spec.task.container.references().map(|(_, reference)| key(reference)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_payloads_are_detected() {
        let kept = PayloadsStayClose { used: [(NodeId(1), PayloadId(1))].into() };
        assert!(kept.check(NodeId(1), &[(PayloadId(1), 7)]).is_ok());
        assert!(
            kept.check(NodeId(2), &[(PayloadId(1), 7)]).unwrap_err().contains("none of its tasks has used")
        );
        let holding =
            NodePayloads { node: NodeId(1), payloads: [(PayloadId(1), 1)].into(), files: BTreeMap::new() };
        assert!(check_at_rest(&Tables::default(), &holding).unwrap_err().contains("its tasks use {}"));
    }
}
