//! A `swarm node reboot` that has stopped because of a problem. The command itself may have ended with its machine.

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::reboot::RebootPhase;

use crate::problems::ProblemView;
use crate::problems::cluster::problem;
use crate::services::problems::advice::command;

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let Some(reboot) = view.tables.cluster().and_then(|cluster| cluster.reboot.as_ref()) else {
        return Vec::new();
    };
    let (RebootPhase::Failed { at }, Some((node, _))) = (reboot.phase, reboot.nodes.get(reboot.done)) else {
        return Vec::new();
    };
    vec![Problem {
        severity: ProblemSeverity::Warning,
        summary: format!("Stopped at node {}: {}", view.tables.hostname_or_id(*node), reboot.obstacle),
        effect: "No further node is rebooted. Start the reboot again, or dismiss it with `swarm node reboot --cancel`.".into(),
        command: command("Inspect", "swarm node reboot".into()),
        ..problem(view, "reboot-stopped", "reboot", at)
    }]
}
