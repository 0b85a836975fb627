//! Finds the problems of the cluster: what does not work, since when, and which command helps.
//! This folder is pure.
//!
//! - `cluster`: quorum, managers, versions and certificates. `nodes`: nodes that are down or nearly full.
//! - `node_age`: nodes that are older than the maximum age. `images`: images that only one node has.
//! - `entry`: faults of the entry addresses and of their program. `reboot`: a reboot of nodes that has stopped.
//! - `causes`: why a service does not work. `slots`, `faults`, `data`, `updates` and `words` are parts of it. `advice`: which
//!   command helps.
//! - `services`: lists the causes that last. `verdict`: whether one service works, and why not.
//! - `backups`: late and failed backups of volumes, and failed restores. `labels`: labels for data that have no effect.
//! - `writers`: services that write to the data of another service. `copies`: data that was deleted, or that a new node has.
//!   `anonymous_data`: volumes without a name that stay behind.
//! - `jobs`: failed and late runs of scheduled jobs. `listeners`: services whose tasks open no port.
//! - `capacity`: missing spare capacity, and failed queries of automatic scaling. `affinity`: rules that tasks do not meet.
//! - `domains`, `clients`: certificates that expire.
//! - `notifications`: targets that fail. `production`: the checklist for production.
//! - `ports`: published ports on which nodes cannot listen. The API also shows them as warnings of a service.
//!
//! `swarm doctor`, the dashboard and the metrics show the same problems.

mod advice;
mod affinity;
mod anonymous_data;
pub(crate) mod backups;
mod capacity;
mod causes;
mod clients;
mod cluster;
mod copied_files;
mod copies;
mod data;
mod domains;
mod entry;
mod faults;
mod images;
mod jobs;
mod labels;
mod listeners;
mod node_age;
mod nodes;
mod notifications;
mod ports;
mod production;
mod reboot;
mod services;
pub mod slots;
#[cfg(test)]
pub(crate) mod testing;
mod updates;
mod verdict;
mod words;
mod writers;

use model::engine_api::problem::Problem;
use model::engine_api::system::RaftStatus;
use model::foreign_text;
use model::object::NodeId;
use model::time::Timestamp;

use crate::store::Tables;
pub use copied_files::changed_copy;
pub(crate) use nodes::node_reference;
pub use ports::{PortWarnings, closed_ports};
pub use verdict::ServiceJudge;
pub(crate) use words::reason as task_reason;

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
    let parts = [
        cluster::problems,
        nodes::problems,
        node_age::problems,
        images::single_copies,
        entry::problems,
        reboot::problems,
        services::problems,
        listeners::problems,
        copied_files::problems,
        data::failed_standby_copies,
        copies::lost_copies,
        copies::unknown_copies,
        copies::unconfirmed_copies,
        copies::rejoined_nodes,
        backups::problems,
        labels::problems,
        affinity::problems,
        writers::problems,
        writers::foreign_servers,
        anonymous_data::problems,
        capacity::spare_capacity,
        capacity::failed_queries,
        clients::problems,
        domains::problems,
        notifications::problems,
    ];
    cleaned_and_sorted(parts.map(|part| part(view)).concat())
}

/// Returns what the cluster lacks for production. These are no problems for a cluster that is only used for tests.
pub fn find_for_production(view: &ProblemView<'_>) -> Vec<Problem> {
    cleaned_and_sorted(production::problems(view))
}

fn cleaned_and_sorted(mut problems: Vec<Problem>) -> Vec<Problem> {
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
