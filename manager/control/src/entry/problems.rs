//! Lasting faults of the entry addresses and of the entry program.

use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemSeverity};

use crate::entry::faults;
use crate::problems::ProblemView;
use crate::problems::cluster::problem;
use crate::services::problems::advice::command;

/// Time for a normal move, in which the previous holder still has the address.
const GRACE_TIME: Duration = Duration::from_secs(20);

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let lasting =
        faults::find(view.tables).into_iter().filter(|(_, since)| view.now.since(*since) >= GRACE_TIME);
    let problems = lasting.map(|(summary, since)| Problem {
        severity: ProblemSeverity::Error,
        summary,
        effect: "Clients may not reach the cluster, now or after the failure of a node.".into(),
        command: command("Inspect", "swarm entry".into()),
        ..problem(view, "entry-failing", "entry", since)
    });
    problems.collect()
}
