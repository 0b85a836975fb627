//! History of a service: its stored specs, and the differences between each spec and the one before it.

use std::collections::{BTreeMap, BTreeSet};

use control::services::commit_of_image;
use model::engine_api::convert::service_spec_to_api;
use model::engine_api::service::{SpecDifference, SpecVersion as Row};
use model::object::release::GitCommit;
use model::object::service::ServiceSpecVersion;
use model::object::stack::DeployedSpec;
use model::object::{AccessRole, Service, ServiceSpec};
use serde_json::Value;
use store::Tables;

use crate::access::redact;
use crate::http::request::shortened;

/// Maximum number of differences that are shown between two specs of a service, for example in its history.
const HISTORY_CHANGES_MAX: usize = 32;

/// Returns the stored specs of a service, the newest first. Values that `role` must not see are hidden.
pub fn rows(tables: &Tables, service: &Service, role: AccessRole) -> Vec<Row> {
    let mut versions: Vec<&ServiceSpecVersion> = service.earlier.values().collect();
    versions.push(&service.current);
    versions.sort_by_key(|version| version.number);
    let mut tasks: BTreeMap<u64, u64> = BTreeMap::new();
    for task in tables.tasks_of_service(service.id).filter(|task| task.should_run()) {
        *tasks.entry(task.spec).or_default() += 1;
    }
    let row = |(index, version): (usize, &&ServiceSpecVersion)| Row {
        number: version.number,
        at: version.at.to_rfc3339(),
        author: author(tables, service, version),
        commit: commit_of_image(tables, &version.spec).map(GitCommit::short).unwrap_or_default(),
        current: version.number == service.current.number,
        previous: Some(version.number) == service.previous,
        worked: version.worked,
        image: version.spec.task.container.image.clone(),
        tasks: tasks.get(&version.number).copied().unwrap_or_default(),
        ..differences_from(index.checked_sub(1).map(|before| versions[before]), version, role)
    };
    versions.iter().enumerate().map(row).rev().collect()
}

/// Adds the person of the deployment that has set the spec.
fn author(tables: &Tables, service: &Service, version: &ServiceSpecVersion) -> String {
    let deployed = DeployedSpec { service: service.id, number: version.number, at: version.at };
    let revision = tables.stack_revisions.iter().find(|revision| revision.deployed.contains(&deployed));
    revision.map_or_else(|| version.author.clone(), |revision| revision.release.person_with(&version.author))
}

fn differences_from(
    before: Option<&ServiceSpecVersion>,
    after: &ServiceSpecVersion,
    role: AccessRole,
) -> Row {
    let Some(before) = before else { return Row::default() };
    Row {
        changes: changes(&before.spec, &after.spec, role),
        differences: differences(&before.spec, &after.spec, role),
        ..Row::default()
    }
}

/// Describes the differences between two specs, such as `Image nginx:1 -> nginx:2`. After `HISTORY_CHANGES_MAX`
/// differences, only the number of further ones follows.
pub fn changes(before: &ServiceSpec, after: &ServiceSpec, role: AccessRole) -> Vec<String> {
    let changes = member_changes(before, after, role);
    let mut texts: Vec<String> = changes
        .iter()
        .take(HISTORY_CHANGES_MAX)
        .map(|(member, change)| format!("{} {}", short_name(member), change.describe()))
        .collect();
    if let Some(more) = changes.len().checked_sub(HISTORY_CHANGES_MAX).filter(|more| *more > 0) {
        texts.push(format!("and {more} more"));
    }
    texts
}

/// Returns at most `HISTORY_CHANGES_MAX` differences between two specs. Each difference lists the removed and the added
/// values separately.
fn differences(before: &ServiceSpec, after: &ServiceSpec, role: AccessRole) -> Vec<SpecDifference> {
    let shown = |items: &[String], others: &[String]| {
        let others = others.iter().map(String::as_str).chain(std::iter::repeat(""));
        items.iter().zip(others).take(HISTORY_CHANGES_MAX).map(|(item, other)| excerpt(item, other)).collect()
    };
    let changes = member_changes(before, after, role).into_iter().take(HISTORY_CHANGES_MAX);
    let difference = |(member, change): (String, MemberChange)| SpecDifference {
        member: short_name(&member).into(),
        removed: shown(&change.removed, &change.added),
        added: shown(&change.added, &change.removed),
    };
    changes.map(difference).collect()
}

/// Returns the path and the change of each field that differs between two specs. Hides values that `role` must not see.
fn member_changes(
    before: &ServiceSpec,
    after: &ServiceSpec,
    role: AccessRole,
) -> Vec<(String, MemberChange)> {
    let before = members(before);
    let after = members(after);
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let none = Vec::new();
    let change = |name: &String| {
        let shown = |item: &String| match name.as_str() {
            ENVIRONMENT => redact::variable(role, item),
            MOUNTS => redact::mount(role, item),
            name if name.starts_with(LOG_OPTIONS) => redact::option(role, item),
            _ => item.clone(),
        };
        let before = before.get(name).unwrap_or(&none);
        let after = after.get(name).unwrap_or(&none);
        Some((name.clone(), MemberChange::between(before, after, shown)?))
    };
    names.into_iter().filter_map(change).collect()
}

/// Change of a field in a spec: the values that only the old spec contains, and the values that only the new spec
/// contains. Both lists are empty if only the order of the values has changed.
struct MemberChange {
    removed: Vec<String>,
    added: Vec<String>,
}

impl MemberChange {
    /// Compares the old and the new values of a field, and converts the different values with `item_shown`. Returns
    /// `None` if the lists are equal.
    fn between(
        before: &[String],
        after: &[String],
        item_shown: impl Fn(&String) -> String,
    ) -> Option<MemberChange> {
        let missing_in = |other: &[String], items: &[String]| -> Vec<String> {
            let other: BTreeSet<&String> = other.iter().collect();
            items.iter().filter(|item| !other.contains(item)).map(&item_shown).collect()
        };
        (before != after)
            .then(|| Self { removed: missing_in(after, before), added: missing_in(before, after) })
    }

    fn describe(&self) -> String {
        let removed = self.removed.join(", ");
        let added = self.added.join(", ");
        let (removed, added) = (excerpt(&removed, &added), excerpt(&added, &removed));
        // Check the lists instead of the texts, because a value can be empty, such as the value of a label.
        match (self.removed.is_empty(), self.added.is_empty()) {
            (true, true) => "reordered".into(),
            (false, true) => format!("{removed} removed"),
            (true, false) => format!("{added} added"),
            // Both texts are equal, because the values differ only in a part that is hidden.
            (false, false) if removed == added => format!("{removed} changed"),
            (false, false) => format!("{removed} -> {added}"),
        }
    }
}

/// Shortens a long text to the part with the first difference from `other`, and replaces the omitted parts with `…`.
fn excerpt(text: &str, other: &str) -> String {
    /// Number of equal characters that are shown before the first difference.
    const CONTEXT_CHARS: usize = 32;
    let equal = text.chars().zip(other.chars()).take_while(|(a, b)| a == b).count();
    let is_long = shortened(text).len() < text.len();
    let skipped = if is_long && text != other { equal.saturating_sub(CONTEXT_CHARS) } else { 0 };
    let rest: String = text.chars().skip(skipped).collect();
    let shown = shortened(&rest);
    let before = if skipped > 0 { "…" } else { "" };
    let after = if shown.len() < rest.len() { "…" } else { "" };
    format!("{before}{shown}{after}")
}

/// Path of the field in a service spec that contains the environment variables.
const ENVIRONMENT: &str = "TaskTemplate.ContainerSpec.Env";
const MOUNTS: &str = "TaskTemplate.ContainerSpec.Mounts";
const LOG_OPTIONS: &str = "TaskTemplate.LogDriver.Options.";

fn short_name(name: &str) -> &str {
    let inner = name.strip_prefix("TaskTemplate.").unwrap_or(name);
    inner.strip_prefix("ContainerSpec.").unwrap_or(inner)
}

/// The values of each field in a service spec, by the path of the field, such as `TaskTemplate.ForceUpdate`. Only a
/// field with a list has several values.
type SpecMembers = BTreeMap<String, Vec<String>>;

fn members(spec: &ServiceSpec) -> SpecMembers {
    fn text(value: &Value) -> String {
        value.as_str().map_or_else(|| value.to_string(), Into::into)
    }
    fn collect(path: &str, value: &Value, into: &mut SpecMembers) {
        match value {
            Value::Object(members) => {
                for (name, value) in members {
                    let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                    collect(&path, value, into);
                }
            }
            Value::Array(items) => {
                into.insert(path.into(), items.iter().map(text).collect());
            }
            other => {
                into.insert(path.into(), vec![text(other)]);
            }
        }
    }
    let mut into = BTreeMap::new();
    let mut spec = spec.clone();
    // Include the version of every secret and config. The API usually omits versions that no client has set, but a
    // rotation changes these versions, and the history must show this.
    spec.task.container.references_mut().for_each(|(_, reference)| reference.version_is_set = true);
    let document = serde_json::to_value(service_spec_to_api(&spec)).unwrap_or_default();
    collect("", &document, &mut into);
    into
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::ServiceId;
    use model::object::ServiceMode;
    use model::time::Timestamp;
    use std::sync::Arc;

    #[test]
    fn history_shows_changes_and_the_previous_spec() {
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        spec.task.container.image = "nginx:1".into();
        let mut service = Service::new(ServiceId(1), spec.clone(), Timestamp(1));
        spec.task.container.image = "nginx:2".into();
        spec.mode = ServiceMode::Replicated { replicas: 5 };
        service.replace_spec(Arc::new(spec.clone()), Timestamp(2));
        spec.labels.insert("a".into(), "b".into());
        service.replace_spec(Arc::new(spec), Timestamp(3));
        assert!(service.restore_spec(1, Timestamp(4)));
        let rows = rows(&Tables::default(), &service, AccessRole::Viewer);
        let shown: Vec<(u64, bool, bool, &str, String)> = rows
            .iter()
            .map(|row| (row.number, row.current, row.previous, row.image.as_str(), row.changes.join("; ")))
            .collect();
        #[rustfmt::skip]
        assert_eq!(shown, [
            (3, false, true,  "nginx:2", "Labels.a b added".into()),
            (2, false, false, "nginx:2", "Mode.Replicated.Replicas 1 -> 5; Image nginx:1 -> nginx:2".into()),
            (1, true,  false, "nginx:1", String::new()),
        ]);
        let image = SpecDifference {
            member: "Image".into(),
            removed: vec!["nginx:1".into()],
            added: vec!["nginx:2".into()],
        };
        assert_eq!((&rows[1].differences[1], rows[0].differences[0].removed.len()), (&image, 0));
    }

    #[test]
    fn viewers_see_which_variable_changed_but_no_value() {
        let with = |password: &str| {
            let mut spec = ServiceSpec::default();
            spec.task.container.env = vec!["LEVEL=info".into(), format!("PASSWORD={password}")];
            spec
        };
        let (before, after) = (with("hunter2"), with("swordfish"));
        assert_eq!(changes(&before, &after, AccessRole::Viewer), ["Env PASSWORD=*** changed"]);
        assert_eq!(
            changes(&before, &after, AccessRole::Operator),
            ["Env PASSWORD=hunter2 -> PASSWORD=swordfish"]
        );
    }

    #[test]
    fn list_change_shows_only_items_that_differ() {
        let list = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>();
        let long = "x".repeat(300);
        let (longer, end) = (format!("{long}y"), &long[..32]);
        let (other, start) = (format!("y{long}"), &long[..127]);
        #[rustfmt::skip]
        let cases = [
            (list(&["A=1", "B=1"]),   list(&["A=1", "B=1"]),         None),
            (list(&["A=1", "B=1"]),   list(&["A=1", "B=2"]),         Some("B=1 -> B=2".to_owned())),
            (list(&["A=1", "B=1"]),   list(&["B=1"]),                Some("A=1 removed".into())),
            (list(&[]),               list(&["A=1", "B=1"]),         Some("A=1, B=1 added".into())),
            (list(&[]),               list(&[""]),                   Some(" added".into())),
            (list(&["A=1", "B=1"]),   list(&["B=1", "A=1"]),         Some("reordered".into())),
            (list(&["sh", &long]),    list(&["sh", &longer]),        Some(format!("…{end} -> …{end}y"))),
            (list(&["sh", &long]),    list(&["sh", &other]),         Some(format!("x{start}… -> y{start}…"))),
        ];
        for (before, after, expected) in cases {
            let change = MemberChange::between(&before, &after, String::clone);
            assert_eq!(change.map(|change| change.describe()), expected, "{before:?} {after:?}");
        }
    }
}
