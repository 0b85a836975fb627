//! Nodes that have not been replaced although they are older than the maximum age, and reboots that have stopped.

use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemObject, ProblemSeverity};
use model::object::NodeId;
use model::object::maintenance::{Maintenance, MaintenancePhase};

use crate::maintenance::overdue::{check_each, older_than};
use crate::maintenance::safety::{MaintenanceView, NodeObstacle};
use crate::nodes::problems::{problem, rough_time};
use crate::problems::{ProblemView, cluster};
use crate::services::problems::advice::command;

const KIND: &str = "node-overdue";
/// Time for a normal replacement, which is no problem. A shorter maximum age also shortens this time.
const GRACE_TIME: Duration = Duration::from_secs(3600);

pub(super) fn old_nodes(view: &ProblemView<'_>) -> Vec<Problem> {
    let Some(cluster) = view.tables.cluster() else { return Vec::new() };
    let labels = &cluster.spec.labels.policy().node_age;
    let Some(age_max) = labels.max else { return Vec::new() };
    let is_voting = |node: NodeId| (view.is_reachable)(node) && view.raft.has_voter(&node.to_string());
    let view = MaintenanceView { tables: view.tables, now: view.now, is_voting: &is_voting };
    let current = view
        .tables
        .last_replacement()
        .filter(|last| !matches!(last.phase, MaintenancePhase::Finished | MaintenancePhase::Cancelled));
    let grace = GRACE_TIME.min(age_max);
    let mut nodes = older_than(&view, age_max.saturating_add(grace));
    nodes.retain(|node| current.is_none_or(|current| !current.nodes.contains(&node.id)));
    let waiting = check_each(&view, nodes).map(|(node, result)| {
        let reason = match (result, current.and_then(Maintenance::replacement)) {
            _ if labels.program.is_none() => "`swarm update --node-replace-program` is not set".into(),
            // The new node can provide the missing room.
            (Ok(()) | Err(NodeObstacle::NoRoom(_)), Some(current)) => {
                format!("it waits for the replacement of {}", current.name)
            }
            (Ok(()), None) => "it waits for its turn".into(),
            (Err(obstacle), _) => obstacle.to_string(),
        };
        Problem {
            summary: format!("Older than {}, but {reason}", rough_time(age_max)),
            ..problem(view.tables, node, KIND, node.meta.created_at.plus(age_max))
        }
    });
    waiting.chain(current.and_then(|current| unfinished(&view, current, grace))).collect()
}

/// Reports a failed replacement at once, and a slow one after `grace`.
fn unfinished(view: &MaintenanceView<'_>, maintenance: &Maintenance, grace: Duration) -> Option<Problem> {
    let current = maintenance.replacement()?;
    let obstacle = &maintenance.obstacle;
    let state = match maintenance.phase {
        MaintenancePhase::Failed { .. } => format!("was undone: {obstacle}"),
        MaintenancePhase::ActionFailed { .. } => format!("has failed: {obstacle}"),
        _ if view.now.since(current.started_at) < grace => return None,
        _ if obstacle.is_empty() => "is in progress".into(),
        _ => format!("waits, because {obstacle}"),
    };
    Some(Problem {
        kind: KIND.into(),
        object: ProblemObject {
            kind: "node".into(),
            id: maintenance.nodes.first()?.to_string(),
            name: current.name.clone(),
        },
        summary: format!("Its replacement {state}"),
        effect: "The node has reached the maximum age. No other node is replaced for now.".into(),
        since: current.started_at.to_rfc3339(),
        command: command("Inspect", "swarm node ls".into()),
        ..Problem::default()
    })
}

/// The command `swarm node reboot` cannot always report its failure, because it may have ended with its machine.
pub(super) fn stopped_reboot(view: &ProblemView<'_>) -> Option<Problem> {
    let reboot = view.tables.last_reboot()?;
    let MaintenancePhase::Failed { at } = reboot.phase else { return None };
    let node = reboot.nodes.get(reboot.done)?;
    Some(Problem {
        severity: ProblemSeverity::Warning,
        summary: format!("Stopped at node {}: {}", view.tables.hostname_or_id(*node), reboot.obstacle),
        effect: "No further node is rebooted. Start the reboot again, or dismiss it with `swarm node reboot --cancel`.".into(),
        command: command("Inspect", "swarm node reboot".into()),
        ..cluster::problem(view, "reboot-stopped", "reboot", at)
    })
}
