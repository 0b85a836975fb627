//! Keeps the secrets and configs of operators away from services with privileged settings. Pure.
//!
//! Users select them by name, and an operator can take any free name. Each version therefore records whether an operator
//! has set it. The check works in both directions: an operator cannot change what a privileged service uses, and a
//! privileged service cannot begin to use what an operator has set.
//!
//! Not here: the secrets of routes, which the leader checks each time that it reads them (`cluster_state::http`).

use std::sync::Arc;

use cluster_state::store::{ObjectWrite, Tables};
use common::object::{Payload, Service};

use super::privileges::{PrivilegedSetting, forbidden, privileged_setting};
use crate::http::error::ApiError;
use crate::lookup::needed_specs;

/// Checks the write of a caller who may not use privileged settings, and marks the version that it adds.
pub(super) fn authorize(tables: &Tables, write: &mut ObjectWrite<Payload>) -> Result<(), ApiError> {
    let next = match write {
        ObjectWrite::Create(next) => next,
        ObjectWrite::Update { value, .. } if is_rotated(tables, value) => value,
        ObjectWrite::Update { .. } => return Ok(()),
        ObjectWrite::Remove { id, .. } => {
            return tables.payloads.get(*id).map_or(Ok(()), |stored| check_route_secret(tables, stored));
        }
    };
    check_users(tables, next)?;
    check_route_secret(tables, next)?;
    if let Some(newest) = Arc::make_mut(next).versions.last_mut() {
        newest.is_from_operator = true;
    }
    Ok(())
}

/// Rejects the spec of a privileged service if its tasks would receive data from an operator. `after` contains the
/// secrets and configs of the same proposal.
pub(super) fn check_references(after: &Tables, service: &Service) -> Result<(), ApiError> {
    for (_, reference) in service.spec().task.container.references() {
        let Some(payload) = reference.payload().and_then(|id| after.payloads.get(id)) else { continue };
        let follows_newest = reference.version == 0 || reference.refresh.is_some();
        let version =
            if follows_newest { Some(payload.newest()) } else { payload.version(reference.version) };
        if version.is_some_and(|version| version.is_from_operator) {
            let (kind, name) = (payload.kind, &payload.spec.name);
            return Err(ApiError::conflict(format!(
                "service {} has privileged settings, and {kind} {name} has a value from an operator. Use another name, \
                 or set a new value as an admin with `swarm {kind} rotate {name}`",
                service.name()
            )));
        }
    }
    Ok(())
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

/// Rejects another value for the passwords or the certificate of a privileged service's route. Labels refer to secrets by
/// name, so a new secret and a removal count as well.
fn check_route_secret(tables: &Tables, next: &Payload) -> Result<(), ApiError> {
    let mut privileged =
        tables.services.iter().filter(|service| !service.removed && service.current.privileged);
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
pub(super) fn is_rotated(tables: &Tables, next: &Payload) -> bool {
    tables.payloads.get(next.id).is_some_and(|current| current.newest().number != next.newest().number)
}
