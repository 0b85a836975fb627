//! The boundary around each stack that an operator has changed. This folder is pure.
//!
//! There is one rule: no reference crosses the boundary of such a stack, in either direction, unless an admin has shared its
//! object. All other stacks, and the objects outside of stacks, belong to the admins, and can refer to each other freely.
//!
//! - `references`: the objects to which a spec refers. `view`: the part of the state that a limited client sees.
//!
//! Not here: who may change which object (`access` of the API), and the sandbox of the nodes (`runtime::docker::sandbox`).

mod references;
mod view;

use std::collections::BTreeSet;

use model::object::sandbox::TaskSandbox;
use model::object::stack_access::{METADATA_SERVER, SharedKind, is_name_in_stack};
use model::object::{LocalData, Service, ServiceSpec};

pub use self::references::{ObjectReference, claimed_images, image_references};
pub use self::view::StackView;
use store::Tables;

/// Returns `true` if a service with the owner `user` may have this reference.
pub fn may_use(tables: &Tables, user: Option<&str>, reference: &ObjectReference<'_>) -> bool {
    let access = tables.stack_access();
    let crosses =
        user != reference.owner && (access.is_sandboxed(user) || access.is_sandboxed(reference.owner));
    !crosses
        || user
            .zip(reference.kind)
            .is_some_and(|(stack, kind)| access.is_shared(stack, kind, &reference.name))
}

/// Returns the references that `service` may not have, in one of its specs.
pub fn forbidden_references<'a>(
    tables: &'a Tables,
    service: &Service,
    spec: &ServiceSpec,
) -> Vec<ObjectReference<'a>> {
    if tables.stack_access().sandboxed.is_empty() {
        return Vec::new();
    }
    let mut found = references::references(tables, service, spec);
    found.retain(|reference| !may_use(tables, service.owner.as_deref(), reference));
    found
}

/// Returns the services that a stack owns. Includes removed services, whose tasks can still run.
pub fn services_of<'a>(tables: &'a Tables, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    tables
        .services
        .iter()
        .map(|service| &**service)
        .filter(move |service| service.owner.as_deref() == Some(stack))
}

/// Returns the stacks that have privileged settings, or that had them since their first deployment. Their secrets and
/// revisions can contain passwords for root.
pub fn privileged_stacks(tables: &Tables) -> BTreeSet<&str> {
    let services = tables.services.iter().filter(|service| service.is_privileged());
    let revisions = tables.stack_revisions.iter().filter(|revision| revision.was_privileged);
    services
        .filter_map(|service| service.owner.as_deref())
        .chain(revisions.map(|revision| &*revision.stack))
        .collect()
}

/// Returns the stack that owns the data, or `None` for the cluster.
///
/// A sandboxed stack owns all data with its name. Other data counts as a stack's while only its services use it.
pub fn owner_of_data<'a>(tables: &'a Tables, data: &'a LocalData) -> Option<&'a str> {
    let access = tables.stack_access();
    access.stack_of_name(data.name()).or_else(|| {
        let users = tables.copies_of(data).flat_map(|copy| copy.users.keys());
        let mut owners =
            users.filter_map(|name| tables.service_by_name(name)).map(|user| user.owner.as_deref());
        let first = owners.next()?;
        first.filter(|_| !access.is_sandboxed(first) && owners.all(|owner| owner == first))
    })
}

/// Returns the sandbox for the tasks of a service, if they need one.
pub fn sandbox_of(tables: &Tables, service: &Service) -> Option<TaskSandbox> {
    let access = tables.stack_access();
    let stack = service.owner.as_ref().filter(|stack| access.sandboxed.contains(*stack))?;
    let shares = || access.shares.iter().filter(|share| share.kind == SharedKind::Volume);
    // If a volume of this stack is shared with another stack, a task of the other stack can have created it.
    let adopted =
        shares().map(|share| share.name.as_str()).chain(access.adopted_volumes.iter().map(String::as_str));
    Some(TaskSandbox {
        stack: stack.clone(),
        adopted_volumes: adopted.filter(|name| is_name_in_stack(name, stack)).map(Into::into).collect(),
        shared_volumes: shares()
            .filter(|share| share.stack.matches(stack))
            .map(|share| share.name.clone())
            .collect(),
        may_reach_metadata: access.is_shared(stack, SharedKind::Server, METADATA_SERVER),
    })
}
