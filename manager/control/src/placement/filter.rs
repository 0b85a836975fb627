//! Checks whether a node can run a task, and why not.
//!
//! The filters have a fixed order. Only the first filter that a node fails is reported and counted. Filters for the
//! properties of a node (`static_failure`) are separate from filters for its free resources, because properties change
//! rarely.

use std::fmt;

use model::object::node::NodeProblemKind;
use model::object::service::RuntimeKind;
use model::object::{Node, NodeAvailability, NodeState};

use super::needs::{Needs, RequiredPlugin};
use super::nodes::NodeEntry;

/// The checks that a node must pass to run a task, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeFilter {
    Ready,
    Runtime,
    Level,
    Resources,
    Plugins,
    Packages,
    Constraints,
    Platform,
    HostPorts,
    ReplicasPerNode,
    Volumes,
    /// The affinity rules between services, which the module `affinity` checks.
    Affinity,
}

impl NodeFilter {
    pub const ALL: [NodeFilter; 12] = [
        NodeFilter::Ready,
        NodeFilter::Runtime,
        NodeFilter::Level,
        NodeFilter::Resources,
        NodeFilter::Plugins,
        NodeFilter::Packages,
        NodeFilter::Constraints,
        NodeFilter::Platform,
        NodeFilter::HostPorts,
        NodeFilter::ReplicasPerNode,
        NodeFilter::Volumes,
        NodeFilter::Affinity,
    ];

    /// Returns the name of the filter in the API.
    pub fn name(self) -> &'static str {
        match self {
            NodeFilter::Ready => "availability",
            NodeFilter::Runtime => "runtime",
            NodeFilter::Level => "feature-level",
            NodeFilter::Resources => "resources",
            NodeFilter::Plugins => "plugins",
            NodeFilter::Packages => "packages",
            NodeFilter::Constraints => "constraints",
            NodeFilter::Platform => "platform",
            NodeFilter::HostPorts => "host-ports",
            NodeFilter::ReplicasPerNode => "replicas-per-node",
            NodeFilter::Volumes => "cluster-volumes",
            NodeFilter::Affinity => "affinity",
        }
    }
}

/// Why one node cannot run a task. `detail` contains the exact cause, such as the missing resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterFailure {
    pub filter: NodeFilter,
    pub detail: String,
}

impl fmt::Display for FilterFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.filter {
            NodeFilter::Ready => "not available for new tasks",
            NodeFilter::Runtime => "missing runtime",
            NodeFilter::Level => "version of Swarm too old",
            NodeFilter::Resources => "insufficient resources",
            NodeFilter::Plugins => "missing plugin",
            NodeFilter::Packages => "missing package",
            NodeFilter::Constraints => "scheduling constraints not satisfied",
            NodeFilter::Platform => "unsupported platform",
            NodeFilter::HostPorts => "host-mode port already in use",
            NodeFilter::ReplicasPerNode => "max replicas per node limit exceed",
            NodeFilter::Volumes => "cannot fulfill requested CSI volume mounts",
            NodeFilter::Affinity => "affinity rule not satisfied",
        };
        write!(f, "{what}: {}", self.detail)
    }
}

/// Returns the first filter that a node fails because of its properties. `first_failure` checks the remaining filters,
/// most of which depend on the tasks on the node.
pub fn static_failure(needs: &Needs, node: &Node) -> Option<NodeFilter> {
    let failing = [
        (NodeFilter::Ready, is_ready(node)),
        (NodeFilter::Runtime, has_runtime(needs.runtime, node)),
        (NodeFilter::Level, node.level() >= needs.level),
        (NodeFilter::Plugins, needs.plugins.iter().all(|plugin| has_plugin(plugin, node))),
        (NodeFilter::Packages, !needs.has_cluster_networks || missing_packages(node).is_none()),
    ];
    let first = failing.into_iter().find(|(_, passes)| !passes).map(|(filter, _)| filter);
    first.or_else(|| unfit(needs, node))
}

/// Returns `Constraints` or `Platform` if the node fails this filter. Tasks that already run must leave such a node.
pub fn unfit(needs: &Needs, node: &Node) -> Option<NodeFilter> {
    let satisfied =
        needs.constraints.iter().all(|constraint| constraint.as_ref().is_some_and(|it| it.matches(node)));
    if !satisfied || (needs.admin_access && !node.has_admin_access()) {
        return Some(NodeFilter::Constraints);
    }
    let supported = needs.platforms.iter().all(|platforms| {
        node.description
            .as_ref()
            .is_some_and(|described| platforms.iter().any(|platform| platform.is_met_by(&described.platform)))
    });
    (!supported).then_some(NodeFilter::Platform)
}

/// Returns the first filter that the node fails. `facts` is the result of `static_failure` for this node, and
/// `tasks_of_service` is the number of tasks of the service that run there.
pub fn first_failure(
    needs: &Needs,
    facts: Option<NodeFilter>,
    entry: &NodeEntry,
    tasks_of_service: u32,
) -> Option<NodeFilter> {
    if let Some(first @ (NodeFilter::Ready | NodeFilter::Runtime | NodeFilter::Level)) = facts {
        return Some(first);
    }
    if needs.reserves() && !entry.has_room(needs) {
        return Some(NodeFilter::Resources);
    }
    if facts.is_some() {
        return facts;
    }
    if needs.host_ports.iter().any(|port| entry.load.uses_port(port)) {
        return Some(NodeFilter::HostPorts);
    }
    let most = needs.replicas_max_per_node;
    if most > 0 && u64::from(tasks_of_service) >= most {
        return Some(NodeFilter::ReplicasPerNode);
    }
    needs.volume_io.then_some(NodeFilter::Volumes)
}

fn is_ready(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == NodeAvailability::Active
}

fn missing_packages(node: &Node) -> Option<&str> {
    node.problem(NodeProblemKind::NetworkPrograms).map(|problem| problem.text.as_str())
}

pub fn is_nearly_full(node: &Node) -> bool {
    node.problem(NodeProblemKind::Disk).is_some()
}

pub fn has_runtime(runtime: RuntimeKind, node: &Node) -> bool {
    let offered = node.description.iter().flat_map(|described| &described.runtimes);
    offered.into_iter().any(|offered| offered == runtime.node_runtime())
}

/// Returns `true` if the node has the plugin, either under its exact name or with the tag `latest`, which Docker adds
/// on installation. If the engine lists no log drivers at all, any required log driver passes, because the engine's log
/// drivers are unknown.
fn has_plugin(wanted: &RequiredPlugin, node: &Node) -> bool {
    let mut says_kind = false;
    let found =
        node.description.iter().flat_map(|described| &described.engine.plugins).any(|(kind, name)| {
            says_kind |= kind == wanted.kind;
            kind == wanted.kind
                && name.strip_prefix(&*wanted.name).is_some_and(|rest| matches!(rest, "" | ":latest"))
        });
    found || (wanted.kind == "Log" && !says_kind)
}

/// Returns the first filter that the node fails, with a detailed reason.
pub fn explain_failure(
    needs: &Needs,
    entry: &NodeEntry,
    node: &Node,
    tasks_of_service: u32,
) -> Option<FilterFailure> {
    let filter = first_failure(needs, static_failure(needs, node), entry, tasks_of_service)?;
    let detail = match filter {
        NodeFilter::Resources => entry.shortage(needs),
        NodeFilter::HostPorts => {
            let taken = needs.host_ports.iter().filter(|port| entry.load.uses_port(port));
            joined(taken.map(|(protocol, port)| format!("{port}/{protocol}")))
        }
        NodeFilter::ReplicasPerNode => {
            format!("{tasks_of_service} of {}", needs.replicas_max_per_node)
        }
        NodeFilter::Ready
        | NodeFilter::Runtime
        | NodeFilter::Level
        | NodeFilter::Plugins
        | NodeFilter::Packages
        | NodeFilter::Constraints
        | NodeFilter::Platform
        | NodeFilter::Affinity
        | NodeFilter::Volumes => failure_detail(filter, needs, node),
    };
    Some(FilterFailure { filter, detail })
}

/// Describes why the node fails the filter, for example its state or the missing plugins. Empty for `Resources`,
/// `HostPorts` and `ReplicasPerNode`, which `explain_failure` describes.
pub fn failure_detail(filter: NodeFilter, needs: &Needs, node: &Node) -> String {
    match filter {
        NodeFilter::Ready if node.status.state != NodeState::Ready => {
            format!("node is {}", node.status.state)
        }
        NodeFilter::Ready => format!("availability is {}", node.spec.availability),
        NodeFilter::Runtime => needs.runtime.node_runtime().into(),
        NodeFilter::Level => format!("needs feature level {}, has {}", needs.level, node.level()),
        NodeFilter::Plugins => {
            let missing = needs.plugins.iter().filter(|plugin| !has_plugin(plugin, node));
            joined(missing.map(|plugin| format!("{} {}", plugin.kind, plugin.name)))
        }
        NodeFilter::Packages => missing_packages(node).unwrap_or_default().into(),
        NodeFilter::Constraints => {
            let failing = needs.constraints.iter().filter_map(|constraint| match constraint {
                Some(constraint) => (!constraint.matches(node)).then(|| constraint.to_string()),
                None => Some("invalid constraint".into()),
            });
            let lacks_access = needs.admin_access && !node.has_admin_access();
            let access =
                "tasks with the role admin need a manager, or a node with the label swarm.access=admin";
            joined(failing.chain(lacks_access.then(|| access.into())))
        }
        NodeFilter::Platform => {
            let platform = node.description.as_ref().map(|described| &described.platform);
            platform.map_or("unknown".into(), |found| format!("{}/{}", found.os, found.architecture))
        }

        NodeFilter::Volumes => "cluster volumes are not supported".into(),
        NodeFilter::Resources
        | NodeFilter::HostPorts
        | NodeFilter::Affinity
        | NodeFilter::ReplicasPerNode => String::new(),
    }
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(", ")
}
