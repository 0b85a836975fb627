//! Authorizes everything that a client writes to the store. Pure.
//!
//! `context::change` passes each proposal of a handler through `admit`, and no other code of the API may propose. The check
//! only sees the caller and the changed objects, so a new endpoint needs no rule of its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::stack_access::StackScope;
use model::object::{AccessRole, Cluster, Service};
use store::{ObjectWrite, ProposedChange, Tables};

use super::author::record_author;
use super::settings::check_settings;
use super::{neighbours, owners, references, sandbox};
use crate::http::error::ApiError;

/// The client on whose behalf a proposal is written.
pub struct Proposer {
    pub role: AccessRole,
    pub stacks: StackScope,
    /// Name for the history of services and stacks.
    pub author: String,
}

/// Returns an error if the proposer may not write the changes. Otherwise, records the authors and owners of the changed
/// objects. If an operator changes a stack for the first time, adds the changes that move the stack into the sandbox.
pub fn admit(
    proposer: &Proposer,
    tables: &Tables,
    changes: &mut Vec<ProposedChange>,
) -> Result<(), ApiError> {
    if proposer.role < AccessRole::Operator {
        return Err(ApiError::needs_role("changes need the role operator"));
    }
    let mut stacks = BTreeSet::new();
    for change in &mut *changes {
        check_settings(proposer.role, tables, change)?;
        owners::assign(proposer, tables, change)?;
        if proposer.role < AccessRole::Admin {
            stacks.insert(owners::changed_stack(proposer, tables, change)?);
        }
    }
    if !stacks.is_empty()
        || changes.iter().any(removes_revision)
        || !tables.stack_access().sandboxed.is_empty()
    {
        check_boundaries(proposer.role, tables, &stacks, changes)?;
    }
    record_author(&proposer.author, tables, changes);
    Ok(())
}

/// `stacks` are the stacks that an operator changes.
fn check_boundaries(
    role: AccessRole,
    tables: &Tables,
    stacks: &BTreeSet<String>,
    changes: &mut Vec<ProposedChange>,
) -> Result<(), ApiError> {
    let mut after = tables.clone();
    stacks.iter().try_for_each(|stack| sandbox::enter(&mut after, stack))?;
    sandbox::adopt_restored_volumes(&mut after, changes);
    sandbox::keep_image_names(&mut after, changes);
    if let Some(cluster) = after.cluster().filter(|_| after.stack_access() != tables.stack_access()) {
        changes.push(ProposedChange::Cluster(ObjectWrite::update(Cluster::clone(cluster))));
    }
    let (requested, may_restart) = (changes.len(), changes.iter().any(changes_servers));
    sandbox::mark_services(&after, stacks, changes)?;
    if !may_restart {
        sandbox::check_no_restart(&changes[requested..])?;
    }
    changes.iter().for_each(|change| change.preview(&mut after));
    references::check_changes(tables, &after, changes)?;
    changes
        .iter()
        .filter(|_| role < AccessRole::Admin)
        .try_for_each(|change| neighbours::check_change(tables, &after, change))
}

/// Returns `true` for a deployment, and for any change of a service that keeps running. Users expect restarts only from these.
fn changes_servers(change: &ProposedChange) -> bool {
    match change {
        ProposedChange::Service(write) => {
            write.value().is_none_or(|service| service.job.is_none() || service.removed)
        }
        other => matches!(other, ProposedChange::StackRevision(_)),
    }
}

fn removes_revision(change: &ProposedChange) -> bool {
    matches!(change, ProposedChange::StackRevision(ObjectWrite::Remove { .. }))
}

pub(super) fn written_services(changes: &mut [ProposedChange]) -> impl Iterator<Item = &mut Service> {
    changes.iter_mut().filter_map(|change| match change {
        ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) => {
            Some(Arc::make_mut(next))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests;
