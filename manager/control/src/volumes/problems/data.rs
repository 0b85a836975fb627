//! Services whose data is on a node that cannot run tasks: the node is down, drained or removed. Standby copies that
//! are not updated.

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::volume_job::{VolumeJobKind, VolumeJobPhase};
use model::object::{LocalData, NodeId, NodeState, Service, ServiceId, Task, VolumeCopy};
use model::policy::data::copy_interval;
use model::time::Timestamp;
use store::Tables;

use super::copies::{recover_all, successor};
use super::ways_back::ways_back;
use crate::placement;
use crate::problems::ProblemView;
use crate::services::problems::advice::command;
use crate::services::problems::causes::problem;
use crate::services::problems::words;

/// A task that waits for a node, with its data and the time since which the node is unavailable.
struct WaitingTask {
    data: LocalData,
    node: NodeId,
    since: Timestamp,
}

/// Returns the services with tasks on nodes that are down. Their last known state can be `running`.
pub(crate) fn services_on_down_nodes(tables: &Tables) -> impl Iterator<Item = ServiceId> {
    let down = tables.nodes.iter().filter(|node| node.status.state == NodeState::Down);
    let tasks = down.flat_map(|node| tables.tasks_on_node(node.id));
    tasks.filter(|task| task.should_run()).map(|task| task.service)
}

/// Returns the problem of the tasks `waiting`, which wait for nodes with their data. `total` is the number of tasks that
/// should run.
pub(crate) fn missing_data(
    tables: &Tables,
    service: &Service,
    waiting: &[&Task],
    total: usize,
    now: Timestamp,
) -> Option<Problem> {
    let details = |task: &&Task| {
        let (data, node) = placement::awaited_data(tables, task)?;
        let unavailable = tables.nodes.get(node).map(|node| node.status.since).unwrap_or_default();
        Some(WaitingTask { data, node, since: unavailable.max(task.meta.created_at) })
    };
    let first = waiting.iter().filter_map(details).min_by_key(|waiting| waiting.since)?;
    let reason = placement::awaited_data_text(tables, &first.data, first.node);
    let (effect, next) =
        match tables.copy_on(&first.data, first.node).and_then(|copy| successor(tables, copy)) {
            Some(node) => {
                ("Its machine has joined the cluster again as a new node.".into(), recover_all(tables, node))
            }
            None => (
                ways_back(tables, &first.data, first.node, now),
                command("Inspect", "swarm volume ls".into()),
            ),
        };
    Some(Problem {
        summary: words::waits_for_data(waiting.len(), total, &reason),
        effect,
        command: next,
        tasks: waiting.len() as u64,
        ..problem(service, "data-unavailable", ProblemSeverity::Error, first.since)
    })
}

/// Returns a problem for each volume whose last update of the standby copy has failed.
pub(crate) fn failed_standby_copies(view: &ProblemView<'_>) -> Vec<Problem> {
    let failure = |copy: &VolumeCopy| {
        let job =
            view.tables.job_of(copy).filter(|job| job.kind == VolumeJobKind::Standby && !copy.is_outdated)?;
        let VolumeJobPhase::Failed { reason } = &job.phase else { return None };
        let mut services = copy.users.keys().filter_map(|name| view.tables.service_by_name(name));
        let service = services.find(|service| copy_interval(service.spec(), &copy.data).is_some())?;
        // Each attempt is a new job, so the problem is dated from the last good copy.
        let copied_at = view.tables.copies_of(&copy.data).filter_map(|other| other.copied_at).max();
        Some(Problem {
            summary: format!("the standby copy of the {} was not updated: {reason}", copy.data),
            effect: format!("If {} is lost, the changes since the last update are lost.", copy.hostname),
            command: command("Inspect", "swarm volume ls".into()),
            ..problem(
                service,
                "standby-failed",
                ProblemSeverity::Warning,
                copied_at.unwrap_or(copy.meta.created_at),
            )
        })
    };
    view.tables.volume_copies.iter().filter_map(|copy| failure(copy)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::container::Mount;
    use model::object::{NodeAvailability, ServiceSpec, TaskSlot, TaskState, VolumeCopyId};

    use super::*;
    use crate::problems::testing::{TestView, ago};
    use crate::services::problems::lasting;

    #[test]
    fn unavailable_data_is_reported_with_its_node() {
        let mut view = TestView::new(1, 1);
        let mut spec = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
        spec.task.container.mounts = vec![Mount { source: "shop".into(), ..Mount::default() }];
        let service = Service::new(ServiceId(1), spec, ago(9_000));
        view.tables.set(service.id, Some(Arc::new(service)));
        let mut task =
            Task::new(model::object::TaskId(1), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
        (task.node, task.status.state) = (Some(NodeId(2)), TaskState::Running);
        view.tables.set(task.id, Some(Arc::new(task)));
        assert_eq!(view.summaries(lasting::problems), []);
        view.fail(2, ago(300));
        let summary = "1 of 1 task waits for n2, which is down and has the volume shop";
        assert_eq!(view.summaries(lasting::problems), [("db".into(), summary.into(), 300)]);
        let command =
            |view: &TestView| view.problems(lasting::problems)[0].effect.split('`').nth(1).map(str::to_owned);
        assert_eq!(command(&view).as_deref(), Some("swarm volume release shop"));
        let standby = VolumeCopy::new(VolumeCopyId(1), LocalData::Volume("shop".into()), NodeId(1));
        let standby =
            VolumeCopy { is_outdated: true, is_standby: true, copied_at: Some(ago(400)), ..standby };
        view.tables.set(standby.id, Some(Arc::new(standby)));
        assert_eq!(command(&view).as_deref(), Some("swarm volume recover shop --node-is-off"));
        let mut service = Service::clone(view.tables.services.get(ServiceId(1)).unwrap());
        let mount = Mount { source: "x; reboot".into(), ..Mount::default() };
        Arc::make_mut(&mut service.current.spec).task.container.mounts = vec![mount];
        view.tables.set(service.id, Some(Arc::new(service)));
        assert_eq!(command(&view).as_deref(), Some("swarm volume release NAME"));
        // A drained node stops its tasks, but they are still on the node until they have ended.
        view.node(2, |node| {
            node.status.state = NodeState::Ready;
            node.spec.availability = NodeAvailability::Drain;
        });
        assert_eq!(view.summaries(lasting::problems), []);
    }
}
