//! Services that seem to run the same server, and that write to one volume on one node.

use std::collections::{BTreeMap, BTreeSet};

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::writers::{
    has_command_of_server, is_same_server, may_share, mounted_for_writing, written_data,
};
use model::object::{LocalData, NodeId, Service, Task, TaskState};
use model::policy::data::WRITERS_LABEL;
use model::time::Timestamp;

use crate::problems::ProblemView;
use crate::services::problems::advice::{command, stop_foreign_writer};
use crate::services::problems::causes::problem;

/// A running task that writes to some data.
struct DataWriter<'a> {
    service: &'a Service,
    since: Timestamp,
}

/// Returns a problem for each service that has begun to write to the data of another service.
pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let mut by_data: BTreeMap<(NodeId, LocalData), Vec<DataWriter<'_>>> = BTreeMap::new();
    let services = view.tables.services.iter().filter(|service| !service.removed);
    for service in services.filter(|service| !service.spec().task.container.mounts.is_empty()) {
        let tasks = view.tables.tasks_of_service(service.id);
        for task in tasks.filter(|task| task.should_run() && task.status.state == TaskState::Running) {
            let (Some(node), spec) = (task.node, service.spec()) else { continue };
            for data in mounted_for_writing(spec, service.id, task.slot.number()) {
                let writer = DataWriter { service, since: task.meta.created_at };
                by_data.entry((node, data)).or_default().push(writer);
            }
        }
    }
    let mut problems = BTreeMap::new();
    for ((node, data), mut writers) in by_data {
        writers.sort_by_key(|writer| writer.since);
        let mut services = BTreeSet::new();
        writers.retain(|writer| services.insert(writer.service.id));
        for (index, second) in writers.iter().enumerate() {
            let is_rival = |first: &&DataWriter<'_>| is_second_server(first.service, second.service, &data);
            let Some(first) = writers[..index].iter().find(is_rival) else { continue };
            let other = first.service.name();
            let hostname = view.tables.hostname_or_id(node);
            problems.entry(second.service.id).or_insert_with(|| Problem {
                summary: format!(
                    "{other} seems to run the same program, and also writes to the {data} on {hostname}"
                ),
                effect: format!(
                    "Two servers can destroy their common data. Stop one of them. If they are meant to share the \
                     data, set the label {WRITERS_LABEL}=many."
                ),
                command: command("Inspect", "swarm volume ls".into()),
                ..problem(second.service, "second-writer", ProblemSeverity::Warning, second.since)
            });
        }
    }
    problems.into_values().collect()
}

/// Returns a problem for each service next to which a user has started the same server, for example with Docker Compose.
pub(crate) fn foreign_servers(view: &ProblemView<'_>) -> Vec<Problem> {
    let of_task = |task: &Task| {
        let writer = task.status.foreign_writer.as_ref().filter(|writer| writer.is_server)?;
        let service = view.tables.services.get(task.service)?;
        let found = Problem {
            summary: format!(
                "the container {} has the same image, and can also write to the {}",
                writer.container, writer.data
            ),
            effect: "Two servers can destroy their common data. After a restart, the task waits \
                     for this container."
                .into(),
            command: stop_foreign_writer(view.tables, task)?,
            ..problem(service, "foreign-writer", ProblemSeverity::Warning, task.status.applied_at)
        };
        Some((service.id, found))
    };
    let running =
        view.tables.tasks.iter().filter(|task| task.should_run() && task.status.state == TaskState::Running);
    BTreeMap::from_iter(running.filter_map(|task| of_task(task))).into_values().collect()
}

/// Returns `false` if the services run different programs, have declared that they share the data, or if one is
/// a job with another command.
fn is_second_server(first: &Service, second: &Service, data: &LocalData) -> bool {
    let is_tool = |job: &Service, server: &Service| {
        written_data(job.spec(), job.id, 1).is_empty() && !has_command_of_server(job.spec(), server.spec())
    };
    is_same_server(first.spec(), second.spec())
        && !may_share(first.spec(), second.spec(), data)
        && !is_tool(first, second)
        && !is_tool(second, first)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::container::Mount;
    use model::object::stack::STACK_LABEL;
    use model::object::{ServiceId, ServiceMode, ServiceSpec, TaskId, TaskSlot};

    use super::*;
    use crate::problems::testing::{TestView, ago};

    fn run(view: &mut TestView, id: u128, node: u128, change: fn(&mut ServiceSpec)) {
        let mut spec = ServiceSpec { name: format!("db{id}"), ..ServiceSpec::default() };
        spec.labels.insert(STACK_LABEL.into(), format!("stack{id}"));
        spec.task.container.image = format!("postgres:{id}");
        spec.task.container.mounts = vec![Mount { source: "data".into(), ..Mount::default() }];
        change(&mut spec);
        view.tables.set(ServiceId(id), Some(Arc::new(Service::new(ServiceId(id), spec, ago(100)))));
        let mut task = Task::new(TaskId(id), ServiceId(id), TaskSlot::Number(1), 1, TaskState::Running);
        task.node = Some(NodeId(node));
        task.status.state = TaskState::Running;
        task.meta.created_at = ago(100 - id as u64);
        view.tables.set(task.id, Some(Arc::new(task)));
    }

    #[test]
    fn only_undeclared_writers_with_the_same_image_are_reported() {
        const JOB: ServiceMode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1 };
        type Change = fn(&mut ServiceSpec);
        #[rustfmt::skip]
        let cases: [(u128, Change, bool); 8] = [ // node and change of the second service, is reported
            (1, |_| {},                                                              true),
            (2, |_| {},                                                              false),
            (1, |spec| spec.task.container.image = "backup:2".into(),                false),
            (1, |spec| spec.task.container.mounts[0].read_only = true,               false),
            (1, |spec| spec.mode = JOB,                                              true),
            (1, |spec| (spec.mode, spec.task.container.args) = (JOB, vec!["dump".into()]), false),
            (1, |spec| spec.labels = [(STACK_LABEL.into(), "stack1".into())].into(), false),
            (1, |spec| spec.labels = [(WRITERS_LABEL.into(), "many".into())].into(), false),
        ];
        for (index, (node, change, is_reported)) in cases.into_iter().enumerate() {
            let mut view = TestView::new(1, 1);
            run(&mut view, 1, 1, |_| {});
            run(&mut view, 2, node, change);
            let summary = "db1 seems to run the same program, and also writes to the volume data on n1";
            let expected = Vec::from_iter(is_reported.then(|| ("db2".into(), summary.into(), 98)));
            assert_eq!(view.summaries(problems), expected, "case {index}");
        }
    }
}
