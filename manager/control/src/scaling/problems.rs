//! Missing spare capacity for the failure of a node, and services that cannot be scaled because their query fails.

use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemSeverity};

use crate::nodes::problems;
use crate::placement;
use crate::problems::ProblemView;
use crate::scaling::scaled_services;
use crate::services::problems::advice::{command, explain};
use crate::services::problems::causes;

/// How long a condition of this module must last before it is a problem.
const CAPACITY_PROBLEM_DELAY: Duration = Duration::from_secs(60);

pub(crate) fn spare_capacity(view: &ProblemView<'_>) -> Vec<Problem> {
    let stranded = placement::worst_failure(view.tables);
    let lasting = stranded.filter(|stranded| view.now.since(stranded.since) >= CAPACITY_PROBLEM_DELAY);
    let problem = lasting.and_then(|stranded| {
        let node = view.tables.nodes.get(stranded.node)?;
        let tasks = if stranded.tasks == 1 { "1 task".into() } else { format!("{} tasks", stranded.tasks) };
        Some(Problem {
            summary: format!("If {} fails, {tasks} cannot run on other nodes", node.hostname_or_id()),
            effect: "The other nodes lack free memory or processors. Add a node, or reduce reservations."
                .into(),
            command: command(
                "Inspect",
                format!("swarm node ps {}", problems::node_reference(view.tables, node)),
            ),
            ..problems::problem(view.tables, node, "no-spare-capacity", stranded.since)
        })
    });
    problem.into_iter().collect()
}

pub(crate) fn failed_queries(view: &ProblemView<'_>) -> Vec<Problem> {
    let with_query =
        scaled_services(view.tables).filter(|service| service.spec().policy().scaling.query.is_some());
    let problems = with_query.filter_map(|service| {
        let (since, reason) = service.scaling.as_ref()?.query_failure.as_ref()?;
        (view.now.since(*since) >= CAPACITY_PROBLEM_DELAY).then(|| Problem {
            summary: format!("The query for scaling fails: {reason}"),
            effect: "The service loses no replicas until the query has a result.".into(),
            command: explain(service),
            ..causes::problem(service, "scaling-query-failed", ProblemSeverity::Warning, *since)
        })
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::{NodeId, Service, ServiceId, ServiceSpec, Task, TaskId, TaskSlot, TaskState};

    use super::*;
    use crate::problems::testing::{TestView, ago};

    #[test]
    fn tasks_that_would_fit_on_no_other_node_are_reported() {
        #[rustfmt::skip]
        let cases: [(&[u128], &str, Option<&str>); 4] = [
            // node of each task, where a node has room for three; constraint; expected summary
            (&[1, 1, 2],       "node.role==worker", None),
            (&[1, 1, 1, 2],    "node.role==worker", Some("If n1 fails, 1 task cannot run on other nodes")),
            (&[1, 1, 2, 2, 2], "node.role==worker", Some("If n1 fails, 2 tasks cannot run on other nodes")),
            (&[1, 1, 1],       "node.hostname==n1", None),
        ];
        for (nodes, constraint, expected) in cases {
            let mut view = TestView::new(0, 2);
            for node in [1, 2] {
                view.node(node, |node| {
                    let description = node.description.as_mut().unwrap();
                    (description.resources.memory_bytes, description.runtimes) =
                        (3 << 30, vec!["docker".into()]);
                });
            }
            let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
            spec.task.resources.reservations.memory_bytes = 1 << 30;
            spec.task.placement.constraints = vec![constraint.into()];
            view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, ago(900)))));
            for (id, node) in (1..).zip(nodes) {
                let mut task =
                    Task::new(TaskId(id), ServiceId(1), TaskSlot::Number(id as u64), 1, TaskState::Running);
                (task.node, task.status.state) = (Some(NodeId(*node)), TaskState::Running);
                view.tables.set(task.id, Some(Arc::new(task)));
            }
            let summary = view.problems(spare_capacity).pop().map(|problem| problem.summary);
            assert_eq!(summary.as_deref(), expected, "{nodes:?}");
        }
    }
}
