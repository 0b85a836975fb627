//! Validates requests that create, update or remove secrets and configs. Pure. Returns the change to write, or the
//! error for the client.
//!
//! Errors have the same text as in Docker if Docker has the same error.

use std::collections::BTreeSet;

use model::object::container::DriverConfig;
use model::object::payload::PayloadSpec;
use model::object::sensitive::SensitiveBytes;
use model::object::{Payload, PayloadId, PayloadKind, Service, Version};
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::http::error::{ApiError, ApiErrorKind};
use crate::http::request::shortened;
use crate::lookup::needed_specs;

const NAME_BYTES_MAX: usize = 64;
/// The data of a secret must be smaller than this.
const SECRET_BYTES_BELOW: usize = 512_000;
/// The data of a config must be smaller than this.
const CONFIG_BYTES_BELOW: usize = 1_024_000;
const NAME_RULE: &str =
    "only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]";
/// Name of the only supported template format, in which placeholders in a secret or config are replaced for each task.
const TEMPLATING: &str = "golang";

/// Validates a secret or config, and returns the change that creates it.
pub fn create(
    tables: &Tables,
    id: PayloadId,
    kind: PayloadKind,
    (spec, data): (PayloadSpec, Option<SensitiveBytes>),
    now: Timestamp,
) -> Result<ProposedChange, ApiError> {
    let data = data.unwrap_or_else(|| SensitiveBytes::new(Vec::new()));
    check(kind, &spec, &data)?;
    if tables.payload_by_name(kind, &spec.name).is_some() {
        return Err(name_taken_error(kind, &spec.name));
    }
    Ok(ProposedChange::Payload(ObjectWrite::create(Payload::new(id, kind, spec, data, now))))
}

/// Checks everything in a secret or config that can be checked without other objects.
pub(crate) fn check(kind: PayloadKind, spec: &PayloadSpec, data: &SensitiveBytes) -> Result<(), ApiError> {
    check_name(&spec.name)?;
    match &spec.driver {
        Some(driver) => check_driver(kind, driver, data)?,
        None => check_data(kind, data)?,
    }
    if let Some(templating) = spec.templating.as_ref().filter(|templating| templating.name != TEMPLATING) {
        return Err(ApiError::invalid(format!(
            "unrecognized template type {:?}: only {TEMPLATING} is supported",
            shortened(&templating.name)
        )));
    }
    Ok(())
}

/// Returns the change that replaces the labels of a secret or config. The request may repeat all other fields, but must
/// not change them. New data requires a rotation (module `rotation`).
pub fn update(
    payload: &Payload,
    read_at: Version,
    (spec, data): (PayloadSpec, Option<SensitiveBytes>),
) -> Result<ProposedChange, ApiError> {
    let PayloadSpec { name, labels, driver, templating } = spec;
    let present = &payload.spec;
    let same = name == present.name
        && data.is_none_or(|data| equal_in_constant_time(data.reveal(), payload.newest().data.reveal()))
        && (driver.is_none() || driver == present.driver)
        && (templating.is_none() || templating == present.templating);
    if !same {
        return Err(ApiError::invalid("only updates to Labels are allowed"));
    }
    if payload.meta.version != read_at {
        return Err(ApiError::out_of_sequence());
    }
    let mut value = payload.clone();
    value.spec.labels = labels;
    Ok(ProposedChange::Payload(ObjectWrite::update(value)))
}

/// Returns the change that deletes a secret or config, or an error if services use it.
pub fn remove(tables: &Tables, payload: &Payload) -> Result<ProposedChange, ApiError> {
    let users = services_using(tables, payload.id);
    if !users.is_empty() {
        let services = if users.len() == 1 { "service" } else { "services" };
        let names: Vec<&str> = users.into_iter().collect();
        return Err(ApiError::invalid(format!(
            "{} '{}' is in use by the following {services}: {}",
            payload.kind,
            payload.spec.name,
            names.join(", ")
        )));
    }
    Ok(ProposedChange::Payload(ObjectWrite::Remove { id: payload.id, read_at: payload.meta.version }))
}

/// Returns the error for a name that another secret or config already has.
pub fn name_taken_error(kind: PayloadKind, name: &str) -> ApiError {
    let payload = format!("{kind} {name}");
    ApiError::conflict(format!("{payload} already exists"))
        .with_kind(ApiErrorKind::NameConflict)
        .with_subject(payload)
}

/// Returns the names of the services that use a secret or config. Earlier specs count if running tasks or an automatic
/// rollback still need them.
fn services_using(tables: &Tables, id: PayloadId) -> BTreeSet<&str> {
    let services = tables.services.iter().filter(|service| !service.removed);
    let using = services
        .filter(|service| needed_specs(tables, service).iter().any(|number| uses(service, *number, id)));
    using.map(|service| service.name()).collect()
}

fn uses(service: &Service, number: u64, id: PayloadId) -> bool {
    service.spec_at(number).is_some_and(|spec| {
        spec.task.container.references().any(|(_, reference)| reference.payload() == Some(id))
    })
}

/// Checks the name of a secret or config against Docker's pattern `^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$`.
fn check_name(name: &str) -> Result<(), ApiError> {
    if name.is_empty() {
        return Err(ApiError::invalid("name must be provided"));
    }
    if is_name(name) {
        return Ok(());
    }
    Err(ApiError::invalid(format!("invalid name, {NAME_RULE}")))
}

fn is_name(name: &str) -> bool {
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let within = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let bytes = name.as_bytes();
    bytes.len() <= NAME_BYTES_MAX
        && ends(bytes.first())
        && ends(bytes.last())
        && bytes.iter().copied().all(within)
}

/// Checks a secret whose value comes from a driver. The name of the driver is also the name of its socket, so it must
/// not contain a path. The request must not contain a value.
fn check_driver(kind: PayloadKind, driver: &DriverConfig, data: &SensitiveBytes) -> Result<(), ApiError> {
    if driver.name.is_empty() {
        return Err(ApiError::invalid(format!("{kind} driver must have a name")));
    }
    if !is_name(&driver.name) {
        let name = shortened(&driver.name);
        return Err(ApiError::invalid(format!("invalid {kind} driver name {name:?}, {NAME_RULE}")));
    }
    if data.length() > 0 {
        return Err(ApiError::invalid(format!("{kind} data must be empty: the driver provides the value")));
    }
    Ok(())
}

pub fn check_data(kind: PayloadKind, data: &SensitiveBytes) -> Result<(), ApiError> {
    let below = match kind {
        PayloadKind::Secret => SECRET_BYTES_BELOW,
        PayloadKind::Config => CONFIG_BYTES_BELOW,
    };
    if (1..below).contains(&data.length()) {
        return Ok(());
    }
    Err(ApiError::invalid(format!("{kind} data must be larger than 0 and less than {below} bytes")))
}

/// Returns `true` if the values are equal. Takes the same time for all values of one length, so that the duration does
/// not reveal how much of a guess is correct.
pub(crate) fn equal_in_constant_time(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |seen, (one, other)| seen | (one ^ other)) == 0
}

#[cfg(test)]
mod tests;
