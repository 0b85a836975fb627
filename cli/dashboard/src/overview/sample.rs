//! Example data for tests: a cluster with 8 nodes, 2 stacks, 2 problems and an update.

use model::engine_api::load::Load;
use model::engine_api::overview::{
    ClusterOverview, NodeOverview, ServiceOverview, StackOverview, TaskOverview,
};
use model::engine_api::problem::{Problem, ProblemCommand, ProblemObject, ProblemSeverity, ServiceState};
use model::object::service::UpdateState;
use model::object::{NodeAvailability, NodeRole, NodeState, TaskState};

use crate::sample::{NOW, ago};

/// Creates a node from a text such as `worker1 39 29 63`: its hostname, CPU usage, used memory and reserved memory. The
/// numbers are percentages.
pub fn node(text: &str) -> NodeOverview {
    let words: Vec<&str> = text.split(' ').collect();
    let percent = |index: usize| words.get(index).map_or(0, |word| word.parse::<u64>().unwrap());
    let gibibytes = |percent: u64| (percent << 30) * 64 / 100;
    let hostname = words[0];
    NodeOverview {
        id: format!("n-{hostname}"),
        hostname: hostname.into(),
        role: if hostname.contains("manager") { NodeRole::Manager } else { NodeRole::Worker },
        state: NodeState::Ready,
        availability: NodeAvailability::Active,
        since: ago(86_400),
        cpus: 8.0,
        memory_bytes: 64 << 30,
        used_cpus: words.get(1).map(|_| percent(1) as f64 * 0.08),
        used_memory_bytes: words.get(2).map(|_| gibibytes(percent(2))),
        reserved_memory_bytes: gibibytes(percent(3)),
        ..NodeOverview::default()
    }
}

pub fn task(service: &str, name: &str) -> TaskOverview {
    TaskOverview {
        id: format!("t-{name}"),
        name: name.into(),
        service: service.into(),
        state: TaskState::Running,
        since: ago(3_600),
        ..TaskOverview::default()
    }
}

pub fn service(stack: &str, name: &str, image: &str, running: u64, desired: u64) -> ServiceOverview {
    ServiceOverview {
        id: format!("s-{name}"),
        name: if stack.is_empty() { name.into() } else { format!("{stack}_{name}") },
        mode: "replicated".into(),
        image: image.into(),
        running_tasks: running,
        desired_tasks: desired,
        created_at: ago(48 * 86_400),
        state: match desired {
            0 => ServiceState::Finished,
            _ if running < desired => ServiceState::Degraded,
            _ => ServiceState::Works,
        },
        stack: stack.into(),
        ..ServiceOverview::default()
    }
}

fn with_load(
    service: ServiceOverview,
    cpus: f64,
    mebibytes: u64,
    connections: f64,
    failed: f64,
) -> ServiceOverview {
    let wave = |index: u32| connections * (1.0 + 0.2 * f64::from(index * 7 % 5) / 5.0 - 0.1);
    let connections_now = if connections > 0.0 { wave(19) } else { 0.0 };
    ServiceOverview {
        load: Some(Load {
            cpus: Some(cpus),
            memory_bytes: Some(mebibytes << 20),
            new_connections_per_second: connections_now,
            ..Load::default()
        }),
        connections: (0..20).map(wave).collect(),
        failures: (0..20).map(|index| if index == 17 { failed / 30.0 } else { 0.0 }).collect(),
        ..service
    }
}

fn problem(kind: &str, object: [&str; 3], text: [&str; 2], seconds: u64, command: [&str; 2]) -> Problem {
    let [object_kind, id, name] = object.map(str::to_owned);
    let severity = if object_kind == "node" { ProblemSeverity::Error } else { ProblemSeverity::Warning };
    Problem {
        kind: kind.into(),
        severity,
        object: ProblemObject { kind: object_kind, id, name },
        summary: text[0].into(),
        since: ago(seconds),
        effect: text[1].into(),
        command: ProblemCommand { label: command[0].into(), line: command[1].into() },
        ..Problem::default()
    }
}

/// Returns an example cluster with 8 nodes, 2 stacks, 2 problems and an update in progress.
pub fn cluster() -> ClusterOverview {
    let mut nodes: Vec<NodeOverview> = [
        "manager1 31 16 20",
        "manager2 33 19 26",
        "manager3 31 37 57",
        "worker1 39 29 63",
        "worker2 44 42 75",
        "worker3 39 28 63",
        "worker4",
        "worker5 45 30 66",
    ]
    .into_iter()
    .map(node)
    .collect();
    nodes[1].leader = true;
    let tasks = [
        "web.1 api.1",
        "web.2+ api.2 grafana.1",
        "web.3 prometheus.1",
        "web.4 web.5 api.3 worker.1 blackbox-exporter-eu-central-1-public.1",
        "web.6 web.7+ api.4 db.1",
        "web.8 web.9 api.5 worker.2",
        "web.5>worker1 web.12>worker5 api.5>worker3 worker.3>worker5",
        "web.10 web.11+ web.12 api.6 worker.3",
    ];
    for (node, tasks) in nodes.iter_mut().zip(tasks) {
        for text in tasks.split(' ') {
            let (name, moved_to) = text.split_once('>').unwrap_or((text, ""));
            let short = name.trim_end_matches('+');
            let service = short.rsplit_once('.').unwrap().0;
            let stack = if ["web", "api", "db", "worker"].contains(&service) { "shop" } else { "monitoring" };
            let updated = name.ends_with('+');
            node.tasks.push(TaskOverview {
                updated,
                moved_to: moved_to.into(),
                ..task(&format!("{stack}_{service}"), short)
            });
        }
        if node.hostname != "worker4" {
            let global = task("monitoring_node-exporter", "node-exporter");
            node.tasks.push(TaskOverview { global: true, ..global });
            node.running_tasks = node.tasks.len() as u64;
        }
    }
    nodes[6].state = NodeState::Down;
    nodes[6].since = ago(40);
    let web = ServiceOverview {
        update_state: Some(UpdateState::Updating),
        update_started_at: ago(125),
        updated_tasks: 3,
        previous_image: "web:1.4".into(),
        ..service("shop", "web", "web:1.5", 12, 12)
    };
    let exporter = ServiceOverview {
        mode: "global".into(),
        ..service("monitoring", "node-exporter", "node-exporter:1.9", 7, 7)
    };
    let backup = ServiceOverview {
        mode: "replicated-job".into(),
        completed_tasks: 1,
        ..service("shop", "backup", "backup:3", 0, 0)
    };
    let worker4 =
        ["Down, no heartbeat", "Its 4 tasks moved to other nodes within 2 s. 7 connections failed."];
    let pending = [
        "1 of 4 tasks is pending: insufficient memory on 5 nodes",
        "Tasks reserve 8 GiB each and use at most 3.1 GiB. With 4 GiB, the task fits on worker3.",
    ];
    let stack = |name: &str, revision, seconds| StackOverview {
        name: name.into(),
        revision,
        deployed_at: ago(seconds),
    };
    ClusterOverview {
        known_problems: 0,
        time: NOW.to_rfc3339(),
        leader: "manager2".into(),
        upgrade: None,
        problems: vec![
            problem(
                "node-down",
                ["node", "n-worker4", "worker4"],
                worker4,
                40,
                ["Inspect", "swarm node inspect --pretty worker4"],
            ),
            problem(
                "task-pending",
                ["service", "s-worker", "shop_worker"],
                pending,
                720,
                ["Fix", "swarm service update --reserve-memory 4g shop_worker"],
            ),
        ],
        nodes,
        services: vec![
            with_load(exporter, 0.1, 100, 1.0, 0.0),
            with_load(
                service(
                    "monitoring",
                    "blackbox-exporter-eu-central-1-public",
                    "blackbox-exporter:0.27",
                    1,
                    1,
                ),
                0.0,
                23,
                1.0,
                0.0,
            ),
            with_load(service("monitoring", "grafana", "grafana:12.1", 1, 1), 0.1, 246, 1.0, 0.0),
            with_load(service("monitoring", "prometheus", "prometheus:3.5.0", 1, 1), 0.5, 1_946, 2.0, 0.0),
            with_load(service("shop", "api", "api:2.3.1", 6, 6), 3.0, 1_331, 318.0, 2.0),
            backup,
            with_load(service("shop", "db", "postgres:17.2", 1, 1), 1.9, 5_325, 41.0, 0.0),
            with_load(web, 5.2, 2_253, 552.0, 5.0),
            with_load(service("shop", "worker", "worker:1.4", 3, 4), 4.5, 9_318, 0.0, 0.0),
        ],
        service_count: 9,
        running_tasks: 32,
        desired_tasks: 33,
        stacks: vec![stack("monitoring", 8, 10 * 86_400), stack("shop", 31, 200)],
        unassigned: vec![TaskOverview {
            state: TaskState::Pending,
            since: ago(720),
            ..task("shop_worker", "worker.4")
        }],
        unassigned_count: 1,
    }
}
