//! Sample data for tests.

use model::engine_api::container::{ContainerSpec, SecretReference};
use model::engine_api::load::{Load, LoadPoint, ServiceLoad, TaskLoad};
use model::engine_api::problem::{Problem, ProblemCommand, ProblemSeverity, ServiceState, ServiceVerdict};
use model::engine_api::service::{
    Endpoint, Explanation, Mode, NodeVerdict, Port, Replicated, Service, ServiceSpec, ServiceStatus,
    SlotTask, SpecDifference, SpecVersion, UpdateConfig, UpdateProgress, UpdateStatus, WaitingTask,
};
use model::engine_api::task::{NetworkAttachment, Placement, Reservations, Resources, TaskSpec};
use model::object::service::UpdateState;
use model::object::stack::STACK_LABEL;
use model::object::{NodeAvailability, NodeState, TaskState};

use super::ServiceData;
use crate::sample::ago;

const GIB: u64 = 1 << 30;

/// Returns a service without published ports. Each task reserves `cpus` processors and `memory_bytes` of memory.
fn service(name: &str, version: &str, replicas: u64, cpus: i64, memory_bytes: u64) -> Service {
    let reservations = Reservations {
        nano_cpus: cpus * 1_000_000_000,
        memory_bytes: i64::try_from(memory_bytes).expect("the size is small"),
        ..Reservations::default()
    };
    let image = format!("registry.example.com/shop/{name}:{version}");
    let task_template = TaskSpec {
        container_spec: Some(ContainerSpec { image, ..ContainerSpec::default() }),
        resources: Some(Resources { reservations: Some(reservations), ..Resources::default() }),
        ..TaskSpec::default()
    };
    let spec = ServiceSpec {
        name: format!("shop_{name}"),
        labels: [(STACK_LABEL.to_owned(), "shop".to_owned())].into(),
        task_template,
        mode: Mode { replicated: Some(Replicated { replicas: Some(replicas) }), ..Mode::default() },
        update_config: Some(UpdateConfig {
            parallelism: 2,
            delay: 10_000_000_000,
            order: "start-first".into(),
            ..UpdateConfig::default()
        }),
        ..ServiceSpec::default()
    };
    Service { id: format!("{name}00000000000000000000"), spec, ..Service::default() }
}

fn task(service: &str, slot: u64, state: TaskState, seconds: u64) -> SlotTask {
    let nodes = ["manager1", "manager2", "worker1", "worker2", "worker3"];
    SlotTask {
        id: format!("{service}{slot}"),
        state,
        since: ago(seconds),
        spec_number: 13,
        slot: Some(slot),
        hostname: if state == TaskState::Pending {
            String::new()
        } else {
            nodes[slot as usize % nodes.len()].into()
        },
        ..SlotTask::default()
    }
}

fn verdict(state: ServiceState, seconds: u64) -> ServiceVerdict {
    ServiceVerdict { state, since: ago(seconds), ..ServiceVerdict::default() }
}

fn load(cpus: f64, memory_bytes: u64, connections: f64) -> Load {
    Load {
        cpus: Some(cpus),
        memory_bytes: Some(memory_bytes),
        new_connections_per_second: connections,
        first_byte_ms: (connections > 0.0).then_some(45.2),
        ..Load::default()
    }
}

fn task_loads(tasks: &[SlotTask], load: &Load) -> Vec<TaskLoad> {
    let running = tasks.iter().filter(|task| task.state == TaskState::Running);
    running
        .map(|task| TaskLoad { id: task.id.clone(), load: Some(load.clone()), ..TaskLoad::default() })
        .collect()
}

/// Returns a service with 12 running tasks and a finished update.
pub fn running() -> ServiceData {
    let mut service = service("web", "1.4", 12, 0, GIB / 2);
    let port = |published_port, target_port| Port {
        protocol: "tcp".into(),
        published_port,
        target_port,
        publish_mode: "ingress".into(),
        ..Port::default()
    };
    service.endpoint = Endpoint { ports: vec![port(80, 8080), port(443, 8443)], ..Endpoint::default() };
    let template = &mut service.spec.task_template;
    template.networks = vec![NetworkAttachment { target: "net1".into(), ..NetworkAttachment::default() }];
    let reservations = template.resources.as_mut().and_then(|resources| resources.reservations.as_mut());
    reservations.expect("the service has reservations").nano_cpus = 500_000_000;
    let secret = SecretReference { secret_name: "shop_tls-cert".into(), ..SecretReference::default() };
    template.container_spec.as_mut().expect("the service has containers").secrets = vec![secret];
    let tasks: Vec<SlotTask> =
        (1..=12).map(|slot| task("web", slot, TaskState::Running, 6 * 86_400)).collect();
    let points = (0..40).map(|index| LoadPoint {
        load: Load {
            failed_connections_per_second: if index == 30 { 0.33 } else { 0.0 },
            ..load(5.2, GIB, 552.0)
        },
        ..LoadPoint::default()
    });
    let difference = |member: &str, removed: &str, added: &str| SpecDifference {
        member: member.into(),
        removed: vec![removed.into()],
        added: vec![added.into()],
    };
    let version = |number, seconds, version: &str, differences| SpecVersion {
        number,
        at: ago(seconds),
        current: number == 13,
        previous: number == 12,
        worked: true,
        image: format!("registry.example.com/shop/web:{version}"),
        differences,
        ..SpecVersion::default()
    };
    let history = vec![
        version(
            13,
            6 * 86_400,
            "1.4",
            vec![difference("Resources.Limits.MemoryBytes", "268435456", "536870912")],
        ),
        version(12, 12 * 86_400, "1.4", vec![difference("Mode.Replicated.Replicas", "8", "12")]),
        version(
            11,
            12 * 86_400,
            "1.4",
            vec![difference(
                "Image",
                "registry.example.com/shop/web:1.3.2",
                "registry.example.com/shop/web:1.4",
            )],
        ),
        version(10, 30 * 86_400, "1.3.2", vec![]),
    ];
    ServiceData {
        explanation: Explanation {
            name: "shop_web".into(),
            service_status: ServiceStatus { running_tasks: 12, desired_tasks: 12, completed_tasks: 0 },
            update_status: Some(UpdateStatus {
                state: Some(UpdateState::Completed),
                started_at: Some(ago(6 * 86_400 + 120)),
                completed_at: Some(ago(6 * 86_400)),
                message: "update completed".into(),
                ..UpdateStatus::default()
            }),
            verdict: verdict(ServiceState::Works, 6 * 86_400),
            slots: 12,
            tasks: tasks.clone(),
            ..Explanation::default()
        },
        history,
        load: ServiceLoad {
            load: Some(load(5.2, 22 * GIB / 10, 552.0)),
            history: points.collect(),
            tasks: task_loads(&tasks, &load(0.43, 186 << 20, 46.0)),
            ..ServiceLoad::default()
        },
        networks: [("net1".to_owned(), "shop_front".to_owned())].into(),
        service,
        ..ServiceData::default()
    }
}

/// Returns the service of [`running`] during an update to a new image: 3 of its 12 tasks are updated.
pub fn updating() -> ServiceData {
    let mut data = running();
    data.service.previous_spec = Some(data.service.spec.clone());
    let container =
        data.service.spec.task_template.container_spec.as_mut().expect("the service has containers");
    container.image = "registry.example.com/shop/web:1.5".into();
    data.explanation.update_status = Some(UpdateStatus {
        state: Some(UpdateState::Updating),
        started_at: Some(ago(202)),
        completed_at: None,
        message: "update in progress".into(),
        ..UpdateStatus::default()
    });
    data.explanation.verdict = verdict(ServiceState::Updating, 202);
    data.explanation.update_progress = Some(UpdateProgress { updated_tasks: 3, failed_tasks: 0 });
    for task in data.explanation.tasks.iter_mut().take(3) {
        task.spec_number = 14;
        task.updated = true;
        task.since = ago(130);
    }
    for version in &mut data.history {
        version.current = false;
        version.previous = version.number == 13;
    }
    let images = ["1.4", "1.5"].map(|version| vec![format!("registry.example.com/shop/web:{version}")]);
    let [removed, added] = images;
    let image = added[0].clone();
    let differences = vec![
        SpecDifference { member: "Image".into(), removed, added },
        SpecDifference {
            member: "Env".into(),
            removed: vec!["CHECKOUT_V2=off".into()],
            added: vec!["CHECKOUT_V2=on".into()],
        },
    ];
    let version =
        SpecVersion { number: 14, at: ago(202), current: true, image, differences, ..SpecVersion::default() };
    data.history.insert(0, version);
    data
}

/// Returns a service whose last task is pending, because it needs more memory than any suitable node has free.
pub fn pending() -> ServiceData {
    let mut service = service("worker", "1.4", 4, 2, 8 * GIB);
    service.spec.task_template.placement =
        Some(Placement { constraints: vec!["node.labels.disk == ssd".into()], ..Placement::default() });
    let mut tasks = vec![task("worker", 4, TaskState::Pending, 725)];
    tasks[0].error = "no suitable node (insufficient resources on 3 nodes)".into();
    tasks.extend((1..=3).map(|slot| task("worker", slot, TaskState::Running, 31 * 86_400)));
    let node = |hostname: &str, state: NodeState, free_memory_bytes, reason: &str| NodeVerdict {
        hostname: hostname.into(),
        state,
        availability: NodeAvailability::Active,
        cpus: 8.0,
        free_cpus: 4.0,
        memory_bytes: 16 * GIB,
        free_memory_bytes,
        reasons: vec![reason.into()],
        ..NodeVerdict::default()
    };
    let waiting = WaitingTask {
        id: tasks[0].id.clone(),
        slot: 4,
        state: TaskState::Pending,
        reason: tasks[0].error.clone(),
    };
    ServiceData {
        load: ServiceLoad {
            load: Some(load(4.5, 9 * GIB, 0.0)),
            tasks: task_loads(&tasks, &load(1.5, 3 * GIB, 0.0)),
            ..ServiceLoad::default()
        },
        explanation: Explanation {
            name: "shop_worker".into(),
            service_status: ServiceStatus { running_tasks: 3, desired_tasks: 4, completed_tasks: 0 },
            waiting: vec![waiting],
            waiting_tasks: 1,
            nodes: vec![
                node(
                    "worker3",
                    NodeState::Ready,
                    6 * GIB,
                    "insufficient resources: memory: 8 GiB requested, 6 GiB free",
                ),
                node(
                    "worker1",
                    NodeState::Ready,
                    5 * GIB,
                    "insufficient resources: memory: 8 GiB requested, 5 GiB free",
                ),
                node(
                    "worker2",
                    NodeState::Ready,
                    4 * GIB,
                    "insufficient resources: memory: 8 GiB requested, 4 GiB free",
                ),
                node(
                    "manager1",
                    NodeState::Ready,
                    12 * GIB,
                    "scheduling constraints not satisfied: node.labels.disk == ssd",
                ),
                node(
                    "manager2",
                    NodeState::Ready,
                    12 * GIB,
                    "scheduling constraints not satisfied: node.labels.disk == ssd",
                ),
                node("worker4", NodeState::Down, 16 * GIB, "not available for new tasks: node is down"),
            ],
            verdict: verdict(ServiceState::Degraded, 725),
            slots: 4,
            tasks,
            ..Explanation::default()
        },
        history: vec![SpecVersion {
            number: 13,
            at: ago(725),
            current: true,
            image: "registry.example.com/shop/worker:1.4".into(),
            ..SpecVersion::default()
        }],
        service,
        ..ServiceData::default()
    }
}

/// Returns a service whose tasks fail, because its image does not exist.
pub fn failing() -> ServiceData {
    let service = service("web", "nope", 2, 0, 0);
    let mut tasks = [1, 2].map(|slot| task("web", slot, TaskState::Rejected, 5));
    tasks.iter_mut().for_each(|task| task.error = "No such image: web:nope".into());
    let cause = Problem {
        kind: "image-unavailable".into(),
        severity: ProblemSeverity::Error,
        summary: "2 of 2 tasks cannot get their image: No such image: web:nope".into(),
        tasks: 2,
        task_id: tasks[1].id.clone(),
        hostname: "worker1".into(),
        since: ago(5),
        command: ProblemCommand {
            label: "Fix".into(),
            line: "swarm service update --image IMAGE shop_web".into(),
        },
        ..Problem::default()
    };
    let verdict = ServiceVerdict { causes: vec![cause], ..verdict(ServiceState::Failing, 5) };
    ServiceData {
        explanation: Explanation {
            name: "shop_web".into(),
            service_status: ServiceStatus { running_tasks: 0, desired_tasks: 2, completed_tasks: 0 },
            verdict,
            slots: 2,
            tasks: tasks.into(),
            ..Explanation::default()
        },
        service,
        ..ServiceData::default()
    }
}
