//! Texts of the problems of services: numbers of tasks, shortened errors, and amounts of resources.

use std::collections::BTreeSet;

use model::object::task_error::TaskCause;
use model::object::{Service, Task, TaskState};

use super::faults::TaskFault;
use crate::placement::{ReservedResource, ResourceShortage};

/// Part of a task's error if nodes have too few free resources, such as memory or CPU time.
pub(crate) const INSUFFICIENT_RESOURCES: &str = "insufficient resources";

/// Returns the type of the problem, which is also a label value of the metric `swarm_problems`.
pub(crate) fn kind(fault: TaskFault) -> &'static str {
    match fault {
        TaskFault::Pending => "task-pending",
        TaskFault::ImageUnavailable => "image-unavailable",
        TaskFault::PortConflict => "port-conflict",
        TaskFault::MissingSecret => "secret-missing",
        TaskFault::UnusableData => "data-unusable",
        TaskFault::DiskFull => "disk-full",
        TaskFault::OutOfMemory => "out-of-memory",
        TaskFault::FailingHealthCheck => "health-check-failing",
        TaskFault::UnreadyMember => "group-not-ready",
        TaskFault::NotListening => "task-not-listening",
        TaskFault::CrashLoop => "crash-loop",
        TaskFault::NotRestarted => "task-failed",
        TaskFault::Stopped => "task-stopped",
        TaskFault::ForeignWriter => "foreign-writer",
    }
}

/// Returns a text such as `1 of 4 tasks is pending: insufficient memory on 5 nodes`.
pub(crate) fn summary(fault: TaskFault, tasks: usize, total: usize, reason: &str) -> String {
    let (one, many) = match fault {
        TaskFault::Pending => ("is pending", "are pending"),
        TaskFault::ImageUnavailable => ("cannot get its image", "cannot get their image"),
        TaskFault::PortConflict => ("cannot use its port", "cannot use their ports"),
        TaskFault::MissingSecret => ("lacks a secret or config", "lack a secret or config"),
        TaskFault::UnusableData | TaskFault::ForeignWriter => ("waits for its data", "wait for their data"),
        TaskFault::DiskFull => ("is on a node with a full disk", "are on nodes with a full disk"),
        TaskFault::OutOfMemory => ("runs out of memory", "run out of memory"),
        TaskFault::FailingHealthCheck => ("fails its health check", "fail their health check"),
        TaskFault::UnreadyMember => ("receives no connections", "receive no connections"),
        TaskFault::NotListening => (
            "accepts no connections, so its predecessor keeps running",
            "accept no connections, so their predecessors keep running",
        ),
        TaskFault::CrashLoop => ("keeps failing", "keep failing"),
        TaskFault::NotRestarted => ("has failed and is not restarted", "have failed and are not restarted"),
        TaskFault::Stopped => {
            ("is down, and its restart condition is none", "are down, and their restart condition is none")
        }
    };
    let verb = if tasks == 1 { one } else { many };
    // Omit the reason for failing health checks and lack of memory, because it would only repeat `verb`.
    let reason =
        if matches!(fault, TaskFault::FailingHealthCheck | TaskFault::OutOfMemory) { "" } else { reason };
    let separator = if reason.is_empty() { "" } else { ": " };
    format!("{tasks} of {} {verb}{separator}{reason}", count(total, "task"))
}

/// Returns a text such as `1 of 1 task waits for node2, which is down and has the volume data`. `reason` starts with
/// `waits`.
pub(crate) fn waits_for_data(tasks: usize, total: usize, reason: &str) -> String {
    let reason = if tasks == 1 { reason.into() } else { reason.replacen("waits", "wait", 1) };
    format!("{tasks} of {} {reason}", count(total, "task"))
}

/// Error of a service whose tasks end with exit code 0. Many servers do this after they have started in the background.
const EXITS_SUCCESSFULLY: &str = "the program exits with code 0, but the tasks of a service must keep running. If it \
     starts a server in the background, use its option for the foreground";

/// Returns the reason in the status of a task, without the parts that the summary already contains.
pub(crate) fn reason(task: &Task) -> String {
    let status = &task.status;
    let error = &*status.error;
    if error.is_empty() && status.state == TaskState::Complete {
        return EXITS_SUCCESSFULLY.into();
    }
    if status.error.cause() == Some(TaskCause::FailingHealthCheck) {
        return "its health check fails".into();
    }
    let known = ["task: ", "cannot pull "];
    let error = known.iter().find_map(|prefix| error.strip_prefix(prefix)).unwrap_or(error);
    let nodes = error.strip_prefix("no suitable node (").and_then(|reasons| reasons.strip_suffix(')'));
    nodes.unwrap_or(error).into()
}

pub(crate) fn running(running: usize, total: usize) -> String {
    match running {
        0 => "No task of the service is running.".into(),
        1 => format!("1 of {} is running.", count(total, "task")),
        _ => format!("{running} of {} are running.", count(total, "task")),
    }
}

pub(crate) fn ports(ports: &BTreeSet<u16>, nodes: usize, total: usize) -> String {
    let numbers: Vec<String> = ports.iter().map(u16::to_string).collect();
    let (noun, verb) = if ports.len() == 1 { ("port", "does") } else { ("ports", "do") };
    format!("Published {noun} {} {verb} not work on {nodes} of {}", numbers.join(", "), count(total, "node"))
}

pub(crate) fn insufficient(short: &ResourceShortage) -> &'static str {
    match short.resource {
        ReservedResource::Memory => "insufficient memory",
        ReservedResource::Cpus => "insufficient CPUs",
    }
}

/// Describes the reservation of pending tasks, and how it would have to change. `node` is the name of the node with the
/// largest free amount.
pub(crate) fn shortage(short: &ResourceShortage, tasks: usize, node: &str) -> String {
    let amount = |amount| amount_text(short.resource, amount);
    let reserved = amount(short.reserved);
    match short.fitting {
        Some(fitting) if tasks == 1 => {
            format!("Each task reserves {reserved}. With {}, the task fits on {node}.", amount(fitting))
        }
        Some(fitting) => {
            format!("Each task reserves {reserved}. With {}, all of them fit.", amount(fitting))
        }
        None => {
            let free = amount(short.free);
            format!("Each task reserves {reserved}, and no suitable node has more than {free} free.")
        }
    }
}

/// Returns the command that reduces the reservation so that the pending tasks fit, or `None` if no smaller reservation
/// is known to help.
pub(crate) fn smaller_reservation(short: &ResourceShortage, service: &str) -> Option<String> {
    let fitting = short.fitting?;
    let option = match short.resource {
        ReservedResource::Memory => match fitting >> 20 {
            mebibytes if mebibytes % 1024 == 0 => format!("--reserve-memory {}g", mebibytes / 1024),
            mebibytes => format!("--reserve-memory {mebibytes}m"),
        },
        ReservedResource::Cpus => format!("--reserve-cpu {}", cpus(fitting)),
    };
    Some(format!("swarm service update {option} {service}"))
}

pub(crate) fn memory_limit(service: &Service) -> String {
    match service.spec().task.resources.limits.memory_bytes {
        0 => " The service has no memory limit, so the memory of the node was exhausted.".into(),
        limit => format!(" Each task may use {}.", amount_text(ReservedResource::Memory, limit)),
    }
}

fn amount_text(resource: ReservedResource, amount: i64) -> String {
    match resource {
        ReservedResource::Memory if amount >= 1 << 30 => {
            format!("{} GiB of memory", (amount as f64 / f64::from(1 << 30) * 10.0).floor() / 10.0)
        }
        ReservedResource::Memory => format!("{} MiB of memory", amount >> 20),
        ReservedResource::Cpus => format!("{} CPUs", cpus(amount)),
    }
}

fn cpus(billionths: i64) -> f64 {
    (billionths as f64 / 1e8).floor() / 10.0
}

fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}
