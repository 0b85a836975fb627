//! Finds the nodes that have reached the maximum age, and why they cannot be replaced.

use std::cell::LazyCell;
use std::time::Duration;

use model::object::Node;

use super::data::check_erasable;
use super::safety::{MaintenanceView, NodeObstacle};

/// Maximum number of nodes for which one call predicts the drain, which is slow in large clusters. Further nodes wait.
const FORECASTS_MAX: usize = 8;

/// Returns the nodes that joined at least `age` ago, the oldest first.
pub fn older_than<'a>(view: &MaintenanceView<'a>, age: Duration) -> Vec<&'a Node> {
    let nodes = view.tables.nodes.iter().map(|node| &**node);
    let mut nodes: Vec<_> = nodes.filter(|node| view.now.since(node.meta.created_at) >= age).collect();
    nodes.sort_by_key(|node| (node.meta.created_at, node.id));
    nodes
}

/// Checks for one node after the other whether its replacement could begin now.
pub fn check_each<'a>(
    view: &'a MaintenanceView<'a>,
    nodes: Vec<&'a Node>,
) -> impl Iterator<Item = (&'a Node, Result<(), NodeObstacle>)> {
    let of_cluster = LazyCell::new(|| view.check_cluster());
    let of_entry = LazyCell::new(|| view.check_entry_settled());
    let mut forecasts = 0;
    let mut check = move |node| {
        view.check_node(node)?;
        check_erasable(view.tables, node)?;
        view.check_interruptible(node)?;
        Result::clone(&of_cluster)?;
        view.check_entry_can_leave(node)?;
        Result::clone(&of_entry)?;
        forecasts += 1;
        if forecasts <= FORECASTS_MAX { view.check_room(node) } else { Err(NodeObstacle::Queued) }
    };
    nodes.into_iter().map(move |node| (node, check(node)))
}
