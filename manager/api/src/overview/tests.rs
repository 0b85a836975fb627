//! Tests of the overview with tables that each test fills.

use std::sync::Arc;
use std::time::Duration;

use control::problems::{self, ProblemView};
use model::engine_api::overview::TaskOverview;
use model::engine_api::problem::ProblemObject;
use model::engine_api::system::RaftStatus;
use model::object::node::{NodeDescription, NodeResources};
use model::object::service::{UpdateState, UpdateStatus};
use model::object::stack::STACK_LABEL;
use model::object::{
    Node, NodeAvailability, NodeRole, NodeState, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId,
    TaskSlot, TaskState,
};
use model::time::Clock;
use system::clock::SystemClock;

use super::*;

const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);

#[derive(Default)]
struct TestCluster {
    tables: Tables,
    next_task: u128,
}

impl TestCluster {
    fn with_nodes(count: u128) -> Self {
        let mut cluster = Self::default();
        for id in 1..=count {
            let mut node = Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active);
            node.status.state = NodeState::Ready;
            let resources = NodeResources {
                nano_cpus: 8_000_000_000,
                memory_bytes: 32 << 30,
                ..NodeResources::default()
            };
            let hostname = format!("node{id:04}");
            node.description = Some(NodeDescription { hostname, resources, ..NodeDescription::default() });
            cluster.tables.set(node.id, Some(Arc::new(node)));
        }
        cluster
    }

    fn mark_down(&mut self, id: u128) {
        let mut node = Node::clone(self.tables.nodes.get(NodeId(id)).expect("the node exists"));
        node.status.state = NodeState::Down;
        self.tables.set(node.id, Some(Arc::new(node)));
    }

    /// Creates a service with the image `image:1` and one replica, after `change`.
    fn service(&mut self, id: u128, name: &str, change: impl FnOnce(&mut Service)) {
        let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        spec.task.container.image = format!("image:1@sha256:{}", "a".repeat(64));
        let mut service = Service::new(ServiceId(id), spec, NOW);
        change(&mut service);
        self.tables.set(service.id, Some(Arc::new(service)));
    }

    /// Creates a task of the first spec. Node 0 stands for no node.
    fn task(&mut self, service: u128, slot: u64, node: u128, state: TaskState, desired: TaskState) {
        self.next_task += 1;
        let slot = TaskSlot::Number(slot);
        let mut task = Task::new(TaskId(self.next_task), ServiceId(service), slot, 1, desired);
        task.node = (node > 0).then_some(NodeId(node));
        (task.status.state, task.status.ready) = (state, state == TaskState::Running);
        self.tables.set(task.id, Some(Arc::new(task)));
    }

    fn overview(&self) -> ClusterOverview {
        self.matching(&[], ServiceQuery { count_max: OVERVIEW_SERVICES_MAX, ..ServiceQuery::default() })
    }

    fn matching(&self, problems: &[Problem], query: ServiceQuery) -> ClusterOverview {
        let (leader, problems) = (Some(NodeId(1)), problems.to_vec());
        describe(&OverviewView { tables: &self.tables, now: NOW, leader, problems }, &query)
    }
}

fn update(state: UpdateState) -> Option<UpdateStatus> {
    Some(UpdateStatus { slots: 1, ..UpdateStatus::new(state, "", NOW) })
}

fn names(tasks: &[TaskOverview]) -> Vec<&str> {
    tasks.iter().map(|task| &*task.name).collect()
}

#[test]
fn limited_list_contains_the_services_that_deviate() {
    let mut cluster = TestCluster::with_nodes(1);
    for (id, name) in [(1, "a"), (2, "b"), (3, "c"), (4, "d"), (5, "shop_e"), (6, "f")] {
        cluster.service(id, name, |service| match name {
            "d" => service.update = update(UpdateState::Updating),
            "f" => service.update = update(UpdateState::Completed),
            "shop_e" => {
                let spec = Arc::make_mut(&mut service.current.spec);
                spec.labels.insert(STACK_LABEL.into(), "Shop".into());
            }
            _ => {}
        });
        let state = if name == "c" { TaskState::Pending } else { TaskState::Running };
        cluster.task(id, 1, 1, state, TaskState::Running);
    }
    let object = ProblemObject { id: ServiceId(5).to_string(), ..ProblemObject::default() };
    let problems = [Problem { object, ..Problem::default() }];
    #[rustfmt::skip]
    let cases: [(&str, usize, usize, &[&str], u64); 8] = [ // filter, offset, limit, expected services, matches
        ("",      0, 9, &["a", "b", "c", "d", "f", "shop_e"], 6),
        ("",      0, 1, &["shop_e"],                          6), // has a problem
        ("",      0, 3, &["c", "d", "shop_e"],                6), // a pending task, an update
        ("",      0, 4, &["a", "c", "d", "shop_e"],           6),
        ("",      4, 4, &["b", "f"],                          6),
        ("",      7, 4, &[],                                  6),
        ("shop",  0, 9, &["shop_e"],                          1),
        ("age:1", 0, 2, &["c", "shop_e"],                     6), // the image
    ];
    for (filter, offset, limit, expected, count) in cases {
        let query =
            ServiceQuery { filter: filter.into(), offset, count_max: limit, ..ServiceQuery::default() };
        let shown = cluster.matching(&problems, query);
        let names: Vec<&str> = shown.services.iter().map(|service| &*service.name).collect();
        assert_eq!((&*names, shown.service_count), (expected, count), "{filter:?} {offset} {limit}");
        assert_eq!((shown.running_tasks, shown.desired_tasks), (5, 6));
    }
}

#[test]
fn node_shows_the_tasks_that_should_run_there() {
    use TaskState::{Assigned, Complete, Failed, Pending, Running, Shutdown};
    let mut cluster = TestCluster::with_nodes(2);
    cluster.service(1, "web", |_| {});
    cluster.service(2, "job", |service| {
        Arc::make_mut(&mut service.current.spec).mode =
            ServiceMode::ReplicatedJob { concurrent_max: 2, completions: 2 };
    });
    #[rustfmt::skip]
    let tasks = [ // service, slot, node, state, desired state
        (1, 10, 1, Running,  Running),
        (1, 2,  1, Assigned, Running),
        (1, 3,  1, Running,  Shutdown), // about to stop
        (1, 4,  1, Failed,   Shutdown), // was replaced
        (1, 5,  1, Failed,   Running),  // was not replaced yet
        (1, 6,  2, Running,  Running),
        (1, 7,  0, Pending,  Running),
        (2, 1,  1, Complete, Complete),
        (2, 2,  1, Running,  Complete),
    ];
    for (service, slot, node, state, desired) in tasks {
        cluster.task(service, slot, node, state, desired);
    }
    let shown = cluster.overview();
    assert_eq!(names(&shown.nodes[0].tasks), ["job.2", "web.2", "web.5", "web.10"]);
    assert_eq!(names(&shown.nodes[1].tasks), ["web.6"]);
    assert_eq!((names(&shown.unassigned), shown.unassigned_count), (vec!["web.7"], 1));
    assert_eq!((shown.nodes[0].running_tasks, shown.running_tasks), (2, 3), "stopping tasks do not count");
}

#[test]
fn node_that_is_down_shows_where_its_tasks_have_moved() {
    use TaskState::{Complete, Orphaned, Pending, Running, Shutdown};
    let mut cluster = TestCluster::with_nodes(3);
    cluster.service(1, "web", |_| {});
    #[rustfmt::skip]
    let tasks = [ // slot, node, state, desired state
        (1, 3, Running,  Shutdown), (1, 1, Running, Running),
        (2, 3, Orphaned, Shutdown), (2, 2, Running, Running),
        (3, 3, Running,  Shutdown), (3, 0, Pending, Running), // the replacement waits for a node
        (4, 3, Running,  Shutdown),                           // removed by scaling
        (5, 3, Complete, Shutdown), (5, 1, Running, Running), // ended before the node went down
        (6, 3, Running,  Shutdown), (6, 1, Running, Shutdown), (6, 2, Running, Running), // moved twice
    ];
    for (slot, node, state, desired) in tasks {
        cluster.task(1, slot, node, state, desired);
    }
    cluster.mark_down(3);
    let shown = cluster.overview();
    let moved: Vec<(&str, &str)> =
        shown.nodes[2].tasks.iter().map(|task| (&*task.name, &*task.moved_to)).collect();
    assert_eq!(moved, [("web.1", "node0001"), ("web.2", "node0002"), ("web.6", "node0002")]);
    assert_eq!(shown.nodes[2].running_tasks, 0);
}

#[test]
fn update_shows_both_versions_until_it_ends() {
    for (state, updated, previous) in [
        (UpdateState::Updating, 1, "image:1"),
        (UpdateState::Paused, 1, "image:1"),
        (UpdateState::Completed, 0, ""),
    ] {
        let mut cluster = TestCluster::with_nodes(1);
        cluster.service(1, "web", |service| {
            let mut spec = ServiceSpec::clone(service.spec());
            spec.mode = ServiceMode::Replicated { replicas: 2 };
            spec.task.container.image = "image:2".into();
            service.replace_spec(Arc::new(spec), NOW);
            service.update = update(state);
        });
        cluster.task(1, 1, 1, TaskState::Running, TaskState::Running);
        cluster.task(1, 2, 1, TaskState::Running, TaskState::Running);
        let mut new = Task::clone(cluster.tables.tasks.get(TaskId(2)).expect("the task exists"));
        new.spec = 2;
        cluster.tables.set(new.id, Some(Arc::new(new)));
        let shown = cluster.overview();
        let service = &shown.services[0];
        assert_eq!((&*service.image, &*service.previous_image), ("image:2", previous), "{state}");
        assert_eq!((service.updated_tasks, service.running_tasks), (updated, 2), "{state}");
        let marked: Vec<bool> = shown.nodes[0].tasks.iter().map(|task| task.updated).collect();
        assert_eq!(marked, [false, updated == 1], "{state}");
    }
}

#[test]
fn completed_jobs_are_not_incomplete() {
    let mut cluster = TestCluster::with_nodes(1);
    cluster.service(1, "job", |service| {
        Arc::make_mut(&mut service.current.spec).mode =
            ServiceMode::ReplicatedJob { concurrent_max: 2, completions: 3 };
        service.job = Some(model::object::service::JobStatus { iteration: 0, last_execution: NOW });
    });
    for (slot, desired_tasks) in [(0, 2), (1, 1), (2, 0)] {
        cluster.task(1, slot, 1, TaskState::Complete, TaskState::Complete);
        let mut task =
            Task::clone(cluster.tables.tasks.get(TaskId(slot as u128 + 1)).expect("the task exists"));
        task.job_iteration = Some(0);
        cluster.tables.set(task.id, Some(Arc::new(task)));
        let service = &cluster.overview().services[0];
        assert_eq!((service.desired_tasks, service.completed_tasks), (desired_tasks, slot + 1));
    }
}

/// Measures the time and the size of responses. Run it with `--ignored --nocapture`, in an optimized build.
#[test]
#[ignore = "prints measurements and checks nothing"]
fn cost_of_large_clusters() {
    for (nodes, tasks_per_node, services) in
        [(5, 10, 10), (100, 50, 200), (1_000, 100, 5_000), (1_000, 100, 50)]
    {
        let mut cluster = TestCluster::with_nodes(nodes);
        let tasks = nodes * tasks_per_node;
        for id in 1..=services {
            cluster.service(id, &format!("stack{}_service{id}", id / 10), |service| {
                let replicas = (tasks / services) as u64;
                Arc::make_mut(&mut service.current.spec).mode = ServiceMode::Replicated { replicas };
            });
        }
        for task in 0..tasks {
            let (service, slot) = (task % services + 1, (task / services) as u64 + 1);
            cluster.task(service, slot, task / tasks_per_node + 1, TaskState::Running, TaskState::Running);
        }
        let measure = || {
            let begun = SystemClock.monotonic();
            let problems = problems::find(&ProblemView {
                tables: &cluster.tables,
                now: NOW,
                raft: &RaftStatus::default(),
                is_reachable: &|_| true,
            });
            let found = SystemClock.monotonic();
            let query = ServiceQuery { count_max: OVERVIEW_SERVICES_MAX, ..ServiceQuery::default() };
            let shown = cluster.matching(&problems, query);
            let composed = SystemClock.monotonic();
            let json = serde_json::to_vec(&shown).expect("valid JSON");
            let millis = |time: Duration| time.as_secs_f64() * 1e3;
            let end = SystemClock.monotonic();
            let steps = [found.since(begun), composed.since(found), end.since(composed)];
            (steps.iter().sum::<Duration>(), steps.map(millis), json.len())
        };
        let mut runs: Vec<_> = (0..21).map(|_| measure()).collect();
        runs.sort_by_key(|(sum, ..)| *sum);
        let (_, [problems, describe, serialize], bytes) = runs[10];
        println!(
            "{nodes} nodes, {tasks} tasks, {services} services: {describe:.1} ms, {} KiB, \
             problems {problems:.1} ms, JSON {serialize:.1} ms",
            bytes / 1024
        );
    }
}
