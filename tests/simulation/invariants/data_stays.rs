//! Invariant: a slot that has written to a volume on one node never starts on another node. It would start there without its
//! data. The check compares what the simulated workers run, so it does not depend on the records of the managers.

use std::collections::BTreeMap;

use model::object::volume::local_data_of_slot;
use model::object::{LocalData, NodeId, Task, TaskSlot, TaskState};
use model::policy::data::{LostDataPolicy, lost_data_policy};
use store::Tables;

/// Node on which each slot has written to its data, by the name of the service.
#[derive(Default)]
pub struct DataNodes {
    nodes: BTreeMap<(String, u64, LocalData), NodeId>,
}

impl DataNodes {
    /// Checks a task that has reached this state on a node.
    pub fn check(
        &mut self,
        tables: &Tables,
        task: &Task,
        node: NodeId,
        state: TaskState,
    ) -> Result<(), String> {
        let TaskSlot::Number(slot) = task.slot else { return Ok(()) };
        // A task that should stop may still run on a node that has returned.
        if !task.should_run() || !matches!(state, TaskState::Starting | TaskState::Running) {
            return Ok(());
        }
        let Some(service) = tables.services.get(task.service) else { return Ok(()) };
        let Some(spec) = service.spec_at(task.spec) else { return Ok(()) };
        for data in local_data_of_slot(spec, service.id, slot) {
            if data.is_project() || lost_data_policy(spec, &data) == LostDataPolicy::Empty {
                continue;
            }
            let key = (spec.name.clone(), slot, data);
            let before = *self.nodes.entry(key.clone()).or_insert(node);
            if before != node {
                return Err(format!("{}.{slot} runs on {node}, but its {} is on {before}", key.0, key.2));
            }
        }
        Ok(())
    }

    /// Records that a move has brought this data to another node.
    pub fn moved(&mut self, data: &LocalData, to: NodeId) {
        self.nodes.iter_mut().filter(|((.., known), _)| known == data).for_each(|(_, node)| *node = to);
    }

    /// Permits tasks to start without this data, because a user has released it.
    pub fn release(&mut self, data: &LocalData) {
        self.nodes.retain(|(.., known), _| known != data);
    }
}
