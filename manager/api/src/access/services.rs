//! Decides which specs a caller may give to a service. Pure.
//!
//! If an admin has given a service a privileged setting, an operator may still remove, scale and restart the service.
//! Other changes could replace the privileged program, or change its input or its behaviour.

use cluster_state::store::Tables;
use model::object::ports::PortConfig;
use model::object::registry::registry_of;
use model::object::{AccessRole, Service, ServiceMode, ServiceSpec, TaskSpec};
use model::policy::Labels;
use model::policy::check::change_above_role;

use super::privileges::{
    PrivilegedSetting, forbidden, is_limited, is_privileged, new_admin_setting, privileged_setting,
};
use super::registries::authorize_registry;
use crate::http::error::ApiError;

/// Programs of the node, such as its SSH server, use the ports below this one.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;
/// The usual ports of the nodes' DNS server, of Docker's API with and without TLS, of the cluster, and of the metrics.
const SWARM_PORTS: [u16; 5] = [1053, 2375, 2376, 2377, 9323];

/// Checks the current spec of a service that a caller with this role writes.
///
/// Also records in each spec whether it has privileged settings, and sets `rollback_forbidden` in each earlier spec that
/// the caller may not set. If the update fails, the automatic rollback skips these specs, because an admin may have
/// replaced them for a reason.
pub(super) fn authorize(role: AccessRole, tables: &Tables, next: &mut Service) -> Result<(), ApiError> {
    let stored = tables.services.get(next.id);
    if stored.is_some_and(|stored| stored.current == next.current && stored.earlier == next.earlier) {
        return Ok(());
    }
    let current = stored.map(|stored| &**stored.spec());
    let check = |spec: &ServiceSpec| {
        check_grant(role, current, spec)?;
        if is_limited(role, tables) {
            check_spec(tables, current, spec).and_then(|()| check_labels(role, current, spec))
        } else {
            Ok(())
        }
    };
    check(next.spec())?;
    authorize_registry(role, tables, registry_of(&next.spec().task.container.image))?;
    next.current.privileged = is_privileged(&next.current.spec.task);
    for version in next.earlier.values_mut() {
        version.privileged = is_privileged(&version.spec.task);
        version.rollback_forbidden = check(&version.spec).is_err();
    }
    Ok(())
}

/// Rejects changes of the labels of the service and of its mounts that the table of labels reserves for a higher role.
fn check_labels(role: AccessRole, current: Option<&ServiceSpec>, next: &ServiceSpec) -> Result<(), ApiError> {
    let none = Labels::default();
    let of_service = (current.map_or(&none, |spec| &spec.labels), &next.labels);
    let of_mounts = next.task.container.mounts.iter().map(|mount| {
        let mut earlier = current.iter().flat_map(|spec| &spec.task.container.mounts);
        let before =
            earlier.find(|other| other.source == mount.source).and_then(|other| other.volume.as_ref());
        let [before, after] =
            [before, mount.volume.as_ref()].map(|volume| volume.map_or(&none, |volume| &volume.labels));
        (before, after)
    });
    match of_mounts.chain([of_service]).find_map(|(before, after)| change_above_role(role, before, after)) {
        Some(label) => Err(forbidden(format!(
            "changing the label {label} of service {} needs the role admin",
            next.name
        ))),
        None => Ok(()),
    }
}

/// Returns `true` if both specs run the same program with the same settings. Ignores the number of tasks, the update
/// and rollback options, and `--force`. Registry credentials count, because they can decide which image a registry returns.
pub(super) fn runs_the_same(current: &ServiceSpec, next: &ServiceSpec) -> bool {
    let program = |spec: &ServiceSpec| ServiceSpec {
        mode: ServiceMode::default(),
        update: None,
        rollback: None,
        task: TaskSpec { force_update: 0, ..spec.task.clone() },
        ..spec.clone()
    };
    program(current) == program(next)
}

/// Rejects a new program whose tasks would have a higher role on their socket than the caller.
fn check_grant(role: AccessRole, current: Option<&ServiceSpec>, next: &ServiceSpec) -> Result<(), ApiError> {
    let container = &next.task.container;
    match container.granted_role().filter(|_| !current.is_some_and(|current| runs_the_same(current, next))) {
        Some(granted) if granted > role => Err(ApiError::needs_role(format!(
            "granting the role {granted} to tasks needs the role {granted}. Use --grant {role}, or ask an admin"
        ))),
        Some(_) | None => Ok(()),
    }
}

fn check_spec(tables: &Tables, current: Option<&ServiceSpec>, next: &ServiceSpec) -> Result<(), ApiError> {
    check_privileges(current, next)?;
    let priority = |spec: &ServiceSpec| spec.policy().placement.priority;
    if priority(next) > current.map_or(0, priority).max(0) {
        return Err(forbidden(format!(
            "raising the priority of service {} above 0 needs the role admin",
            next.name
        )));
    }
    if let Some(PrivilegedSetting { field, reason }) =
        new_admin_setting(current.map(|current| &current.task), &next.task)
    {
        return Err(forbidden(format!("{field} needs the role admin: {reason}")));
    }
    check_ports(tables, current, next)
}

fn check_privileges(current: Option<&ServiceSpec>, next: &ServiceSpec) -> Result<(), ApiError> {
    let Some(PrivilegedSetting { field, reason }) = privileged_setting(&next.task) else { return Ok(()) };
    match current {
        // With other update options, a later update by an admin could be rolled back at any time.
        Some(current)
            if runs_the_same(current, next)
                && (&current.update, &current.rollback) == (&next.update, &next.rollback) =>
        {
            Ok(())
        }
        Some(current) if privileged_setting(&current.task).is_some() => {
            let service = format!("service {}", next.name);
            let message = format!(
                "{service} uses {field}, so every change except scaling and restarting needs the role admin: {reason}"
            );
            Err(forbidden(message).with_subject(service))
        }
        Some(_) | None => Err(forbidden(format!("{field} needs the role admin: {reason}"))),
    }
}

/// Rejects a new published port on which clients expect a program of the node. A port that an admin has published stays.
fn check_ports(tables: &Tables, current: Option<&ServiceSpec>, next: &ServiceSpec) -> Result<(), ApiError> {
    let is_new = |port: &&PortConfig| {
        let mut before = current.into_iter().flat_map(requested_ports);
        !before.any(|before| (before.protocol, before.published) == (port.protocol, port.published))
    };
    for PortConfig { published, .. } in requested_ports(next).filter(is_new) {
        let http = tables.cluster().map(|cluster| &cluster.http.settings);
        let is_of_swarm = http.is_some_and(|http| http.ports().contains(published))
            || SWARM_PORTS.contains(published)
            || tables.nodes.iter().any(|node| node.status.port == *published);
        let reason = match *published {
            ..FIRST_UNPRIVILEGED_PORT => "ports below 1024 belong to the programs of the nodes",
            _ if is_of_swarm => "Swarm uses this port",
            _ => continue,
        };
        return Err(forbidden(format!("publishing port {published} needs the role admin: {reason}")));
    }
    Ok(())
}

fn requested_ports(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> {
    spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).filter(|port| port.published != 0)
}
