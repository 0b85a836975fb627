//! Applies the rule of `control::boundary` to the changes of a proposal, and explains its refusals. Pure.
//!
//! Operators receive these errors, so they never name a service of another stack.

use std::collections::BTreeSet;

use control::boundary::{ObjectReference, forbidden_references};
use model::object::Service;
use store::{ProposedChange, Tables};

use super::proposal::written_services;
use crate::http::error::ApiError;
use crate::lookup::needed_specs;

/// Checks the new specs. `after` contains the changes.
pub(super) fn check_changes(
    before: &Tables,
    after: &Tables,
    changes: &mut [ProposedChange],
) -> Result<(), ApiError> {
    let mut refused = BTreeSet::new();
    let mut user = None;
    for next in written_services(changes).filter(|next| !next.removed) {
        let stored = before.services.get(next.id).map(|stored| &**stored.spec());
        let found = forbidden_references(after, next, next.spec());
        if !found.is_empty() && stored != Some(next.spec()) {
            user.clone_from(&next.owner);
            refused.extend(found);
        }
    }
    refuse(user.as_deref(), &refused)
}

/// Checks all references that leave or enter a stack.
pub(super) fn check_boundary(tables: &Tables, stack: &str) -> Result<(), ApiError> {
    let mut leaving = BTreeSet::new();
    for service in tables.services.iter() {
        let found = forbidden_in_use(tables, service);
        if service.owner.as_deref() == Some(stack) {
            leaving.extend(found);
        } else if let Some(entering) = found.iter().find(|reference| reference.owner == Some(stack)) {
            return Err(ApiError::needs_role(format!(
                "changing stack {stack} needs the role admin: a service outside of it uses the {}. An admin can end \
                 this, or permit it for the stack of this service with `swarm stack share`",
                describe(entering, ' ')
            )));
        }
    }
    refuse(Some(stack), &leaving)
}

/// Returns the forbidden references in the specs that the tasks of a service use or can still get.
pub fn forbidden_in_use<'a>(tables: &'a Tables, service: &Service) -> BTreeSet<ObjectReference<'a>> {
    let needed = needed_specs(tables, service).into_iter().filter(|_| !service.removed);
    let running = tables.tasks_of_service(service.id).filter(|task| task.is_on_node()).map(|task| task.spec);
    let numbers: BTreeSet<u64> = needed.chain(running).collect();
    numbers
        .into_iter()
        .filter_map(|number| service.spec_at(number))
        .flat_map(|spec| forbidden_references(tables, service, spec))
        .collect()
}

/// Returns an error with the command that permits all `refused` references of the stack `user`, if there are any.
pub fn refuse(user: Option<&str>, refused: &BTreeSet<ObjectReference<'_>>) -> Result<(), ApiError> {
    let Some(first) = refused.first() else { return Ok(()) };
    let objects = refused.iter().map(|reference| describe(reference, ' ')).collect::<Vec<_>>().join(", ");
    Err(ApiError::needs_role(match user {
        // References to services have no kind, and are sorted first.
        _ if first.kind.is_none() => format!(
            "cannot refer to service {}: groups, dependencies and affinities do not cross the boundary of a stack that an operator has changed",
            first.name
        ),
        None => format!(
            "a service outside of stacks cannot use {objects}, which operators can change. Deploy the service in a stack, and \
             use `swarm stack share`. For a single command, use `swarm run --like`"
        ),
        Some(stack) => {
            let arguments: Vec<_> = refused.iter().map(argument).collect();
            format!(
                "stack {stack} does not own {objects}. An admin can permit the use with `swarm stack share {stack} {}`",
                arguments.join(" ")
            )
        }
    }))
}

pub fn describe(reference: &ObjectReference<'_>, separator: char) -> String {
    let kind = reference.kind.map_or("service".into(), |kind| kind.to_string());
    format!("{kind}{separator}{:.255}", reference.name)
}

/// Returns the reference as an argument for a shell.
fn argument(reference: &ObjectReference<'_>) -> String {
    let text = describe(reference, '=');
    if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"=-_.:/".contains(&byte)) {
        text
    } else {
        format!("'{}'", text.replace('\'', ""))
    }
}
