//! Removes a stack: its services, secrets, configs, networks and revisions. Pure.
//!
//! Volumes remain, because they belong to the nodes and contain data.

use model::engine_api::stack::StackResult;
use model::object::stack_access::stack_in_labels;
use store::{ProposedChange, Tables};

use super::draft::{PlanContext, StackDraft, stack_change};
use super::members::{StackMembers, not_found};
use super::plan::remove_revision;
use crate::http::error::ApiError;
use crate::network::rules as network_rules;
use crate::payload::rules as payload_rules;
use crate::service::rules as service_rules;

/// Returns the next changes that remove a stack, and `true` if they complete the removal. A large stack with many
/// revisions needs several proposals. Services are removed first, and revisions last.
///
/// Fails if services outside of the stack use its networks, secrets or configs, or if a user's container uses its
/// networks.
pub fn remove(
    tables: &Tables,
    stack: &str,
    context: PlanContext,
) -> Result<(Vec<ProposedChange>, (StackResult, bool)), ApiError> {
    let mut members = StackMembers::of(tables, stack);
    // Also remove the stack's services that lack the stack label. An operator could otherwise keep a service, and its
    // API access, by omitting the label.
    let unlabelled = tables.services.iter().filter(|service| {
        service.sandboxed_stack() == Some(stack)
            && !service.removed
            && stack_in_labels(&service.spec().labels).is_none()
    });
    members.services.extend(unlabelled.cloned());
    let revisions = tables.revisions_of_stack(stack);
    if members.is_empty() && revisions.is_empty() {
        return Err(not_found(stack));
    }
    let mut draft = StackDraft::new(tables, stack, context);
    for service in &members.services {
        let about = stack_change("service", service.name(), service.id, "remove");
        let planned = draft.push(service_rules::remove(service), about);
        draft.note("service", service.name(), planned);
    }
    for payload in &members.payloads {
        let kind = payload.kind;
        let name = &payload.spec.name;
        let planned = payload_rules::remove(&draft.after, payload)
            .and_then(|change| draft.push(change, stack_change(kind, name, payload.id, "remove")));
        draft.note(kind, name, planned);
    }
    for network in &members.networks {
        let name = &network.spec.name;
        let planned = network_rules::remove(&draft.after, network)
            .and_then(|change| draft.push(change, stack_change("network", name, network.id, "remove")));
        draft.note("network", name, planned);
    }
    std::mem::take(&mut draft.problems).into_result()?;
    draft.changes.extend(revisions.into_iter().map(|revision| remove_revision(revision)));
    let is_complete = !draft.truncate();
    Ok((draft.changes, (draft.result, is_complete)))
}
