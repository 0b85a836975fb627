//! Checks the secrets, configs and networks that a service spec refers to, and sets their IDs and versions.

use std::collections::BTreeMap;

use model::object::container::{FileReference, target_variable};
use model::object::network::INGRESS_NETWORK;
use model::object::{Payload, PayloadKind, TaskSpec, similar_name};
use store::Tables;

use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::lookup;

/// Maximum number of cluster networks that one service can be attached to.
const SERVICE_NETWORKS_MAX: usize = 64;

/// Networks of the Docker Engine that exist on every node. Services can use them although the cluster does not store
/// them.
pub(crate) const NODE_NETWORKS: [&str; 3] = ["bridge", "host", "none"];

/// Checks the target files and `refresh` settings of the secrets and configs in a task spec, and the number of its
/// networks. Does not check whether these objects exist.
pub fn check(task: &TaskSpec) -> Result<(), ApiError> {
    check_files("secret", &task.container.secrets)?;
    check_files("config", &task.container.configs)?;
    task.container.references().try_for_each(|(kind, reference)| check_variable(kind, reference))?;
    let networks = task.networks.len();
    if networks > SERVICE_NETWORKS_MAX {
        return Err(ApiError::invalid(format!(
            "too many networks for one service: {networks}, at most {SERVICE_NETWORKS_MAX} are allowed"
        )));
    }
    Ok(())
}

/// Replaces the names of cluster networks in a task spec with their IDs.
fn resolve_networks(tables: &Tables, task: &mut TaskSpec) -> Result<(), ApiError> {
    for attachment in &mut task.networks {
        let target = attachment.target.as_str();
        if NODE_NETWORKS.contains(&target) {
            continue;
        }
        let of_ports = |name: &str| {
            ApiError::invalid(format!(
                "Service cannot be explicitly attached to the ingress network {name:?}"
            ))
        };
        if target == INGRESS_NETWORK {
            return Err(of_ports(target));
        }
        let network = lookup::network(tables, target)?;
        if network.spec.ingress {
            return Err(of_ports(&network.spec.name));
        }
        attachment.target = network.id.to_string();
    }
    Ok(())
}

fn check_files(kind: &str, references: &[FileReference]) -> Result<(), ApiError> {
    let mut targets: BTreeMap<&str, &str> = BTreeMap::new();
    for FileReference { name, target, refresh, .. } in references {
        if let Some(signal) = refresh.as_deref().filter(|signal| !is_signal(signal)) {
            return Err(ApiError::invalid(format!(
                "{kind} reference '{}': invalid refresh signal {:?}",
                shortened(name),
                shortened(signal)
            )));
        }
        let Some(target) = target else { continue };
        if target.is_empty() {
            return Err(ApiError::invalid(format!(
                "malformed file {kind} reference, invalid target file name provided"
            )));
        }
        if let Some(before) = targets.insert(target, name) {
            return Err(ApiError::invalid(format!(
                "{kind} references '{before}' and '{name}' have a conflicting target: '{target}'"
            )));
        }
    }
    Ok(())
}

fn check_variable(kind: PayloadKind, reference: &FileReference) -> Result<(), ApiError> {
    let Some(name) = reference.target.as_deref().and_then(target_variable) else { return Ok(()) };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let reason = if kind == PayloadKind::Config {
        "only secrets can set variables"
    } else if name.is_empty() || !name.bytes().all(is_plain) {
        "use a name with the characters a-z A-Z 0-9 _ . -"
    } else if name.starts_with("SWARM_TASK_") {
        "names that start with SWARM_TASK_ are reserved"
    } else if reference.refresh.is_some() {
        "the variables of a running task cannot change. Remove `refresh`, or use a file"
    } else {
        return Ok(());
    };
    Err(ApiError::invalid(format!(
        "{kind} {} cannot set the variable {:?}: {reason}",
        shortened(&reference.name),
        shortened(name)
    )))
}

/// Returns `true` if `word` is a valid `refresh` setting of a secret or config: the name or number of the signal that
/// tasks receive after a change, such as `SIGHUP`, `hup` or `1`, or an empty text for no signal.
fn is_signal(word: &str) -> bool {
    const NAMES: [&str; 31] = [
        "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE",
        "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ",
        "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
    ];
    let name = word.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    word.is_empty()
        || NAMES.contains(&name)
        || word.parse().is_ok_and(|number: u8| (1..=31).contains(&number))
}

/// Checks that all networks, secrets and configs of a task spec exist, and sets the version of each secret and config:
/// the requested version, otherwise the version that the current spec (`before`) uses, otherwise the newest.
///
/// Docker's clients drop the extensions `version` and `refresh` when they send a spec back. A reference without a
/// version therefore also keeps the `refresh` setting in `before`.
pub fn resolve(tables: &Tables, task: &mut TaskSpec, before: Option<&TaskSpec>) -> Result<(), ApiError> {
    check_payloads_exist(tables, task)?;
    resolve_networks(tables, task)?;
    for (kind, reference) in task.container.references_mut() {
        let Some(payload) = find_payload(tables, kind, reference) else { continue };
        let kept = before.and_then(|before| matching_reference(before, kind, reference));
        if reference.version == 0 {
            match kept.filter(|kept| payload.version(kept.version).is_some()) {
                Some(kept) => {
                    reference.version = kept.version;
                    // Only a secret in a file inherits `refresh` from the earlier reference `kept`. A secret in an
                    // environment variable only changes with a new task.
                    if reference.target.as_deref().and_then(target_variable).is_none() {
                        reference.refresh = reference.refresh.take().or_else(|| kept.refresh.clone());
                    }
                }
                None => reference.version = payload.newest().number,
            }
        }
        // If the client requests the version that the service already uses, keep `version_is_set`. Otherwise, the specs
        // would differ, and the tasks would be replaced.
        if let Some(kept) = kept.filter(|kept| kept.version == reference.version) {
            reference.version_is_set = kept.version_is_set;
        }
        check_payload_version(payload, reference.version)?;
    }
    Ok(())
}

/// Checks that the networks, secrets and configs of an earlier spec still exist, in the versions that the spec uses.
pub fn check_earlier_spec(tables: &Tables, task: &TaskSpec) -> Result<(), ApiError> {
    check_payloads_exist(tables, task)?;
    if let Some(missing) = task.cluster_networks().find(|network| tables.networks.get(*network).is_none()) {
        return Err(ApiError::not_found(format!("network {missing} not found")));
    }
    // Do not check files with a `refresh` setting. They always use the newest version, so the version in the earlier
    // spec may have been deleted.
    let held = task.container.references().filter(|(_, reference)| reference.refresh.is_none());
    for (kind, reference) in held {
        if let Some(payload) = find_payload(tables, kind, reference) {
            check_payload_version(payload, reference.version)?;
        }
    }
    Ok(())
}

/// Returns the secret or config of a reference, or `None` if none has the ID, kind and name in the reference.
fn find_payload<'a>(tables: &'a Tables, kind: PayloadKind, reference: &FileReference) -> Option<&'a Payload> {
    let payload = tables.payloads.get(reference.payload()?)?;
    (payload.kind == kind && payload.spec.name == reference.name).then_some(&**payload)
}

/// Returns a reference in `other` to the same secret or config. Prefers a reference with the same target file.
fn matching_reference<'a>(
    other: &'a TaskSpec,
    kind: PayloadKind,
    reference: &FileReference,
) -> Option<&'a FileReference> {
    let all = || {
        let all = other.container.references();
        all.filter(move |(its, _)| *its == kind)
            .map(|(_, other)| other)
            .filter(|other| other.id == reference.id)
    };
    all().find(|other| other.target == reference.target).or_else(|| all().next())
}

fn check_payloads_exist(tables: &Tables, task: &TaskSpec) -> Result<(), ApiError> {
    for kind in [PayloadKind::Secret, PayloadKind::Config] {
        let of_kind = task.container.references().filter(|(its, _)| *its == kind);
        let missing = of_kind.filter(|(_, reference)| find_payload(tables, kind, reference).is_none());
        let names: Vec<String> =
            missing.map(|(_, reference)| missing_name(tables, kind, reference)).collect();
        let several = if names.len() == 1 { "" } else { "s" };
        if !names.is_empty() {
            return Err(ApiError::invalid(format!("{kind}{several} not found: {}", names.join(", "))));
        }
    }
    Ok(())
}

/// Returns the name of a missing secret or config, with the existing name that the user could have meant.
fn missing_name(tables: &Tables, kind: PayloadKind, reference: &FileReference) -> String {
    let name = shortened(&reference.name);
    let existing = tables.payloads.iter().filter(|payload| payload.kind == kind);
    match similar_name(&reference.name, existing.map(|payload| payload.spec.name.as_str())) {
        Some(similar) if similar != reference.name => format!("{name} (did you mean {similar}?)"),
        Some(_) | None => name,
    }
}

fn check_payload_version(payload: &Payload, number: u64) -> Result<(), ApiError> {
    if payload.version(number).is_some() {
        return Ok(());
    }
    let kept: Vec<String> = payload.versions.iter().map(|version| version.number.to_string()).collect();
    Err(ApiError::invalid(format!(
        "{} {} has no version {number}; available: {}",
        payload.kind,
        payload.spec.name,
        kept.join(", ")
    )))
}

#[cfg(test)]
mod tests;
