//! Measures the decisions about scaling, rollouts and scheduled jobs with 1,000 nodes and 100,000 tasks:
//! `cargo test --release -p control cost_of_decisions -- --ignored --nocapture`.

use std::sync::Arc;
use std::time::Duration;

use model::object::rollout::RolloutPhase;
use model::object::{
    NodeId, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, TaskSlot, TaskState,
};
use model::random::SeededRandom;
use model::time::{Clock, Monotonic, Timestamp};
use model::wire::load::{LoadReport, LoadSample};
use store::{AppliedChange, ProposedChange, Tables};
use system::clock::SystemClock;

use crate::load::LeaderLoad;
use crate::placement;
use crate::problems::testing::{NOW, TestView};
use crate::rollouts::RolloutWatch;
use crate::scaling::Autoscaler;
use crate::services::pass::Ctx;
use crate::services::planner::Planner;
use crate::services::start::schedule;

const SERVICES: u128 = 5_000;
const REPORTED_AT: Monotonic = Monotonic(Duration::from_secs(1));

#[test]
#[ignore = "measures times, which only mean something in a release build"]
fn cost_of_decisions() {
    let (mut tables, load) = cluster();
    let mut scaler = Autoscaler::default();
    timed("one period of scaling for all services", || {
        scaler.observe(&tables, load.usage(&tables, REPORTED_AT, NOW), REPORTED_AT);
        assert!(scaler.decide(&tables, REPORTED_AT, NOW).is_empty());
    });
    timed("spare capacity", || assert_eq!(placement::worst_failure(&tables), None));

    let mut planner = Planner::new(&tables);
    timed("first pass of a new leader", || decide(&mut planner, &tables, NOW));
    let mut updated = Service::clone(tables.services.get(ServiceId(1)).unwrap());
    let mut spec = ServiceSpec::clone(updated.spec());
    spec.task.force_update = 1;
    updated.replace_spec(Arc::new(spec), NOW);
    write(&mut tables, &mut planner, updated);
    let changes = timed("start of one rollout", || decide(&mut planner, &tables, NOW));

    let mut in_steps = tables.clone();
    changes.iter().for_each(|change| change.preview(&mut in_steps));
    let mut canary = Service::clone(in_steps.services.get(ServiceId(1)).unwrap());
    let status = canary.rollout.as_mut().expect("the rollout has begun");
    (status.phase, status.split.percent) = (RolloutPhase::Step(0), 10);
    for id in (1..=SERVICES).map(ServiceId) {
        in_steps.set(id, Some(Arc::new(Service { id, ..canary.clone() })));
    }
    timed("gates of rollouts of all services", || {
        let traffic = load.rollout_traffic(&in_steps, Monotonic::default());
        assert!(!RolloutWatch::default().decide(&in_steps, &traffic, REPORTED_AT, NOW).is_empty());
    });

    for id in (SERVICES + 1..=SERVICES + 1_000).map(ServiceId) {
        let mode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1 };
        let labels = [("swarm.schedule".into(), "CRON_TZ=Europe/Berlin * * * * *".into())].into();
        let mut job = Service::new(id, ServiceSpec { labels, mode, ..ServiceSpec::default() }, NOW);
        let policy = schedule::policy(&tables, job.spec());
        schedule::apply_policy(&mut job, policy.as_ref(), NOW);
        write(&mut tables, &mut planner, job);
    }
    let due = NOW.plus(Duration::from_secs(60));
    assert!(timed("1,000 jobs at the same time", || decide(&mut planner, &tables, due)).len() >= 2_000);
}

/// Returns a cluster whose tasks have reservations and exactly the load of their target.
fn cluster() -> (Tables, LeaderLoad) {
    let (mut view, load) = (TestView::new(0, 1_000), LeaderLoad::default());
    let labels = [("swarm.scale", "2..100"), ("swarm.rollout.canary", "10%")];
    let labels = labels.map(|(name, value)| (name.into(), value.into())).into();
    let mut spec =
        ServiceSpec { labels, mode: ServiceMode::Replicated { replicas: 20 }, ..ServiceSpec::default() };
    spec.task.resources.reservations.memory_bytes = 1 << 30;
    for id in (1..=SERVICES).map(ServiceId) {
        view.tables.set(id, Some(Arc::new(Service::new(id, spec.clone(), NOW))));
    }
    let sample = LoadSample { cpu_millis: Some(700), new_connections: 10, ..LoadSample::default() };
    for node in 1..=1_000 {
        view.node(node, |node| {
            let description = node.description.get_or_insert_default();
            (description.resources.memory_bytes, description.runtimes) = (102 << 30, vec!["docker".into()]);
        });
        let ids = (node * 100 - 100..node * 100).map(TaskId);
        for id in ids.clone() {
            let (service, slot) =
                (ServiceId(id.0 % SERVICES + 1), TaskSlot::Number((id.0 / SERVICES) as u64 + 1));
            let mut task = Task::new(id, service, slot, 1, TaskState::Running);
            (task.node, task.status.state, task.status.ready) =
                (Some(NodeId(node)), TaskState::Running, true);
            view.tables.set(id, Some(Arc::new(task)));
        }
        let report = LoadReport { tasks: ids.map(|id| (id, sample)).collect(), ..LoadReport::default() };
        load.record(NodeId(node), report, &view.tables, REPORTED_AT);
    }
    (view.tables, load)
}

fn write(tables: &mut Tables, planner: &mut Planner, service: Service) {
    let (id, after) = (service.id, Some(Arc::new(service)));
    planner.record_change(&AppliedChange::Service {
        before: tables.services.get(id).cloned(),
        after: after.clone(),
    });
    tables.set(id, after);
}

fn decide(planner: &mut Planner, tables: &Tables, now: Timestamp) -> Vec<ProposedChange> {
    let mut random = SeededRandom::new(now.0, "cost");
    planner.decide(tables, &mut Ctx { now, random: &mut random, tasks_max: 10_000 }).proposals.concat()
}

fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let start = SystemClock.monotonic();
    let result = work();
    println!("{what}: {:.1?}", SystemClock.monotonic().since(start));
    result
}
