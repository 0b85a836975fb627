//! Anonymous volumes that a task is about to leave behind on its node, or has left behind.

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::{LocalData, NodeState, Service, Task};
use model::policy::data::LOST_LABEL;
use store::Tables;

use crate::placement;
use crate::problems::ProblemView;
use crate::services::problems::advice::command;
use crate::services::problems::causes::problem;

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let tables = view.tables;
    let of_service = |service: &Service| {
        let tasks = || tables.tasks_of_service(service.id).filter(|task| task.should_run());
        tasks()
            .find_map(|task| waiting(tables, service, task))
            .or_else(|| tasks().find_map(|task| left_behind(tables, service, task)))
    };
    let services = tables.services.iter().filter(|service| placement::has_anonymous_volumes(tables, service));
    services.filter_map(|service| of_service(service)).collect()
}

fn waiting(tables: &Tables, service: &Service, task: &Task) -> Option<Problem> {
    let deadline = placement::anonymous_data_deadline(tables, task)
        .filter(|_| placement::bound_data(tables, task).is_none())?;
    let node = tables.nodes.get(task.node?)?;
    let data = LocalData::anonymous(service.name(), task.slot.number());
    Some(Problem {
        summary: format!(
            "a task waits for {}, which is down and has the {data}",
            tables.hostname_or_id(node.id)
        ),
        effect: format!(
            "After {} seconds, it starts elsewhere without this data.",
            deadline.since(node.status.since).as_secs()
        ),
        command: command(
            "Keep waiting",
            format!("swarm service update --detach --label-add {LOST_LABEL}=wait {}", service.name()),
        ),
        ..problem(service, "data-unavailable", ProblemSeverity::Error, node.status.since)
    })
}

/// Only reports data that a user can still reach.
fn left_behind(tables: &Tables, service: &Service, task: &Task) -> Option<Problem> {
    let data = LocalData::anonymous(service.name(), task.slot.number());
    let is_ready = |node| tables.nodes.get(node).is_some_and(|node| node.status.state == NodeState::Ready);
    let copy = tables.copies_of(&data).find(|copy| copy.is_outdated && is_ready(copy.node))?;
    Some(Problem {
        summary: format!(
            "a task has started without the {data}, which is still on {}",
            tables.hostname_or_id(copy.node)
        ),
        effect: format!(
            "Mount a named volume if this data matters. If it is a cache, add the label {LOST_LABEL}=empty to the \
                 service. Delete the old copy with `swarm volume rm` when you no longer need it."
        ),
        command: command("Inspect", "swarm volume ls".into()),
        ..problem(service, "data-left-behind", ProblemSeverity::Warning, copy.meta.updated_at)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::{
        NodeId, ServiceId, ServiceSpec, TaskId, TaskSlot, TaskState, VolumeCopy, VolumeCopyId,
    };

    use super::*;
    use crate::problems::testing::{TestView, ago};

    #[test]
    fn anonymous_volume_is_reported_before_and_after_its_task_leaves() {
        #[rustfmt::skip]
        let cases = [ // n2 is down, its copy is outdated, summary
            (false, false, None),
            (true,  false, Some("a task waits for n2, which is down and has the anonymous volume of db.1")),
            (false, true,  Some("a task has started without the anonymous volume of db.1, which is still on n2")),
        ];
        for (is_down, is_outdated, expected) in cases {
            let mut view = TestView::new(1, 1);
            let spec = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
            view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, ago(9_000)))));
            let mut task = Task::new(TaskId(1), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
            task.node = Some(NodeId(if is_outdated { 1 } else { 2 }));
            view.tables.set(task.id, Some(Arc::new(task)));
            let copy = VolumeCopy::new(VolumeCopyId(1), LocalData::anonymous("db", 1), NodeId(2));
            view.tables.set(copy.id, Some(Arc::new(VolumeCopy { is_outdated, ..copy })));
            if is_down {
                view.fail(2, ago(5));
            }
            assert_eq!(view.problems(problems).first().map(|found| &*found.summary), expected);
        }
    }
}
