//! Explains why a task has no node: a summary in Docker's words, and a more detailed reason for each node.

use model::object::task_error::{TaskCause, TaskError};
use model::object::{NodeId, Service};
use store::Tables;

use super::PlacementState;
use super::affinity::NodeAffinity;
use super::filter::{self, FilterFailure, NodeFilter};
use super::index::NodeRanking;
use super::needs::Needs;

/// Whether a node could run one more task of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSuitability {
    pub node: NodeId,
    /// `None` if the node is suitable.
    pub failure: Option<FilterFailure>,
    /// CPU time that no task has reserved, in billionths of a CPU. Negative if the node has less than its tasks have
    /// reserved.
    pub free_nano_cpus: i128,
    pub free_memory_bytes: i128,
}

/// Checks for each node whether it could run one more task of this service and spec version. The result is sorted by
/// node ID, and is empty if the spec does not exist. Without `placement`, builds a new placement state, which requires
/// reading every task.
pub fn explain(
    tables: &Tables,
    placement: Option<&PlacementState>,
    service: &Service,
    spec: u64,
) -> Vec<NodeSuitability> {
    let made;
    let placement = match placement {
        Some(placement) => placement,
        None => {
            made = PlacementState::new(tables);
            &made
        }
    };
    let Some(spec) = service.spec_at(spec) else { return Vec::new() };
    let needs = Needs::with_members(tables, spec, &tables.current_members(service));
    let affinity = NodeAffinity::of(tables, placement, service);
    let number = placement.service_number(service.id);

    let nodes = tables.nodes.iter().filter_map(|node| {
        let (index, entry) = placement.nodes.find(node.id)?;
        let tasks = number.map_or(0, |number| placement.tasks_of_service(number, index));
        Some(NodeSuitability {
            node: node.id,
            failure: filter::explain_failure(&needs, entry, node, tasks)
                .or_else(|| affinity.explain_failure(index)),
            free_nano_cpus: entry.free_nano_cpus(),
            free_memory_bytes: entry.free_memory_bytes(),
        })
    });
    nodes.collect()
}

/// Summarizes why no node can run a task, with the most frequent reason first: `no suitable node (insufficient
/// resources on 2 nodes; unsupported platform on 1 node)`.
pub fn no_suitable_node(ranking: &NodeRanking) -> TaskError {
    let mut failing: Vec<(NodeFilter, u32)> = ranking.failing().filter(|(_, nodes)| *nodes > 0).collect();
    failing.sort_by_key(|(_, nodes)| std::cmp::Reverse(*nodes));
    let cause =
        failing.iter().map(|(filter, _)| cause_of(*filter)).min().unwrap_or(TaskCause::NoSuitableNode);
    let reasons: Vec<String> =
        failing.into_iter().map(|(filter, nodes)| describe_rejection(filter, nodes)).collect();
    let separator = if reasons.is_empty() { String::new() } else { format!(" ({})", reasons.join("; ")) };
    TaskError::new(cause, format!("no suitable node{separator}"))
}

/// Returns the cause of a task's error if nodes fail this filter. If nodes fail different filters, the lowest cause is
/// the one that is easiest to solve.
pub fn cause_of(filter: NodeFilter) -> TaskCause {
    match filter {
        NodeFilter::Resources => TaskCause::InsufficientResources,
        NodeFilter::Constraints => TaskCause::UnmetConstraints,
        _ => TaskCause::NoSuitableNode,
    }
}

/// Describes why `filter` rejected `nodes` nodes.
pub fn describe_rejection(filter: NodeFilter, nodes: u32) -> String {
    let nodes = if nodes == 1 { "1 node".into() } else { format!("{nodes} nodes") };
    match filter {
        NodeFilter::Ready => format!("{nodes} not available for new tasks"),
        NodeFilter::Runtime => format!("missing runtime on {nodes}"),
        NodeFilter::Level => format!("version of Swarm too old on {nodes}"),
        NodeFilter::Resources => format!("insufficient resources on {nodes}"),
        NodeFilter::Packages => format!("nftables, iproute2 or util-linux is not installed on {nodes}"),
        NodeFilter::Plugins => format!("missing plugin on {nodes}"),
        NodeFilter::Constraints => format!("scheduling constraints not satisfied on {nodes}"),
        NodeFilter::Platform => format!("unsupported platform on {nodes}"),
        NodeFilter::HostPorts => format!("host-mode port already in use on {nodes}"),
        NodeFilter::ReplicasPerNode => "max replicas per node limit exceed".into(),
        NodeFilter::Affinity => format!("affinity rules not satisfied on {nodes}"),

        NodeFilter::Volumes => format!("cannot fulfill requested CSI volume mounts on {nodes}"),
    }
}
