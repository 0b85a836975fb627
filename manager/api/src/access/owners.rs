//! Gives each new object its owner, and finds the stack that a change of an operator concerns. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use control::boundary::owner_of_data;
use model::object::stack::STACK_LABEL;
use model::object::stack_access::{is_name_in_stack, stack_in_labels};
use model::object::volume_job::VolumeJobKind;
use model::object::{AccessRole, VolumeCopy};
use store::{Object, ObjectWrite, ProposedChange, Tables};

use super::proposal::Proposer;
use crate::http::error::ApiError;

/// The fields of a service, network, secret or config that concern its owner.
struct OwnedObject<'a> {
    name: &'a str,
    labels: &'a BTreeMap<String, String>,
    owner: &'a mut Option<String>,
}

/// Sets the owner of a new object. Rejects a name or a label of another stack.
pub(super) fn assign(
    proposer: &Proposer,
    tables: &Tables,
    change: &mut ProposedChange,
) -> Result<(), ApiError> {
    let (is_new, OwnedObject { name, labels, owner }) = match change {
        ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
            let next = Arc::make_mut(next);
            let spec = &next.current.spec;
            (
                tables.services.get(next.id).is_none(),
                OwnedObject { name: &spec.name, labels: &spec.labels, owner: &mut next.owner },
            )
        }
        ProposedChange::Network(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
            let next = Arc::make_mut(next);
            let spec = &next.spec;
            (
                tables.networks.get(next.id).is_none(),
                OwnedObject { name: &spec.name, labels: &spec.labels, owner: &mut next.owner },
            )
        }
        ProposedChange::Payload(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
            let next = Arc::make_mut(next);
            let spec = &next.spec;
            (
                tables.payloads.get(next.id).is_none(),
                OwnedObject { name: &spec.name, labels: &spec.labels, owner: &mut next.owner },
            )
        }
        _ => return Ok(()),
    };
    if is_new {
        *owner = first_owner(proposer, tables, name, owner.as_deref())?;
    }
    match stack_in_labels(labels).filter(|stack| Some(*stack) != owner.as_deref()) {
        None => Ok(()),
        Some(stack) => Err(ApiError::invalid(format!(
            "the label {STACK_LABEL} cannot move {name} to stack {stack:.64}, because the owner of an object never \
             changes. Remove {name}, and create it in the stack"
        ))),
    }
}

/// Returns the owner of a new object: the `requested` stack, or else the stack with which its name begins.
fn first_owner(
    proposer: &Proposer,
    tables: &Tables,
    name: &str,
    requested: Option<&str>,
) -> Result<Option<String>, ApiError> {
    let access = tables.stack_access();
    let is_admin = proposer.role == AccessRole::Admin;
    let reserved = access.stack_of_name(name);
    let mut prefixes = name.match_indices('_').map(|(end, _)| &name[..end]);
    let owner = requested
        .or(reserved)
        .or_else(|| prefixes.find(|stack| !is_admin && proposer.stacks.contains(stack)));
    if reserved.is_some() && reserved != owner {
        return Err(ApiError::needs_role(format!(
            "the name {name} belongs to another stack. Choose a name with another beginning"
        )));
    }
    match owner {
        Some(stack) if (!is_admin || access.is_sandboxed(owner)) && !is_name_in_stack(name, stack) => {
            Err(ApiError::needs_role(format!(
                "the names in a stack of operators begin with the stack: use {stack:.64}_{name} instead of {name}"
            )))
        }
        None if !is_admin => Err(ApiError::needs_role(format!(
            "{name} would be outside of your stacks ({}), which needs the role admin. Use the name STACK_{name}",
            proposer.stacks
        ))),
        owner => Ok(owner.map(Into::into)),
    }
}

/// Returns the stack that an operator changes, or an error if the object belongs to anybody else.
pub(super) fn changed_stack(
    proposer: &Proposer,
    tables: &Tables,
    change: &ProposedChange,
) -> Result<String, ApiError> {
    let owner = match change {
        ProposedChange::Service(write) => object(tables, write).and_then(|service| service.owner.as_deref()),
        ProposedChange::Network(write) => object(tables, write).and_then(|network| network.owner.as_deref()),
        ProposedChange::Payload(write) => object(tables, write).and_then(|payload| payload.owner.as_deref()),
        ProposedChange::StackRevision(write) => object(tables, write).map(|revision| &*revision.stack),
        ProposedChange::VolumeCopy(write) => object(tables, write).and_then(|copy| only_user(tables, copy)),
        // One copy is enough to find the stack of a volume job, because the job also writes each of its
        // copies as a change.
        ProposedChange::VolumeJob(write) => object(tables, write).and_then(|job| match job.kind {
            VolumeJobKind::Clone { .. } | VolumeJobKind::Restore(_) if write.value().is_some() => None,
            _ => job.copies.iter().find_map(|id| only_user(tables, tables.volume_copies.get(*id)?)),
        }),
        ProposedChange::Cluster(_)
        | ProposedChange::Node(_)
        | ProposedChange::Task(_)
        | ProposedChange::ManagedCertificate(_)
        | ProposedChange::Doubt(_)
        | ProposedChange::NotificationTarget(_)
        | ProposedChange::Maintenance(_)
        | ProposedChange::TrialRecord(_)
        | ProposedChange::Attachment(_) => None,
    };
    owner.filter(|stack| proposer.stacks.contains(stack)).map(Into::into).ok_or_else(|| {
        ApiError::needs_role(format!(
            "this change needs the role admin, because it concerns more than your stacks ({})",
            proposer.stacks
        ))
    })
}

/// Returns the stored object, or else the new one.
fn object<'a, T: Object>(tables: &'a Tables, write: &'a ObjectWrite<T>) -> Option<&'a Arc<T>> {
    T::table(tables).get(write.id()).or(write.value())
}

/// Returns the owner of the data, unless a service of another owner uses it. A move or a backup would stop such a service.
fn only_user<'a>(tables: &'a Tables, copy: &'a VolumeCopy) -> Option<&'a str> {
    let owner = owner_of_data(tables, &copy.data);
    let mut users = copy.users.keys().filter_map(|name| tables.service_by_name(name));
    owner.filter(|_| users.all(|user| user.owner.as_deref() == owner))
}
