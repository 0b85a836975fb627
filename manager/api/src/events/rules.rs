//! Converts changes in the store into events for API clients. Pure.
//!
//! Types, actions and attributes are the same as in Docker. Events of the types `task` and `job` are extensions. Some
//! changes create no event because users do not see them, such as the progress of an update or the time of a node's last
//! message.

use std::collections::BTreeMap;

use model::engine_api::event::{Actor, Event};
use model::object::job_run::JobRunState;
use model::object::service::{UpdateCause, UpdateStatus};
use model::object::{Network, Node, Payload, Service, ServiceMode, Task, VolumeCopy};
use model::time::Timestamp;
use store::{AppliedChange, Tables};

use crate::lookup::full_task_name;

/// Returns the event for one change, or `None` if users do not see the change. `at` is the time to use for a removal,
/// because a removed object has no time of its own.
pub fn event_of(changed: &AppliedChange, tables: &Tables, at: Timestamp) -> Option<Event> {
    match changed {
        AppliedChange::Cluster { .. }
        | AppliedChange::StackRevision { .. }
        | AppliedChange::VolumeJob { .. }
        | AppliedChange::ManagedCertificate { .. }
        | AppliedChange::Doubt { .. }
        | AppliedChange::NotificationTarget { .. }
        | AppliedChange::Maintenance { .. }
        | AppliedChange::TrialRecord { .. }
        | AppliedChange::Attachment { .. } => None,
        AppliedChange::VolumeCopy { before, after } => of_copy(before.as_deref()?, after.as_deref()?),
        AppliedChange::Payload { before, after } => of_payload(before.as_deref(), after.as_deref(), at),
        AppliedChange::Network { before, after } => of_network(before.as_deref(), after.as_deref(), at),
        AppliedChange::Node { before, after } => of_node(before.as_deref(), after.as_deref(), at),
        AppliedChange::Service { before, after } => of_service(before.as_deref(), after.as_deref(), at),
        AppliedChange::Task { before, after } => of_task(before.as_deref(), after.as_deref(), tables, at),
    }
}

fn of_node(before: Option<&Node>, after: Option<&Node>, at: Timestamp) -> Option<Event> {
    let shown = after.or(before)?;
    let mut attributes = EventAttributes::default();
    let hostname = shown.description.as_ref().map_or("", |description| &description.hostname);
    attributes.set("name", if shown.spec.name.is_empty() { hostname } else { &shown.spec.name });
    if let (Some(before), Some(after)) = (before, after) {
        let same = before.spec == after.spec
            && before.role == after.role
            && before.status.state == after.status.state
            && before.manager == after.manager;
        if same {
            return None;
        }
        attributes.set_change("availability", &before.spec.availability, &after.spec.availability);
        attributes.set_change("role", &before.role, &after.role);
        attributes.set_change("state", &before.status.state, &after.status.state);
        attributes.set_label_changes(&before.spec.labels, &after.spec.labels);
    }
    attributes.event(
        "node",
        shown.id.to_string(),
        action(before.is_some(), after.is_some()),
        event_time(after, at),
    )
}

fn of_service(before: Option<&Service>, after: Option<&Service>, at: Timestamp) -> Option<Event> {
    // For users, a service is removed as soon as it is marked as removed. Its deletion from the store, after its last
    // task has stopped, creates no second event.
    let there = |service: &&Service| !service.removed;
    let was = before.filter(there);
    let is = after.filter(there);
    let shown = is.or(was)?;
    let time = after.map_or(at, |after| after.meta.updated_at);
    let mut attributes = EventAttributes::default();
    attributes.set("name", shown.name());
    let is_new_spec = |is: &Service| was.is_none_or(|was| was.current.number != is.current.number);
    if let Some(is) = is.filter(|is| is_new_spec(is) && !is.current.author.is_empty()) {
        attributes.set("author", &is.current.author);
    }
    if let (Some(was), Some(is)) = (was, is) {
        let state = |update: &Option<UpdateStatus>| {
            update.as_ref().map(|update| update.state.to_string()).unwrap_or_default()
        };
        let old = state(&was.update);
        let new = state(&is.update);
        let decision =
            |service: &Service| service.scaling.as_ref().map(|status| (status.at, status.decision.clone()));
        let scaled = decision(is).filter(|(_, text)| !text.is_empty() && decision(is) != decision(was));
        let phase = |service: &Service| service.rollout.as_ref().map(|status| status.message.clone());
        let rollout = phase(is).filter(|_| phase(is) != phase(was));
        let same = was.current.number == is.current.number
            && rollout.is_none()
            && scaled.is_none()
            && was.current.at == is.current.at
            && old == new
            && was.ports == is.ports
            && was.rebalance_requests == is.rebalance_requests;
        if same {
            return None;
        }
        attributes.set_change("image", &was.spec().task.container.image, &is.spec().task.container.image);
        if let (ServiceMode::Replicated { replicas: was }, ServiceMode::Replicated { replicas: is }) =
            (was.spec().mode, is.spec().mode)
        {
            attributes.set_change("replicas", &was, &is);
        }
        if let Some((_, text)) = scaled {
            attributes.set("scaling", text);
        }
        let cause = is.update.as_ref().and_then(|update| update.cause.as_ref()).filter(|_| old != new);
        if let Some(UpdateCause::Rollout(reason)) = cause {
            attributes.set("rollout", format!("stopped due to {reason}"));
        } else if let Some(text) = rollout {
            attributes.set("rollout", text);
        }
        if !new.is_empty() && old != new {
            if !old.is_empty() {
                attributes.set("updatestate.old", old);
            }
            attributes.set("updatestate.new", new);
        }
    }
    attributes.event("service", shown.id.to_string(), action(was.is_some(), is.is_some()), time)
}

/// Returns an event for each run of a scheduled job that has started or ended in this change. The action is `start`, or
/// the state in which the run has ended.
pub fn events_of_runs(changed: &AppliedChange) -> Vec<Event> {
    let AppliedChange::Service { before, after: Some(service) } = changed else { return Vec::new() };
    let earlier =
        before.as_ref().and_then(|before| before.schedule.as_ref()).map_or(&[][..], |status| &status.runs);
    let mut events = Vec::new();
    for run in service.schedule.iter().flat_map(|status| &status.runs) {
        let state_before = earlier.iter().find(|other| other.number == run.number).map(|other| other.state);
        let attributes = || {
            let mut attributes = EventAttributes::default();
            attributes.set("name", service.name());
            attributes.set("run", run.number);
            attributes
        };
        let id = service.id.to_string();
        let at = service.meta.updated_at;
        if state_before.is_none() && run.state.has_started() {
            events.extend(attributes().event("job", id.clone(), "start", at));
        }
        if state_before != Some(run.state) && run.state != JobRunState::Running {
            let mut attributes = attributes();
            if let Some(code) = run.exit_code {
                attributes.set("exitCode", code);
            }
            if !run.reason.is_empty() {
                attributes.set("reason", &run.reason);
            }
            events.extend(attributes.event("job", id, &run.state.to_string(), at));
        }
    }
    events
}

fn of_task(before: Option<&Task>, after: Option<&Task>, tables: &Tables, at: Timestamp) -> Option<Event> {
    let shown = after.or(before)?;
    let mut attributes = EventAttributes::default();
    // A past event can belong to a service that was deleted later. The event then has no attribute `name`.
    if let Some(name) = full_task_name(tables, shown) {
        attributes.set("name", name);
    }
    attributes.set("service", shown.service);
    attributes.set("slot", shown.slot.number());
    if let Some(node) = shown.node {
        attributes.set("node", node);
        let description = tables.nodes.get(node).and_then(|node| node.description.as_ref());
        attributes.set("hostname", description.map_or("", |description| &description.hostname));
    }
    let status = &shown.status;
    match (before, after) {
        (Some(before), Some(after)) => {
            let ready = before.is_serving() == after.is_serving();
            let error = before.status.error == after.status.error;
            let states = before.status.state == after.status.state && before.desired == after.desired;
            let is_primary = |task: &Task| task.status.primary_since.is_some();
            if states
                && ready
                && error
                && is_primary(before) == is_primary(after)
                && before.node == after.node
            {
                return None;
            }
            attributes.set_change("state", &before.status.state, &after.status.state);
            attributes.set_change("desired", &before.desired, &after.desired);
            attributes.set_change("ready", &before.is_serving(), &after.is_serving());
            attributes.set_change("primary", &is_primary(before), &is_primary(after));
        }
        (None, Some(_)) | (Some(_), None) | (None, None) => attributes.set("state", status.state),
    }
    if !status.error.is_empty() {
        attributes.set("error", &status.error);
    }
    if !shown.stop_reason.is_empty() {
        attributes.set("reason", &shown.stop_reason);
    }
    if let Some(code) = status.container.as_ref().and_then(|container| container.exit_code)
        && status.state.is_final()
    {
        attributes.set("exitCode", code);
    }
    let time = after.map_or(at, |after| after.meta.updated_at);
    attributes.event("task", shown.id.to_string(), action(before.is_some(), after.is_some()), time)
}

/// Returns the event for a secret or config. Its attributes are the name and, after a rotation, the old and new
/// version.
fn of_payload(before: Option<&Payload>, after: Option<&Payload>, at: Timestamp) -> Option<Event> {
    let shown = after.or(before)?;
    let mut attributes = EventAttributes::default();
    attributes.set("name", &shown.spec.name);
    if let (Some(before), Some(after)) = (before, after) {
        let old = before.newest().number;
        let new = after.newest().number;
        if before.spec == after.spec && old == new {
            return None;
        }
        attributes.set_change("version", &old, &new);
    }
    let time = after.map_or(at, |after| after.meta.updated_at);
    let action = action(before.is_some(), after.is_some());
    attributes.event(&shown.kind.to_string(), shown.id.to_string(), action, time)
}

fn of_network(before: Option<&Network>, after: Option<&Network>, at: Timestamp) -> Option<Event> {
    let shown = after.or(before)?;
    let mut attributes = EventAttributes::default();
    attributes.set("name", &shown.spec.name);
    let time = after.map_or(at, |after| after.meta.updated_at);
    attributes.event("network", shown.id.to_string(), action(before.is_some(), after.is_some()), time)
}

/// Reports that tasks continue without a copy of their data, which stays on its node.
fn of_copy(before: &VolumeCopy, after: &VolumeCopy) -> Option<Event> {
    if before.is_outdated || !after.is_outdated {
        return None;
    }
    let mut attributes = EventAttributes::default();
    attributes.set("name", after.data.name());
    attributes.set("node", after.node);
    attributes.set("hostname", &after.hostname);
    attributes.event("volume", after.data.name().to_owned(), "outdated", after.meta.updated_at)
}

fn event_time(after: Option<&Node>, at: Timestamp) -> Timestamp {
    after.map_or(at, |after| after.meta.updated_at)
}

fn action(was: bool, is: bool) -> &'static str {
    match (was, is) {
        (false, _) => "create",
        (true, true) => "update",
        (true, false) => "remove",
    }
}

#[derive(Default)]
struct EventAttributes(BTreeMap<String, String>);

impl EventAttributes {
    fn set(&mut self, name: &str, value: impl ToString) {
        self.0.insert(name.into(), value.to_string());
    }

    /// Adds the attributes `<name>.old` and `<name>.new` if the two values differ.
    fn set_change<T: PartialEq + ToString>(&mut self, name: &str, old: &T, new: &T) {
        if old != new {
            self.set(&format!("{name}.old"), old.to_string());
            self.set(&format!("{name}.new"), new.to_string());
        }
    }

    /// Adds the attributes `label.<label>.old` and `label.<label>.new` for each label that differs. An added or removed
    /// label has only one of them.
    fn set_label_changes(&mut self, old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) {
        for (labels, others, suffix) in [(old, new, "old"), (new, old, "new")] {
            for (label, value) in labels.iter().filter(|(label, value)| others.get(*label) != Some(value)) {
                self.set(&format!("label.{label}.{suffix}"), value);
            }
        }
    }

    fn event(self, kind: &str, id: String, action: &str, at: Timestamp) -> Option<Event> {
        let time_nano = i64::try_from(at.0).unwrap_or(i64::MAX);
        Some(Event {
            kind: kind.into(),
            action: action.into(),
            actor: Actor { id, attributes: self.0 },
            scope: "swarm".into(),
            time: time_nano / 1_000_000_000,
            time_nano,
        })
    }
}
