//! Selects the command that usually helps with the fault of a task. `service create`, `stack deploy`, `explain`, `doctor`
//! and the dashboard show the same command.

use model::engine_api::problem::ProblemCommand;
use model::object::placement::Constraint;
use model::object::ports::{PortConfig, PortProtocol, PublishMode};
use model::object::task_error::TaskCause;
use model::object::volume::is_volume_name;
use model::object::{Node, NodeAvailability, NodeState, Service, Task};
use store::Tables;

use super::faults::TaskFault;
use super::updates;
use crate::nodes::problems::{inspect_node, node_reference};
use crate::placement::could_run;
use crate::services::start::eligibility::may_run_global_task;

/// Smallest memory limit that is recommended after a program has used all of its memory.
const MEMORY_LIMIT_MIN: i64 = 64 << 20;

pub(crate) fn command(label: &str, line: String) -> ProblemCommand {
    ProblemCommand { label: label.into(), line }
}

pub(crate) fn explain(service: &Service) -> ProblemCommand {
    command("Inspect", format!("swarm service explain {}", service.name()))
}

pub(crate) fn update(service: &Service, options: &str) -> ProblemCommand {
    command("Fix", format!("swarm service update {options} {}", service.name()))
}

/// Returns the next command after a fault. `task` is the newest task that has the fault.
pub(crate) fn next_command(
    tables: &Tables,
    service: &Service,
    fault: TaskFault,
    task: Option<&Task>,
) -> ProblemCommand {
    let cause = task.and_then(|task| task.status.error.cause());
    if cause.is_some_and(TaskCause::is_placement)
        && let Some(command) = restore_node(tables, service)
    {
        return command;
    }
    match cause {
        _ if fault == TaskFault::Stopped => update(service, "--force"),
        Some(TaskCause::ForeignWriter) => {
            task.and_then(|task| stop_foreign_writer(tables, task)).unwrap_or_else(|| explain(service))
        }
        Some(cause) if cause.is_image() && updates::previous_worked(service) => updates::roll_back(service),
        Some(TaskCause::ImageNotFound) => update(service, "--image IMAGE"),
        Some(TaskCause::NoCredentials) => update(service, "--with-registry-auth"),
        Some(TaskCause::PortInUse) => {
            let ports = service.spec().endpoint.iter().flat_map(|endpoint| &endpoint.ports);
            other_port(service, ports.filter(|port| port.published != 0).collect())
        }
        Some(TaskCause::OutOfMemory) => more_memory(service),
        Some(TaskCause::UnmetConstraints) => other_constraints(service),
        Some(TaskCause::InsufficientResources) => other_reservation(tables, service),
        Some(TaskCause::MissingSecret) => inspect_secrets(tables, service),
        Some(TaskCause::UnusableData) => command("Inspect", "swarm volume ls".into()),
        Some(TaskCause::DiskFull) => {
            let node = task.and_then(|task| tables.nodes.get(task.node?));
            node.map_or_else(|| explain(service), |node| inspect_node(tables, node))
        }
        Some(TaskCause::FailingHealthCheck | TaskCause::Exited) => logs(service),
        // The program has exited with code 0.
        None if fault == TaskFault::CrashLoop && task.is_some() => logs(service),
        None if fault == TaskFault::NotListening => logs(service),
        _ => explain(service),
    }
}

/// Returns the next command for a service that lacks tasks without a known fault.
pub(crate) fn start_missing_tasks(tables: &Tables, service: &Service) -> ProblemCommand {
    let spec = service.spec();
    if tables.tasks_of_service(service.id).any(|task| task.should_run()) || service.waiting.is_some() {
        explain(service)
    } else if tables.nodes.iter().any(|node| may_run_global_task(node, spec)) {
        update(service, "--force")
    } else if let Some(command) = restore_node(tables, service) {
        command
    } else if spec.task.placement.constraints.is_empty() {
        explain(service)
    } else {
        other_constraints(service)
    }
}

pub(crate) fn stop_foreign_writer(tables: &Tables, task: &Task) -> Option<ProblemCommand> {
    // Validate the container name, because it comes from a node and ends up in a command that users copy. Names of
    // containers and volumes permit the same characters.
    let writer = task.status.foreign_writer.as_ref().filter(|writer| is_volume_name(&writer.container))?;
    let node = node_reference(tables, tables.nodes.get(task.node?)?);
    Some(command(&format!("Fix on {node}"), writer.stop_command()))
}

/// Recommends to restore a node that is down, paused or drained, and that could otherwise run a task of the service.
fn restore_node(tables: &Tables, service: &Service) -> Option<ProblemCommand> {
    let is_away = |node: &Node| {
        node.status.state == NodeState::Down || node.spec.availability != NodeAvailability::Active
    };
    let node = tables.nodes.iter().find(|node| is_away(node) && could_run(node, service.spec()))?;
    if node.status.state == NodeState::Down {
        return Some(inspect_node(tables, node));
    }
    Some(command("Fix", format!("swarm node update --availability active {}", node_reference(tables, node))))
}

/// Recommends a smaller reservation if no node is large enough. Otherwise, users must first see how full the nodes are.
fn other_reservation(tables: &Tables, service: &Service) -> ProblemCommand {
    let reserved = &service.spec().task.resources.reservations;
    let nodes = || tables.nodes.iter().filter_map(|node| Some(&node.description.as_ref()?.resources));
    if nodes().all(|node| node.memory_bytes < reserved.memory_bytes) {
        update(service, "--reserve-memory BYTES")
    } else if nodes().all(|node| node.nano_cpus < reserved.nano_cpus) {
        update(service, "--reserve-cpu CPUS")
    } else {
        explain(service)
    }
}

/// Recommends to inspect the secrets whose values come from a provider. The managers have the values of all others.
fn inspect_secrets(tables: &Tables, service: &Service) -> ProblemCommand {
    let references = service.spec().task.container.secrets.iter();
    let secrets = references.filter_map(|reference| tables.payloads.get(reference.payload()?));
    let names: Vec<&str> =
        secrets.filter(|secret| secret.spec.driver.is_some()).map(|secret| &*secret.spec.name).collect();
    match names[..] {
        [] => explain(service),
        _ => command("Inspect", format!("swarm secret inspect --pretty {}", names.join(" "))),
    }
}

pub(crate) fn logs(service: &Service) -> ProblemCommand {
    command("Logs", format!("swarm service logs --tail 20 {}", service.name()))
}

/// Recommends another published port in place of the one that is in use. `ports` are the ports that may be in use.
pub(crate) fn other_port(service: &Service, ports: Vec<&PortConfig>) -> ProblemCommand {
    match ports[..] {
        [PortConfig { target, protocol: PortProtocol::Tcp, mode: PublishMode::Ingress, .. }] => {
            update(service, &format!("--publish-rm {target} --publish-add PORT:{target}"))
        }
        [PortConfig { target, protocol, mode, .. }] => {
            let port = format!("target={target},protocol={protocol},mode={mode}");
            update(service, &format!("--publish-rm {port} --publish-add published=PORT,{port}"))
        }
        _ => update(service, "--publish-rm TARGET --publish-add PORT:TARGET"),
    }
}

/// Recommends twice the memory limit of the service. Without a limit, the node itself has no free memory, so recommends
/// a reservation, with which the task only starts on a node with enough memory.
pub(crate) fn more_memory(service: &Service) -> ProblemCommand {
    let resources = &service.spec().task.resources;
    let mebibytes = |bytes: i64| (bytes.max(MEMORY_LIMIT_MIN) + (1 << 20) - 1) >> 20;
    match resources.limits.memory_bytes {
        0 => update(service, "--reserve-memory BYTES"),
        limit => update(service, &format!("--limit-memory {}m", mebibytes(limit.saturating_mul(2)))),
    }
}

/// Recommends a node label with which a node meets the constraints, or else to remove the constraints.
fn other_constraints(service: &Service) -> ProblemCommand {
    let constraints = &service.spec().task.placement.constraints;
    let label = |text: &String| Constraint::parse(text).ok()?.sufficient_label();
    let labels: Option<Vec<String>> = constraints.iter().map(label).collect();
    let options = |name: &str, values: &[String]| {
        values.iter().map(|value| format!("{name} {value}")).collect::<Vec<_>>().join(" ")
    };
    // Only suggest constraints that are safe in shell quotes, because operators write them and other
    // users copy the command.
    let is_quotable = constraints.iter().all(|text| !text.contains(|c: char| c == '\'' || c.is_control()));
    match labels {
        Some(labels) => command("Fix", format!("swarm node update {} NODE", options("--label-add", &labels))),
        None if is_quotable => {
            let quoted: Vec<String> = constraints.iter().map(|text| format!("'{text}'")).collect();
            update(service, &options("--constraint-rm", &quoted))
        }
        None => explain(service),
    }
}

#[cfg(test)]
mod tests {
    use model::object::task_error::TaskError;
    use model::object::{ServiceId, ServiceSpec, TaskId, TaskSlot, TaskState};

    use super::*;

    #[test]
    fn each_cause_leads_to_a_command() {
        let with = |change: &dyn Fn(&mut ServiceSpec)| {
            let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
            change(&mut spec);
            Service::new(ServiceId(1), spec, Default::default())
        };
        let plain = with(&|_| {});
        let limited = with(&|spec| spec.task.resources.limits.memory_bytes = 100 << 20);
        let constrained = |text: &str| {
            let constraints = vec![text.to_owned()];
            with(&move |spec| spec.task.placement.constraints = constraints.clone())
        };
        let port = PortConfig { target: 80, published: 8080, ..PortConfig::default() };
        let published = with(&|spec| spec.endpoint.get_or_insert_default().ports = vec![port.clone()]);
        let on_host = PortConfig { mode: PublishMode::Host, ..port.clone() };
        let on_host = with(&|spec| spec.endpoint.get_or_insert_default().ports = vec![on_host.clone()]);
        #[rustfmt::skip]
        let cases = [
            (&on_host,   TaskCause::PortInUse,          "swarm service update --publish-rm target=80,protocol=tcp,mode=host --publish-add published=PORT,target=80,protocol=tcp,mode=host web"),
            (&plain,     TaskCause::ImageNotFound,      "swarm service update --image IMAGE web"),
            (&plain,     TaskCause::NoCredentials,      "swarm service update --with-registry-auth web"),
            (&published, TaskCause::PortInUse,          "swarm service update --publish-rm 80 --publish-add PORT:80 web"),
            (&limited,   TaskCause::OutOfMemory,        "swarm service update --limit-memory 200m web"),
            (&plain,     TaskCause::OutOfMemory,        "swarm service update --reserve-memory BYTES web"),
            (&plain,     TaskCause::FailingHealthCheck, "swarm service logs --tail 20 web"),
            (&plain,     TaskCause::Exited,             "swarm service logs --tail 20 web"),
            (&plain,     TaskCause::NoSuitableNode,     "swarm service explain web"),
            (&constrained("node.labels.disk==ssd"), TaskCause::UnmetConstraints, "swarm node update --label-add disk=ssd NODE"),
            (&constrained("node.role==manager"),    TaskCause::UnmetConstraints, "swarm service update --constraint-rm 'node.role==manager' web"),
            (&constrained("node.role=='; reboot"),  TaskCause::UnmetConstraints, "swarm service explain web"),
        ];
        for (service, cause, expected) in cases {
            let mut task = Task::new(TaskId(1), service.id, TaskSlot::Number(1), 1, TaskState::Running);
            task.status.error = TaskError::new(cause, "text");
            let next = next_command(&Tables::default(), service, TaskFault::CrashLoop, Some(&task));
            assert_eq!(next.line, expected, "{cause:?}");
        }
    }
}
