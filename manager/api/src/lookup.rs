//! Finds the object that a request names: by its complete ID, then by its name, then by the first characters of its ID.
//! Pure.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;

use model::object::id::{ID_LENGTH, from_base36};
use model::object::{
    Network, NetworkId, Node, NodeId, Payload, PayloadId, PayloadKind, Service, ServiceId, Task, TaskId,
    TaskSlot, TaskState,
};
use store::{Object, ObjectTable, Tables};

use crate::http::error::ApiError;
use crate::http::request::shortened;

/// Finds the only object with the ID `text`, with the name `text`, or whose ID starts with `text`, in this order.
/// Returns an error for zero or several matches. `named` returns the objects with the name `text`.
pub(crate) fn find<T: Object>(
    table: &ObjectTable<T>,
    text: &str,
    named: impl FnOnce() -> Vec<Arc<T>>,
) -> Result<Arc<T>, ApiError>
where
    T::Id: FromNumber,
{
    find_where(table, &T::KIND, text, |_| true, named)
}

/// Finds a service that was not removed.
pub(crate) fn service(tables: &Tables, text: &str) -> Result<Arc<Service>, ApiError> {
    let is_there = |service: &Service| !service.removed;
    let named = || tables.service_by_name(text).cloned().into_iter().collect();
    find_where(&tables.services, &"service", text, is_there, named)
}

/// Finds a secret or a config, depending on `kind`.
pub(crate) fn payload(tables: &Tables, kind: PayloadKind, text: &str) -> Result<Arc<Payload>, ApiError> {
    let named = || tables.payload_by_name(kind, text).cloned().into_iter().collect();
    find_where(&tables.payloads, &kind, text, |payload| payload.kind == kind, named)
}

/// Finds a network of the cluster. Networks of the Docker Engine are not included.
pub(crate) fn network(tables: &Tables, text: &str) -> Result<Arc<Network>, ApiError> {
    find(&tables.networks, text, || tables.network_by_name(text).cloned().into_iter().collect())
}

/// Finds a node by ID, by host name or given name, or by the start of its ID.
pub(crate) fn node(tables: &Tables, text: &str) -> Result<Arc<Node>, ApiError> {
    let hostname = |node: &Node| node.description.as_ref().is_some_and(|about| about.hostname == text);
    let named = |node: &&Arc<Node>| hostname(node) || node.spec.name == text;
    find(&tables.nodes, text, || tables.nodes.iter().filter(named).cloned().collect())
}

/// Returns the numbers of the specs that the service still needs: the current one, those of tasks that should run, and
/// during an update the one for an automatic rollback. Networks, secrets and configs in these specs count as in use.
pub(crate) fn needed_specs(tables: &Tables, service: &Service) -> BTreeSet<u64> {
    let going_on = tables.tasks_of_service(service.id).filter(|task| task.should_run());
    let mut numbers: BTreeSet<u64> = going_on.map(|task| task.spec).collect();
    numbers.insert(service.current.number);
    if service.update.as_ref().is_some_and(|update| update.state.is_in_progress()) {
        numbers.extend(service.previous);
    }
    numbers
}

/// Finds a task. Its name has the form `<service>.<slot>.<id>`. `<service>.<slot>` is the current task of the slot.
pub(crate) fn task(tables: &Tables, text: &str) -> Result<Arc<Task>, ApiError> {
    let named = || {
        if let Some(task) = task_of_slot(tables, text) {
            return vec![task];
        }
        let task = text.rsplit('.').next().and_then(|id| id.parse::<TaskId>().ok());
        let task = task.and_then(|id| tables.tasks.get(id));
        task.filter(|task| full_task_name(tables, task).is_some_and(|name| name == text))
            .cloned()
            .into_iter()
            .collect()
    };
    find(&tables.tasks, text, named)
}

/// Returns the running task of a slot such as `web.1`. If none is running, returns the newest task, and prefers tasks
/// with a container, because their logs can still be read.
fn task_of_slot(tables: &Tables, name: &str) -> Option<Arc<Task>> {
    let (service, slot) = name.split_once('.')?;
    let slot = match slot.parse() {
        Ok(node) => TaskSlot::Node(node), // a node ID can consist of digits, but is longer than a slot number
        Err(_) => TaskSlot::Number(slot.parse().ok()?),
    };
    let tasks = tables.tasks_of_slot(tables.service_by_name(service)?.id, slot);
    let newest = tasks.max_by_key(|task| {
        let is_running = task.status.state == TaskState::Running;
        (is_running, task.status.container.is_some(), task.meta.created_at, task.id)
    });
    newest.cloned()
}

/// Returns the name of a task, or `None` if its service no longer exists.
pub(crate) fn full_task_name(tables: &Tables, task: &Task) -> Option<String> {
    let service = tables.services.get(task.service)?;
    Some(model::engine_api::convert::task_name(service.name(), task))
}

fn find_where<T: Object>(
    table: &ObjectTable<T>,
    kind: &dyn Display,
    text: &str,
    counts: impl Fn(&T) -> bool,
    named: impl FnOnce() -> Vec<Arc<T>>,
) -> Result<Arc<T>, ApiError>
where
    T::Id: FromNumber,
{
    if let Ok(number) = from_base36(text)
        && let Some(object) = table.get(T::Id::from_number(number))
        && counts(object)
    {
        return Ok(object.clone());
    }
    let mut found = if text.is_empty() { Vec::new() } else { named() };
    if found.is_empty() {
        found = with_id_prefix(table, text).filter(|object| counts(object)).cloned().collect();
    }
    match found.as_slice() {
        [object] => Ok(object.clone()),
        [] => Err(ApiError::not_found(format!("{kind} {} not found", shortened(text)))),
        several => Err(ApiError::invalid(format!(
            "{kind} {} is ambiguous ({} matches found)",
            shortened(text),
            several.len()
        ))),
    }
}

/// Returns the objects whose ID starts with `start`. Returns nothing if `start` is empty.
pub(crate) fn with_id_prefix<'a, T: Object>(
    table: &'a ObjectTable<T>,
    start: &str,
) -> impl Iterator<Item = &'a Arc<T>> + use<'a, T>
where
    T::Id: FromNumber,
{
    let range = id_range(start).map(|ids| {
        let (first, last) = ids.into_inner();
        table.range(T::Id::from_number(first)..=T::Id::from_number(last))
    });
    range.into_iter().flatten()
}

/// Returns the range of IDs that start with `start`. IDs have the same order as numbers and as text, so the matches are
/// contiguous.
fn id_range(start: &str) -> Option<RangeInclusive<u128>> {
    if start.is_empty() || start.len() > ID_LENGTH {
        return None;
    }
    let first = from_base36(&format!("{start:0<ID_LENGTH$}")).ok()?;
    // The padded text can exceed the largest ID, because 25 base36 digits hold more than 128 bits.
    let last = from_base36(&format!("{start:z<ID_LENGTH$}")).unwrap_or(u128::MAX);
    Some(first..=last)
}

pub(crate) trait FromNumber {
    fn from_number(number: u128) -> Self;
}

macro_rules! from_number {
    ($($id:ident),+) => {
        $(impl FromNumber for $id {
            fn from_number(number: u128) -> Self {
                Self(number)
            }
        })+
    };
}

from_number!(NetworkId, NodeId, PayloadId, ServiceId, TaskId);

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::id::to_base36;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn id_range_contains_exactly_the_ids_with_the_prefix(id: u128, other: u128, length in 1..=ID_LENGTH) {
            let text = to_base36(id);
            let start = &text[..length];
            let range = id_range(start).expect("`start` is the beginning of an ID");
            prop_assert!(range.contains(&id));
            prop_assert_eq!(range.contains(&other), to_base36(other).starts_with(start));
        }

        #[test]
        fn no_text_panics(text in "\\PC{0,30}") {
            let _ = id_range(&text);
        }
    }
}
