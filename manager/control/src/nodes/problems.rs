//! Problems of single nodes: nodes that are down, wrong clocks, old certificates, managers that lag behind, and
//! problems that a node reports about itself.
//!
//! A node can only influence the problems that are shown for this node. Its hostname and its texts are shown to users,
//! but commands contain the hostname only if it is harmless in a shell.
//!
//! Not here: published ports that a node cannot listen on (`services`).

use std::sync::Arc;
use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemCommand, ProblemObject, ProblemSeverity};
use model::limits::{CLOCK_SKEW_MAX, MESH_PROBLEMS_MAX};
use model::object::node::{ClockSkew, NodeProblemKind, is_safe_hostname};
use model::object::{
    Node, NodeAvailability, NodeRole, NodeState, NodeStateReason, Task, TaskSlot, TaskState,
};
use model::time::Timestamp;
use store::Tables;

use crate::problems::ProblemView;
use crate::services::start::allocate::NARROW_ROUTE_LENGTH;

/// Maximum number of problems that are shown for one node. Only a compromised node reports more.
const NODE_PROBLEMS_MAX: usize = 2 * MESH_PROBLEMS_MAX;
/// Part of a certificate lifetime after which the renewal is overdue. Nodes normally renew after at most 80 %.
const RENEWAL_OVERDUE_PART: f64 = 0.9;
/// How long a node must have been ready before an old certificate is a problem. A node that was off for a long time
/// renews its certificate when it returns.
const RENEWAL_AFTER_RETURN: Duration = Duration::from_secs(60);

pub fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let clocks = ClockReference::of(view.tables);
    let mut problems = Vec::new();
    for node in view.tables.nodes.iter() {
        match node.status.state {
            NodeState::Down => problems.extend(down(view, node)),
            // Not a problem yet: a disconnected node was stopped and is expected to return, and an unknown node may
            // still be alive.
            NodeState::Disconnected | NodeState::Unknown => {}
            NodeState::Ready => {
                problems.extend(clocks.problem(view.tables, node));
                problems.extend(old_certificate(view, node));
                problems.extend(lagging_manager(view, node));
                problems.extend(reported(view.tables, node));
                problems.extend(hidden_route(view.tables, node));
            }
        }
    }
    problems
}

pub(crate) fn problem(tables: &Tables, node: &Node, kind: &str, since: Timestamp) -> Problem {
    let object = ProblemObject { kind: "node".into(), id: node.id.to_string(), name: node.hostname_or_id() };
    Problem {
        kind: kind.into(),
        severity: ProblemSeverity::Warning,
        object,
        since: since.to_rfc3339(),
        command: inspect_node(tables, node),
        ..Problem::default()
    }
}

pub fn inspect_node(tables: &Tables, node: &Node) -> ProblemCommand {
    let line = format!("swarm node inspect --pretty {}", node_reference(tables, node));
    ProblemCommand { label: "Inspect".into(), line }
}

/// Returns the argument for commands that refer to a node: its hostname, or its ID if the hostname is ambiguous or has
/// a special meaning in a shell. Nodes choose their hostnames, and users copy the commands.
pub fn node_reference(tables: &Tables, node: &Node) -> String {
    let is_unique = |name: &&str| {
        let has_name = |other: &&Arc<Node>| other.hostname() == *name || other.spec.name == *name;
        tables.nodes.iter().filter(has_name).count() == 1
    };
    let name = Some(node.hostname()).filter(|name| is_safe_hostname(name)).filter(is_unique);
    name.map_or_else(|| node.id.to_string(), str::to_owned)
}

/// Returns a problem if a node has failed. A node that has left the cluster, or that was drained before it was turned
/// off, is down on purpose.
fn down(view: &ProblemView<'_>, node: &Node) -> Option<Problem> {
    if node.spec.availability == NodeAvailability::Drain || node.status.reason == NodeStateReason::Left {
        return None;
    }
    Some(Problem {
        severity: ProblemSeverity::Error,
        summary: format!("Down: {}", node.status.reason),
        effect: [lost_tasks(view.tables, node), next_steps(view, node)].join(" ").trim_start().into(),
        ..problem(view.tables, node, "node-down", node.status.since)
    })
}

/// Describes how to get a node back and, if the cluster accepts changes, how to remove it.
fn next_steps(view: &ProblemView<'_>, node: &Node) -> String {
    let log = "On the machine, `journalctl -u swarm -n 50` shows the log of its daemon.";
    if !view.raft.no_leader_since.is_empty() {
        return log.into();
    }
    let name = node_reference(view.tables, node);
    let remove = if node.spec.role == NodeRole::Manager { "demote" } else { "rm" };
    format!("{log} Run `swarm node {remove} {name}` only if it never returns.")
}

/// Describes what happened to the tasks of a node that is down.
fn lost_tasks(tables: &Tables, node: &Node) -> String {
    let mut moved = 0;
    let mut waiting = 0;
    // Tasks that were orphaned before `since` belong to an earlier failure of the node.
    let was_running = |task: &&Arc<Task>| match task.status.state {
        TaskState::Orphaned => task.status.applied_at >= node.status.since,
        state => !state.is_final(),
    };
    for lost in tables.tasks_on_node(node.id).filter(was_running) {
        // The tasks of a global service belong to the node, and do not move.
        let TaskSlot::Number(_) = lost.slot else { continue };
        let replacement = tables.tasks_of_slot(lost.service, lost.slot).find(|task| task.should_run());
        match replacement {
            Some(task) if task.node != Some(node.id) && task.status.state >= TaskState::Running => moved += 1,
            Some(_) => waiting += 1,
            None => {} // the service has been removed or has fewer tasks now
        }
    }
    match (moved, waiting) {
        (0, 0) => String::new(),
        (1, 0) => "Its task moved to another node.".into(),
        (moved, 0) => format!("Its {moved} tasks moved to other nodes."),
        (0, 1) => "Its task has not started on another node yet.".into(),
        (0, waiting) => format!("Its {waiting} tasks have not started on other nodes yet."),
        (moved, waiting) => {
            let verb = if waiting == 1 { "has" } else { "have" };
            let total = moved + waiting;
            format!("{moved} of its {total} tasks moved to other nodes, {waiting} {verb} not started yet.")
        }
    }
}

/// The time that most nodes agree on, relative to the leader's clock. If the leader's own clock is wrong, all other
/// nodes seem to have a wrong clock.
struct ClockReference {
    ahead_s: i64,
    /// Time at which the first clock difference was detected.
    since: Timestamp,
}

impl ClockReference {
    fn of(tables: &Tables) -> Self {
        let ready = tables.nodes.iter().filter(|node| node.status.state == NodeState::Ready);
        let skews: Vec<Option<ClockSkew>> = ready.map(|node| node.status.clock_skew).collect();
        let mut clocks: Vec<i64> = skews.iter().map(|skew| skew.map_or(0, |skew| skew.ahead_s)).collect();
        clocks.sort();
        // With an even number of nodes, use the middle value that is closer to the leader's clock.
        let middle = [clocks.len().saturating_sub(1) / 2, clocks.len() / 2];
        let middle = middle.into_iter().filter_map(|index| clocks.get(index).copied());
        Self {
            ahead_s: middle.min_by_key(|ahead_s| ahead_s.unsigned_abs()).unwrap_or_default(),
            since: skews.iter().flatten().map(|skew| skew.since).min().unwrap_or_default(),
        }
    }

    fn problem(&self, tables: &Tables, node: &Node) -> Option<Problem> {
        let skew = node.status.clock_skew;
        let ahead_s = skew.map_or(0, |skew| skew.ahead_s).saturating_sub(self.ahead_s);
        let difference = Duration::from_secs(ahead_s.unsigned_abs());
        if difference < CLOCK_SKEW_MAX {
            return None;
        }
        let direction = if ahead_s > 0 { "ahead of" } else { "behind" };
        Some(Problem {
            summary: format!("Its clock is {} {direction} the other nodes", rough_time(difference)),
            effect:
                "Times in its logs are wrong. Check its time synchronization, for example with `timedatectl`."
                    .into(),
            ..problem(tables, node, "clock-skew", skew.map_or(self.since, |skew| skew.since))
        })
    }
}

pub(crate) fn rough_time(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Returns a problem if a node should have renewed its certificate, but has not.
fn old_certificate(view: &ProblemView<'_>, node: &Node) -> Option<Problem> {
    let issued = node.status.issued.as_ref()?;
    let overdue_after = issued.until.since(issued.issued_at).mul_f64(RENEWAL_OVERDUE_PART);
    let overdue = issued.issued_at.plus(overdue_after);
    if view.now < overdue || view.now.since(node.status.since) < RENEWAL_AFTER_RETURN {
        return None;
    }
    let (severity, summary) = match issued.until.since(view.now) {
        Duration::ZERO => (ProblemSeverity::Error, "Its certificate has expired".into()),
        left => (ProblemSeverity::Warning, format!("Its certificate expires in {}", rough_time(left))),
    };
    Some(Problem {
        severity,
        summary,
        effect: "The node could not renew it. The log of its daemon contains the reason.".into(),
        ..problem(view.tables, node, "certificate-expiring", overdue)
    })
}

fn lagging_manager(view: &ProblemView<'_>, node: &Node) -> Option<Problem> {
    let since = node.status.log_behind_since.filter(|_| node.manager.is_some())?;
    let lag = view.raft.members.iter().find(|member| member.node_id == node.id.to_string())?.lag;
    Some(Problem {
        summary: match lag {
            Some(lag) => format!("Its manager lags behind by {lag} changes"),
            None => "Its manager lags behind".into(), // only the leader knows the number
        },
        effect: "It cannot replace a failed manager until it has caught up. Check its disk and its network."
            .into(),
        ..problem(view.tables, node, "manager-lagging", since)
    })
}

/// Returns the problems that a node has reported about itself. Omits those with published ports and images, and the missing
/// check of connections, which most users cannot fix. Also omits
/// mesh problems if no task or container on the node needs the mesh (see `uses_networks`).
fn reported<'a>(tables: &'a Tables, node: &'a Node) -> impl Iterator<Item = Problem> + 'a {
    let reported = node.description.iter().flat_map(|description| &description.problems);
    reported.take(NODE_PROBLEMS_MAX).filter_map(|reported| {
        let (kind, severity) = match reported.kind {
            NodeProblemKind::Port(..)
            | NodeProblemKind::PortAddress(..)
            | NodeProblemKind::ImageCopy(_)
            | NodeProblemKind::UncheckedConnect => {
                return None;
            }
            NodeProblemKind::TrafficLimit => ("limit-exhausted", ProblemSeverity::Warning),
            NodeProblemKind::Mesh if !uses_networks(tables, node) => return None,
            NodeProblemKind::Mesh => ("mesh-failing", ProblemSeverity::Error),
            NodeProblemKind::Traffic | NodeProblemKind::ClosedOutput => {
                ("mesh-failing", ProblemSeverity::Error)
            }
            NodeProblemKind::MeshFallback => ("tcp-blocked", ProblemSeverity::Warning),
            NodeProblemKind::Engine => ("engine-down", ProblemSeverity::Error),
            NodeProblemKind::DockerSwarmMode => ("docker-swarm-mode", ProblemSeverity::Warning),
            NodeProblemKind::NetworkPrograms => ("package-missing", ProblemSeverity::Warning),
            NodeProblemKind::ClosedPort(..) => ("port-closed", ProblemSeverity::Warning),
            NodeProblemKind::ApiPort => ("api-port-unavailable", ProblemSeverity::Warning),
            NodeProblemKind::Disk => ("disk-nearly-full", ProblemSeverity::Warning),
            NodeProblemKind::Manager => ("manager-stopped", ProblemSeverity::Error),
        };
        let since = node.status.problems_since.get(&reported.kind).copied().unwrap_or_default();
        let summary = capitalized(&reported.text);
        let subject = match reported.kind {
            NodeProblemKind::ClosedPort(protocol, port) => format!("{port}-{protocol}"),
            _ => String::new(),
        };
        Some(Problem { severity, summary, subject, ..problem(tables, node, kind, since) })
    })
}

/// Reports a network whose subnet overlaps a route of the node. Tasks on this network cannot reach the hosts behind the route.
fn hidden_route(tables: &Tables, node: &Node) -> Option<Problem> {
    let routes = node
        .description
        .as_ref()?
        .routed_subnets
        .iter()
        .filter(|route| route.length() >= NARROW_ROUTE_LENGTH);
    let tasks = tables.tasks_on_node(node.id).filter(|task| task.is_on_node());
    let networks = tasks
        .flat_map(|task| task.addresses.iter().flatten())
        .filter(|(id, _)| Some(*id) != tables.ingress());
    let (network, route) = networks.filter_map(|(id, _)| tables.networks.get(*id)).find_map(|network| {
        let route =
            routes.clone().find(|route| network.subnets.iter().any(|own| own.subnet.overlaps(route)))?;
        Some((network, route))
    })?;
    Some(Problem {
        summary: format!("The network {} overlaps with its route to {route}", network.spec.name),
        effect: "The tasks of this network cannot reach the machines with its addresses. Create the network again, with \
                 another `--subnet`."
            .into(),
        ..problem(tables, node, "route-hidden", network.meta.created_at)
    })
}

/// Returns `true` if a failure of the mesh affects this node: a task uses a cluster network other than the ingress
/// network, or a user's container is attached to a cluster network.
fn uses_networks(tables: &Tables, node: &Node) -> bool {
    let is_on_network =
        |task: &Task| task.addresses.iter().flatten().any(|(network, _)| Some(*network) != tables.ingress());
    tables.tasks_on_node(node.id).any(|task| task.is_on_node() && is_on_network(task))
        || tables.attachments_on_node(node.id).next().is_some()
}

fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
