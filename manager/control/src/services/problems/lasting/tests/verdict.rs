//! Tests of the verdict, the next command and the forecast, with the services of the parent module.

use super::*;
use crate::placement::FreeResources;

#[test]
fn verdict_of_a_service() {
    use TaskState::{Complete, Failed, Pending, Preparing, Running, Starting};
    let exit = "task: non-zero exit (78)";
    let no_node = "no suitable node (unsupported platform on 2 nodes)";
    let once = |world: World| {
        world.spec(|spec| {
            let condition = Some(RestartCondition::None);
            spec.task.restart = Some(RestartPolicy { condition, ..RestartPolicy::default() });
        })
    };
    let checked = |world: World| {
        world.spec(|spec| {
            let test = vec!["CMD".into(), "true".into()];
            spec.task.container.health = Some(container::HealthCheck { test, ..Default::default() });
        })
    };
    let replicas = |replicas| World::new().spec(|spec| spec.mode = ServiceMode::Replicated { replicas });
    let global = || World::new().spec(|spec| spec.mode = ServiceMode::Global);
    let up = || World::new().running(1..=4);
    let replaced = |mut world: World, variables: &[&str]| {
        let mut spec = ServiceSpec::clone(world.service.spec());
        spec.task.container.env = variables.iter().map(ToString::to_string).collect();
        world.service.replace_spec(Arc::new(spec), ago(1));
        world
    };
    let user = "update paused by alice";
    #[rustfmt::skip]
    let cases = [
        (up(),                                                                   "works 3600"),
        (replicas(0),                                                            "stopped 7200"),
        (World::new(),                                                           "starting 7200"),
        (World::new().running(1..=3).task(4, Preparing, 9, ""),                  "starting 10"),
        (World::new().running(1..=3).task(4, Running, 2, ""),                    "starting 7200 stable in 3000"),
        (checked(World::new().running(1..=3).task(4, Running, 2, "")),           "works 2"),
        (World::new().running(1..=3).task(4, Pending, 3, no_node),               "starting 4; 1 of 4 tasks is pending: unsupported platform on 2 nodes"),
        (World::new().running(1..=3).task(4, Pending, 20, no_node),              "degraded 20; 1 of 4 tasks is pending: unsupported platform on 2 nodes"),
        (World::new().running(1..=3).task(4, Pending, 60, no_node),              "degraded! 60; 1 of 4 tasks is pending: unsupported platform on 2 nodes"),
        (replicas(1).task(1, Pending, 60, no_node),                              "failing! 60; 1 of 1 task is pending: unsupported platform on 2 nodes"),
        (replicas(1).after_failures(1, Starting, 1, 2, 10, exit),                "starting 2; 1 of 1 task keeps failing: non-zero exit (78)"),
        (replicas(1).after_failures(1, Starting, 1, 3, 10, exit),                "failing! 10; 1 of 1 task keeps failing: non-zero exit (78)"),
        (replicas(1).after_failures(1, Running, 1, 3, 10, exit),                 "failing 10; 1 of 1 task keeps failing: non-zero exit (78)"),
        (once(replicas(1)).task(1, Failed, 5, exit),                             "failing! 5; 1 of 1 task has failed and is not restarted: non-zero exit (78)"),
        (once(replicas(1)).task(1, Complete, 5, ""),                             "finished 5"),
        (replaced(up(), &["A=1"]),                                               "updating 1"), // not planned yet
        (replaced(up(), &[]),                                                    "works 1"),
        (up().update(UpdateState::Updating, ""),                                 "updating 50"),
        (up().update(UpdateState::Completed, ""),                                "works 100"),
        (up().update(UpdateState::Paused, user),                                 "paused! 40; Update paused by alice"),
        (up().update(UpdateState::RollbackStarted, "update rolled back due to failure"), "updating 50; Update failed and was rolled back: update rolled back due to failure"),
        (up().update(UpdateState::RollbackCompleted, "rollback completed"),      "works 50; Update failed and was rolled back: rollback completed"),
        (global(),                                                               "failing! 7200; No node can run tasks of this service"),
    ];
    for (world, expected) in cases {
        assert_eq!(world.verdict(), expected);
    }
}

#[test]
fn commands_stop_waiting_if_only_a_user_can_help() {
    use TaskState::{Pending, Preparing, Rejected, Starting};
    let one = || World::new().spec(|spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
    let reserve =
        |mebibytes| one().spec(|spec| spec.task.resources.reservations.memory_bytes = mebibytes * MIB);
    let stuck = |state, seconds, cause| {
        one().changed_task(1, state, seconds, "", |task| task.status.error = TaskError::new(cause, "error"))
    };
    let rejected = |count| {
        one().changed_task(1, Rejected, 1, "No such image: a", |task| {
            let failures = Some(FailureSeries { since: ago(9), count });
            task.restarts = Some(Box::new(RestartHistory { failures, ..RestartHistory::default() }));
            task.desired = TaskState::Ready;
        })
    };
    let no_node = "no suitable node (insufficient resources on 2 nodes)";
    #[rustfmt::skip]
    let cases = [
        (reserve(1000).task(1, Pending, 1, no_node),     "starting "),
        (reserve(1001).task(1, Pending, 1, no_node),     "failing! "),
        (stuck(Preparing, 11, TaskCause::MissingSecret), "starting "),
        (stuck(Preparing, 12, TaskCause::MissingSecret), "failing! "),
        (stuck(Starting,  12, TaskCause::DiskFull),      "failing! "),
        (stuck(Starting,  12, TaskCause::Other),         "failing "),
        (rejected(1),                                    "failing 9"),
        (rejected(2),                                    "failing! 9"),
    ];
    for (world, expected) in cases {
        let found = world.verdict();
        assert!(found.starts_with(expected), "{expected}: {found}");
    }
}

#[test]
fn unavailable_node_that_could_run_a_pending_task_is_the_next_step() {
    #[rustfmt::skip]
    let cases = [ // hostname, state, reserved MiB, command
        ("n2",       NodeState::Ready, 1000, "swarm node update --availability active n2".into()),
        ("x;reboot", NodeState::Ready, 1000, format!("swarm node update --availability active {}", NodeId(2))),
        ("n2",       NodeState::Down,  1000, "swarm node inspect --pretty n2".into()),
        ("n2",       NodeState::Ready, 1001, "swarm service update --reserve-memory 896m web".into()),
        ("n2",       NodeState::Ready, 9000, "swarm service update --reserve-memory BYTES web".into()),
    ];
    for (hostname, state, mebibytes, expected) in cases {
        let mut world =
            World::new().spec(|spec| spec.task.resources.reservations.memory_bytes = mebibytes * MIB);
        let mut node = Node::clone(world.tables.nodes.get(NodeId(2)).unwrap());
        (node.status.state, node.spec.availability) = (state, NodeAvailability::Drain);
        node.description.as_mut().unwrap().hostname = hostname.into();
        world.tables.set(node.id, Some(Arc::new(node)));
        let world = world.task(1, TaskState::Pending, 60, "no suitable node (insufficient resources)");
        assert_eq!(world.problems()[0].command.line, expected);
    }
}

#[test]
fn forecast_counts_the_tasks_that_fit_on_no_node() {
    let memory = "on no node: insufficient resources on 2 nodes (memory:";
    #[rustfmt::skip]
    let cases = [ // reserved MiB, constraint, warning
        (0,       "node.role==worker",  String::new()),
        (500,     "node.role==worker",  String::new()), // the running tasks of the service make room for the new ones
        (600,     "node.role==worker",  format!("2 of its 4 tasks fit {memory} 600 MiB requested, 400 MiB free)")),
        (409_600, "node.role==worker",  format!("its tasks fit {memory} 400 GiB requested, 1000 MiB free)")),
        (0,       "node.role==manager", "its tasks fit on no node: scheduling constraints not satisfied on 2 nodes (node.role==manager)".into()),
    ];
    for (mebibytes, constraint, expected) in cases {
        let mut world = World::new().running(1..=4).spec(|spec| {
            spec.task.resources.reservations.memory_bytes = mebibytes * MIB;
            spec.task.placement.constraints = vec![constraint.into()];
        });
        world.tables.set(world.service.id, Some(Arc::new(world.service.clone())));
        let warning = FreeResources::default().forecast(&world.tables, &world.service);
        assert_eq!(warning.unwrap_or_default(), expected);
    }
}

#[test]
fn program_that_exits_successfully_does_not_work() {
    let ended = |count, state| {
        let world = World::new().spec(|spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
        world.task(1, TaskState::Complete, 3, "").changed_task(1, state, 1, "", |task| {
            task.restarts = Some(Box::new(RestartHistory { count, ..RestartHistory::default() }));
        })
    };
    let reason = "1 of 1 task keeps failing: the program exits with code 0, but the tasks of a service must keep running";
    for (count, state, expected) in [
        (1, TaskState::Ready, "starting 2; "),
        (3, TaskState::Ready, "failing! 3; "),
        (3, TaskState::Running, "failing 3; "),
    ] {
        let found = ended(count, state).verdict();
        assert!(found.starts_with(&format!("{expected}{reason}")), "{found}");
    }
    // Docker Compose would not restart such a service, so its first exit ends the deployment.
    let in_stack =
        |spec: &mut ServiceSpec| drop(spec.labels.insert(stack::STACK_LABEL.into(), "shop".into()));
    assert!(ended(1, TaskState::Ready).spec(in_stack).verdict().starts_with("failing! "));
}
