//! The latest events as sentences. A flood of events needs little time and memory, because similar events of tasks
//! share a line, and the number of lines is limited.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use model::engine_api::event::Event;
use model::limits::{DASHBOARD_EVENTS_MAX, DASHBOARD_LOG_TASKS_MAX};
use model::time::Timestamp;

use super::EventKind;
use super::sentence::{EventMeaning, EventView, Sentence};
use super::task_group::TaskChange;
use crate::component::{Mark, Shape, Tone};
use crate::{link, text};

/// Similar events of tasks share a line if the time between them is shorter than this.
const GROUP_PAUSE_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, Default)]
pub struct EventHistory {
    /// Lines that describe the latest events, newest first.
    lines: VecDeque<EventLine>,
    /// Nodes that are stopped, down, or new and not ready yet. The key is the ID of the node.
    unavailable_nodes: BTreeMap<String, Absence>,
    /// IDs of the nodes that are being drained. They can be stopped or down at the same time.
    draining: BTreeSet<String>,
    /// IDs and slots of the tasks that were removed last, newest first.
    removed_tasks: VecDeque<(String, u64)>,
    next_id: u64,
    /// Time of the newest event. A new event stream starts at this time, and therefore repeats the events with exactly
    /// this time.
    last_time: Timestamp,
    /// Object IDs and actions of the events at `last_time`, to ignore these events if a new stream repeats them.
    last_events: BTreeSet<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventLine {
    /// Unique within the history. The line gets a new ID if another event is added to it.
    pub id: u64,
    pub time: Timestamp,
    pub kind: EventKind,
    meaning: EventMeaning,
}

/// Why a node is not connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    New,
    Offline { since: Timestamp },
}

impl EventLine {
    pub fn mark(&self) -> Mark {
        match &self.meaning {
            EventMeaning::Single(mark, _) => mark.clone(),
            EventMeaning::Tasks(group) => group.mark(),
        }
    }

    pub fn sentence(&self) -> Sentence {
        match &self.meaning {
            EventMeaning::Single(_, sentence) => sentence.clone(),
            EventMeaning::Tasks(group) => group.sentence(),
        }
    }
}

impl EventHistory {
    /// Returns the events as lines, newest first.
    pub fn lines(&self) -> impl Iterator<Item = &EventLine> {
        self.lines.iter()
    }

    /// Returns the slot of a task that was recently removed from the cluster, or 0 if the task belonged to a global
    /// service. Returns `None` for all other tasks. Pages need the slot because the log lines of a removed task still
    /// exist.
    pub fn slot_of_removed_task(&self, id: &str) -> Option<u64> {
        self.removed_tasks.iter().find(|(removed, _)| removed == id).map(|(_, slot)| *slot)
    }

    /// Returns the time from which a new event stream must start.
    pub fn last_time(&self) -> Timestamp {
        self.last_time
    }

    pub fn add(&mut self, event: &Event) {
        let time = Timestamp(u64::try_from(event.time_nano).unwrap_or_default());
        if time != self.last_time {
            self.last_time = time;
            self.last_events.clear();
        }
        if !self.last_events.insert((event.actor.id.clone(), event.action.clone())) {
            return;
        }
        let Some(kind) = EventKind::parse(&event.kind) else { return };
        let view = EventView::new(event);
        if kind == EventKind::Task
            && event.action == "remove"
            && let Ok(slot) = view.get("slot").parse()
        {
            self.removed_tasks.push_front((event.actor.id.clone(), slot));
            self.removed_tasks.truncate(DASHBOARD_LOG_TASKS_MAX);
        }
        let meanings = match kind {
            EventKind::Node => self.of_node(&view, time),
            EventKind::Task if self.is_moved(&view) => {
                view.task_group(TaskChange::Moved).map(EventMeaning::Tasks).into_iter().collect()
            }
            EventKind::Task | EventKind::Service | EventKind::Payload | EventKind::Network => {
                view.describe(kind).into_iter().collect()
            }
        };
        for meaning in meanings {
            self.push(kind, time, meaning);
        }
    }

    /// Adds the line of an event at the start of the list. If a recent line describes similar events of tasks, this
    /// line moves to the start instead and includes the event.
    fn push(&mut self, kind: EventKind, time: Timestamp, mut meaning: EventMeaning) {
        if let EventMeaning::Tasks(next) = &mut meaning {
            let mut recent = self.lines.iter_mut().take_while(|line| time.since(line.time) < GROUP_PAUSE_MAX);
            let same = recent.position(|line| match &mut line.meaning {
                EventMeaning::Tasks(group) => group.merge(next),
                EventMeaning::Single(..) => false,
            });
            if let Some(line) = same.and_then(|index| self.lines.remove(index)) {
                meaning = line.meaning;
            }
        }
        self.lines.push_front(EventLine { id: self.next_id, time, kind, meaning });
        self.next_id += 1;
        self.lines.truncate(DASHBOARD_EVENTS_MAX);
    }

    /// Returns `true` if an event means that a running task moves to another node, because its node was stopped, is
    /// down or is being drained.
    fn is_moved(&self, task: &EventView<'_>) -> bool {
        let node = task.get("node");
        let is_unavailable = self.draining.contains(node)
            || matches!(self.unavailable_nodes.get(node), Some(Absence::Offline { .. }));
        let is_global = task.get("slot") == "0";
        is_unavailable
            && !is_global
            && (task.get("desired.old"), task.get("desired.new")) == ("running", "shutdown")
    }

    fn of_node(&mut self, event: &EventView<'_>, time: Timestamp) -> Vec<EventMeaning> {
        let id = &event.event.actor.id;
        let single = |shape, tone, link: Option<String>, after: String| {
            let object = if event.name().is_empty() { "A new node" } else { event.name() };
            let sentence = Sentence { object: object.into(), link, after, ..Sentence::default() };
            vec![EventMeaning::Single(Mark::new(shape, tone), sentence)]
        };
        let link = Some(link::node(id));
        match &*event.event.action {
            "create" => {
                self.unavailable_nodes.insert(id.clone(), Absence::New);
                return Vec::new(); // The node has no name yet.
            }
            "remove" => {
                self.unavailable_nodes.remove(id);
                self.draining.remove(id);
                return single(Shape::Pencil, Tone::Plain, None, " was removed from the cluster".into());
            }
            _ => {}
        }
        match event.get("availability.new") {
            "drain" => self.draining.insert(id.clone()),
            "active" | "pause" => self.draining.remove(id),
            _ => false,
        };
        let mut meanings = match event.get("state.new") {
            "down" => {
                self.mark_unavailable(id, time);
                single(Shape::CrossedSquare, Tone::Bad, link, " is down".into())
            }
            "disconnected" => {
                self.mark_unavailable(id, time);
                single(Shape::Bars, Tone::Warn, link, " was stopped".into())
            }
            "ready" => match self.unavailable_nodes.get(id).copied() {
                Some(Absence::New) => {
                    self.unavailable_nodes.remove(id);
                    single(Shape::Circle, Tone::Plain, link, " joined the cluster".into())
                }
                Some(Absence::Offline { since }) => {
                    self.unavailable_nodes.remove(id);
                    let after = format!(" is ready again, after {}", text::duration(time.since(since)));
                    single(Shape::Check, Tone::Ok, link, after)
                }
                None if event.get("state.old") == "down" => {
                    single(Shape::Check, Tone::Ok, link, " is ready again".into())
                }
                // Omit the event: after the election of a new leader, the state of every node changes to `ready` again.
                None => Vec::new(),
            },
            _ => Vec::new(),
        };
        meanings.extend(event.node_changes());
        meanings
    }

    /// Records the time at which a node was stopped or went down. If a stopped node is later marked as down, the first
    /// time remains.
    fn mark_unavailable(&mut self, id: &str, time: Timestamp) {
        if !matches!(self.unavailable_nodes.get(id), Some(Absence::Offline { .. })) {
            self.unavailable_nodes.insert(id.into(), Absence::Offline { since: time });
        }
    }
}
