//! Tests of the leader's load data: reports of several nodes in, responses of the API out.

use std::sync::Arc;
use std::time::Duration;

use model::engine_api::load::{ClusterLoad, NodeLoad, ServiceLoad};
use model::limits::{LOAD_PERIOD, LOAD_POINT_TIME, LOAD_REPORT_PAUSE_MIN, LOAD_VALID_TIME};
use model::manual_clock::ManualClock;
use model::object::{
    Node, NodeAvailability, NodeRole, NodeState, Service, ServiceSpec, Task, TaskId, TaskSlot, TaskState,
};
use model::time::Timestamp;
use model::wire::load::{ExclusionCause, LoadSample, TaskExclusion};
use system::clock::SystemClock;

use super::*;

/// Creates tables with `nodes` nodes that run `tasks_per_node` tasks each. The tasks belong to the given number of
/// services, in turn.
fn tables(nodes: u128, tasks_per_node: u128, services: u128) -> Tables {
    let mut tables = Tables::default();
    for service in 1..=services {
        let spec = ServiceSpec { name: format!("s{service}"), ..ServiceSpec::default() };
        let service = Service::new(ServiceId(service), spec, Timestamp::default());
        tables.set(service.id, Some(Arc::new(service)));
    }
    for node in 1..=nodes {
        let object = Node::new(NodeId(node), NodeRole::Worker, NodeAvailability::Active);
        tables.set(object.id, Some(Arc::new(object)));
        for id in (node - 1) * tasks_per_node + 1..=node * tasks_per_node {
            let (service, slot) = (ServiceId(id % services + 1), TaskSlot::Number(id as u64));
            let mut task = Task::new(TaskId(id), service, slot, 0, TaskState::Running);
            (task.node, task.status.state) = (Some(NodeId(node)), TaskState::Running);
            tables.set(task.id, Some(Arc::new(task)));
        }
    }
    tables
}

fn report(node_cpu: u32, tasks: impl IntoIterator<Item = (u128, u32)>) -> LoadReport {
    let sample = |cpu| LoadSample { cpu_millis: Some(cpu), memory_kib: Some(1_024), ..LoadSample::default() };
    let tasks = tasks.into_iter().map(|(task, cpu)| (TaskId(task), sample(cpu)));
    LoadReport { node: sample(node_cpu), tasks: tasks.collect(), ..LoadReport::default() }
}

struct Leader {
    load: LeaderLoad,
    tables: Tables,
    clock: ManualClock,
}

impl Leader {
    /// Creates a leader with two nodes that run the tasks 1, 2 and 3, 4. Tasks with even IDs belong to service 1.
    fn new() -> Self {
        let clock = ManualClock::starting_at(Timestamp(1_795_161_600_000_000_000));
        Self { load: LeaderLoad::default(), tables: tables(2, 2, 2), clock }
    }

    fn record(&self, node: u128, report: LoadReport) {
        self.load.record(NodeId(node), report, &self.tables, self.clock.monotonic());
    }

    fn get<T: serde::de::DeserializeOwned>(&self, query: LoadQuery) -> T {
        serde_json::from_slice(&self.load.respond(&query, &self.tables, &self.clock)).unwrap()
    }

    fn service(&self, id: u128) -> ServiceLoad {
        self.get(LoadQuery::Service(ServiceId(id)))
    }
}

#[test]
fn exclusions_count_each_node_once_and_only_tasks_of_the_service() {
    let leader = Leader::new();
    let exclusion = |task| TaskExclusion { task: TaskId(task), port: 80, cause: ExclusionCause::Refusals };
    for node in [1, 2] {
        leader.record(
            node,
            LoadReport { exclusions: [1, 2, 2, 99].map(exclusion).into(), ..LoadReport::default() },
        );
    }
    let sentences: Vec<String> = leader.get(LoadQuery::Exclusions(ServiceId(1)));
    assert_eq!(sentences, ["s1.2 receives less traffic from 2 nodes: port 80 refuses connections."]);
}

#[test]
fn load_of_a_service_is_the_sum_of_its_tasks_on_all_nodes() {
    let leader = Leader::new();
    for _ in 0..3 {
        leader.record(1, report(900, [(1, 100), (2, 200)]));
        leader.record(2, report(800, [(3, 300), (4, 400)]));
        leader.clock.advance(LOAD_PERIOD);
    }
    let cluster: ClusterLoad = leader.get(LoadQuery::Cluster);
    let cpus = |load: &Option<model::engine_api::load::Load>| load.as_ref().and_then(|load| load.cpus);
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| cpus(&node.load)).collect();
    assert_eq!(nodes, [Some(0.9), Some(0.8)]);
    let services: Vec<_> = cluster
        .services
        .iter()
        .map(|service| (&*service.name, cpus(&service.load), service.measured_tasks))
        .collect();
    assert_eq!(services, [("s1", Some(0.6), 2), ("s2", Some(0.4), 2)]);

    let service = leader.service(1);
    assert_eq!((cpus(&service.load), service.measured_tasks), (Some(0.6), 2));
    assert_eq!(service.load.unwrap().memory_bytes, Some(2 << 20));
    let tasks: Vec<_> = service.tasks.iter().map(|task| (&*task.name, cpus(&task.load))).collect();
    assert_eq!(tasks, [("s1.2", Some(0.2)), ("s1.4", Some(0.4))]);
    assert_eq!(service.history.last().unwrap().load.cpus, Some(0.6));
    let node: NodeLoad = leader.get(LoadQuery::Node(NodeId(2)));
    assert_eq!((node.tasks.len(), node.history.last().unwrap().load.cpus), (2, Some(0.8)));
}

#[test]
fn a_node_reports_only_its_own_tasks_and_each_once() {
    let leader = Leader::new();
    leader.record(1, report(1, [(1, 100), (2, 200), (2, 200), (1, 100), (4, 9_999), (77, 9_999)]));
    let (first, second) = (leader.service(1), leader.service(2));
    assert_eq!((first.load.unwrap().cpus, first.measured_tasks), (Some(0.2), 1));
    assert_eq!((second.load.unwrap().cpus, second.measured_tasks), (Some(0.1), 1));
}

#[test]
fn tasks_of_a_node_that_is_down_are_omitted() {
    let mut leader = Leader::new();
    let mut node = Node::new(NodeId(2), NodeRole::Worker, NodeAvailability::Active);
    node.status.state = NodeState::Down;
    leader.tables.set(node.id, Some(Arc::new(node)));
    let tasks: Vec<_> = leader.service(1).tasks.into_iter().map(|task| task.name).collect();
    assert_eq!(tasks, ["s1.2"]);
}

#[test]
fn reports_that_arrive_too_early_are_ignored() {
    let leader = Leader::new();
    leader.record(1, report(100, []));
    leader.clock.advance(LOAD_REPORT_PAUSE_MIN - Duration::from_millis(1));
    leader.record(1, report(200, []));
    let cpus = || leader.get::<NodeLoad>(LoadQuery::Node(NodeId(1))).load.unwrap().cpus;
    assert_eq!(cpus(), Some(0.1));
    leader.clock.advance(Duration::from_millis(1));
    leader.record(1, report(300, []));
    assert_eq!(cpus(), Some(0.3));
}

#[test]
fn a_silent_node_has_no_load_and_the_history_keeps_removed_tasks() {
    let leader = Leader::new();
    let both = || {
        leader.record(1, report(900, [(2, 200)]));
        leader.record(2, report(800, [(4, 400)]));
        leader.clock.advance(LOAD_PERIOD);
    };
    (0..12).for_each(|_| both());
    for _ in 0..12 {
        leader.record(1, report(900, [(2, 200)]));
        leader.clock.advance(LOAD_PERIOD);
    }
    assert!(LOAD_VALID_TIME < LOAD_PERIOD * 12);
    let silent: NodeLoad = leader.get(LoadQuery::Node(NodeId(2)));
    assert_eq!((silent.load, silent.tasks[0].load.clone()), (None, None));
    let service = leader.service(1);
    assert_eq!((service.load.unwrap().cpus, service.measured_tasks, service.tasks.len()), (Some(0.2), 1, 2));
    let history: Vec<_> = service.history.iter().filter_map(|point| point.load.cpus).collect();
    assert_eq!((history.first(), history.last()), (Some(&0.6), Some(&0.2)), "{history:?}");

    leader.load.clear();
    assert_eq!((leader.service(1).load, leader.service(1).history.len()), (None, 0));
}

#[test]
fn histories_in_the_overview_have_the_same_length_and_begin_with_the_leadership() {
    let leader = Leader::new();
    let overview = || -> OverviewLoad { leader.get(LoadQuery::Overview(vec![ServiceId(1), ServiceId(2)])) };
    assert_eq!(overview().services[&ServiceId(1)], Default::default());
    leader.clock.advance(LOAD_POINT_TIME * 100);
    let busy = LoadSample { new_connections: 10, failed_connections: 5, ..LoadSample::default() };
    for _ in 0..13 {
        let report = LoadReport { node: busy, tasks: vec![(TaskId(2), busy)], ..LoadReport::default() };
        leader.record(1, report);
        leader.clock.advance(LOAD_PERIOD);
    }
    let load = overview();
    let [first, second] = [&load.services[&ServiceId(1)], &load.services[&ServiceId(2)]];
    assert_eq!((&first.connections, &first.failures), (&vec![2.0; 4], &vec![1.0; 4]));
    assert_eq!((&second.connections, &second.load), (&vec![0.0; 4], &None));
    assert_eq!(first.load.as_ref().map(|load| load.new_connections_per_second), Some(2.0));
    assert_eq!(load.nodes.keys().collect::<Vec<_>>(), [&NodeId(1)]);
}

/// Measures what 1,000 nodes with 100 tasks each cost the leader. Run it with `--ignored --nocapture`.
#[test]
#[ignore = "prints measurements and checks nothing"]
fn cost_of_100_000_tasks() {
    let resident = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
    };
    let tables = tables(1_000, 100, 5_000);
    let (load, before) = (LeaderLoad::default(), resident());
    let millis = |work: &mut dyn FnMut()| {
        let begun = SystemClock.monotonic();
        work();
        SystemClock.monotonic().since(begun).as_secs_f64() * 1e3
    };
    let mut rounds = Vec::new();
    for round in 0..130_u32 {
        // The reports are created in advance, like decoded messages.
        let reports: Vec<_> = (1..=1_000_u128)
            .map(|node| (node, report(round, (node * 100 - 99..=node * 100).map(|task| (task, round)))))
            .collect();
        let now = Monotonic(LOAD_PERIOD * round);
        rounds.push(millis(&mut || {
            for (node, report) in reports.clone() {
                load.record(NodeId(node), report, &tables, now);
            }
        }));
    }
    rounds.sort_by(f64::total_cmp);
    println!("time per round: median {:.1} ms, maximum {:.1} ms", rounds[65], rounds[129]);
    println!("memory after ten minutes: {} MiB", resident().saturating_sub(before));
    let clock = ManualClock::starting_at(Timestamp::default());
    clock.advance(LOAD_PERIOD * 129);
    for query in [LoadQuery::Cluster, LoadQuery::Service(ServiceId(1)), LoadQuery::Node(NodeId(1))] {
        let mut bytes = 0;
        let time = millis(&mut || bytes = load.respond(&query, &tables, &clock).len());
        println!("{query:?}: {time:.1} ms, {} KiB", bytes / 1024);
    }
}
