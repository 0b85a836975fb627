//! Tests of `services`: services with four tasks, of which some wait or fail, and the problems that users see.

mod verdict;

use std::sync::Arc;

use model::engine_api::problem::ProblemSeverity;
use model::engine_api::system::RaftStatus;
use model::object::lifecycle::{RestartCondition, RestartPolicy};
use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::ports::{PortConfig, PortProtocol};
use model::object::service::{RuntimeKind, UpdateCause, UpdateState, UpdateStatus};
use model::object::task::{FailureSeries, RestartHistory};
use model::object::task_error::{TaskCause, TaskError};
use model::object::*;
use model::time::Timestamp;

use super::*;
use crate::problems::ServiceJudge;

const MIB: i64 = 1 << 20;
const NOW: Timestamp = Timestamp(1_000_000_000_000_000);

fn ago(seconds: u64) -> Timestamp {
    Timestamp(NOW.0 - seconds * 1_000_000_000)
}

/// Returns the error with this text, and the cause that it has in practice.
fn task_error(text: &str) -> TaskError {
    #[rustfmt::skip]
    let causes = [
        ("insufficient resources", TaskCause::InsufficientResources),
        ("constraints",            TaskCause::UnmetConstraints),
        ("no suitable node",       TaskCause::NoSuitableNode),
        ("No such image",          TaskCause::ImageNotFound),
        ("port 80",                TaskCause::PortInUse),
        ("unhealthy",              TaskCause::FailingHealthCheck),
        ("not ready",              TaskCause::FailingHealthCheck),
        ("out of memory",          TaskCause::OutOfMemory),
        ("non-zero exit",          TaskCause::Exited),
    ];
    let cause =
        causes.iter().find(|(part, _)| text.contains(part)).map_or(TaskCause::Other, |(_, cause)| *cause);
    match text.strip_prefix("not ready: ") {
        Some(output) => TaskError::not_ready(output),
        None => TaskError::new(cause, text),
    }
}

/// A service with four replicas on two nodes with 1,000 MiB of memory each.
struct World {
    tables: Tables,
    service: Service,
    tasks: u128,
}

impl World {
    fn new() -> Self {
        let mut tables = Tables::default();
        for id in 1..=2 {
            let mut node = Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active);
            node.status.state = NodeState::Ready;
            let mut description = NodeDescription {
                hostname: format!("n{id}"),
                runtimes: vec!["fake".into()],
                ..Default::default()
            };
            description.resources.memory_bytes = 1000 * MIB;
            node.description = Some(description);
            tables.set(node.id, Some(Arc::new(node)));
        }
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        spec.mode = ServiceMode::Replicated { replicas: 4 };
        spec.task.runtime = RuntimeKind::Fake;
        let mut service = Service::new(ServiceId(1), spec, ago(7200));
        service.meta.created_at = ago(7200);
        Self { tables, service, tasks: 0 }
    }

    fn spec(mut self, change: impl FnOnce(&mut ServiceSpec)) -> Self {
        change(Arc::make_mut(&mut self.service.current.spec));
        self
    }

    /// Adds a task that has been in this state for some seconds.
    fn task(self, slot: u64, state: TaskState, seconds: u64, error: &str) -> Self {
        self.changed_task(slot, state, seconds, error, |_| {})
    }

    fn changed_task(
        mut self,
        slot: u64,
        state: TaskState,
        seconds: u64,
        error: &str,
        change: impl FnOnce(&mut Task),
    ) -> Self {
        self.tasks += 1;
        let desired = if state.is_final() { TaskState::Shutdown } else { TaskState::Running };
        let mut task = Task::new(TaskId(self.tasks), ServiceId(1), TaskSlot::Number(slot), 1, desired);
        task.meta.created_at = ago(seconds + 1);
        task.node = (state >= TaskState::Assigned).then(|| NodeId(1 + u128::from(slot % 2)));
        let status = &mut task.status;
        (status.state, status.error, status.ready) = (state, task_error(error), state == TaskState::Running);
        (status.at, status.applied_at) = (ago(seconds), ago(seconds));
        change(&mut task);
        self.tables.set(task.id, Some(Arc::new(task)));
        self
    }

    /// Adds running tasks in these slots.
    fn running(self, slots: std::ops::RangeInclusive<u64>) -> Self {
        slots.fold(self, |world, slot| world.task(slot, TaskState::Running, 3600, ""))
    }

    /// Adds a task after `count` failures that began some seconds ago, the last one with this error.
    fn after_failures(
        self,
        slot: u64,
        state: TaskState,
        seconds: u64,
        count: u32,
        since: u64,
        error: &str,
    ) -> Self {
        let world = self.task(slot, TaskState::Failed, seconds + 1, error);
        world.changed_task(slot, state, seconds, "", |task| {
            let failures = Some(FailureSeries { since: ago(since), count });
            let consecutive_failures = if since < 600 { count } else { 0 };
            let history = RestartHistory { failures, consecutive_failures, ..RestartHistory::default() };
            task.restarts = Some(Box::new(history));
        })
    }

    fn update(mut self, state: UpdateState, message: &str) -> Self {
        let mut next = ServiceSpec::clone(self.service.spec());
        next.task.force_update += 1;
        self.service.replace_spec(next.into(), ago(100));
        if state.is_rollback() {
            self.service.restore_spec(1, ago(50));
            self.service.previous = None;
        }
        let cause = match message.split_once("paused by ") {
            Some((_, user)) => Some(UpdateCause::User(user.into())),
            None if message.ends_with("60 s") => Some(UpdateCause::NoProgress { seconds: 60 }),
            None => None,
        };
        self.service.update = Some(UpdateStatus {
            cause,
            slots: 4,
            failed: 1,
            progress_at: ago(40),
            ..UpdateStatus::new(state, message, ago(50))
        });
        self
    }

    /// Returns the state, the time since which it lasts, and the summaries of the causes.
    fn verdict(mut self) -> String {
        self.tables.set(self.service.id, Some(Arc::new(self.service.clone())));
        let found = ServiceJudge::new(&self.tables, NOW, true).verdict(&self.service);
        let since = NOW.since(Timestamp::from_rfc3339(&found.since).unwrap()).as_secs();
        let stable =
            if found.stable_in_ms > 0 { format!(" stable in {}", found.stable_in_ms) } else { String::new() };
        let causes: String = found.causes.iter().map(|cause| format!("; {}", cause.summary)).collect();
        format!("{}{} {since}{stable}{causes}", found.state, if found.needs_action { "!" } else { "" })
    }

    fn problems(mut self) -> Vec<Problem> {
        self.tables.set(self.service.id, Some(Arc::new(self.service)));
        let raft = RaftStatus::default();
        let view = ProblemView { tables: &self.tables, now: NOW, raft: &raft, is_reachable: &|_| true };
        problems(&view)
    }

    /// Returns the kind, the start and the summary of each problem.
    fn shown(self) -> Vec<String> {
        let started = |problem: &Problem| {
            Timestamp::from_rfc3339(&problem.since)
                .map(|since| NOW.since(since).as_secs())
                .unwrap_or_default()
        };
        let line = |problem: &Problem| format!("{} {} {}", problem.kind, started(problem), problem.summary);
        self.problems().iter().map(line).collect()
    }
}

#[test]
fn normal_phases_are_not_problems() {
    use TaskState::{Failed, Pending, Preparing, Running, Starting};
    let no_node = "no suitable node (insufficient resources on 2 nodes)";
    let cases = [
        ("running", World::new().running(1..=4)),
        ("pulls a large image", World::new().running(1..=3).task(4, Preparing, 900, "")),
        ("waits until old tasks stop", World::new().running(1..=3).task(4, Pending, 11, no_node)),
        (
            "failed twice",
            World::new().running(1..=3).after_failures(4, Starting, 1, 2, 10, "task: non-zero exit (1)"),
        ),
        (
            "has recovered",
            World::new().running(1..=3).after_failures(4, Running, 10, 5, 60, "task: non-zero exit (1)"),
        ),
        (
            "not ready yet",
            World::new()
                .running(1..=3)
                .changed_task(4, Running, 59, "not ready: 503", |task| task.status.ready = false),
        ),
        ("replaced after an update", World::new().running(1..=4).task(4, Failed, 3700, "No such image: a")),
        (
            "removed slot",
            World::new().running(1..=4).changed_task(5, Failed, 5, "task: non-zero exit (1)", |task| {
                task.desired = TaskState::Remove
            }),
        ),
        (
            "update in progress",
            World::new().running(1..=4).update(UpdateState::Updating, "update in progress"),
        ),
        ("update completed", World::new().running(1..=4).update(UpdateState::Completed, "update completed")),
    ];
    for (name, world) in cases {
        assert_eq!(world.shown(), [""; 0], "{name}");
    }
}

#[test]
fn tasks_that_wait_or_fail_are_grouped_by_cause() {
    use TaskState::{Failed, Pending, Preparing, Running, Starting};
    let exit = "task: non-zero exit (78)";
    let unhealthy = "task: non-zero exit (137): dockerexec: unhealthy container";
    let port =
        "task: non-zero exit (1): port 80 is in use by nginx (pid 8). Stop it, or publish another port.";
    let rows = [
        (
            World::new().running(1..=3).task(4, Pending, 90, "no suitable node (missing runtime on 2 nodes)"),
            "task-pending 90 1 of 4 tasks is pending: missing runtime on 2 nodes",
        ),
        (
            World::new().running(1..=3).task(4, Preparing, 30, "the Docker Engine of this node is down"),
            "task-pending 30 1 of 4 tasks is pending: the Docker Engine of this node is down",
        ),
        (
            World::new()
                .running(1..=2)
                .after_failures(3, Starting, 1, 3, 20, exit)
                .after_failures(4, Running, 9, 6, 80, exit),
            "crash-loop 80 2 of 4 tasks keep failing: non-zero exit (78)",
        ),
        // Each task runs for about five minutes.
        (
            World::new().running(1..=3).after_failures(4, Running, 200, 4, 1200, exit),
            "crash-loop 1200 1 of 4 tasks keeps failing: non-zero exit (78)",
        ),
        (
            World::new().running(1..=3).after_failures(4, Preparing, 1, 1, 5, "No such image: a:1"),
            "image-unavailable 5 1 of 4 tasks cannot get its image: No such image: a:1",
        ),
        (
            World::new().running(1..=3).after_failures(4, Pending, 1, 1, 5, port),
            "port-conflict 5 1 of 4 tasks cannot use its port: non-zero exit (1): port 80 is in use by nginx (pid 8). Stop it, or publish another port.",
        ),
        (
            World::new().running(1..=3).after_failures(4, Starting, 20, 1, 30, unhealthy),
            "health-check-failing 30 1 of 4 tasks fails its health check",
        ),
        (
            World::new()
                .running(1..=3)
                .changed_task(4, Running, 60, "not ready: 503", |task| task.status.ready = false),
            "health-check-failing 60 1 of 4 tasks fails its health check",
        ),
        (
            World::new().running(1..=3).task(4, Failed, 60, exit),
            "task-failed 60 1 of 4 tasks has failed and is not restarted: non-zero exit (78)",
        ),
    ];
    for (world, expected) in rows {
        assert_eq!(world.shown(), [expected]);
    }
}

#[test]
fn smaller_reservation_is_suggested_if_all_pending_tasks_fit() {
    let no_node = "no suitable node (insufficient resources on 2 nodes)";
    let reserve = |mebibytes: i64| {
        World::new().spec(|spec| spec.task.resources.reservations.memory_bytes = mebibytes * MIB)
    };
    #[rustfmt::skip]
    let cases = [ // reserved MiB, running tasks, pending tasks, command, effect
        (900, 2, 1, "swarm service explain web", "Each task reserves 900 MiB of memory, and no suitable node has more than 100 MiB of memory free."),
        (600, 2, 1, "swarm service update --reserve-memory 384m web", "Each task reserves 600 MiB of memory. With 384 MiB of memory, the task fits on n2."),
        (400, 4, 1, "swarm service update --reserve-memory 200m web", "Each task reserves 400 MiB of memory. With 200 MiB of memory, the task fits on n2."),
        (350, 4, 2, "swarm service update --reserve-memory 256m web", "Each task reserves 350 MiB of memory. With 256 MiB of memory, all of them fit."),
        (350, 4, 3, "swarm service explain web", "Each task reserves 350 MiB of memory, and no suitable node has more than 300 MiB of memory free."),
    ];
    for (reserved, running, pending, command, effect) in cases {
        let world = (running + 1..=running + pending)
            .fold(reserve(reserved).running(1..=running), |world, slot| {
                world.task(slot, TaskState::Pending, 60, no_node)
            });
        let problem = world.problems().remove(0);
        assert!(problem.summary.ends_with("pending: insufficient memory on 2 nodes"), "{problem:?}");
        assert_eq!((problem.command.line.as_str(), problem.effect.as_str()), (command, effect));
        assert_eq!(problem.severity, ProblemSeverity::Warning);
    }
}

#[test]
fn no_resource_is_named_if_nodes_lack_different_ones() {
    let mut world = World::new().spec(|spec| {
        spec.task.resources.reservations.memory_bytes = 1500 * MIB;
        spec.task.resources.reservations.nano_cpus = 1;
    });
    for (id, memory_bytes, nano_cpus) in [(1, 1000 * MIB, 1), (2, 2000 * MIB, 0)] {
        let mut node = Node::clone(world.tables.nodes.get(NodeId(id)).unwrap());
        let resources = &mut node.description.as_mut().unwrap().resources;
        (resources.memory_bytes, resources.nano_cpus) = (memory_bytes, nano_cpus);
        world.tables.set(node.id, Some(Arc::new(node)));
    }
    let no_node = "no suitable node (insufficient resources on 2 nodes)";
    let problem = world.task(1, TaskState::Pending, 60, no_node).problems().remove(0);
    assert!(problem.summary.ends_with("pending: insufficient resources on 2 nodes"), "{problem:?}");
}

#[test]
fn stopped_updates_are_one_problem_with_their_cause() {
    use UpdateState::{Paused, RollbackCompleted, RollbackPaused, RollbackStarted};
    let message = "update paused due to failure or early termination of task t";
    let failing = |state, spec| {
        World::new().running(2..=4).update(state, message).changed_task(
            1,
            TaskState::Rejected,
            40,
            "No such image: a:2",
            |task| task.spec = spec,
        )
    };
    #[rustfmt::skip]
    let cases = [
        (failing(Paused, 2),            "update-paused 40 Update paused: No such image: a:2"),
        (failing(RollbackPaused, 1),    "update-paused 40 Rollback paused: No such image: a:2"),
        (failing(RollbackStarted, 2),   "update-rolled-back 50 Update failed and was rolled back: No such image: a:2"),
        (failing(RollbackCompleted, 2).running(1..=1), "update-rolled-back 50 Update failed and was rolled back: No such image: a:2"),
        (World::new().running(1..=4).update(Paused, "update paused due to no progress for 60 s"), "update-paused 40 Update paused: no progress for 60 s"),
    ];
    for (world, expected) in cases {
        assert_eq!(world.shown(), [expected]);
    }
    let severity = |world: World| world.problems()[0].severity;
    assert_eq!(severity(World::new().running(1..=4).update(Paused, message)), ProblemSeverity::Warning);
    assert_eq!(severity(failing(Paused, 2)), ProblemSeverity::Error, "one task is missing");
    let effect = &failing(Paused, 2).problems()[0].effect;
    assert_eq!(effect, "3 of 4 tasks are running. Running with the new specification: 0.");
    let by_user = "update paused by alice";
    let mut failed = failing(Paused, 2);
    failed.service.update.as_mut().unwrap().cause = Some(UpdateCause::User("alice".into()));
    let mut scaled = World { tables: failed.tables.clone(), service: failed.service.clone(), tasks: 0 };
    scaled.service.replace_spec(scaled.service.spec().clone(), ago(20));
    let (resume, back) = ("swarm rollout resume web", "swarm service rollback web");
    #[rustfmt::skip]
    let cases = [
        (World::new().running(1..=4).update(Paused, by_user), "Update paused by alice",                       resume, ProblemSeverity::Warning),
        (failed,                                              "Update paused by alice: No such image: a:2", back,   ProblemSeverity::Error),
        (scaled,                                              "Update paused by alice: No such image: a:2", back,   ProblemSeverity::Error),
    ];
    for (world, summary, command, severity) in cases {
        let problems = world.problems();
        let [found] = &problems[..] else { panic!("{problems:?}") };
        assert_eq!((&*found.summary, &*found.command.line, found.severity), (summary, command, severity));
    }
    let mut twice = failing(Paused, 2);
    twice.service.earlier.get_mut(&1).unwrap().worked = true;
    twice.service.replace_spec(twice.service.spec().clone(), ago(20));
    assert_eq!(twice.problems()[0].command.line, "swarm service rollback --to 1 web");
    let killed = failing(Paused, 2).spec(|spec| spec.task.resources.limits.memory_bytes = 64 * MIB);
    let killed = killed.changed_task(1, TaskState::Failed, 30, "out of memory", |task| task.spec = 2);
    assert_eq!(killed.problems()[0].command.line, "swarm service update --limit-memory 128m web");
    let mut by_user = failing(RollbackCompleted, 2).running(1..=1);
    by_user.service.previous = Some(2);
    assert_eq!(by_user.shown(), [""; 0], "a user has rolled the service back");
    let mut old = failing(RollbackCompleted, 2).running(1..=1);
    old.service.update.as_mut().unwrap().started_at = ago(24 * 3600);
    assert_eq!(old.shown(), [""; 0], "the service has worked for a day since then");
}

#[test]
fn failed_jobs_are_shown_for_a_day() {
    for (seconds, expected) in [(60, 1), (24 * 3600, 0)] {
        let mut world = World::new().spec(|spec| {
            spec.mode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1 };
            spec.task.restart =
                Some(RestartPolicy { condition: Some(RestartCondition::None), ..RestartPolicy::default() });
        });
        world.service.job = Some(service::JobStatus { iteration: 3, last_execution: ago(seconds) });
        let failed = |world: World, run, seconds| {
            world.changed_task(0, TaskState::Failed, seconds, "task: non-zero exit (1)", |task| {
                task.job_iteration = Some(run)
            })
        };
        let world = failed(failed(world, 2, seconds + 5), 3, seconds);
        assert_eq!(world.shown().len(), expected, "{seconds} s");
    }
}

#[test]
fn completed_job_has_no_problem_after_failures() {
    let mut world = World::new().spec(|spec| {
        spec.mode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1 };
    });
    world.service.job = Some(service::JobStatus { iteration: 0, last_execution: ago(60) });
    for (state, expected) in [(TaskState::Running, 1), (TaskState::Complete, 0)] {
        let failures = Some(FailureSeries { since: ago(30), count: 3 });
        let history = RestartHistory { failures, consecutive_failures: 3, ..RestartHistory::default() };
        let world = World { tables: world.tables.clone(), service: world.service.clone(), tasks: 0 };
        let world = world
            .changed_task(0, TaskState::Failed, 9, "task: non-zero exit (1)", |task| {
                task.job_iteration = Some(0)
            })
            .changed_task(0, state, 1, "", |task| {
                (task.job_iteration, task.desired) = (Some(0), TaskState::Complete);
                task.restarts = Some(Box::new(history));
            });
        assert_eq!(world.shown().len(), expected, "{state}");
    }
}

#[test]
fn failed_task_of_a_global_service_is_no_problem_on_a_drained_node() {
    for (availability, expected) in [(NodeAvailability::Active, 1), (NodeAvailability::Drain, 0)] {
        let mut world = World::new().spec(|spec| spec.mode = ServiceMode::Global).changed_task(
            1,
            TaskState::Failed,
            60,
            "task: non-zero exit (1)",
            |task| task.slot = TaskSlot::Node(NodeId(2)),
        );
        let mut node = Node::clone(world.tables.nodes.get(NodeId(2)).unwrap());
        node.spec.availability = availability;
        world.tables.set(node.id, Some(Arc::new(node)));
        assert_eq!(world.shown().len(), expected, "{availability}");
    }
}

#[test]
fn services_that_wait_for_others_are_a_problem_after_some_minutes() {
    for (created, expected) in
        [(299, None), (300, Some("waiting-for-service 300 Not started: waiting for db to be healthy"))]
    {
        let mut world = World::new().task(1, TaskState::New, created, "waiting for db to be healthy");
        world.service.waiting = Some("waiting for db to be healthy".into());
        world.service.meta.created_at = ago(created);
        assert_eq!(world.shown(), Vec::from_iter(expected), "{created} s");
    }
}

#[test]
fn published_ports_that_another_program_uses_are_a_problem() {
    for (seconds, expected) in
        [(4, None), (5, Some("port-conflict 5 Published port 80 does not work on 1 of 2 nodes"))]
    {
        let mut world = World::new().running(1..=4);
        let port = PortConfig { protocol: PortProtocol::Tcp, published: 80, ..PortConfig::default() };
        world.service.ports = vec![port.clone(), PortConfig { published: 81, ..port }];
        let mut node = Node::clone(world.tables.nodes.get(NodeId(2)).unwrap());
        node.description.as_mut().unwrap().problems = vec![NodeProblem {
            kind: NodeProblemKind::Port(PortProtocol::Tcp, 80),
            text: "port 80 on node n2 is in use by nginx (pid 8)".into(),
        }];
        node.status.problems_since = [(NodeProblemKind::Port(PortProtocol::Tcp, 80), ago(seconds))].into();
        world.tables.set(node.id, Some(Arc::new(node)));
        let verdict =
            World { tables: world.tables.clone(), service: world.service.clone(), tasks: 0 }.verdict();
        assert!(
            verdict.starts_with(if expected.is_some() { "degraded! " } else { "starting " }),
            "{verdict}"
        );
        assert_eq!(world.shown(), Vec::from_iter(expected), "{seconds} s");
    }
}

#[test]
fn update_needs_a_user_only_if_no_node_could_ever_run_its_new_tasks() {
    let no_node = "no suitable node (insufficient resources on 2 nodes)";
    #[rustfmt::skip]
    let cases = [ // reserved MiB, spec of the pending task, progress deadline, start of the verdict
        (4000, 2, None,     "updating! "),
        (4000, 2, Some(60), "updating "), // the managers end the update
        (500,  2, None,     "updating "), // old tasks can still release memory
        (500,  1, None,     "updating "), // the update solves the problem
    ];
    for (reserved, spec, deadline, expected) in cases {
        let world = World::new().update(UpdateState::Updating, "").spec(|spec| {
            spec.task.resources.reservations.memory_bytes = reserved * MIB;
            spec.update.get_or_insert_default().progress_deadline =
                deadline.map(std::time::Duration::from_secs);
        });
        let world =
            world.running(2..=4).changed_task(1, TaskState::Pending, 600, no_node, |task| task.spec = spec);
        let verdict = world.verdict();
        assert!(verdict.starts_with(expected), "{reserved} {spec} {deadline:?}: {verdict}");
    }
}
