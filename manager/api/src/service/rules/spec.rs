//! Validates a service spec on its own, in the same order as Docker. Checks that need other objects are in the parent
//! module.

use std::collections::BTreeSet;

use model::limits::SERVICE_SPEC_BYTES_MAX;
use model::object::container::{ContainerSpec, Mount, MountKind};
use model::object::placement::{Constraint, LabelKey};
use model::object::ports::{PortConfig, PublishMode};
use model::object::project::{ProjectFolderName, WRITABLE_MOUNTS_MAX};
use model::object::service::RuntimeKind;
use model::object::template::check_templates;
use model::object::{ServiceMode, ServiceSpec, TaskSpec};
use model::policy::conflicts::check_spec;
use model::policy::ineffective::ineffective_labels;
use model::policy::slot_order::SlotOrder;
use model::wire::codec::encoded_bytes;
use store::Tables;

use super::{image, name, ports, references};
use crate::http::error::ApiError;
use crate::http::request::shortened;

const SMTP_PORT: u16 = 25;

/// Maximum number of replicas of a service, and of completions of a job. Does not apply to global services.
const SERVICE_TASKS_MAX: u64 = 1_000_000;

/// Maximum number of placement preferences. The scheduler needs one level of recursion for each of them.
const PREFERENCES_MAX: usize = 16;

const NANO_CPUS_MIN: i64 = 1_000_000;
const MEMORY_BYTES_MIN: i64 = 4 << 20;

/// Checks everything in a service spec that can be checked without other objects, except for the settings of the cluster.
pub fn check(tables: &Tables, spec: &ServiceSpec) -> Result<(), ApiError> {
    name::check(&spec.name)?;
    check_task(&spec.task)?;
    check_mode(spec)?;
    check_project_mounts(spec)?;
    ports::check(spec.endpoint.as_ref())?;
    let schedulers = tables.cluster().map(|cluster| cluster.job_labels).unwrap_or_default();
    check_spec(spec, schedulers).map_err(|error| ApiError::invalid(error.to_string()))?;
    references::check(&spec.task)?;
    let bytes = encoded_bytes(spec);
    if bytes > SERVICE_SPEC_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "the service spec is too large: {bytes} bytes, at most {SERVICE_SPEC_BYTES_MAX} are allowed"
        )));
    }
    Ok(())
}

/// Returns warnings about settings that are valid but do not have the effect that a user probably expects.
pub fn warnings(tables: &Tables, spec: &ServiceSpec) -> Vec<String> {
    let labels = ineffective_labels(spec, tables.cluster().map(|cluster| &**cluster));
    let mut warnings: Vec<String> = labels.iter().map(ToString::to_string).collect();
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    // A process shares the IP addresses of its node. If its target port is also the published port, it conflicts with
    // the mesh, which listens on the published port on every node. A container has its own address.
    let is_same = |port: &&PortConfig| {
        spec.task.runtime == RuntimeKind::Process
            && port.mode == PublishMode::Ingress
            && port.published == port.target
    };
    for port in ports.filter(is_same) {
        warnings.push(format!(
            "port {}/{} is both target port and published port: every node listens on the published port, so a process cannot listen on all addresses of its node. Choose another published port",
            port.target, port.protocol
        ));
    }
    let is_mail = |port: &PortConfig| {
        port.target == SMTP_PORT
            && port.mode == PublishMode::Ingress
            && spec.policy().proxy_protocol.get(SMTP_PORT).is_none()
            && spec.policy().connections.host_ip(port.published).is_none()
    };
    if spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).any(is_mail) {
        warnings.push(
            "all clients of port 25 appear to come from a private address, so a mail server that trusts its own network relays \
             their mail. Publish the port with mode=host, or use the label swarm.proxy-protocol".into(),
        );
    }
    for over in spec.task.placement.spread_over.iter().filter(|over| LabelKey::parse(over).is_none()) {
        warnings.push(format!(
            "placement preference spread={over} has no effect: use node.labels.<name> or engine.labels.<name>"
        ));
    }
    if SlotOrder::is_requested(spec) && SlotOrder::of(spec).is_none() {
        warnings.push("label swarm.order=slots has no effect: it only applies to replicated services".into());
    }
    if spec.task.container.privileges.as_ref().is_some_and(|privileges| privileges.credential_spec.is_some())
    {
        warnings.push("the credential spec has no effect: it only applies to Windows".into());
    }
    warnings.extend(network_warnings(spec));
    warnings
}

fn network_warnings(spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    let networks = &spec.task.networks;
    let ports = || spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    for option in networks.iter().flat_map(|network| network.driver_options.keys()) {
        warnings.push(format!("driver option {} of a network has no effect: remove it", shortened(option)));
    }
    let policy = spec.policy();
    for number in policy.connections.host_ip_ports() {
        if ports().all(|port| port.published != number) {
            warnings.push(format!(
                "label swarm.host-ip.{number} has no effect: its suffix must be a published port of the service"
            ));
        }
    }
    if networks.iter().any(|network| network.target == "host") {
        let is_mapped = |port: &&PortConfig| {
            port.mode == PublishMode::Host && port.published != 0 && port.published != port.target
        };
        for port in ports().filter(is_mapped) {
            warnings.push(format!(
                "published port {} has no effect in the network host: clients must connect to port {}",
                port.published, port.target
            ));
        }
    }
    warnings
}

fn check_task(task: &TaskSpec) -> Result<(), ApiError> {
    let resources = &task.resources;
    check_amounts(resources.limits.nano_cpus, resources.limits.memory_bytes)?;
    check_amounts(resources.reservations.nano_cpus, resources.reservations.memory_bytes)?;
    match resources.swap_bytes {
        None | Some(-1) => {}
        Some(0..) if resources.limits.memory_bytes > 0 => {}
        // No runtime can limit the swap without limiting the memory.
        Some(swap) => {
            return Err(ApiError::invalid(format!(
                "invalid swap value {swap}: Must be -1 (unlimited), or a size together with a memory limit"
            )));
        }
    }
    for constraint in &task.placement.constraints {
        Constraint::parse(constraint).map_err(|error| ApiError::invalid(error.to_string()))?;
    }
    if task.placement.spread_over.len() > PREFERENCES_MAX {
        return Err(ApiError::invalid(format!(
            "too many placement preferences: at most {PREFERENCES_MAX} are allowed"
        )));
    }
    // Reject an environment variable without a name. The engine also rejects it, but repeats its value, which can be a
    // password, in the error of each task.
    if task.container.env.iter().any(|entry| entry.is_empty() || entry.starts_with('=')) {
        return Err(ApiError::invalid("ContainerSpec: an environment variable has no name"));
    }
    if task.container.env.iter().any(|entry| entry.contains('\0')) {
        return Err(ApiError::invalid("ContainerSpec: an environment variable contains a null character"));
    }
    check_templates(task).map_err(|error| ApiError::invalid(error.to_string()))?;
    match task.runtime {
        RuntimeKind::Container => image::check(&task.container.image)?,
        RuntimeKind::Process if task.container.command.is_empty() => {
            return Err(ApiError::invalid("ContainerSpec: a process task needs a command"));
        }
        RuntimeKind::Process | RuntimeKind::Fake | RuntimeKind::Attachment => {}
    }
    check_mounts(&task.container)
}

fn check_amounts(nano_cpus: i64, memory_bytes: i64) -> Result<(), ApiError> {
    if nano_cpus != 0 && nano_cpus < NANO_CPUS_MIN {
        return Err(ApiError::invalid(format!(
            "invalid cpu value {}: Must be at least 0.001",
            format_like_go(nano_cpus as f64 / 1e9)
        )));
    }
    if memory_bytes != 0 && memory_bytes < MEMORY_BYTES_MIN {
        return Err(ApiError::invalid(format!("invalid memory value {memory_bytes}: Must be at least 4MiB")));
    }
    Ok(())
}

/// Formats a number like `%g` in Go, so that error messages contain the same number as in Docker.
fn format_like_go(value: f64) -> String {
    if value == 0.0 || value.abs() >= 1e-4 {
        return value.to_string();
    }
    let text = format!("{value:e}");
    match text.split_once("e-") {
        Some((digits, exponent)) => format!("{digits}e-{exponent:0>2}"),
        None => text,
    }
}

fn check_mounts(container: &ContainerSpec) -> Result<(), ApiError> {
    let mut targets = BTreeSet::new();
    for Mount { kind, target, .. } in &container.mounts {
        if target.is_empty() {
            return Err(ApiError::invalid(format!(
                "invalid mount config for type {:?}: field Target must not be empty",
                kind.to_string()
            )));
        }
        if *kind == MountKind::Cluster {
            return Err(ApiError::not_implemented("cluster volumes are not supported in this version yet"));
        }
        if !targets.insert(target) {
            return Err(ApiError::invalid(format!("ContainerSpec: duplicate mount point: {target}")));
        }
    }
    Ok(())
}

/// Checks that the service only mounts its own project folders, because the source becomes a path on the nodes.
fn check_project_mounts(spec: &ServiceSpec) -> Result<(), ApiError> {
    let mounts = || spec.task.container.mounts.iter().filter(|mount| mount.kind == MountKind::Project);
    if mounts().filter(|mount| !mount.read_only).count() > WRITABLE_MOUNTS_MAX {
        return Err(ApiError::invalid(format!(
            "a service can mount at most {WRITABLE_MOUNTS_MAX} writable paths of its project. Add `:ro` to some of them"
        )));
    }
    let is_own = |mount| ProjectFolderName::of_mount(mount).is_some_and(|name| name.service == spec.name);
    match mounts().find(|mount| !is_own(mount)) {
        None => Ok(()),
        Some(Mount { target, .. }) => Err(ApiError::invalid(format!(
            "the source of the mount {target} is not a project folder of this service. Use `swarm stack deploy`"
        ))),
    }
}

fn check_mode(spec: &ServiceSpec) -> Result<(), ApiError> {
    if spec.mode.is_job() && spec.update.is_some() {
        return Err(ApiError::invalid("Jobs may not have an update config"));
    }
    let tasks = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { concurrent_max, completions } => concurrent_max.max(completions),
        ServiceMode::Global | ServiceMode::GlobalJob => 0,
    };
    if tasks > SERVICE_TASKS_MAX {
        return Err(ApiError::invalid(format!(
            "too many tasks for one service: {tasks}, at most {SERVICE_TASKS_MAX} are allowed"
        )));
    }
    Ok(())
}
