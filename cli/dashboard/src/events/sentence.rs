//! Converts an event of the API into a sentence with a mark. Most events of tasks are omitted: users can see the state
//! of a task, and are only interested in failures, in tasks without a node, and in completed jobs.
//!
//! Not here: events that depend on the state of a node (`history`).

use std::collections::BTreeMap;

use model::engine_api::event::Event;

use super::EventKind;
use super::task_group::{TaskChange, TaskGroup};
use crate::component::{Mark, Shape, Tone};
use crate::{link, name, text};

/// Maximum length of the list of changed labels in a sentence, in characters.
const VALUE_CHARS_MAX: usize = 80;

/// A sentence about one object. The name of the object can be a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sentence {
    pub before: String,
    pub object: String,
    /// Address of the page of the object, or `None` if there is no such page.
    pub link: Option<String>,
    pub after: String,
}

/// How the dashboard describes an event to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventMeaning {
    Single(Mark, Sentence),
    /// One sentence for similar events of one or several tasks.
    Tasks(TaskGroup),
}

impl Sentence {
    pub fn text(&self) -> String {
        format!("{}{}{}", self.before, self.object, self.after)
    }
}

/// An event with quick access to its attributes.
pub struct EventView<'a> {
    pub event: &'a Event,
    attributes: &'a BTreeMap<String, String>,
}

impl<'a> EventView<'a> {
    pub fn new(event: &'a Event) -> Self {
        Self { event, attributes: &event.actor.attributes }
    }

    pub fn get(&self, name: &str) -> &'a str {
        self.attributes.get(name).map_or("", String::as_str)
    }

    pub fn name(&self) -> &'a str {
        self.get("name")
    }

    /// Returns the old and the new value of a field of the object, or `None` if the event contains no new value for
    /// this field.
    fn change(&self, field: &str) -> Option<(&'a str, &'a str)> {
        let new = self.attributes.get(&format!("{field}.new"))?;
        Some((self.get(&format!("{field}.old")), new))
    }

    /// Describes a change by a user: `alice scaled web`, or `web was scaled` if the event does not contain the user's
    /// name.
    fn user_change(&self, verb: &str, noun: &str, link: Option<String>, details: &str) -> EventMeaning {
        let author = self.get("author");
        let object = self.name().to_owned();
        let noun = if noun.is_empty() { String::new() } else { format!("{noun} ") };
        let sentence = if author.is_empty() {
            Sentence {
                before: text::capitalized(&noun),
                object,
                link,
                after: format!(" was {verb}{details}"),
            }
        } else {
            Sentence { before: format!("{author} {verb} {noun}"), object, link, after: details.into() }
        };
        EventMeaning::Single(Mark::new(Shape::Pencil, Tone::Plain), sentence)
    }

    /// Describes an event about any object except a node. Returns `None` if the dashboard does not show the event.
    pub fn describe(&self, kind: EventKind) -> Option<EventMeaning> {
        let noun = &*self.event.kind;
        match kind {
            EventKind::Service => self.of_service(),
            EventKind::Task => self.of_task().map(EventMeaning::Tasks),
            // Omit the event: each new cluster creates the network `ingress` itself.
            EventKind::Network if self.event.action == "create" && self.name() == "ingress" => None,
            EventKind::Payload | EventKind::Network => {
                let verb = match (&*self.event.action, self.change("version")) {
                    ("create", _) => "created",
                    ("remove", _) => "removed",
                    (_, Some(_)) => "rotated",
                    _ => "updated",
                };
                Some(self.user_change(verb, noun, None, ""))
            }
            EventKind::Node => None,
        }
    }

    fn of_service(&self) -> Option<EventMeaning> {
        let link = Some(link::service(self.name()));
        match &*self.event.action {
            "create" => return Some(self.user_change("created", "", link, "")),
            "remove" => return Some(self.user_change("removed", "", None, "")),
            _ => {}
        }
        let has_author = !self.get("author").is_empty();
        let update_state = self.get("updatestate.new");
        if !has_author && let Some((shape, tone, before, after)) = update_text(update_state) {
            let object = self.name().to_owned();
            let sentence = Sentence { before: before.into(), object, link, after: after.into() };
            return Some(EventMeaning::Single(Mark::new(shape, tone), sentence));
        }
        let verb = if update_state == "rollback_started" { "rolled back" } else { "updated" };
        let image = self.change("image").and_then(|(old, new)| name::version_change(old, new));
        match (image, self.change("replicas")) {
            (Some((old, new)), replicas) => {
                let scaled = replicas.map_or(String::new(), |(old, new)| format!(", replicas {old} → {new}"));
                Some(self.user_change(verb, "", link, &format!(": image {old} → {new}{scaled}")))
            }
            (None, Some((old, new))) => {
                Some(self.user_change("scaled", "", link, &format!(" from {old} to {new}")))
            }
            // Neither the image nor the number of replicas has changed. Without an author, a manager made the change,
            // for example to assign a port: omit the event.
            (None, None) => has_author.then(|| self.user_change(verb, "", link, "")),
        }
    }

    fn of_task(&self) -> Option<TaskGroup> {
        let is_new = self.event.action == "create";
        let change = match if is_new { self.get("state") } else { self.get("state.new") } {
            "failed" | "rejected" => TaskChange::Failed,
            "pending" if !self.get("error").is_empty() => TaskChange::Pending,
            "complete" => TaskChange::Completed,
            _ => return None,
        };
        self.task_group(change)
    }

    /// Returns a group that contains only this event of a task, or `None` if the service of the task no longer exists.
    pub fn task_group(&self, change: TaskChange) -> Option<TaskGroup> {
        // The name of a task has the format `SERVICE.SLOT.ID`, or `SERVICE.NODE.ID` for a global service.
        let (task, _) = self.name().rsplit_once('.')?;
        let (service, _) = task.rsplit_once('.')?;
        let is_global = self.get("slot") == "0";
        Some(TaskGroup {
            change,
            service: service.into(),
            node: self.get("hostname").into(),
            task: if is_global { service.into() } else { task.into() },
            error: self.get("error").into(),
            ..TaskGroup::default()
        })
    }

    /// Describes what a user has changed on a node: its labels, availability or role.
    pub fn node_changes(&self) -> Vec<EventMeaning> {
        let link = Some(link::node(&self.event.actor.id));
        let mut changes = Vec::new();
        let state = |shape, tone, after: &str| {
            let sentence = Sentence {
                object: self.name().into(),
                link: link.clone(),
                after: after.into(),
                ..Sentence::default()
            };
            EventMeaning::Single(Mark::new(shape, tone), sentence)
        };
        match self.get("availability.new") {
            "drain" => changes.push(state(Shape::Bars, Tone::Warn, " is being drained")),
            "pause" => changes.push(state(Shape::Bars, Tone::Warn, " is paused: it gets no new tasks")),
            "active" => changes.push(state(Shape::Check, Tone::Plain, " gets tasks again")),
            _ => {}
        }
        match self.get("role.new") {
            "manager" => changes.push(state(Shape::Pencil, Tone::Plain, " is now a manager")),
            "worker" => changes.push(state(Shape::Pencil, Tone::Plain, " is now a worker")),
            _ => {}
        }
        let labels = self.attributes.iter().filter_map(|(attribute, value)| {
            let label = attribute.strip_prefix("label.")?;
            match label.strip_suffix(".new") {
                Some(label) => Some(format!("{label}={value}")),
                None => {
                    let label = label.strip_suffix(".old")?;
                    let is_removed = !self.attributes.contains_key(&format!("label.{label}.new"));
                    is_removed.then(|| format!("{label} removed"))
                }
            }
        });
        let labels = labels.collect::<Vec<_>>().join(", ");
        if !labels.is_empty() {
            let labels: String = labels.chars().take(VALUE_CHARS_MAX).collect();
            changes.push(self.user_change("labelled", "", link.clone(), &format!(": {labels}")));
        }
        changes
    }
}

/// Returns the mark for the state of an update, and the texts before and after the name of the service in the sentence.
fn update_text(state: &str) -> Option<(Shape, Tone, &'static str, &'static str)> {
    Some(match state {
        "completed" => (Shape::Check, Tone::Ok, "Update of ", " completed"),
        "paused" => (Shape::Bars, Tone::Warn, "Update of ", " is paused"),
        "rollback_started" => (Shape::Triangle, Tone::Warn, "Update of ", " failed and is rolled back"),
        "rollback_paused" => (Shape::Bars, Tone::Warn, "Rollback of ", " is paused"),
        "rollback_completed" => (Shape::Check, Tone::Ok, "Rollback of ", " completed"),
        // Omit the start of an update: the user's change that started the update has its own event.
        _ => return None,
    })
}
