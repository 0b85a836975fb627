//! Invariant: the tasks on a node never reserve more resources than the node has. A task keeps its reservation until
//! its node has reported its end to the leader, regardless of its desired state. The leader can write this end shortly
//! after the replacement task, in a separate proposal.

use std::collections::BTreeSet;

use model::object::{Task, TaskId, TaskState};
use store::Tables;

/// Checks all nodes. `ended` contains the tasks whose end was reported to a leader.
pub fn check(after: &Tables, ended: &BTreeSet<TaskId>) -> Result<(), String> {
    for node in after.nodes.iter() {
        let Some(description) = &node.description else { continue };
        let (mut nano_cpus, mut memory_bytes) = (0i64, 0i64);
        let tasks =
            after.tasks_on_node(node.id).filter(|task| task.is_on_node() && !ended.contains(&task.id));
        // Such a task is prepared, but does not start.
        let is_held = |task: &Task| task.takes_place_of_predecessor && task.desired != TaskState::Running;
        for task in tasks.filter(|task| !is_held(task) || task.status.state >= TaskState::Starting) {
            let spec = after.services.get(task.service).and_then(|service| service.spec_at(task.spec));
            let Some(spec) = spec else { return Err(format!("the spec of task {} does not exist", task.id)) };
            nano_cpus += spec.task.resources.reservations.nano_cpus;
            memory_bytes += spec.task.resources.reservations.memory_bytes;
        }
        let has = &description.resources;
        if nano_cpus > has.nano_cpus || memory_bytes > has.memory_bytes {
            return Err(format!(
                "reservations on node {} exceed its resources: {nano_cpus} nano-CPUs of {}, {memory_bytes} bytes of {}",
                node.id, has.nano_cpus, has.memory_bytes
            ));
        }
    }
    Ok(())
}
