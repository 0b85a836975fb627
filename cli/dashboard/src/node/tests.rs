//! Tests of the page with sample data: the node `worker2` of a small cluster.

use model::engine_api::container::{ContainerSpec, Mount};
use model::engine_api::load::{Load, LoadPoint, TaskLoad};
use model::engine_api::node::{ManagerStatus, Node};
use model::engine_api::overview::{ClusterOverview, NodeOverview, TaskOverview};
use model::engine_api::task::{Placement, Reservations, Resources, Task, TaskSpec, TaskStatus};
use model::object::{AccessRole, NodeAvailability, NodeRole, NodeState, TaskState};
use model::time::Timestamp;

use super::drain::{self, DrainEffect};
use super::*;
use crate::sample::{NOW, ago, context, text};

const GIB: u64 = 1 << 30;

/// Returns the ID of the node with this number, in the format of the API.
fn id(number: u64) -> String {
    model::object::NodeId(u128::from(number)).to_string()
}

fn node(number: u64, hostname: &str, role: &str) -> Node {
    let mut node = Node { id: id(number), ..Node::default() };
    node.spec.role = role.into();
    node.spec.availability = "active".into();
    node.description.hostname = hostname.into();
    node.status.state = NodeState::Ready;
    node
}

fn overview(number: u64, hostname: &str, role: NodeRole, free_gib: u64) -> NodeOverview {
    NodeOverview {
        id: id(number),
        hostname: hostname.into(),
        role,
        state: NodeState::Ready,
        availability: NodeAvailability::Active,
        since: ago(112 * 86_400),
        cpus: 8.0,
        memory_bytes: 16 * GIB,
        reserved_cpus: 4.0,
        reserved_memory_bytes: (16 - free_gib) * GIB,
        ..NodeOverview::default()
    }
}

/// Creates a running task. The slot 0 stands for a task of a global service.
fn task(service: &str, slot: u64, memory_bytes: u64) -> Task {
    let reservations = Reservations {
        nano_cpus: 500_000_000,
        memory_bytes: i64::try_from(memory_bytes).unwrap(),
        ..Reservations::default()
    };
    let spec = TaskSpec {
        container_spec: Some(ContainerSpec {
            image: format!("shop/{service}:1.4"),
            ..ContainerSpec::default()
        }),
        resources: Some(Resources { reservations: Some(reservations), ..Resources::default() }),
        ..TaskSpec::default()
    };
    let place = if slot == 0 { id(5) } else { slot.to_string() };
    Task {
        id: format!("{service}{slot}"),
        name: format!("shop_{service}.{place}.{service}{slot}"),
        labels: [("com.docker.stack.namespace".into(), "shop".into())].into(),
        slot,
        spec: spec.into(),
        status: TaskStatus { state: TaskState::Running, timestamp: ago(400_000), ..TaskStatus::default() },
        ..Task::default()
    }
}

fn with_spec(mut task: Task, change: impl FnOnce(&mut TaskSpec)) -> Task {
    let mut spec = (*task.spec).clone();
    change(&mut spec);
    task.spec = spec.into();
    task
}

fn with_constraint(task: Task, constraint: &str) -> Task {
    with_spec(task, |spec| {
        spec.placement = Some(Placement { constraints: vec![constraint.into()], ..Placement::default() });
    })
}

fn with_volume(task: Task, name: &str) -> Task {
    let mount = Mount { kind: "volume".into(), source: name.into(), ..Mount::default() };
    with_spec(task, |spec| spec.container_spec.as_mut().unwrap().mounts.push(mount))
}

/// Returns a cluster with three managers and two workers.
fn data(tasks: Vec<Task>) -> NodePageData {
    let overviews = [
        overview(1, "manager1", NodeRole::Manager, 1),
        overview(2, "manager2", NodeRole::Manager, 1),
        overview(3, "manager3", NodeRole::Manager, 1),
        overview(4, "worker1", NodeRole::Worker, 4),
        overview(5, "worker2", NodeRole::Worker, 2),
    ];
    let mut shown = node(5, "worker2", "worker");
    shown.status.addr = "10.0.0.22".into();
    shown.status.certificate_expires_at = Timestamp(NOW.0 + 70 * 86_400_000_000_000).to_rfc3339();
    shown.spec.labels = [("disk".into(), "ssd".into()), ("zone".into(), "b".into())].into();
    shown.description.runtimes = vec!["docker".into(), "process".into()];
    shown.description.engine.engine_version = "28.1".into();
    shown.description.platform.os = "linux".into();
    shown.description.platform.architecture = "x86_64".into();
    shown.description.resources.nano_cpus = 8_000_000_000;
    shown.description.resources.memory_bytes = 16 << 30;
    let load = |value: f64| Load {
        cpus: Some(3.0 + value),
        memory_bytes: Some(6 * GIB),
        received_bytes_per_second: Some(12_000_000),
        sent_bytes_per_second: Some(26_000_000),
        open_connections: 412,
        new_connections_per_second: 180.0 + 20.0 * value,
        failed_connections_per_second: 0.0,
        first_byte_ms: Some(4.0),
    };
    let point = |index: u32| LoadPoint {
        time: ago(u64::from(40 - index) * 15),
        load: load(f64::from(index * 7 % 5) / 5.0),
    };
    let task_load =
        |task: &Task| TaskLoad { id: task.id.clone(), load: Some(load(-2.5)), ..TaskLoad::default() };
    NodePageData {
        load: NodeLoad {
            load: Some(load(0.5)),
            history: (0..40).map(point).collect(),
            tasks: tasks.iter().map(task_load).collect(),
            ..NodeLoad::default()
        },
        node: shown,
        overview: ClusterOverview { nodes: overviews.into(), ..ClusterOverview::default() },
        nodes: vec![node(4, "worker1", "worker"), node(1, "manager1", "manager")],
        tasks,
    }
}

#[test]
fn drain_moves_tasks_to_nodes_with_room() {
    let moves = |to| DrainEffect::Moves { to };
    let waits = |reason: &str| DrainEffect::Waits { reason: reason.into() };
    let pinned = |constraint| with_constraint(task("api", 1, 0), constraint);
    #[rustfmt::skip]
    let cases = [ // tasks, expected effects
        (vec![task("web", 1, 0)],                                       vec![moves("manager1")]),
        (vec![task("web", 1, 0), task("web", 2, 0)],                    vec![moves("manager1"), moves("manager2")]),
        (vec![task("web", 1, 3 * GIB)],                                 vec![moves("worker1")]),
        (vec![task("web", 1, 3 * GIB), task("web", 2, 3 * GIB)],        vec![moves("worker1"), waits("no other node has 0.5 CPUs and 3.0 GiB free")]),
        (vec![task("exporter", 0, 0)],                                  vec![DrainEffect::Ends]),
        (vec![pinned("node.role == worker")],                           vec![moves("worker1")]),
        (vec![pinned("node.labels.disk==ssd")],                         vec![waits("no other node has node.labels.disk==ssd")]),
        (vec![with_volume(task("db", 1, 0), "pgdata")],                 vec![DrainEffect::Waits { reason: "the volume pgdata is on this node".into() }]),
    ];
    for (tasks, expected) in cases {
        let data = data(tasks);
        assert_eq!(drain::estimate(&data, &tasks::running(&data)), expected);
    }
}

#[test]
fn drain_respects_the_tasks_of_other_nodes() {
    let mut data = data(vec![with_spec(task("web", 1, 0), |spec| {
        spec.placement = Some(Placement { max_replicas: 1, ..Placement::default() });
    })]);
    let web = TaskOverview { service: "shop_web".into(), ..TaskOverview::default() };
    for node in &mut data.overview.nodes[..3] {
        node.tasks = vec![web.clone()];
    }
    assert_eq!(drain::estimate(&data, &tasks::running(&data)), [DrainEffect::Moves { to: "worker1" }]);
    data.overview.nodes[3].tasks = vec![web];
    let full = DrainEffect::Waits { reason: "the other nodes already run 1 task".into() };
    assert_eq!(drain::estimate(&data, &tasks::running(&data)), [full]);
    data.overview.nodes.iter_mut().for_each(|node| node.availability = NodeAvailability::Drain);
    assert_eq!(drain::estimate(&data, &tasks::running(&data)), [DrainEffect::NoNode]);
}

#[test]
fn dialog_describes_the_effect_of_a_drain() {
    let web = |slot| task("web", slot, 0);
    let large = |slot| task("db", slot, 64 * GIB);
    #[rustfmt::skip]
    let cases = [
        (vec![],                                  "The node has no tasks, and receives no new ones."),
        (vec![web(1), web(2)],                    "Moves 2 tasks to other nodes."),
        (vec![web(1), large(1)],                  "Moves 1 task to other nodes. Stops shop_db.1, which cannot run elsewhere."),
        (vec![large(1), large(2)],                "Stops shop_db.1 and shop_db.2, which cannot run elsewhere."),
        ((1..6).map(large).collect(),             "Stops shop_db.1, shop_db.2, shop_db.3 and 2 more, which cannot run elsewhere."),
        (vec![with_volume(web(1), "data")],       "Stops shop_web.1, which cannot run elsewhere."),
        (vec![task("exporter", 0, 0)],            "Ends 1 task of services that run on every node."),
    ];
    for (tasks, expected) in cases {
        let data = data(tasks);
        let tasks = tasks::running(&data);
        assert_eq!(drain::summary(&tasks, &drain::estimate(&data, &tasks)), expected);
    }
    let mut last = data(vec![web(1)]);
    last.overview.nodes.clear();
    let tasks = tasks::running(&last);
    let text = drain::summary(&tasks, &drain::estimate(&last, &tasks));
    assert_eq!(text, "This is the last node that accepts tasks. Stops shop_web.1 until another node does.");
}

#[test]
fn actions_depend_on_the_role_and_the_state() {
    use AccessRole::{Admin, Operator, Viewer};
    #[rustfmt::skip]
    let cases = [ // role of the user, role of the node, availability, managers, buttons
        (Viewer,   "worker",  "active", 3, vec![]),
        (Operator, "worker",  "active", 3, vec![]),
        (Admin,    "worker",  "active", 3, vec!["--availability drain", "--availability pause", "promote"]),
        (Admin,    "worker",  "pause",  3, vec!["--availability active", "--availability drain", "promote"]),
        (Admin,    "worker",  "drain",  3, vec!["--availability active", "promote"]),
        (Admin,    "manager", "drain",  3, vec!["--availability active", "demote"]),
        (Admin,    "manager", "drain",  1, vec!["--availability active"]),
    ];
    for (user, role, availability, managers, expected) in cases {
        let mut data = data(Vec::new());
        data.node.spec.role = role.into();
        data.node.spec.availability = availability.into();
        data.overview.nodes.drain(managers..3);
        let actions = actions::actions(&data, "", user);
        assert_eq!(actions.len(), expected.len(), "{actions:?}");
        for (action, expected) in actions.iter().zip(expected) {
            assert!(action.line.contains(expected), "{action:?}");
            assert!(action::arguments(&action.line).is_some(), "the dashboard runs {}", action.line);
        }
    }
}

#[test]
fn change_of_role_shows_how_many_managers_can_fail() {
    #[rustfmt::skip]
    let cases = [ // role of the node, managers, effect
        ("worker",  1, "Makes 2 managers. If one of them fails, nothing in the cluster can be changed."),
        ("worker",  2, "Makes 3 managers, of which 1 can fail."),
        ("worker",  3, "Makes 4 managers. An even number tolerates no more failures than 3."),
        ("manager", 2, "Leaves 1 manager. If it fails, nothing in the cluster can be changed, and only a backup can restore it."),
        ("manager", 3, "Leaves 2 managers. If one of them fails, nothing in the cluster can be changed."),
    ];
    for (role, managers, expected) in cases {
        let mut data = data(Vec::new());
        data.node.spec.role = role.into();
        data.overview.nodes.drain(managers..3);
        let actions = actions::actions(&data, "", AccessRole::Admin);
        assert_eq!(actions.last().map(|action| &*action.effect), Some(expected));
    }
    let mut data = data(Vec::new());
    data.node.spec.role = "manager".into();
    data.node.manager_status = Some(ManagerStatus { leader: true, ..ManagerStatus::default() });
    let actions = actions::actions(&data, "", AccessRole::Admin);
    assert!(
        actions.last().is_some_and(|action| action.effect.ends_with("Another manager becomes the leader."))
    );
}

#[test]
fn commands_use_the_hostname_only_if_it_identifies_the_node() {
    let id = id(5);
    #[rustfmt::skip]
    let cases = [("worker2", "worker2"), ("worker1", &*id), ("self", &*id), ("-H", &*id), ("a b", &*id), ("", &*id)];
    for (hostname, expected) in cases {
        let mut data = data(Vec::new());
        data.node.description.hostname = hostname.into();
        data.overview.nodes[4].hostname = hostname.into();
        assert_eq!(data.reference(), expected, "{hostname}");
    }
}

fn page_text(data: &NodePageData) -> String {
    text(&page(data, &context()).main())
}

fn down() -> NodePageData {
    let mut data = data(vec![task("web", 1, 0), task("api", 2, 0), task("exporter", 0, 0)]);
    data.node.status.state = NodeState::Down;
    data.node.status.message = "heartbeat failure".into();
    data.overview.nodes[4].state = NodeState::Down;
    data.overview.nodes[4].since = ago(40);
    let moved = TaskOverview {
        name: "web.1".into(),
        service: "shop_web".into(),
        moved_to: "worker1".into(),
        ..TaskOverview::default()
    };
    data.overview.nodes[4].tasks = vec![moved];
    data
}

#[test]
fn page_of_a_failed_node_shows_where_its_tasks_went() {
    let text = page_text(&down());
    #[rustfmt::skip]
    let expected = [
        "Down for 40 s Heartbeat failure",
        "1 of 3 tasks moved to other nodes",
        "shop_web.1 Moved to worker1",
        "shop_api.2 Waits for a suitable node",
        "shop_exporter Starts again with the node",
        "ssh 10.0.0.22 journalctl",
        "swarm service rebalance shop_web",
        "swarm node rm worker2",
    ];
    for expected in expected {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(!text.contains("Drain"), "a failed node has no tasks to move: {text}");
    let mut hostile = down();
    hostile.node.status.addr = "-oProxyCommand=reboot".into();
    assert!(
        page_text(&hostile).contains("ssh worker2 journalctl"),
        "nodes report their addresses themselves"
    );
    let mut large = down();
    large.overview.running_tasks = 100_000;
    large.overview.nodes[4].tasks.clear();
    let text = page_text(&large);
    assert!(text.contains("Tasks 3 tasks") && text.contains("shop_web.1 See the service"), "{text}");
}

#[test]
fn page_shows_state_and_load() {
    let mut data = data(vec![task("web", 1, GIB)]);
    let text = page_text(&data);
    #[rustfmt::skip]
    let expected = [
        "Ready 1 task · 190 connections/s · ready for 112 d",
        "linux, x86_64, 8 CPUs, 16 GiB",
        "Docker 28.1, process",
        "valid for 70 d",
        "shop_web.1 Running 1.4 4 d 0.50 6.0 GiB 1.0 GiB manager1",
    ];
    for expected in expected {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    #[rustfmt::skip]
    let cases = [("drain", "Draining"), ("pause", "Paused")];
    for (availability, expected) in cases {
        data.node.spec.availability = availability.into();
        assert!(page_text(&data).contains(expected), "{availability}");
    }
}
