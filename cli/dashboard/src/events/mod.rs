//! The latest events of the cluster: a short list for the overview, and a page with filters.
//!
//! - `history`: keeps the latest events. `sentence`: describes an event. `task_group`: describes events of many tasks.

mod history;
mod sentence;
mod task_group;

use askama::Template;

pub use self::history::{EventHistory, EventLine};
use self::sentence::Sentence;
use crate::component::{Mark, PastTime};
use crate::link;
use crate::page::{Crumb, Page, Row};
use crate::part::{ListItems, Part};

/// Maximum number of lines in the event list of the overview page. One line can describe several similar events.
const LATEST_EVENTS_MAX: usize = 12;

/// Type of the object that an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    Node,
    Service,
    Task,
    /// A secret or a config.
    Payload,
    Network,
}

impl EventKind {
    const ALL: [Self; 5] = [Self::Node, Self::Service, Self::Task, Self::Payload, Self::Network];

    /// Parses the type of an event from the API, or the parameter `type` from the address of a page.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "node" => Some(Self::Node),
            "service" => Some(Self::Service),
            "task" => Some(Self::Task),
            "secret" | "config" => Some(Self::Payload),
            "network" => Some(Self::Network),
            _ => None,
        }
    }

    fn parameter(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Service => "service",
            Self::Task => "task",
            Self::Payload => "secret",
            Self::Network => "network",
        }
    }

    fn title(self) -> &'static str {
        match self {
            Self::Node => "Nodes",
            Self::Service => "Services",
            Self::Task => "Tasks",
            Self::Payload => "Secrets and configs",
            Self::Network => "Networks",
        }
    }
}

/// Selects the events that the page with all events shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventFilter {
    pub kind: Option<EventKind>,
    /// Text that the sentence of an event must contain, regardless of case. An empty text matches all events.
    pub text: String,
}

impl EventFilter {
    fn matches(&self, line: &EventLine) -> bool {
        self.kind.is_none_or(|kind| kind == line.kind)
            && (self.text.is_empty()
                || line.sentence().text().to_lowercase().contains(&self.text.trim().to_lowercase()))
    }
}

#[derive(Template)]
#[template(path = "events/item.html")]
struct Item {
    id: String,
    time: PastTime,
    mark: Mark,
    sentence: Sentence,
}

#[derive(Template)]
#[template(path = "events/latest.html")]
struct Latest {
    is_empty: bool,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "events/page.html")]
struct AllEvents {
    /// Links that filter the events by type: title, address, and `true` for the filter that is active.
    kinds: Vec<(&'static str, String, bool)>,
    is_empty: bool,
    items: ListItems,
}

/// Returns the list of the latest events for the overview.
pub fn latest(history: &EventHistory) -> Part {
    let items: Vec<Part> = history.lines().take(LATEST_EVENTS_MAX).map(item).collect();
    Part::list("events", &Latest { is_empty: items.is_empty(), items: ListItems }, items)
}

/// Returns the page with all events that match the filter.
pub fn page(history: &EventHistory, filter: &EventFilter) -> Page {
    let items: Vec<Part> = history.lines().filter(|line| filter.matches(line)).map(item).collect();
    let kind = |kind: Option<EventKind>| {
        let address = link::events(kind.map_or("", EventKind::parameter), &filter.text);
        (kind.map_or("All", EventKind::title), address, kind == filter.kind)
    };
    let template = AllEvents {
        kinds: [None].into_iter().chain(EventKind::ALL.map(Some)).map(kind).collect(),
        is_empty: items.is_empty(),
        items: ListItems,
    };
    Page {
        title: "Events".into(),
        crumbs: vec![Crumb { text: "Events".into(), link: None }],
        rows: vec![Row::Full(Part::list("events", &template, items))],
    }
}

fn item(line: &EventLine) -> Part {
    let id = format!("event-{}", line.id);
    let item =
        Item { id: id.clone(), time: PastTime::new(line.time), mark: line.mark(), sentence: line.sentence() };
    Part::new(id, &item)
}
