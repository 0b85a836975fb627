//! Lists the revisions of a stack, with the differences between them. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use control::services::has_worked;
use model::engine_api::stack::{RevisionState, StackRevision as Row};
use model::object::container::MountKind;
use model::object::stack::{DeploymentResult, STACK_IMAGE_LABEL};
use model::object::{AccessRole, ServiceSpec, StackRevision};
use model::policy::stack::set_project_folder;
use store::Tables;

use super::failure;
use super::members::{StackMembers, not_found};
use crate::http::error::ApiError;
use crate::service::rules::history;

/// Returns the stored revisions of a stack, newest first. Values that `role` must not see are hidden.
pub fn rows(tables: &Tables, stack: &str, role: AccessRole) -> Result<Vec<Row>, ApiError> {
    let revisions = tables.revisions_of_stack(stack);
    let mut rows = brief_rows(tables, stack)?;
    for (index, row) in rows.iter_mut().rev().enumerate() {
        if let Some(before) = revisions[..index].iter().rfind(|before| !before.result.is_rolled_back()) {
            row.changes = revision_changes(before, revisions[index], role);
        }
    }
    Ok(rows)
}

/// Like `rows`, but without the differences, for clients that wait for a result.
pub fn brief_rows(tables: &Tables, stack: &str) -> Result<Vec<Row>, ApiError> {
    let revisions = tables.revisions_of_stack(stack);
    if revisions.is_empty() && StackMembers::of(tables, stack).is_empty() {
        return Err(not_found(stack));
    }
    let current = revisions.iter().rfind(|revision| !revision.result.is_rolled_back());
    let row = |(age, revision): (usize, &&Arc<StackRevision>)| Row {
        number: revision.number,
        created_at: revision.meta.created_at.to_rfc3339(),
        current: current.is_some_and(|current| current.id == revision.id),
        state: state(tables, revision, age == 0),
        author: revision.author.clone(),
        release: revision.release.clone(),
        images: revision
            .services
            .iter()
            .map(|spec| (spec.name.clone(), spec.task.image_reference().into()))
            .collect(),
        services: revision.services.len() as u64,
        changes: Vec::new(),
        restored: revision.restored,
        failure: failure::describe(tables, revision, age == 0),
    };
    Ok(revisions.iter().rev().enumerate().map(row).collect())
}

fn state(tables: &Tables, revision: &StackRevision, is_newest: bool) -> RevisionState {
    match revision.result {
        DeploymentResult::InProgress if is_newest => RevisionState::Deploying,
        DeploymentResult::Waiting if is_newest || has_worked(tables, revision) => RevisionState::Waiting,
        DeploymentResult::InProgress | DeploymentResult::Waiting | DeploymentResult::Overridden => {
            RevisionState::Unfinished
        }
        DeploymentResult::Succeeded => RevisionState::Succeeded,
        DeploymentResult::Failed(_) => RevisionState::Failed,
    }
}

/// Describes the differences between two revisions, such as `service shop_web: Image nginx:1 -> nginx:2`.
fn revision_changes(before: &StackRevision, after: &StackRevision, role: AccessRole) -> Vec<String> {
    let networks = differences(
        before.networks.iter().map(|network| (format!("network {}", network.name), network)),
        after.networks.iter().map(|network| (format!("network {}", network.name), network)),
        |_, _| vec!["settings changed".into()],
    );
    let payloads = differences(
        before.payloads.iter().map(|payload| (format!("{} {}", payload.kind, payload.name), payload.version)),
        after.payloads.iter().map(|payload| (format!("{} {}", payload.kind, payload.name), payload.version)),
        |before, after| vec![format!("Version {before} -> {after}")],
    );
    let services = differences(
        before.services.iter().map(|spec| (format!("service {}", spec.name), spec)),
        after.services.iter().map(|spec| (format!("service {}", spec.name), spec)),
        |before, after| spec_changes(before, after, role),
    );
    [networks, payloads, services].concat()
}

/// Compares two lists of objects by name, and describes the objects that were created, changed or removed. `changed`
/// describes the differences between the old and the new version of one object.
fn differences<T: PartialEq>(
    before: impl Iterator<Item = (String, T)>,
    after: impl Iterator<Item = (String, T)>,
    changed: impl Fn(T, T) -> Vec<String>,
) -> Vec<String> {
    let mut before: BTreeMap<String, T> = before.collect();
    let mut texts = Vec::new();
    for (object, after) in after {
        match before.remove(&object) {
            None => texts.push(format!("{object} created")),
            Some(before) if before == after => {}
            Some(before) => {
                texts.extend(changed(before, after).iter().map(|change| format!("{object}: {change}")));
            }
        }
    }
    texts.extend(before.into_keys().map(|object| format!("{object} removed")));
    texts
}

/// Describes the differences between two specs of a service. Both specs must refer to networks by name instead of ID.
pub fn spec_changes(before: &ServiceSpec, after: &ServiceSpec, role: AccessRole) -> Vec<String> {
    let mut before = before.clone();
    let mut after = after.clone();
    // Ignore the label that repeats the image from the Compose file. Otherwise, a change of the image would be listed
    // twice.
    before.labels.remove(STACK_IMAGE_LABEL);
    after.labels.remove(STACK_IMAGE_LABEL);
    // The name of a project folder changes with the version of its config, which is listed below.
    let mounts = before.task.container.mounts.iter_mut().chain(&mut after.task.container.mounts);
    mounts
        .filter(|mount| mount.kind == MountKind::Project)
        .for_each(|mount| set_project_folder(mount, String::new(), String::new()));
    let mut texts = Vec::new();
    for (kind, reference) in after.task.container.references() {
        let mut same = before.task.container.references_mut().filter(|(other_kind, other)| {
            *other_kind == kind && other.id == reference.id && other.target == reference.target
        });
        if let Some((_, old)) = same.find(|(_, old)| old.version != reference.version) {
            texts.push(format!("{kind} {} version {} -> {}", reference.name, old.version, reference.version));
            old.version = reference.version;
        }
    }
    texts.extend(history::changes(&before, &after, role));
    texts
}
