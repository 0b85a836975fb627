//! Collects the problems of the cluster: what does not work, since when, and which command helps.
//!
//! Each topic has its problems in its own folder. This folder has the rest: quorum and versions (`cluster`), client
//! certificates (`clients`), and the checklist for production (`production`).
//!
//! The rules only explain. What no observation confirms is a problem even without a rule (`evidence`).
//!
//! `swarm doctor`, the dashboard and the metrics show the same problems.
//!
//! This folder is pure.

mod clients;
pub(crate) mod cluster;
pub mod known;
mod production;
mod sockets;
#[cfg(test)]
pub(crate) mod testing;

pub(crate) use crate::nodes::problems::node_reference;
pub use crate::services::problems::ports::{PortWarnings, closed_ports};
pub use crate::services::problems::verdict::ServiceJudge;
pub(crate) use crate::services::problems::words::reason as task_reason;
pub use crate::volumes::problems::copied_files::changed_copy;
use model::engine_api::problem::Problem;
use model::engine_api::system::RaftStatus;
use model::foreign_text;
use model::object::NodeId;
use model::time::Timestamp;
use store::Tables;

use crate::{ControlTopic, evidence, images};

/// Maximum length of each text that describes a problem. The limit is necessary because nodes provide parts of these
/// texts.
const PROBLEM_TEXT_CHARS_MAX: usize = 1_200;

/// State of the cluster as one manager knows it. The manager does not need to be the leader.
pub struct ProblemView<'a> {
    pub tables: &'a Tables,
    /// Current time. It is compared with the times in `tables`.
    pub now: Timestamp,
    pub raft: &'a RaftStatus,
    /// Returns `true` if gossip reports that the node is alive and runs a manager.
    pub is_reachable: &'a dyn Fn(NodeId) -> bool,
}

/// Returns all problems: the most severe first, then the newest. A lost quorum precedes all others, because most of them
/// can only be solved with a quorum.
pub fn find(view: &ProblemView<'_>) -> Vec<Problem> {
    let without_topic =
        [cluster::problems, clients::problems, images::problems::single_copies, sockets::skipping_services]
            .map(|rule| rule(view));
    let of_topics = ControlTopic::ALL.iter().map(|topic| topic.problems(view));
    let mut problems: Vec<_> = without_topic.into_iter().chain(of_topics).flatten().collect();
    problems.extend(evidence::problems::unexplained(view.tables, &problems));
    cleaned_and_sorted(view.tables, problems)
}

/// Returns what the cluster lacks for production. These are no problems for a cluster that is only used for tests.
pub fn find_for_production(view: &ProblemView<'_>) -> Vec<Problem> {
    cleaned_and_sorted(view.tables, production::problems(view))
}

fn cleaned_and_sorted(tables: &Tables, mut problems: Vec<Problem>) -> Vec<Problem> {
    known::apply_marks(tables, &mut problems);
    for Problem { object, summary, effect, .. } in &mut problems {
        [&mut object.name, summary, effect].into_iter().for_each(make_printable);
    }
    let rank = |problem: &Problem| (problem.kind == cluster::QUORUM_LOST, problem.severity);
    problems.sort_by(|a, b| (rank(b), &b.since).cmp(&(rank(a), &a.since)));
    problems
}

/// Replaces control characters, and limits the length. Nodes and tasks choose parts of the texts. With a line break, a
/// compromised node could imitate the next line of `swarm doctor`, which contains a command.
fn make_printable(text: &mut String) {
    *text = foreign_text::clean(text, PROBLEM_TEXT_CHARS_MAX);
}
