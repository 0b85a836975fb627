//! Page of a node: its load and tasks, what users can do with it, and what to do if it is down.
//!
//! - `summary`: state and properties. `actions`: buttons. `resources`: graphs. `tasks`: running tasks.
//! - `drain`: estimates where the tasks would go if the node was drained.
//! - `down`: where the tasks of a failed node went, and what to do next.

mod actions;
mod down;
mod drain;
mod resources;
mod summary;
mod tasks;
#[cfg(test)]
mod tests;

use model::engine_api::load::NodeLoad;
use model::engine_api::node::Node;
use model::engine_api::overview::{ClusterOverview, NodeOverview};
use model::engine_api::task::Task;
use model::object::NodeState;

pub use self::summary::deviation;
use self::tasks::NodeTask;
use crate::page::{Crumb, Page, PageContext, Row};
use crate::{action, no_leader};

/// Data from the API for the page of a node.
#[derive(Clone, Debug, Default)]
pub struct NodePageData {
    pub node: Node,
    pub overview: ClusterOverview,
    pub load: NodeLoad,
    /// Tasks of the node, including those that have ended.
    pub tasks: Vec<Task>,
    /// All nodes of the cluster, to check placement constraints. Empty if no task of the node has constraints.
    pub nodes: Vec<Node>,
}

/// Returns `true` if the task has placement constraints. The page then also needs `NodePageData::nodes`.
pub fn has_constraints(task: &Task) -> bool {
    task.spec.placement.as_ref().is_some_and(|placement| !placement.constraints.is_empty())
}

impl NodePageData {
    fn is_down(&self) -> bool {
        self.node.status.state == NodeState::Down
    }

    /// Returns the node's entry in the overview.
    fn overview(&self) -> Option<&NodeOverview> {
        self.overview.nodes.iter().find(|node| node.id == self.node.id)
    }

    /// Returns the hostname, or the ID of a node that has never been connected.
    fn name(&self) -> &str {
        match &*self.node.description.hostname {
            "" => &self.node.id,
            name => name,
        }
    }

    /// Returns the text that identifies the node in a command: its hostname, or its ID if the hostname is unsafe or not
    /// unique.
    fn reference(&self) -> &str {
        let name = self.name();
        let is_unique = self.overview.nodes.iter().filter(|node| node.hostname == name).count() <= 1;
        if is_unique { action::node_reference(name, &self.node.id) } else { &self.node.id }
    }
}

pub fn page(data: &NodePageData, context: &PageContext) -> Page {
    let tasks = tasks::running(data);
    let mut rows: Vec<Row> = no_leader::row(&data.overview.problems).into_iter().collect();
    rows.extend([summary::heading(data, &tasks, context), summary::facts(data, context)].map(Row::Full));
    if data.is_down() {
        rows.push(Row::Halves(down::tasks(data), down::next_steps(data)));
    } else {
        let effects = drain::estimate(data, &tasks);
        let buttons = actions::actions(data, &drain::summary(&tasks, &effects), context.role);
        rows.extend(action::part(buttons).map(Row::Full));
        rows.extend(summary::problems(data, context).map(Row::Full));
        rows.push(Row::Full(resources::part(data, context)));
        rows.push(Row::Full(tasks::part(data, &tasks, &effects, context)));
    }
    let crumb = Crumb { text: data.name().into(), link: None };
    Page { title: data.name().into(), crumbs: vec![crumb], rows }
}

/// Lists the names of the first tasks: `web.1, web.2, web.3 and 3 more`.
fn names<'a>(tasks: impl ExactSizeIterator<Item = &'a NodeTask<'a>>) -> String {
    const NAMES_MAX: usize = 3;
    let count = tasks.len();
    let names: Vec<&str> = tasks.take(NAMES_MAX).map(|task| &*task.name).collect();
    match (&names[..], count.saturating_sub(NAMES_MAX)) {
        ([first @ .., last], 0) if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        (names, 0) => names.concat(),
        (names, more) => format!("{} and {more} more", names.join(", ")),
    }
}
