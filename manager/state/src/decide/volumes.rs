//! Records which nodes have the data of volumes and folders, as soon as a task that uses them has started.
//!
//! Pure. The records outlive tasks and services, so that a service that is deployed again finds its data. Until a record is
//! written, `place` derives the location of the data from the tasks on nodes.

use std::sync::Arc;

use common::object::volume::{LostDataPolicy, local_data, local_data_of_slot, lost_data_policy};
use common::object::{Task, TaskSlot, TaskState, VolumeCopy, VolumeCopyId};

use super::pass::PlanningPass;
use super::project_changes;

/// Records the data of all tasks that have started since the last pass, or of all started tasks if `all` is `true`.
pub(super) fn record(pass: &mut PlanningPass, all: bool) {
    let mut started = std::mem::take(&mut pass.started);
    if all {
        let tables = pass.tables();
        let services =
            tables.services.iter().filter(|service| !local_data(&service.spec().task.container).is_empty());
        let tasks = services.flat_map(|service| tables.tasks_of_service(service.id));
        let running = tasks.filter(|task| task.is_on_node() && task.status.state >= TaskState::Starting);
        started.extend(running.map(|task| task.id));
    }
    for id in started {
        let Some(task) = pass.tables().tasks.get(id).cloned() else { continue };
        record_task(pass, &task);
        project_changes::record(pass, &task);
    }
}

fn record_task(pass: &mut PlanningPass, task: &Task) {
    let (Some(node), TaskSlot::Number(slot)) = (task.node, task.slot) else { return };
    let service = pass.tables().services.get(task.service);
    let Some(spec) = service.and_then(|service| service.spec_at(task.spec)).cloned() else { return };
    if spec.task.container.mounts.is_empty() {
        return;
    }
    for data in local_data_of_slot(&spec, task.service, slot) {
        let tables = pass.tables();
        let found = tables.nodes.get(node);
        let description = found.and_then(|node| node.description.as_ref());
        if data.is_project() || description.is_some_and(|node| data.is_on_network(node)) {
            continue;
        }
        let hostname = found.map(|node| node.hostname_or_id()).unwrap_or_default();
        let others: Vec<_> = tables.copies_of(&data).cloned().collect();
        let own = others.iter().find(|copy| copy.node == node);
        let mut copy = match own {
            Some(copy) => VolumeCopy::clone(copy),
            None => VolumeCopy::new(VolumeCopyId::generate(pass.random), data.clone(), node),
        };
        copy.hostname = hostname;
        let may_be_lost = lost_data_policy(&spec, &data) == LostDataPolicy::Empty;
        if copy.is_outdated {
            // A task that was replaced can still run on a lost node. Only a cache can return to an outdated copy.
            if !may_be_lost || !task.should_run() {
                continue;
            }
            copy.revive(pass.random.next_u64());
        }
        copy.users.entry(spec.name.clone()).or_default().insert(slot);
        if own.is_none_or(|own| **own != copy) {
            pass.draft.set_copy(copy);
        }
        // The task has started without the data of another node, so this data must not be used again.
        if may_be_lost && task.should_run() {
            others
                .iter()
                .filter(|copy| copy.node != node)
                .for_each(|copy| retire(pass, copy, &spec.name, slot));
        }
    }
}

/// Marks a copy as outdated if only this slot has used it.
fn retire(pass: &mut PlanningPass, copy: &Arc<VolumeCopy>, service: &str, slot: u64) {
    let is_sole_user =
        copy.users.iter().all(|(name, slots)| name == service && slots.iter().all(|other| *other == slot));
    if is_sole_user && !copy.is_outdated {
        pass.draft.set_copy(VolumeCopy { is_outdated: true, ..VolumeCopy::clone(copy) });
    }
}
