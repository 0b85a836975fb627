//! Rotation of secrets and configs: adds a new version of the data, and updates the services that use an older one.
//! Pure.
//!
//! A rotation is one proposal, or several if there are too many services. It contains the new version, and a new spec
//! for each service whose spec refers to an older version. Each service then replaces its tasks according to its own
//! update settings, and rolls back if the update fails (`control::services::update`). References with a `refresh` setting always
//! follow the newest version, so their services need no update.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::engine_api::payload::PayloadVersion as Row;
use model::limits::{PROPOSAL_BYTES_MAX, PROPOSAL_CHANGES_MAX};
use model::object::payload::PayloadVersion;
use model::object::sensitive::SensitiveBytes;
use model::object::service::{UpdateState, UpdateStatus};
use model::object::{Payload, PayloadId, Service, ServiceId, ServiceSpec};
use model::policy::stack::project_path_of_config;
use model::time::Timestamp;
use model::wire::codec::encoded_bytes;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::http::error::ApiError;
use crate::lookup::needed_specs;
use crate::payload::rules::{check_data, equal_in_constant_time};
use crate::service::rules::remove_unused_specs;

/// Maximum total size of all versions of one secret or config. All versions must fit in one Raft proposal. The limit is
/// large enough for two versions of the largest possible config.
const PAYLOAD_BYTES_MAX: usize = 3 << 20;
/// Number of newest versions of a secret or config that are kept even if no service uses them, unless all versions
/// together exceed `PAYLOAD_BYTES_MAX`.
const PAYLOAD_VERSIONS_KEPT: usize = 5;

/// Size that is reserved in each proposal for everything except its changes.
pub(crate) const ENVELOPE_BYTES: usize = 4 << 10;

/// Progress of the rotation of a secret or config, which can take several proposals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PayloadRotation {
    /// Number of the new version of the secret or config. 0 before the first step.
    pub number: u64,
    /// Names of the services that this rotation has updated to the new version so far, by ID.
    pub updated_services: BTreeMap<ServiceId, String>,
    /// `true` if the rotation is complete. `false` if some services did not fit in the proposal and need another step.
    pub complete: bool,
}

/// Returns the changes of the next proposal of a rotation: the new version, and as many services with it as one
/// proposal can contain.
///
/// If `data` is the same as in the newest version, no version is added. Services that use an older version are still
/// updated.
pub fn step(
    tables: &Tables,
    payload: &Payload,
    data: &SensitiveBytes,
    before: &PayloadRotation,
    now: Timestamp,
) -> Result<(Vec<ProposedChange>, PayloadRotation), ApiError> {
    let mut rotation = PayloadRotation { complete: true, ..before.clone() };
    let mut changes = Vec::new();
    if project_path_of_config(&payload.spec.labels).is_some() {
        let kind = payload.kind;
        let name = &payload.spec.name;
        return Err(ApiError::invalid(format!(
            "cannot rotate {kind} {name}: it contains project files. Change them, and run `swarm stack deploy`"
        )));
    }
    if rotation.number == 0 {
        let mut rotated = with_new_version(tables, payload, data, now)?;
        rotated.retire_old_values();
        rotation.number = rotated.newest().number;
        if rotation.number != payload.newest().number {
            changes.push(ProposedChange::Payload(ObjectWrite::update(rotated)));
        }
    } else if rotation.number != payload.newest().number {
        // Another request has added a newer version since the last step, and updates all services to that version. This
        // rotation has nothing left to do.
        return Ok((changes, rotation));
    }
    let mut bytes = ENVELOPE_BYTES + encoded_bytes(&changes);
    for service in tables.services.iter() {
        if service.removed || rotation.updated_services.contains_key(&service.id) {
            continue;
        }
        let Some(value) = service_with_new_version(tables, service, payload, rotation.number, now)? else {
            continue;
        };
        bytes += encoded_bytes(&value);
        // Always accept the first change, because a single service fits into any proposal.
        let full = bytes > PROPOSAL_BYTES_MAX || changes.len() == PROPOSAL_CHANGES_MAX;
        if full && !changes.is_empty() {
            rotation.complete = false;
            break;
        }
        rotation.updated_services.insert(service.id, service.name().into());
        changes.push(ProposedChange::Service(ObjectWrite::update(value)));
    }
    Ok((changes, rotation))
}

/// Returns the payload with `data` as its newest version, or unchanged if the newest version already has the same data.
pub(crate) fn with_new_version(
    tables: &Tables,
    payload: &Payload,
    data: &SensitiveBytes,
    now: Timestamp,
) -> Result<Payload, ApiError> {
    let kind = payload.kind;
    let name = &payload.spec.name;
    if let Some(driver) = &payload.spec.driver {
        return Err(ApiError::invalid(format!(
            "cannot rotate {kind} {name}: driver {} provides its value. Change the value there",
            driver.name
        )));
    }
    check_data(kind, data)?;
    let mut value = payload.clone();
    let newest = payload.newest();
    if equal_in_constant_time(newest.data.reveal(), data.reveal()) {
        return Ok(value);
    }
    let number = newest.number.saturating_add(1);
    value.versions.push(PayloadVersion { number, created_at: now, data: data.clone() });
    remove_old_versions(tables, &mut value)?;
    Ok(value)
}

/// Removes versions that no stored spec of a service or revision of a stack uses, except for the newest few. If the
/// payload is still too large, also removes versions that only old specs or stack revisions use, the oldest first. A
/// rollback to such a spec or revision is then no longer possible.
fn remove_old_versions(tables: &Tables, payload: &mut Payload) -> Result<(), ApiError> {
    let mut used = BTreeSet::new();
    let mut needed: BTreeSet<u64> =
        payload.versions.last().map(|version| version.number).into_iter().collect();
    for spec in tables.stack_revisions.iter().flat_map(|revision| &revision.services) {
        used.extend(referenced_versions(spec, payload.id));
    }
    for service in tables.services.iter() {
        service.versions().for_each(|spec| used.extend(referenced_versions(&spec.spec, payload.id)));
        if !service.removed {
            let mut numbers = needed_specs(tables, service);
            numbers.extend(service.previous);
            numbers.extend(service.last_working_version().map(|version| version.number));
            let specs = numbers.iter().filter_map(|number| service.spec_at(*number));
            specs.for_each(|spec| needed.extend(referenced_versions(spec, payload.id)));
        }
    }
    let oldest_kept = payload.versions.len().saturating_sub(PAYLOAD_VERSIONS_KEPT);
    let recent: BTreeSet<u64> =
        payload.versions[oldest_kept..].iter().map(|version| version.number).collect();
    payload.versions.retain(|version| used.contains(&version.number) || recent.contains(&version.number));
    let bytes =
        |payload: &Payload| payload.versions.iter().map(|version| version.data.length()).sum::<usize>();
    while bytes(payload) > PAYLOAD_BYTES_MAX {
        let unneeded = payload.versions.iter().position(|version| !needed.contains(&version.number));
        let Some(oldest) = unneeded else {
            return Err(ApiError::invalid(format!(
                "the versions of {} {} in use are too large: {} bytes with the new version, at most {PAYLOAD_BYTES_MAX} are allowed. Wait until the current updates complete",
                payload.kind,
                payload.spec.name,
                bytes(payload)
            )));
        };
        payload.versions.remove(oldest);
    }
    Ok(())
}

/// Returns the service with a new spec that uses version `number` of the payload. Returns `None` if the current spec
/// already uses this version or does not refer to the payload.
fn service_with_new_version(
    tables: &Tables,
    service: &Service,
    payload: &Payload,
    number: u64,
    now: Timestamp,
) -> Result<Option<Service>, ApiError> {
    if referenced_versions(service.spec(), payload.id).all(|named| named == number) {
        return Ok(None);
    }
    if service.is_halted && service.job.is_none() {
        // An operator must not prevent the rotation of a shared secret. `history` shows who has the old version.
        if service.sandboxed_stack().is_some() && service.owner != payload.owner {
            return Ok(None);
        }
        return Err(ApiError::conflict(format!(
            "the rotation would start the version of service {} whose deployment has failed. Deploy a correction or run `swarm stack rollback` first",
            service.name()
        )));
    }
    let mut spec = ServiceSpec::clone(service.spec());
    for (_, reference) in spec.task.container.references_mut() {
        if reference.payload() == Some(payload.id) && reference.refresh.is_none() {
            reference.version = number;
        }
    }
    let mut value = service.clone();
    value.replace_spec(Arc::new(spec), now);
    value.is_halted = service.is_halted;
    // Only services that replace their tasks have an update status. Existing tasks of a job keep the old version, and
    // only tasks that are created later use the new one.
    value.update = service.job.is_none().then(|| {
        let message = format!("rotation of {} {} to version {number}", payload.kind, payload.spec.name);
        UpdateStatus { started_by_rotation: true, ..UpdateStatus::new(UpdateState::Updating, message, now) }
    });
    remove_unused_specs(tables, &mut value)?;
    Ok(Some(value))
}

/// Returns the versions of a secret or config that a spec refers to. Omits references with a `refresh` setting, because
/// they always follow the newest version.
fn referenced_versions(spec: &ServiceSpec, id: PayloadId) -> impl Iterator<Item = u64> {
    let references = spec.task.container.references().map(|(_, reference)| reference);
    let held =
        references.filter(move |reference| reference.payload() == Some(id) && reference.refresh.is_none());
    held.map(|reference| reference.version)
}

/// Returns the stored versions of a secret or config, newest first, with the services and the number of tasks that use
/// them.
pub fn history(tables: &Tables, payload: &Payload) -> Vec<Row> {
    let newest = payload.newest().number;
    // Returns `true` if `spec` refers to version `number` of this secret or config. A reference with a `refresh`
    // setting always refers to the newest version.
    let has = |spec: &ServiceSpec, number: u64| {
        let mut references = spec.task.container.references().map(|(_, reference)| reference);
        references.any(|reference| {
            let its = if reference.refresh.is_some() { newest } else { reference.version };
            reference.payload() == Some(payload.id) && its == number
        })
    };
    let row = |version: &PayloadVersion| {
        let services = || tables.services.iter().filter(|service| !service.removed);
        let using = services().filter(|service| has(service.spec(), version.number));
        let mut names: Vec<String> = using.map(|service| service.name().into()).collect();
        names.sort();
        let tasks = services().flat_map(|service| {
            let alive = tables.tasks_of_service(service.id).filter(|task| !task.status.state.is_final());
            let using =
                alive.filter(|task| service.spec_at(task.spec).is_some_and(|spec| has(spec, version.number)));
            using.map(|_| service.name())
        });
        let tasks: Vec<&str> = tasks.collect();
        Row {
            number: version.number,
            created_at: version.created_at.to_rfc3339(),
            newest: version.number == newest,
            bytes: version.data.length() as u64,
            services: names,
            tasks: tasks.len() as u64,
            services_of_tasks: BTreeSet::from_iter(tasks).into_iter().map(String::from).collect(),
        }
    };
    payload.versions.iter().rev().map(row).collect()
}

#[cfg(test)]
mod tests;
