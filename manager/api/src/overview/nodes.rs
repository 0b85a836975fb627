//! Nodes of the overview, with their resources and tasks. Pure.

use model::engine_api::overview::NodeOverview;
use model::limits::OVERVIEW_TASKS_MAX;
use model::object::{Node, NodeState};

use super::counts::ClusterCounts;
use super::{OverviewView, tasks};

/// Node label with the name of the zone, such as a data center.
const ZONE_LABEL: &str = "zone";

/// Describes all nodes, ordered by hostname. Omits their tasks if more than `OVERVIEW_TASKS_MAX` tasks are assigned to
/// nodes.
pub fn nodes(view: &OverviewView<'_>, counts: &ClusterCounts<'_>) -> Vec<NodeOverview> {
    let with_tasks = counts.assigned_tasks <= OVERVIEW_TASKS_MAX;
    let mut nodes: Vec<NodeOverview> =
        view.tables.nodes.iter().map(|node| describe(view, node, counts, with_tasks)).collect();
    nodes.sort_by(|one, other| (&one.hostname, &one.id).cmp(&(&other.hostname, &other.id)));
    nodes
}

fn describe(
    view: &OverviewView<'_>,
    node: &Node,
    counts: &ClusterCounts<'_>,
    with_tasks: bool,
) -> NodeOverview {
    let resources = node.description.as_ref().map(|description| &description.resources);
    let counts = counts.nodes.get(&node.id).copied().unwrap_or_default();
    let is_down = node.status.state == NodeState::Down;
    NodeOverview {
        id: node.id.to_string(),
        hostname: node.hostname_or_id(),
        role: node.role,
        state: node.status.state,
        availability: node.spec.availability,
        since: node.status.since.to_rfc3339(),
        cpus: resources.map_or(0.0, |resources| resources.nano_cpus as f64 / 1e9),
        memory_bytes: resources
            .map_or(0, |resources| u64::try_from(resources.memory_bytes).unwrap_or_default()),
        reserved_cpus: counts.reserved.nano_cpus as f64 / 1e9,
        reserved_memory_bytes: u64::try_from(counts.reserved.memory_bytes).unwrap_or(u64::MAX),
        running_tasks: counts.running_tasks,
        leader: view.leader == Some(node.id),
        zone: node.spec.labels.get(ZONE_LABEL).cloned().unwrap_or_default(),
        used_cpus: None,
        used_memory_bytes: None,
        tasks: match (with_tasks, is_down) {
            (false, _) => Vec::new(),
            (true, false) => tasks::on_node(view.tables, node.id),
            (true, true) => tasks::moved_from(view.tables, node.id),
        },
    }
}
