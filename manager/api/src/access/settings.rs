//! Rejects the settings of services, networks and secrets that only admins may choose. Pure.

use std::sync::Arc;

use control::boundary::services_of;
use control::services::start::allocate::risk_of_subnet;
use model::object::{AccessRole, Network, Payload, Service, ServiceSpec, Task};
use model::policy::check::change_above_role;
use store::{ObjectWrite, ProposedChange, Tables};

use super::privileges::{PrivilegedSetting, new_admin_setting, privileged_setting};
use crate::http::error::ApiError;

/// Checks one change by itself, and records whether a spec is privileged. The plan of a stack calls this for each object, to
/// report all forbidden settings at once.
pub fn check_settings(
    role: AccessRole,
    tables: &Tables,
    change: &mut ProposedChange,
) -> Result<(), ApiError> {
    match change {
        ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
            let next = Arc::make_mut(next);
            let stored = tables.services.get(next.id).map(|stored| &**stored.spec());
            // With a socket for further stacks, the tasks of a service have more rights than its operators.
            next.current.privileged = privileged_setting(&next.spec().task).is_some()
                || next.spec().policy().access_stacks.is_some();
            // An automatic rollback must not restore a setting that an admin has removed.
            for version in next.earlier.values_mut() {
                version.rollback_forbidden = check_spec(role, stored, &version.spec).is_err();
            }
            check_spec(role, stored, next.spec())
        }
        _ if role == AccessRole::Admin => Ok(()),
        ProposedChange::StackRevision(ObjectWrite::Create(next)) => {
            Arc::make_mut(next).is_of_operator = true;
            Ok(())
        }
        ProposedChange::Network(ObjectWrite::Create(network)) => check_network(tables, network),
        ProposedChange::Payload(write) => write.value().map_or(Ok(()), |next| check_payload(tables, next)),
        _ => Ok(()),
    }
}

fn check_spec(role: AccessRole, current: Option<&ServiceSpec>, next: &ServiceSpec) -> Result<(), ApiError> {
    if role == AccessRole::Admin {
        return Ok(());
    }
    if next.task.container.granted_role() > Some(role) {
        return Err(needs_admin("granting the role admin to tasks", "use --grant operator"));
    }
    let setting = privileged_setting(&next.task)
        .or_else(|| new_admin_setting(current.map(|spec| &spec.task), &next.task));
    if let Some(PrivilegedSetting { field, reason }) = setting {
        return Err(needs_admin(field, reason));
    }
    let priority = |spec: &ServiceSpec| spec.policy().placement.priority;
    if priority(next) > current.map_or(0, priority).max(0) {
        return Err(needs_admin(
            "raising a priority above 0",
            "its tasks can displace the tasks of other stacks",
        ));
    }
    let labels = current.map(|spec| spec.labels.clone()).unwrap_or_default();
    match change_above_role(role, &labels, &next.labels) {
        Some(label) => Err(needs_admin(&format!("the label {label}"), "it gives access")),
        None => Ok(()),
    }
}

fn check_network(tables: &Tables, network: &Network) -> Result<(), ApiError> {
    if network.spec.ingress {
        return Err(needs_admin("an ingress network", "all stacks use it"));
    }
    for subnet in network.subnets.iter().map(|subnet| subnet.subnet) {
        if let Some(risk) = risk_of_subnet(tables, subnet) {
            return Err(needs_admin(&format!("subnet {subnet}"), &risk));
        }
    }
    Ok(())
}

fn check_payload(tables: &Tables, next: &Payload) -> Result<(), ApiError> {
    let follows = |task: &Task, service: &Service| {
        let mut files =
            service.spec_at(task.spec).into_iter().flat_map(|spec| spec.task.container.references());
        task.is_on_node()
            && !service.is_spec_sandboxed(task.spec)
            && files.any(|(_, file)| file.refresh.is_some() && file.payload() == Some(next.id))
    };
    let mut services = next.owner.iter().flat_map(|stack| services_of(tables, stack));
    if services.any(|service| tables.tasks_of_service(service.id).any(|task| follows(task, service))) {
        return Err(needs_admin(
            "a new version",
            "tasks outside of the sandbox would receive it while they run. Deploy the stack without it first",
        ));
    }
    let is_unchanged = tables.payloads.get(next.id).is_some_and(|stored| stored.spec == next.spec);
    if next.spec.driver.is_none() || is_unchanged {
        Ok(())
    } else {
        Err(needs_admin(
            "a secret with a driver",
            "its name and labels can select its value among all values of the provider",
        ))
    }
}

fn needs_admin(what: &str, reason: &str) -> ApiError {
    ApiError::needs_role(format!("{what} needs the role admin: {reason}"))
}
