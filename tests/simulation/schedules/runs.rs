//! The tasks and results of runs. Each test starts at a full hour, without full passes of the planner.

use std::time::Duration;

use model::object::lifecycle::RestartPolicy;
use model::object::{Cluster, NodeState, ServiceMode, ServiceSpec, TaskState};
use store::{ObjectWrite, ProposedChange};

use super::{ONE_TASK, spec};
use crate::services::cluster::ServiceWorld;
use crate::services::worker::TaskBehaviour;
use crate::world::fixtures::new_cluster;
use crate::world::seconds;

const EVERY_MINUTE: (&str, &str) = ("swarm.schedule", "* * * * *");

/// Returns a cluster with two nodes and the service `job`, whose tasks end after `life` with `exit_code`.
fn world(spec: ServiceSpec, life: Duration, exit_code: i64) -> ServiceWorld {
    let mut world = ServiceWorld::new(1);
    ["n1", "n2"].into_iter().for_each(|name| world.add_node(name, |_| ()));
    let behaviour =
        TaskBehaviour { end: Some((life, exit_code)), stop: seconds(5), ..TaskBehaviour::default() };
    world.images.insert("job".into(), behaviour);
    world.create_service(spec);
    world
}

/// Lists the state of each run, and its number of tasks.
fn history(world: &ServiceWorld) -> String {
    let service = world.service("job");
    let runs = service.schedule.iter().flat_map(|status| &status.runs);
    runs.map(|run| format!("{} {}", run.state, run.tasks)).collect::<Vec<_>>().join(", ")
}

fn most_running(world: &ServiceWorld) -> usize {
    world.served[&world.service("job").id].1
}

#[test]
fn long_runs_follow_the_rule_for_overlapping() {
    #[rustfmt::skip]
    let cases = [ // rule, history, most tasks at the same time
        ("forbid",  "complete 1, skipped 0, running 1",   1),
        ("allow",   "complete 1, running 1, running 1",   2),
        ("replace", "replaced 1, replaced 1, running 1",  1),
    ];
    for (rule, expected, tasks) in cases {
        for (mode, nodes) in [(ONE_TASK, 1), (ServiceMode::GlobalJob, 2)] {
            let mut world =
                world(spec("job", mode, &[EVERY_MINUTE, ("swarm.schedule.overlap", rule)]), seconds(90), 0);
            world.run(seconds(190));
            let expected = expected.replace('1', &nodes.to_string());
            assert_eq!((history(&world), most_running(&world)), (expected, tasks * nodes), "{rule} {mode:?}");
        }
    }
}

#[test]
fn failed_task_is_only_repeated_with_a_limit() {
    for (attempts_max, expected) in [(None, "failed 1"), (Some(2), "failed 3")] {
        let mut spec = spec("job", ONE_TASK, &[EVERY_MINUTE]);
        spec.task.restart = Some(RestartPolicy { attempts_max, ..RestartPolicy::default() });
        let mut world = world(spec, seconds(1), 7);
        world.run(seconds(110));
        assert_eq!(history(&world), expected);
    }
}

#[test]
fn run_fails_or_moves_if_its_node_is_lost() {
    for (attempts_max, expected) in [(None, "failed 1, complete 1"), (Some(1), "complete 2, complete 1")] {
        for (down_for, expected) in [(90, expected), (5, "complete 1, complete 1")] {
            let mut spec = spec("job", ONE_TASK, &[EVERY_MINUTE]);
            spec.task.restart = Some(RestartPolicy { attempts_max, ..RestartPolicy::default() });
            let mut world = world(spec, seconds(20), 0);
            world.run(seconds(62));
            let node = world.store.snapshot().tasks.iter().find_map(|task| task.node).expect("a task runs");
            world.edit_node(&format!("n{}", node.0), |node| node.status.state = NodeState::Down);
            world.run(seconds(down_for));
            world.edit_node(&format!("n{}", node.0), |node| node.status.state = NodeState::Ready);
            world.run(seconds(108 - down_for));
            assert_eq!(history(&world), expected);
        }
    }
}

#[test]
fn run_completes_its_tasks_step_by_step_and_old_tasks_are_deleted() {
    let mode = ServiceMode::ReplicatedJob { concurrent_max: 2, completions: 5 };
    let mut world = world(spec("job", mode, &[EVERY_MINUTE]), seconds(5), 0);
    world.limit_decisions(1);
    world.run(seconds(30 * 60 + 50));
    assert_eq!((history(&world), most_running(&world)), (["complete 5"; 20].join(", "), 2));
    assert_eq!(world.store.snapshot().tasks.len(), 5 * 5);
    world.edit_service("job", |service| service.removed = true);
    assert!(world.settle() && world.store.snapshot().services.is_empty());
}

#[test]
fn labels_of_another_scheduler_only_start_runs_while_the_setting_is_on() {
    let labels = [("swarm.cronjob.enable", "true"), ("swarm.cronjob.schedule", "0 * * * * *")];
    let mut world = world(spec("job", ServiceMode::Replicated { replicas: 0 }, &labels), seconds(30), 0);
    let cluster = new_cluster();
    world.write(vec![ProposedChange::Cluster(ObjectWrite::create(cluster))]).unwrap();
    for (is_on, expected, running) in [(false, "", 0), (true, "complete 1, running 1", 1), (false, "", 0)] {
        let mut cluster = Cluster::clone(world.store.snapshot().cluster().unwrap());
        cluster.job_labels.cronjob = is_on;
        world.write(vec![ProposedChange::Cluster(ObjectWrite::update(cluster))]).unwrap();
        world.run(seconds(130));
        let tables = world.store.snapshot();
        let found = tables.tasks.iter().filter(|task| task.status.state == TaskState::Running).count();
        assert_eq!((&*history(&world), found), (expected, running));
    }
    assert_eq!((world.service("job").job, world.store.snapshot().tasks.len()), (None, 0));
}
