//! Records which services operators control, and ensures that none of these services has a privileged spec. Privileged
//! services and the services of operators are called the two sides. Pure.
//!
//! Not here: which services may use the same network (`network_sharing` of the store).

use std::sync::Arc;

use cluster_state::store::{ObjectWrite, ProposedChange, Tables};
use model::object::{AccessRole, Service, StackRevision};

use super::privileges::{forbidden, is_limited};
use super::services::runs_the_same;
use crate::http::error::ApiError;

/// Marks each service that an operator creates, or whose program or data an operator changes.
pub fn record_control(role: AccessRole, tables: &Tables, changes: &mut [ProposedChange]) {
    for next in written_services(changes) {
        let stored = tables.services.get(next.id);
        if role < AccessRole::Admin && !stored.is_some_and(|stored| runs_the_same(stored.spec(), next.spec()))
        {
            Arc::make_mut(next).controlled_by_operators = true;
        }
        if let Some(stored) =
            stored.filter(|stored| next.controlled_by_operators && !stored.controlled_by_operators)
        {
            Arc::make_mut(next).last_spec_of_admins = stored.newest_number();
        }
    }
}

pub(super) fn written_services(changes: &mut [ProposedChange]) -> impl Iterator<Item = &mut Arc<Service>> {
    changes.iter_mut().filter_map(|change| match change {
        ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
            Some(next)
        }
        _ => None,
    })
}

/// Rejects a change after which a service would be on both sides. Its old and new tasks would share their ports, networks
/// and anonymous volumes, an update would keep the image of the other side, and a rollback could return to its spec.
pub fn check_sides(role: AccessRole, tables: &Tables, changes: &[ProposedChange]) -> Result<(), ApiError> {
    let is_on_both_sides = |service: &Service| service.controlled_by_operators && service.is_privileged();
    let mut services = changes.iter().filter_map(|change| match change {
        ProposedChange::Service(write) => write.value().filter(|next| is_on_both_sides(next)),
        _ => None,
    });
    // Such services remain after an admin has turned off `privileged_operators`.
    let next =
        services.find(|next| !tables.services.get(next.id).is_some_and(|stored| is_on_both_sides(stored)));
    let Some(name) = next.filter(|_| is_limited(AccessRole::Operator, tables)).map(|next| next.name()) else {
        return Ok(());
    };
    Err(match role {
        AccessRole::Admin => ApiError::conflict(format!(
            "service {name} cannot have privileged settings, because an operator has created or changed it. Remove it \
             with `swarm service rm {name}`, and create it again"
        )),
        AccessRole::Operator | AccessRole::Viewer => forbidden(format!(
            "service {name} has or had privileged settings, so every change except scaling and restarting needs the role admin"
        )),
    })
}

/// Records in a new revision of a stack which of its services belong to operators after the changes.
pub fn record_revision(tables: &Tables, changes: &mut [ProposedChange]) {
    let Some((ProposedChange::StackRevision(ObjectWrite::Create(revision)), others)) =
        changes.split_first_mut()
    else {
        return;
    };
    let mut after = tables.clone();
    others.iter().for_each(|change| change.preview(&mut after));
    let services = revision.services.iter().filter_map(|spec| after.service_by_name(&spec.name));
    let names =
        services.filter(|service| service.controlled_by_operators).map(|service| service.name().into());
    let names = names.collect();
    Arc::make_mut(revision).services_of_operators = names;
}

/// Marks the services that get the spec of an operator from a revision, also if an admin has requested the rollback.
pub fn record_restored(revision: &StackRevision, changes: &mut [ProposedChange]) {
    for next in written_services(changes) {
        if revision.services_of_operators.iter().any(|name| name == next.name()) {
            Arc::make_mut(next).controlled_by_operators = true;
        }
    }
}

#[cfg(test)]
#[path = "control_test.rs"]
mod tests;
