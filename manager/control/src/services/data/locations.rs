//! Records which nodes have the data of volumes and folders, as soon as a task that uses them has started.
//!
//! Pure. The records outlive tasks and services, so that a service that is deployed again finds its data. Until a record is
//! written, `place` derives the location of the data from the tasks on nodes.

use std::sync::Arc;

use model::object::data_stamp::{DataStamp, ExpectedData};
use model::object::volume::local_data;
use model::object::{
    LocalData, NodeId, Service, ServiceMode, Task, TaskSlot, TaskState, VolumeCopy, VolumeCopyId,
};
use model::policy::data::LostDataPolicy;
use store::Tables;

use super::project_changes;
use crate::placement;
use crate::services::pass::PlanningPass;

/// Records the data of all tasks that have started since the last pass, or of all started tasks if `all` is `true`.
pub(crate) fn record(pass: &mut PlanningPass, all: bool) {
    let mut started = std::mem::take(&mut pass.started);
    if all {
        let running = tasks_with_data(pass.tables()).filter(|task| task.status.state >= TaskState::Starting);
        started.extend(running.map(|task| task.id));
    }
    for id in started {
        let Some(task) = pass.tables().tasks.get(id).cloned() else { continue };
        record_task(pass, &task);
        project_changes::record(pass, &task);
    }
}

pub(crate) fn tasks_with_data(tables: &Tables) -> impl Iterator<Item = &Arc<Task>> {
    let tasks = tables.services.iter().flat_map(|service| {
        let has_mounts = !local_data(&service.spec().task.container).is_empty();
        tables.tasks_of_service(service.id).filter(move |task| has_mounts || task.status.data.is_some())
    });
    tasks.filter(|task| task.is_on_node())
}

pub(crate) fn record_task(pass: &mut PlanningPass, task: &Task) {
    let (Some(node), Some(service)) = (task.node, pass.tables().services.get(task.service).cloned()) else {
        return;
    };
    let mut all = placement::data_of_task(pass.tables(), task);
    let anonymous = task.status.data.as_ref().map(|data| &data.anonymous);
    if anonymous.is_some_and(|volumes| !volumes.is_empty())
        && matches!(service.spec().mode, ServiceMode::Replicated { .. })
    {
        all.insert(LocalData::anonymous(service.name(), task.slot.number()));
    }
    for data in all.into_iter().filter(|data| !data.is_project()) {
        match anonymous {
            None if data.is_anonymous() => {}
            // The new image or spec of the task no longer has these volumes.
            Some(volumes) if data.is_anonymous() && volumes.is_empty() => {
                retire(pass, task, &service, &data, None)
            }
            _ => record_copy(pass, task, &service, data, node),
        }
    }
}

fn record_copy(pass: &mut PlanningPass, task: &Task, service: &Service, data: LocalData, node: NodeId) {
    let Some(spec) = service.spec_at(task.spec) else { return };
    let may_be_lost = placement::policy_of(service, spec, &data) == LostDataPolicy::Empty;
    let stored = pass.tables().copy_on(&data, node).cloned();
    let mut copy = match &stored {
        Some(copy) => VolumeCopy::clone(copy),
        None if !may_be_lost && placement::is_elsewhere(pass.tables(), service, task, &data, node) => return,
        None => VolumeCopy {
            // A stopped replacement task can report its volume late. That copy is outdated if the slot's
            // data is on another node.
            is_outdated: !task.should_run()
                && placement::is_elsewhere(pass.tables(), service, task, &data, node),
            ..VolumeCopy::new(VolumeCopyId::generate(pass.random), data.clone(), node)
        },
    };
    copy.hostname = pass.tables().hostname_or_id(node);
    if copy.is_outdated && stored.is_some() {
        // A task that was replaced can still run on a lost node. Only a cache can return to an outdated copy.
        if !may_be_lost || !task.should_run() {
            return;
        }
        copy.revive(pass.random.next_u64());
    }
    copy.users.entry(spec.name.clone()).or_default().insert(task.slot.number());
    if let Some(used) = &task.status.data {
        if let Some(stamp) = used.stamps.get(&data) {
            copy.expected = expected_after_start(copy.expected, stamp, may_be_lost);
        }
        if data.is_anonymous() {
            copy.anonymous.extend(used.anonymous.clone());
        }
    }
    if stored.is_none_or(|stored| *stored != copy) {
        pass.draft.set_copy(copy);
    }
    // The task has started without the data of another node, so this data must not be used again.
    if may_be_lost && matches!(task.slot, TaskSlot::Number(_)) {
        retire(pass, task, service, &data, Some(node));
    }
}

/// Adopts the stamp of data at its first use. A cache can start again with new data at any time.
fn expected_after_start(before: ExpectedData, stamp: &DataStamp, may_be_lost: bool) -> ExpectedData {
    match before.identity {
        Some(identity) if identity == stamp.identity || !may_be_lost => before,
        Some(_) | None => {
            ExpectedData { issued: before.issued.max(stamp.generation), ..ExpectedData::from(*stamp) }
        }
    }
}

/// Marks the copies as outdated that only the slot of the task has used, except for the one on the node `kept`.
fn retire(pass: &mut PlanningPass, task: &Task, service: &Service, data: &LocalData, kept: Option<NodeId>) {
    let is_sole_user = |copy: &VolumeCopy| {
        let mut users = copy.users.iter();
        users.all(|(name, slots)| {
            name == service.name() && slots.iter().all(|slot| *slot == task.slot.number())
        })
    };
    let copies = pass.tables().copies_of(data).filter(|copy| task.should_run() && Some(copy.node) != kept);
    let retired: Vec<_> = copies.filter(|copy| !copy.is_outdated && is_sole_user(copy)).cloned().collect();
    for copy in retired {
        pass.draft.set_copy(VolumeCopy { is_outdated: true, ..VolumeCopy::clone(&copy) });
    }
}
