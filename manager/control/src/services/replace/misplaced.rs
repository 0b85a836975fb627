//! Replaces tasks that are not on the node that has their data.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::data_stamp::DataRequirement;
use model::object::{ServiceId, Task, TaskSlot};

use super::restart_policy::RestartCause;
use crate::placement;
use crate::services::data::locations::tasks_with_data;
use crate::services::data::stop_for_job;
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::replace::restart;

/// Replaces the tasks whose data is no longer on their node, and adds their slots to `slots`. Such a task waits for data
/// that a user has recovered elsewhere, or it runs on a copy that has turned out to be outdated.
pub(crate) fn replace_misplaced_tasks(pass: &mut PlanningPass, slots: &mut BTreeSet<(ServiceId, TaskSlot)>) {
    let is_misplaced = |task: &&Arc<Task>| {
        // The module `slot` replaces the tasks of lost nodes.
        task.should_run()
            && !pass.node_state(task).is_lost()
            && placement::assigned_data(pass.tables(), task)
                .iter()
                .any(|data| data.requirement == DataRequirement::Elsewhere)
    };
    let misplaced: Vec<_> = tasks_with_data(pass.tables()).filter(is_misplaced).cloned().collect();
    for task in misplaced {
        let Some(service) = pass.tables().services.get(task.service).cloned() else { continue };
        if service.job.is_some() {
            restart::restart(pass, &mut ServiceContext::new(service), &task, RestartCause::Lost);
        } else {
            stop_for_job::replace_task(pass, &task, "task stops because its copy of the data is outdated");
        }
        slots.insert((task.service, task.slot));
    }
}
