//! Validates requests that create, update or remove services. Pure. Returns the change to write, or the error for the
//! client.
//!
//! Errors have the same text as in Docker if Docker has the same error. The planner then carries out the
//! change: it starts, replaces and stops tasks.
//!
//! - `spec`: all checks that need only the spec itself. `image`, `name`, `ports` and `references` check parts of a
//!   spec.
//! - `addresses`: whether a service can get its fixed addresses.
//! - `start_order`: whether services wait for each other. `interruption`: whether an update can lose requests.
//! - `group`: whether services can form a group.
//! - `history`: the differences between the stored specs of a service.
//! - `rollout`: pauses and resumes updates.

mod addresses;
mod group;
pub mod history;
mod image;
mod interruption;
mod name;
mod ports;
mod references;
pub mod rollout;
mod spec;
mod start_order;
#[cfg(test)]
mod tests;
pub(crate) mod writers;

use std::collections::BTreeSet;
use std::sync::Arc;

use control::services::start::schedule;
use control::services::{OrderReason, has_same_program, has_same_tasks, is_up_to_date, keep_rotated_secrets};
use model::limits::SERVICE_BYTES_MAX;
use model::object::replica_data::{replicas_warning, unmount_warning};
use model::object::scaling::{replicas, set_scaled_replicas};
use model::object::service::{UpdateState, UpdateStatus};
use model::object::stack::STACK_LABEL;
use model::object::{Service, ServiceId, ServiceSpec, Task, Version};
use model::policy::rollout::RolloutPolicy;
use model::policy::scaling::ReplicaRange;
use model::time::Timestamp;
use model::wire::codec::encoded_bytes;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::access::redact;
use crate::http::error::ApiError;
pub use interruption::interruption_warning;

pub use group::abort_members;
pub(crate) use name::check as check_name;
pub use name::random_name;
pub(crate) use references::{NODE_NETWORKS, resolve as resolve_references};
pub use spec::{check, warnings};

/// Returns a warning about the data of a service whose number of replicas changes.
pub fn scaling_warning(tables: &Tables, change: &ProposedChange) -> Option<String> {
    let ProposedChange::Service(write) = change else { return None };
    replicas_warning(tables.services.get(write.id()).map(|service| &**service), write.value()?)
}

/// Returns the warnings about data for an update of a single service.
pub fn data_warnings(tables: &Tables, change: &ProposedChange) -> Vec<String> {
    let ProposedChange::Service(write) = change else { return Vec::new() };
    let versions = tables.services.get(write.id()).zip(write.value());
    let unmounted = versions.and_then(|(before, after)| unmount_warning(before.spec(), after.spec()));
    scaling_warning(tables, change).into_iter().chain(unmounted).collect()
}

/// Returns the order in which an update replaces tasks, and the reason. Returns `None` if it replaces no tasks.
pub fn order_note(tables: &Tables, change: &ProposedChange) -> Option<String> {
    let ProposedChange::Service(write) = change else { return None };
    let next = write.value().filter(|next| next.job.is_none())?;
    let is_outdated = |task: &Task| {
        let node = task.node.and_then(|node| tables.nodes.get(node));
        task.should_run() && !is_up_to_date(next, task, node.map(|node| &**node))
    };
    let is_rollback = next.update.as_ref().is_some_and(|update| update.state.is_rollback());
    let has_steps = RolloutPolicy::of(next.spec()).is_some() && !is_rollback;
    (!has_steps && tables.tasks_of_service(next.id).any(|task| is_outdated(task)))
        .then(|| format!("service {}: {}", next.name(), OrderReason::of(tables, next)))
}

/// Returns a reminder if an update changes a service of a stack, because the next deployment would undo it.
pub fn stack_note(before: &Service, change: &ProposedChange) -> Option<String> {
    let ProposedChange::Service(write) = change else { return None };
    let stack = before.spec().labels.get(STACK_LABEL)?;
    let mut next = ServiceSpec::clone(write.value()?.spec());
    // Ignore `force_update` and registry credentials in the comparison, because a stack deployment does not undo them.
    next.task.force_update = before.spec().task.force_update;
    next.task.registry_auth.clone_from(&before.spec().task.registry_auth);
    (next != **before.spec()).then(|| {
        format!(
            "service {} belongs to the stack {stack}. Make the same change in its Compose file, or the next deployment undoes it",
            before.name()
        )
    })
}

/// Validates a spec and returns the change that creates the service. The store checks whether the name is unique.
pub fn create(
    tables: &Tables,
    id: ServiceId,
    mut spec: ServiceSpec,
    now: Timestamp,
) -> Result<ProposedChange, ApiError> {
    check(tables, &spec)?;
    keep_replicas_in_range(&mut spec, None);
    references::resolve(tables, &mut spec.task, None)?;
    ports::check_free(tables, &spec, None)?;
    addresses::check(tables, id, &spec)?;
    start_order::check(tables, &spec)?;
    group::check(tables, &spec)?;
    let policy = schedule::policy(tables, &spec);
    let mut service = Service::new(id, spec, now);
    schedule::apply_policy(&mut service, policy.as_ref(), now);
    Ok(ProposedChange::Service(ObjectWrite::create(service)))
}

/// What a client requests with `POST /services/{id}/update`: a new spec or a rollback.
#[derive(Clone, Debug)]
pub enum RequestedSpec {
    New(Arc<ServiceSpec>),
    /// Rolls the service back to a spec that it does not store, such as the one in a revision of its stack.
    Restore(Arc<ServiceSpec>),
    /// Rolls the service back to its previous spec.
    RollBack,
    /// Rolls the service back to the earlier spec with this number.
    RollBackTo(u64),
}

/// Returns the change that replaces the spec of a service or rolls it back to an earlier spec. Fails if the service has
/// changed since the client has read its version `read_at`. `None` skips this check, because an earlier attempt has
/// already done it.
pub fn update(
    tables: &Tables,
    service: &Service,
    read_at: Option<Version>,
    wanted: RequestedSpec,
    now: Timestamp,
) -> Result<ProposedChange, ApiError> {
    let mut value = service.clone();
    value.update = None;
    match wanted {
        RequestedSpec::New(mut spec) => {
            check_replacement(tables, service, &spec)?;
            references::resolve(tables, &mut Arc::make_mut(&mut spec).task, Some(&service.spec().task))?;
            check_version(service, read_at)?;
            keep_replicas_in_range(Arc::make_mut(&mut spec), Some(service.spec()));
            let is_halted = service.is_halted && service.job.is_none();
            let continues = (is_paused_by_user(service) || is_halted)
                && has_same_tasks(service.spec(), &spec)
                || service.rollout.is_some() && has_same_program(service.spec(), &spec);
            value.replace_spec(spec, now);
            if continues {
                // A user or a deployment has paused the update, and the new spec replaces no tasks, for example because it
                // only changes their number. Keep the update paused. Also keep the previous spec, so that a rollback
                // still returns to the spec from before the update. A rollout continues in the same way.
                value.update = service.update.clone();
                value.previous = service.previous;
                value.is_halted = is_halted;
            }
        }
        RequestedSpec::Restore(mut spec) => {
            check_replacement(tables, service, &spec)?;
            references::resolve(tables, &mut Arc::make_mut(&mut spec).task, Some(&service.spec().task))?;
            keep_replicas_in_range(Arc::make_mut(&mut spec), Some(service.spec()));
            value.replace_spec(spec, now);
            value.update = service.job.is_none().then(|| rollback_status(now));
        }
        RequestedSpec::RollBack => {
            let number = service.previous.filter(|number| service.earlier.contains_key(number));
            let none =
                || ApiError::precondition(format!("service {} does not have a previous spec", service.id));
            let number = number.ok_or_else(none)?;
            check_version(service, read_at)?;
            check_references(tables, service, number)?;
            roll_back(tables, &mut value, number, now)?;
        }
        RequestedSpec::RollBackTo(number) => {
            check_earlier_spec(service, number)?;
            check_version(service, read_at)?;
            check_references(tables, service, number)?;
            roll_back(tables, &mut value, number, now)?;
        }
    }
    addresses::check(tables, service.id, value.spec())?;
    start_order::check(tables, value.spec())?;
    group::check(tables, value.spec())?;
    let policy = schedule::policy(tables, value.spec());
    schedule::apply_policy(&mut value, policy.as_ref(), now);
    if let Some(job) = value.job.as_mut().filter(|_| policy.is_none()) {
        job.iteration = job.iteration.saturating_add(1);
        job.last_execution = now;
    }
    remove_unused_specs(tables, &mut value)?;
    Ok(ProposedChange::Service(ObjectWrite::update(value)))
}

/// Replaces a number of replicas that is outside of the range of automatic scaling. This is no error, because a
/// spec without a number has one replica.
fn keep_replicas_in_range(spec: &mut ServiceSpec, current: Option<&ServiceSpec>) {
    if let Some((range, requested)) = ReplicaRange::of(spec).zip(replicas(spec))
        && !range.contains(requested)
    {
        set_scaled_replicas(spec, current.and_then(replicas).or(Some(requested)));
    }
}

fn is_paused_by_user(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|update| update.paused_by().is_some())
}

/// Returns the change that marks a service as removed. The planner then stops its tasks, and deletes the service after
/// its last task.
pub fn remove(service: &Service) -> ProposedChange {
    ProposedChange::Service(ObjectWrite::update(Service { removed: true, ..service.clone() }))
}

/// Returns the change that requests a rebalance: the planner moves tasks of the service to nodes that run fewer of
/// them.
pub fn rebalance(service: &Service) -> ProposedChange {
    let rebalance = service.rebalance_requests.saturating_add(1);
    ProposedChange::Service(ObjectWrite::update(Service { rebalance_requests: rebalance, ..service.clone() }))
}

fn check_version(service: &Service, read_at: Option<Version>) -> Result<(), ApiError> {
    match read_at {
        Some(read_at) if read_at != service.meta.version => Err(ApiError::out_of_sequence()),
        Some(_) | None => Ok(()),
    }
}

fn check_replacement(tables: &Tables, service: &Service, spec: &ServiceSpec) -> Result<(), ApiError> {
    check(tables, spec)?;
    let current = service.spec();
    redact::check_update(&current.task.container.env, &spec.task.container.env)?;
    if spec.endpoint != current.endpoint {
        ports::check_free(tables, spec, Some(service.id))?;
    }
    if spec.name != current.name {
        return Err(ApiError::not_implemented("renaming services is not supported"));
    }
    if std::mem::discriminant(&spec.mode) != std::mem::discriminant(&current.mode) {
        return Err(ApiError::not_implemented("service mode change is not allowed"));
    }
    group::check_update(current, spec)
}

fn check_earlier_spec(service: &Service, number: u64) -> Result<(), ApiError> {
    if number == service.current.number {
        return Err(ApiError::invalid(format!("service {} already uses spec {number}", service.id)));
    }
    if service.earlier.contains_key(&number) {
        return Ok(());
    }
    let kept: Vec<String> = service.earlier.keys().map(u64::to_string).collect();
    let kept = if kept.is_empty() { "none".into() } else { kept.join(", ") };
    Err(ApiError::invalid(format!(
        "service {} has no earlier spec {number}; available specs: {kept}",
        service.id
    )))
}

/// Checks that the networks, secrets and configs of an earlier spec still exist, before a rollback to this spec.
fn check_references(tables: &Tables, service: &Service, number: u64) -> Result<(), ApiError> {
    service.spec_at(number).map_or(Ok(()), |spec| references::check_earlier_spec(tables, &spec.task))
}

fn roll_back(tables: &Tables, service: &mut Service, number: u64, now: Timestamp) -> Result<(), ApiError> {
    let mut spec =
        ServiceSpec::clone(service.spec_at(number).expect("the caller has checked that the spec is stored"));
    match keep_rotated_secrets(tables, &mut spec.task, Some(&service.spec().task)).first() {
        None => drop(service.restore_spec(number, now)),
        Some(secret) if spec == **service.spec() => {
            return Err(ApiError::conflict(format!(
                "spec {number} of service {} only differs in the value of the secret {secret}, which a rotation has \
                 replaced. To use this value again, set it with `swarm secret rotate {secret}`",
                service.name()
            )));
        }
        Some(_) => {
            set_scaled_replicas(&mut spec, replicas(service.spec()));
            service.replace_spec(Arc::new(spec), now);
        }
    }
    service.update = Some(rollback_status(now));
    Ok(())
}

/// With this status, the planner uses the rollback configuration, and skips canary steps and gates.
fn rollback_status(now: Timestamp) -> UpdateStatus {
    UpdateStatus::new(UpdateState::RollbackStarted, "manually requested rollback", now)
}

/// Removes earlier specs that no task uses, the oldest first, until the encoded service is at most `SERVICE_BYTES_MAX`
/// long. Keeps the previous spec for a rollback. Returns an error if the service is still too large.
pub(crate) fn remove_unused_specs(tables: &Tables, service: &mut Service) -> Result<(), ApiError> {
    if encoded_bytes(service) <= SERVICE_BYTES_MAX {
        return Ok(());
    }
    let used: BTreeSet<u64> = tables.tasks_of_service(service.id).map(|task| task.spec).collect();
    let needed = |number: &u64| used.contains(number) || service.previous == Some(*number);
    let unused: Vec<u64> = service.earlier.keys().copied().filter(|number| !needed(number)).collect();
    for number in unused {
        service.earlier.remove(&number);
        if encoded_bytes(service) <= SERVICE_BYTES_MAX {
            return Ok(());
        }
    }
    let bytes = encoded_bytes(service);
    Err(ApiError::invalid(format!(
        "the specs that tasks of service {} use are too large: {bytes} bytes, at most {SERVICE_BYTES_MAX} are allowed. Wait until the current update completes",
        service.id
    )))
}
