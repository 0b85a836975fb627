//! Problems of the cluster as a whole: no leader, no spare manager, several versions of Swarm, and an old root CA.
//!
//! Not here: managers that are down or lag behind, clocks and certificates of nodes (`nodes`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemCommand, ProblemObject, ProblemSeverity};
use model::engine_api::system::RaftMemberStatus;
use model::identity::custom_root::valid_until;
use model::object::node::NodeProblemKind;
use model::object::{Node, NodeRole, NodeState};
use model::time::Timestamp;

use super::ProblemView;
use crate::nodes::problems::{inspect_node, node_reference};
use crate::upgrades::level::upgrade_status;

/// How long the managers can be without a leader before this is a problem. An election with the preset `wan` takes up
/// to 6 s, and a manager that has just started needs about a second to find the leader.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a cluster can have two managers before this is a problem. Users who add three managers, or remove two, need
/// some time for it.
const TWO_MANAGERS_TIME_MAX: Duration = Duration::from_secs(600);
/// Remaining lifetime of the root CA below which this is a problem. By default, node certificates are valid for this
/// time, so new ones would outlive the root CA.
const ROOT_EXPIRES_SOON: Duration = Duration::from_secs(90 * 24 * 3600);

/// Kind of the problem that must be solved before any other.
pub const QUORUM_LOST: &str = "quorum-lost";

pub fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let managers = no_leader(view).or_else(|| no_spare_manager(view));
    [managers, mixed_versions(view), root_expires_soon(view)].into_iter().flatten().collect()
}

pub(crate) fn problem(view: &ProblemView<'_>, kind: &str, part: &str, since: Timestamp) -> Problem {
    let id = view.tables.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
    Problem {
        kind: kind.into(),
        object: ProblemObject { kind: "cluster".into(), id, name: part.into() },
        since: since.to_rfc3339(),
        ..Problem::default()
    }
}

fn inspect(line: &str) -> ProblemCommand {
    ProblemCommand { label: "Inspect".into(), line: line.into() }
}

fn no_leader(view: &ProblemView<'_>) -> Option<Problem> {
    let since = Timestamp::from_rfc3339(&view.raft.no_leader_since)?;
    let age = view.now.since(since);
    let voters = || view.raft.members.iter().filter(|member| member.voter);
    // If this manager is a leader that has lost its quorum, it knows when each of the other managers last responded.
    // This reveals a failed manager earlier than gossip does: a member counts as unreachable if it has not responded in
    // the second half of the time without a leader.
    let has_answered = |member: &RaftMemberStatus| {
        member.heard_ms_ago.is_none_or(|ago| u128::from(ago) < age.as_millis() / 2)
    };
    let is_reachable = |member: &&RaftMemberStatus| {
        member.node_id.parse().is_ok_and(|node| (view.is_reachable)(node)) && has_answered(member)
    };
    let total = voters().count();
    let reachable = voters().filter(is_reachable).count();
    let quorum = total / 2 + 1;
    // With a quorum, the managers normally elect a leader by themselves within `ELECTION_TIME_MAX`. This is not a
    // problem.
    if reachable >= quorum && age <= ELECTION_TIME_MAX {
        return None;
    }
    let (kind, summary, effect, command) = if reachable < quorum {
        let missing = voters().filter(|member| !is_reachable(member));
        let hostnames =
            missing.filter_map(|member| Some(view.tables.hostname_or_id(member.node_id.parse().ok()?)));
        // Gossip tolerates longer round trips than Raft.
        let all_run =
            voters().all(|member| member.node_id.parse().is_ok_and(|node| (view.is_reachable)(node)));
        let delay =
            if all_run { " If their round trips exceed 200 ms, see `swarm help operating`." } else { "" };
        let effect = format!(
            "Changes are refused until {quorum} managers can be reached. Start the daemons of these managers, or check \
             the network: {}.{delay}",
            hostnames.collect::<Vec<_>>().join(", ")
        );
        let summary = format!("No leader: {reachable} of {total} managers can be reached");
        let command =
            ProblemCommand { label: "Recover from lost disks".into(), line: "swarm help operating".into() };
        (QUORUM_LOST, summary, effect, command)
    } else {
        let summary = format!("No leader, although {reachable} of {total} managers can be reached");
        let effect = "Changes are refused until the managers elect a leader.".into();
        ("no-leader", summary, effect, inspect("swarm raft status"))
    };
    Some(Problem {
        severity: ProblemSeverity::Error,
        summary,
        effect: format!("Running tasks continue. {effect}"),
        command,
        ..problem(view, kind, "managers", since)
    })
}

/// Returns a problem if the cluster would lose its quorum with the next failure of a manager. A single manager is a
/// choice of the user, and therefore not a problem.
fn no_spare_manager(view: &ProblemView<'_>) -> Option<Problem> {
    let managers: Vec<&Arc<Node>> = view.tables.managers().collect();
    let total = managers.len();
    let mut failures: Vec<Timestamp> = managers.iter().filter_map(|node| failed_since(node)).collect();
    failures.sort();
    let tolerated = total.saturating_sub(total / 2 + 1);
    let (summary, since, command) = match tolerated {
        0 if total == 2 && failures.is_empty() => {
            let since = view.tables.cluster()?.managers_changed_at;
            if view.now.since(since) <= TWO_MANAGERS_TIME_MAX {
                return None;
            }
            let worker = view
                .tables
                .nodes
                .iter()
                .find(|node| (node.spec.role, node.status.state) == (NodeRole::Worker, NodeState::Ready));
            let line = match worker {
                Some(worker) => format!("swarm node promote {}", node_reference(view.tables, worker)),
                None => "swarm join-token manager".into(),
            };
            let fix = ProblemCommand { label: "Add a manager".into(), line };
            ("2 managers are less reliable than 1: both must work".into(), since, fix)
        }
        0 => return None,
        tolerated => {
            // The problem began with the manager failure that used up the last of the `tolerated` failures.
            let since = *failures.get(tolerated - 1)?;
            let summary = format!("{} of {total} managers have failed", failures.len());
            (summary, since, inspect("swarm node ls --filter role=manager"))
        }
    };
    Some(Problem {
        severity: ProblemSeverity::Warning,
        summary,
        effect: "After the next failure of a manager, the cluster refuses changes.".into(),
        command,
        ..problem(view, "quorum-at-risk", "managers", since)
    })
}

/// Returns the time at which a manager failed, or `None` if it works. A manager that was stopped cleanly has a few
/// seconds to return before it counts as failed, so the restart of a manager is not a problem.
fn failed_since(manager: &Node) -> Option<Timestamp> {
    let status = &manager.status;
    match status.state {
        NodeState::Down => Some(status.since),
        NodeState::Ready | NodeState::Unknown | NodeState::Disconnected => {
            status.problems_since.get(&NodeProblemKind::Manager).copied()
        }
    }
}

fn mixed_versions(view: &ProblemView<'_>) -> Option<Problem> {
    let mut versions: BTreeMap<&str, Vec<&Arc<Node>>> = BTreeMap::new();
    for node in view.tables.nodes.iter().filter(|node| node.status.state == NodeState::Ready) {
        if let Some(description) = &node.description {
            versions.entry(&description.swarm_version).or_default().push(node);
        }
    }
    // The versions have been mixed since the first node had the second version.
    let first_use = |nodes: &Vec<&Arc<Node>>| nodes.iter().map(|node| node.status.version_since).min();
    let mut first_uses: Vec<Timestamp> = versions.values().filter_map(first_use).collect();
    first_uses.sort();
    let since = *first_uses.get(1)?;
    let mut versions: Vec<(&str, Vec<&Arc<Node>>)> = versions.into_iter().collect();
    versions.sort_by_key(|(_, nodes)| nodes.len());
    let rarest = versions.first()?.1.first()?;
    let texts = versions.iter().map(|(version, nodes)| match nodes[..] {
        [node] => format!("{version} on {}", node.hostname_or_id()),
        _ => format!("{version} on {} nodes", nodes.len()),
    });
    let (effect, command) = match upgrade_status(view.tables).summary() {
        Some(summary) => (summary, inspect("swarm node ls")),
        None => {
            let effect = "Some features may not work until all nodes run the same version.";
            (effect.into(), inspect_node(view.tables, rarest))
        }
    };
    Some(Problem {
        severity: ProblemSeverity::Warning,
        summary: format!("Nodes run different versions of Swarm: {}", texts.collect::<Vec<_>>().join(", ")),
        effect,
        command,
        ..problem(view, "mixed-versions", "nodes", since)
    })
}

fn root_expires_soon(view: &ProblemView<'_>) -> Option<Problem> {
    // During a CA rotation, `signer` is the new root CA. The old one is about to be removed, so its expiry does not
    // matter.
    let until = valid_until(view.tables.cluster()?.authority.signer().certificate_pem)?;
    let since = Timestamp(until.0.saturating_sub(ROOT_EXPIRES_SOON.as_nanos() as u64));
    if view.now < since {
        return None;
    }
    let days = until.since(view.now).as_secs() / (24 * 3600);
    let (severity, summary) = if view.now < until {
        (ProblemSeverity::Warning, format!("The root CA expires in {days} days"))
    } else {
        (ProblemSeverity::Error, "The root CA has expired".into())
    };
    Some(Problem {
        severity,
        summary,
        effect: "Nodes cannot connect with an expired root CA. Replace it with `swarm ca --rotate`.".into(),
        command: inspect("swarm ca"),
        ..problem(view, "root-ca-expiring", "root CA", since)
    })
}

#[cfg(test)]
mod tests;
