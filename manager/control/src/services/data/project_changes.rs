//! Records the project folders that tasks have changed. Such a folder is data: its slot stays on the node, and
//! deployments do not replace it.
//!
//! Pure. An unchanged folder has no record, because every node can unpack it again.

use model::object::volume::local_data;
use model::object::{LocalData, NodeId, Task, VolumeCopy, VolumeCopyId};
use store::Tables;

use crate::services::pass::PlanningPass;

/// Creates, updates or removes the records of the folders that the node of a task has reported.
pub(crate) fn record(pass: &mut PlanningPass, task: &Task) {
    let (Some(node), Some(changes)) = (task.node, &task.status.changed_files) else { return };
    let Some(service) = pass.tables().services.get(task.service).cloned() else { return };
    for (name, files) in &changes.folders {
        let tables = pass.tables();
        let data = LocalData::Project(name.clone());
        let stored = tables.copies_of(&data).find(|copy| copy.node == node).cloned();
        // A release applies to the tasks that exist at that time. A later task that gets the folder uses it again.
        let is_released = stored
            .as_ref()
            .is_some_and(|copy| copy.is_outdated && task.meta.created_at <= copy.meta.updated_at);
        if is_released || !mounts(tables, task, &data) {
            continue;
        }
        if files.is_empty() {
            if let Some(copy) = stored.filter(|_| !has_reported_changes(tables, task, node, name)) {
                pass.draft.remove_copy(copy.id);
            }
            continue;
        }
        let hostname = tables.hostname_or_id(node);
        let is_outdated = is_superseded(tables, task, &data);
        let mut copy = match &stored {
            Some(copy) => VolumeCopy { is_outdated: false, ..VolumeCopy::clone(copy) },
            None => {
                VolumeCopy { is_outdated, ..VolumeCopy::new(VolumeCopyId::generate(pass.random), data, node) }
            }
        };
        copy.hostname = hostname;
        copy.changed_files = files.clone();
        copy.users.entry(service.name().into()).or_default().insert(task.slot.number());
        if stored.is_none_or(|stored| *stored != copy) {
            pass.draft.set_copy(copy);
        }
    }
}

fn mounts(tables: &Tables, task: &Task, data: &LocalData) -> bool {
    let spec = tables.services.get(task.service).and_then(|service| service.spec_at(task.spec));
    spec.is_some_and(|spec| local_data(&spec.task.container).contains(data))
}

/// Returns `true` if another task on the node reports changes in the folder. Its report can be the newer one.
fn has_reported_changes(tables: &Tables, task: &Task, node: NodeId, folder: &str) -> bool {
    let others =
        tables.tasks_on_node(node).filter(|other| other.service == task.service && other.is_on_node());
    let mut reports = others.filter_map(|other| other.status.changed_files.as_ref()?.folders.get(folder));
    reports.any(|files| !files.is_empty())
}

/// Returns `true` if the slot has continued on another node without the changes, because the node of the task was lost
/// before it could report them. The slot must not alternate between both folders.
fn is_superseded(tables: &Tables, task: &Task, data: &LocalData) -> bool {
    let mut others = tables.tasks_of_slot(task.service, task.slot);
    !task.should_run()
        && others.any(|other| {
            other.should_run() && other.is_on_node() && other.node != task.node && mounts(tables, other, data)
        })
}
