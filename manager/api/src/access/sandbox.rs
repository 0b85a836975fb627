//! Moves a stack into the sandbox when an operator first changes it. The stack never leaves the sandbox again. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use control::boundary::{claimed_images, owner_of_data, privileged_stacks, services_of};
use model::object::service::UpdateState;
use model::object::stack_access::{SharedKind, StackAccess, is_name_in_stack};
use model::object::volume::REPLACED_INFIX;
use model::object::volume_job::VolumeJobKind;
use model::object::{AccessRole, Cluster, LocalData, Service, Task};
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use super::proposal::written_services;
use super::references;
use crate::http::error::ApiError;

/// Maximum number of sandboxed stacks. At the limit, stacks without objects and data are dropped, and then new ones are rejected.
const SANDBOXED_STACKS_MAX: usize = 2_000;

/// Keeps operators from growing `StackAccess::earlier_images` without limit. The images of admins are always added.
const EARLIER_IMAGES_MAX: usize = 2_000;

/// Why operators cannot change a stack of the admins.
pub const PRIVILEGED_STACK: &str =
    "it has or had privileged settings. An admin can remove the stack, and deploy it again without them";

/// Records in `tables` that the stack is sandboxed. Fails if this would give its operators anything of the admins.
pub(super) fn enter(tables: &mut Tables, stack: &str) -> Result<(), ApiError> {
    if tables.stack_access().is_sandboxed(Some(stack)) {
        return Ok(());
    }
    if let Some(reason) = obstacle(tables, stack) {
        return Err(ApiError::needs_role(format!("changing stack {stack} needs the role admin: {reason}")));
    }
    let mut access = tables.stack_access().clone();
    if access.sandboxed.len() >= SANDBOXED_STACKS_MAX {
        access.sandboxed.retain(|stack| is_in_use(tables, stack));
    }
    if access.sandboxed.len() >= SANDBOXED_STACKS_MAX {
        return Err(ApiError::conflict(
            "operators have too many stacks: an admin can remove old stacks and their volumes",
        ));
    }
    access.sandboxed.insert(stack.into());
    // Record the stack's existing volumes as adopted, because nodes only recognize volumes that
    // sandboxed tasks have created.
    data_named_after(tables, stack).for_each(|data| adopt(&mut access, data));
    set_access(tables, access);
    references::check_boundary(tables, stack)
}

fn obstacle(tables: &Tables, stack: &str) -> Option<String> {
    let access = tables.stack_access();
    if privileged_stacks(tables).contains(stack) {
        return Some(PRIVILEGED_STACK.into());
    }
    let overlaps =
        |other: &String| is_name_in_stack(&format!("{stack}_"), other) || is_name_in_stack(other, stack);
    let is_misnamed = |service: &Arc<Service>| {
        is_name_in_stack(service.name(), stack) != (service.owner.as_deref() == Some(stack))
    };
    if access.sandboxed.iter().any(overlaps) || tables.services.iter().any(is_misnamed) {
        return Some(format!(
            "the names of its services, and of no other services and stacks, must begin with {stack}_"
        ));
    }
    let foreign = data_named_after(tables, stack).find(|data| {
        // The earlier content of a restored volume has no users, and belongs to the owner of this volume.
        let original =
            data.name().rsplit_once(REPLACED_INFIX).map(|(name, _)| LocalData::Volume(name.into()));
        let is_unused = tables.copies_of(data).all(|copy| copy.users.is_empty());
        owner_of_data(tables, original.as_ref().filter(|_| is_unused).unwrap_or(data)) != Some(stack)
            && !access.is_shared(stack, SharedKind::Volume, data.name())
    })?;
    Some(format!(
        "other or earlier services have used the {foreign}. An admin can permit it with `swarm stack share {stack} volume={}`",
        foreign.name_in_command()
    ))
}

fn data_named_after<'a>(tables: &'a Tables, stack: &'a str) -> impl Iterator<Item = &'a LocalData> {
    tables
        .volume_copies
        .iter()
        .map(|copy| &copy.data)
        .filter(move |data| is_name_in_stack(data.name(), stack))
}

fn is_in_use(tables: &Tables, stack: &str) -> bool {
    let payloads = tables.payloads.iter().map(|payload| &payload.owner);
    let mut owners = tables.networks.iter().map(|network| &network.owner).chain(payloads);
    services_of(tables, stack).next().is_some()
        || data_named_after(tables, stack).next().is_some()
        || owners.any(|owner| owner.as_deref() == Some(stack))
        || !tables.revisions_of_stack(stack).is_empty()
}

/// Lets a sandboxed stack mount the volumes that an admin restores or clones for it.
pub(super) fn adopt_restored_volumes(tables: &mut Tables, changes: &[ProposedChange]) {
    for change in changes {
        let ProposedChange::VolumeJob(ObjectWrite::Create(job)) = change else { continue };
        let mut access = tables.stack_access().clone();
        match &job.kind {
            VolumeJobKind::Clone { name } => adopt(&mut access, &LocalData::Volume(name.clone())),
            VolumeJobKind::Restore(_) => {
                for change in changes {
                    let ProposedChange::VolumeCopy(write) = change else { continue };
                    write.value().into_iter().for_each(|copy| adopt(&mut access, &copy.data));
                }
            }
            VolumeJobKind::Move | VolumeJobKind::Standby | VolumeJobKind::Backup { .. } => {}
        }
        set_access(tables, access);
    }
}

/// Records the names of the images that a revision has built before the revision is removed. Nodes still have these
/// images, so another stack could otherwise run them by name.
pub(super) fn keep_image_names(tables: &mut Tables, changes: &[ProposedChange]) {
    for change in changes {
        let ProposedChange::StackRevision(ObjectWrite::Remove { id, .. }) = change else { continue };
        let Some(revision) = tables.stack_revisions.get(*id) else { continue };
        let mut access = tables.stack_access().clone();
        if !revision.is_of_operator || access.earlier_images.len() < EARLIER_IMAGES_MAX {
            access.earlier_images.extend(claimed_images(revision).map(|name| (revision.stack.clone(), name)));
        }
        set_access(tables, access);
    }
}

fn adopt(access: &mut StackAccess, data: &LocalData) {
    if matches!(data, LocalData::Volume(name) if access.stack_of_name(name).is_some()) {
        access.adopted_volumes.insert(data.name().into());
    }
}

fn set_access(tables: &mut Tables, stack_access: StackAccess) {
    if let Some(cluster) = tables.cluster() {
        let next = Cluster { stack_access, ..Cluster::clone(cluster) };
        tables.set(next.id, Some(Arc::new(next)));
    }
}

/// Marks the written services of sandboxed stacks, and all services of `stacks`. Replaces their tasks outside of the sandbox.
pub(super) fn mark_services(
    tables: &Tables,
    stacks: &BTreeSet<String>,
    changes: &mut Vec<ProposedChange>,
) -> Result<(), ApiError> {
    let written: BTreeSet<_> = written_services(changes).map(|service| service.id).collect();
    let others = stacks.iter().flat_map(|stack| services_of(tables, stack)).filter(|service| {
        let is_outside = service.first_sandboxed_spec.is_none()
            || (service.job.is_none() && !service.is_spec_sandboxed(service.current.number));
        is_outside && !service.removed && !written.contains(&service.id)
    });
    changes.extend(others.map(|service| ProposedChange::Service(ObjectWrite::update(service.clone()))));

    for next in
        written_services(changes).filter(|next| tables.stack_access().is_sandboxed(next.owner.as_deref()))
    {
        if next.current.privileged {
            return Err(ApiError::conflict(format!(
                "service {} cannot have privileged settings, because an operator has changed its stack. Deploy it in another stack",
                next.name()
            )));
        }
        let stored = tables.services.get(next.id);
        let is_first = next.first_sandboxed_spec.is_none();
        next.first_sandboxed_spec.get_or_insert(stored.map_or(0, |stored| stored.newest_number() + 1));
        // Only existing services need a new, sandboxed spec. Jobs are skipped, because a new spec would run them again.
        if stored.is_none() || next.job.is_some() || next.removed {
            continue;
        }
        if !next.is_spec_sandboxed(next.current.number) {
            repeat_spec(next, tables.newest);
            next.force_new_tasks();
        } else if is_first {
            next.force_new_tasks();
        }
    }
    Ok(())
}

/// Fails if the changes that `mark_services` has added restart a service. Nobody expects this from a one-off task, a backup
/// or a new secret (G16).
pub(super) fn check_no_restart(added: &[ProposedChange]) -> Result<(), ApiError> {
    let mut services = added.iter().filter_map(|change| match change {
        ProposedChange::Service(write) => write.value(),
        _ => None,
    });
    let Some(service) = services.find(|service| service.job.is_none()) else { return Ok(()) };
    Err(ApiError::conflict(format!(
        "the first change of an operator restarts all services of a stack in the sandbox. At a suitable time, run `swarm service \
         update --force {}`, and then repeat the command",
        service.name()
    )))
}

/// Gives the current spec a new number. A rollback by a user keeps its target.
fn repeat_spec(service: &mut Service, now: Timestamp) {
    let previous = service.previous;
    let is_halted = service.is_halted;
    service.replace_spec(service.spec().clone(), now.max(service.current.at));
    service.previous = previous.or(service.previous);
    service.is_halted = is_halted;
    service.update.take_if(|update| !is_halted && update.state != UpdateState::RollbackStarted);
}

/// Checks whether the caller may run commands in a task of its stacks, copy its files, or connect to its ports.
pub fn check_entry(role: AccessRole, tables: &Tables, task: &Task) -> Result<(), ApiError> {
    let service = tables.services.get(task.service);
    if role == AccessRole::Admin || service.is_some_and(|service| service.is_spec_sandboxed(task.spec)) {
        return Ok(());
    }
    Err(ApiError::needs_role(format!(
        "this task has a spec from before the sandbox, so it needs the role admin. Replace \
         the task with `swarm service update --force {}`. The first change of an operator restarts all services of a stack",
        service.map_or("SERVICE", |service| service.name())
    )))
}
