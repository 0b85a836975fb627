//! Nodes that are older than the maximum age, and why they have not been replaced.

use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemObject};
use model::object::NodeId;
use model::object::node_replacement::{NodeReplacement, ReplacementPhase};

use crate::maintenance::overdue::{check_each, older_than};
use crate::maintenance::replacement::check_call;
use crate::maintenance::safety::{MaintenanceView, NodeObstacle};
use crate::nodes::problems::{problem, rough_time};
use crate::problems::ProblemView;
use crate::services::problems::advice::command;

const KIND: &str = "node-overdue";
/// Time for a normal replacement, which is no problem. A shorter maximum age also shortens this time.
const GRACE_TIME: Duration = Duration::from_secs(3600);

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let Some(cluster) = view.tables.cluster() else { return Vec::new() };
    let labels = &cluster.spec.labels.policy().node_age;
    let Some(age_max) = labels.max else { return Vec::new() };
    let is_voting = |node: NodeId| (view.is_reachable)(node) && view.raft.has_voter(&node.to_string());
    let view = MaintenanceView { tables: view.tables, now: view.now, is_voting: &is_voting };
    let current = cluster.node_replacement.as_ref();
    let grace = GRACE_TIME.min(age_max);
    let mut nodes = older_than(&view, age_max.saturating_add(grace));
    nodes.retain(|node| current.is_none_or(|current| current.node != node.id));
    let waiting = check_each(&view, nodes).map(|(node, result)| {
        let reason = match (result, current) {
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
fn unfinished(view: &MaintenanceView<'_>, current: &NodeReplacement, grace: Duration) -> Option<Problem> {
    let node = view.tables.nodes.get(current.node);
    let state = match &current.phase {
        ReplacementPhase::DrainFailed { reason, .. } => format!("was undone: {reason}"),
        ReplacementPhase::CallFailed { reason, .. } => format!("has failed: {reason}"),
        _ if view.now.since(current.started_at) < grace => return None,
        ReplacementPhase::Draining | ReplacementPhase::Calling => {
            match node.map(|node| check_call(view, node)) {
                Some(Err(obstacle)) => format!("waits, because {obstacle}"),
                Some(Ok(())) | None => "waits for the program".into(),
            }
        }
        ReplacementPhase::Called if node.is_some() => {
            "waits, because the program has not removed the node".into()
        }
        ReplacementPhase::Called => format!("waits for a new {} to join", current.role),
    };
    Some(Problem {
        kind: KIND.into(),
        object: ProblemObject {
            kind: "node".into(),
            id: current.node.to_string(),
            name: current.name.clone(),
        },
        summary: format!("Its replacement {state}"),
        effect: "The node has reached the maximum age. No other node is replaced for now.".into(),
        since: current.started_at.to_rfc3339(),
        command: command("Inspect", "swarm node ls".into()),
        ..Problem::default()
    })
}
