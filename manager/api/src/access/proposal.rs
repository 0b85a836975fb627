//! Authorizes everything that a client writes to the store. Pure.
//!
//! `context::change` passes each proposal of a handler through `admit`, and no other code of the API may propose. The check
//! only sees the caller's role and the changed objects, so a new endpoint needs no rule of its own. Operators may only
//! write what is listed here: a new kind of object does not compile, and a new field of the cluster or of a node needs an
//! admin.
//!
//! The rules for each kind are in `services`, `payloads`, `networks` and `volumes`. `control` records which services
//! belong to operators.

use std::sync::Arc;

use cluster_state::store::{ObjectWrite, ProposedChange, Tables};
use model::object::registry::registry_of;
use model::object::{AccessRole, Cluster, Node, NodeSpec};
use model::policy::check::change_above_role;

use super::author::record_author;
use super::control::{check_sides, record_control, record_revision};
use super::privileges::{forbidden, is_limited};
use super::registries::authorize_registry;
use super::{groups, networks, payloads, services, volumes};
use crate::http::error::ApiError;

/// The client on whose behalf a proposal is written.
pub struct Proposer {
    pub role: AccessRole,
    /// Name for the history of services and stacks.
    pub author: String,
}

/// Returns an error if the proposer may not write the changes. Otherwise, records the authors and owners of the
/// changed objects. A new owner of a volume adds a write of the cluster to `changes`.
pub fn admit(
    proposer: &Proposer,
    tables: &Tables,
    changes: &mut Vec<ProposedChange>,
) -> Result<(), ApiError> {
    authorize(proposer.role, tables, changes)?;
    payloads::follow_references(tables, changes)?;
    record_control(proposer.role, tables, changes);
    check_sides(proposer.role, tables, changes)?;
    record_revision(tables, changes);
    record_author(&proposer.author, tables, changes);
    groups::share_privileges(tables, changes);
    volumes::claim(proposer.role, tables, changes)
}

/// The part of `admit` that checks each change by itself. The plan of a stack uses it to report all forbidden objects.
pub fn authorize(role: AccessRole, tables: &Tables, changes: &mut [ProposedChange]) -> Result<(), ApiError> {
    let (is_admin, is_limited) = (role == AccessRole::Admin, is_limited(role, tables));
    changes.iter_mut().try_for_each(|change| match change {
        _ if role < AccessRole::Operator => Err(ApiError::needs_role("changes need the role operator")),
        ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
            services::authorize(role, tables, Arc::make_mut(next))
        }
        _ if is_admin => Ok(()),
        ProposedChange::Payload(write) if is_limited => payloads::authorize(tables, write),
        ProposedChange::Network(write) if is_limited => networks::authorize(tables, write),
        ProposedChange::VolumeCopy(write) if is_limited => volumes::authorize(tables, write),
        ProposedChange::VolumeJob(write) if is_limited => volumes::authorize_job(tables, write),
        ProposedChange::Payload(_)
        | ProposedChange::Network(_)
        | ProposedChange::VolumeCopy(_)
        | ProposedChange::VolumeJob(_) => Ok(()),
        ProposedChange::Cluster(ObjectWrite::Update { value, .. }) => check_cluster(role, tables, value),
        ProposedChange::Node(ObjectWrite::Update { value, .. }) => check_node(tables, value),
        ProposedChange::StackRevision(ObjectWrite::Create(_) | ObjectWrite::Remove { .. }) => Ok(()),
        ProposedChange::Service(ObjectWrite::Remove { .. })
        | ProposedChange::Cluster(_)
        | ProposedChange::Node(_)
        | ProposedChange::StackRevision(_)
        | ProposedChange::Task(_)
        | ProposedChange::ManagedCertificate(_)
        | ProposedChange::NotificationTarget(_)
        | ProposedChange::TrialRecord(_)
        | ProposedChange::Attachment(_) => Err(ApiError::needs_role("this change needs the role admin")),
    })
}

/// Operators only manage the credentials of registries. These can decide which image a privileged service gets.
fn check_cluster(role: AccessRole, tables: &Tables, next: &Cluster) -> Result<(), ApiError> {
    let with_logins =
        |stored: &Cluster| Cluster { registry_logins: next.registry_logins.clone(), ..stored.clone() };
    let Some(stored) = tables.cluster().filter(|stored| with_logins(stored) == *next) else {
        return Err(ApiError::needs_role("changing the settings of the cluster needs the role admin"));
    };
    next.registry_logins.keys().try_for_each(|registry| authorize_registry(role, tables, registry))?;
    let is_limited = is_limited(role, tables);
    for service in tables.services.iter().filter(|service| is_limited && service.is_privileged()) {
        let images = service.versions().map(|version| &version.spec.task.container.image);
        let mut registries = images.filter(|image| !image.is_empty()).map(|image| registry_of(image));
        if let Some(registry) = registries
            .find(|registry| stored.registry_logins.get(*registry) != next.registry_logins.get(*registry))
        {
            return Err(forbidden(format!(
                "the privileged service {} has an image from {registry}, so its credentials need the role admin",
                service.name()
            )));
        }
    }
    Ok(())
}

fn check_node(tables: &Tables, next: &Node) -> Result<(), ApiError> {
    let refuse = |what: &str| {
        ApiError::needs_role(format!("changing {what} of node {} needs the role admin", next.id))
    };
    let stored = tables.nodes.get(next.id).ok_or_else(|| refuse("the state"))?;
    // Admins select nodes by name, for example to promote them.
    let NodeSpec { name, labels, role, availability: _ } = &next.spec;
    let mut with_spec = Node::clone(stored);
    with_spec.set_spec(next.spec.clone());
    if *role != stored.spec.role {
        Err(refuse("the role"))
    } else if *name != stored.spec.name {
        Err(refuse("the name"))
    } else if let Some(label) = change_above_role(AccessRole::Operator, &stored.spec.labels, labels) {
        Err(refuse(&format!("the label {label}")))
    } else if with_spec != *next {
        Err(refuse("the state"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
#[path = "privileges_test.rs"]
mod tests;
