//! Keeps the secrets and configs of operators away from services with privileged settings. Pure.
//!
//! Specs select secrets and configs by name, and an operator can take any free name. Each version therefore records whether an operator
//! has set it. The check works in both directions: an operator cannot change what a privileged service uses, and a
//! privileged service cannot begin to use what an operator has set.
//!
//! Not here: the secrets of routes, which the leader checks each time that it reads them (`cluster_state::http`).

use std::borrow::Cow;
use std::sync::Arc;

use cluster_state::store::{ObjectWrite, ProposedChange, Tables};
use model::object::{AccessRole, Payload, Service};

use super::control::written_services;
use super::privileges::{PrivilegedSetting, forbidden, is_limited, privileged_setting};
use crate::http::error::ApiError;
use crate::lookup::needed_specs;

/// Checks the write of a caller who may not use privileged settings, and marks the version that it adds.
pub(super) fn authorize(tables: &Tables, write: &mut ObjectWrite<Payload>) -> Result<(), ApiError> {
    let next = match write {
        ObjectWrite::Create(next) => next,
        ObjectWrite::Update { value, .. } if is_rotated(tables, value) => value,
        ObjectWrite::Update { value, .. } => return check_labels(value),
        ObjectWrite::Remove { id, .. } => {
            return tables.payloads.get(*id).map_or(Ok(()), |stored| check_route_secret(tables, stored));
        }
    };
    check_users(tables, next)?;
    check_followers(tables, next)?;
    check_route_secret(tables, next)?;
    if let Some(newest) = Arc::make_mut(next).versions.last_mut() {
        newest.is_from_operator = true;
    }
    Ok(())
}

/// A driver receives the labels of a secret, and can use them to select its value.
fn check_labels(next: &Payload) -> Result<(), ApiError> {
    match next.spec.driver.is_some() && !next.newest().is_from_operator {
        true => Err(forbidden(format!(
            "the labels of {} {} can select its value, so changing them needs the role admin",
            next.kind, next.spec.name
        ))),
        false => Ok(()),
    }
}

/// Checks each new spec whose tasks would receive data from an operator: rejects it if it has privileged settings, and
/// otherwise marks its service as an operator's. This also applies to admins, who cannot see who has set a value.
pub(super) fn follow_references(tables: &Tables, changes: &mut [ProposedChange]) -> Result<(), ApiError> {
    let mut after = Cow::Borrowed(tables);
    for change in changes.iter().filter(|change| matches!(change, ProposedChange::Payload(_))) {
        change.preview(after.to_mut());
    }
    for next in written_services(changes) {
        let Some(payload) = payload_of_operator(&after, next) else { continue };
        if tables.services.get(next.id).is_some_and(|stored| stored.spec() == next.spec()) {
            continue;
        }
        if !next.is_privileged() {
            Arc::make_mut(next).controlled_by_operators = true;
        } else if is_limited(AccessRole::Operator, tables) {
            let (kind, name) = (payload.kind, &payload.spec.name);
            return Err(ApiError::conflict(format!(
                "service {} has privileged settings, and {kind} {name} has a value from an operator. Use another name, \
                 or set a new value as an admin with `swarm {kind} rotate {name}`",
                next.name()
            )));
        }
    }
    Ok(())
}

/// Returns a secret or config whose value for the current spec of a service comes from an operator.
fn payload_of_operator<'a>(tables: &'a Tables, service: &Service) -> Option<&'a Payload> {
    service.spec().task.container.references().find_map(|(_, reference)| {
        let payload = tables.payloads.get(reference.payload()?)?;
        let follows_newest = reference.version == 0 || reference.refresh.is_some();
        let version = if follows_newest { payload.newest() } else { payload.version(reference.version)? };
        version.is_from_operator.then_some(&**payload)
    })
}

/// Rejects a new version of a secret or config that a privileged service uses, because the new data could be a script
/// or settings of the privileged program.
fn check_users(tables: &Tables, next: &Payload) -> Result<(), ApiError> {
    for service in tables.services.iter().filter(|service| !service.removed) {
        let specs = needed_specs(tables, service);
        let tasks = specs.iter().filter_map(|number| service.spec_at(*number)).map(|spec| &spec.task);
        let mut using = tasks.filter(|task| {
            task.container.references().any(|(_, reference)| reference.payload() == Some(next.id))
        });
        if let Some(PrivilegedSetting { field, reason }) = using.find_map(privileged_setting) {
            return Err(forbidden(format!(
                "service {} uses {} {} together with {field}, so a new version needs the role admin: {reason}",
                service.name(),
                next.kind,
                next.spec.name
            )));
        }
    }
    Ok(())
}

/// Rejects a new version that tasks outside of the sandbox would receive while they run, because of `refresh`.
fn check_followers(tables: &Tables, next: &Payload) -> Result<(), ApiError> {
    let has_follower = |service: &&Arc<Service>| {
        let mut versions = service.versions().filter(|version| service.is_spec_of_admins(version.number));
        versions.any(|version| {
            let mut references = version.spec.task.container.references();
            let mut tasks = tables.tasks_of_service(service.id).filter(|task| task.spec == version.number);
            references.any(|(_, one)| one.refresh.is_some() && one.payload() == Some(next.id))
                && (!service.controlled_by_operators || tasks.any(|task| !task.status.state.is_final()))
        })
    };
    tables.services.iter().find(has_follower).map_or(Ok(()), |service| {
        Err(forbidden(format!(
            "tasks of an admin in service {} receive {} {} while they run, so a new version needs the role admin",
            service.name(),
            next.kind,
            next.spec.name
        )))
    })
}

/// Rejects another value for the passwords or the certificate of a privileged service's route. Labels refer to secrets by
/// name, so a new secret and a removal count as well.
fn check_route_secret(tables: &Tables, next: &Payload) -> Result<(), ApiError> {
    let mut privileged = tables.services.iter().filter(|service| !service.removed && service.is_privileged());
    match privileged.find(|service| cluster_state::http::secret_names(service).contains(&next.spec.name)) {
        None => Ok(()),
        Some(service) => Err(forbidden(format!(
            "{} protects a route of the privileged service {}, so its value needs the role admin",
            next.spec.name,
            service.name()
        ))),
    }
}

/// Returns `true` if the write adds a new version to a stored secret or config.
fn is_rotated(tables: &Tables, next: &Payload) -> bool {
    tables.payloads.get(next.id).is_some_and(|current| current.newest().number != next.newest().number)
}
