//! Collects the problems of this node that users should know: published ports on which it cannot listen, and functions
//! that are not available to tasks.

use std::collections::BTreeMap;

use model::limits::MESH_PROBLEMS_MAX;
use model::object::node::{NodeProblem, NodeProblemKind};
use tokio::sync::watch;
use tracing::{info, warn};
use traffic::table::PublishedPort;

/// Current problems of the mesh on this node: published ports on which it cannot listen, and functions that are not
/// available to tasks. Subscribers are notified of each change.
#[derive(Debug, Default)]
pub(super) struct ProblemTracker(watch::Sender<MeshProblems>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshProblems {
    /// Published ports on which this node cannot listen, each with the reason.
    ports: BTreeMap<PublishedPort, NodeProblem>,
    tasks: Vec<String>,
    firewall: Vec<NodeProblem>,
    /// Problems with the traffic process and its connections to other nodes.
    traffic: BTreeMap<TrafficProblem, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TrafficProblem {
    NotRunning,
    /// Other nodes cannot open links to this node.
    NotListening,
    /// This node cannot open links to some nodes.
    Blocked,
    UncheckedConnect,
    ExhaustedLimit,
}

impl MeshProblems {
    /// Returns the problems in the form that is sent to the managers, at most `MESH_PROBLEMS_MAX`.
    pub fn reported(&self) -> Vec<NodeProblem> {
        let ports = self.ports.values().cloned();
        let tasks =
            self.tasks.iter().map(|text| NodeProblem { kind: NodeProblemKind::Mesh, text: text.clone() });
        let traffic = self.traffic.iter().map(|(problem, text)| {
            let kind = match problem {
                TrafficProblem::NotRunning => NodeProblemKind::Traffic,
                TrafficProblem::NotListening | TrafficProblem::Blocked => NodeProblemKind::MeshFallback,
                TrafficProblem::UncheckedConnect => NodeProblemKind::UncheckedConnect,
                TrafficProblem::ExhaustedLimit => NodeProblemKind::TrafficLimit,
            };
            NodeProblem { kind, text: text.clone() }
        });
        traffic
            .chain(ports)
            .chain(tasks)
            .chain(self.firewall.iter().cloned())
            .take(MESH_PROBLEMS_MAX)
            .collect()
    }

    /// Returns the texts of the problems, at most `MESH_PROBLEMS_MAX`.
    pub fn list(&self) -> Vec<String> {
        self.reported().into_iter().map(|problem| problem.text).collect()
    }
}

impl ProblemTracker {
    pub fn follow(&self) -> watch::Receiver<MeshProblems> {
        self.0.subscribe()
    }

    pub fn set_port(&self, opening: PublishedPort, problem: Option<String>) {
        let kind = NodeProblemKind::Port(opening.protocol, opening.port);
        self.replace_port(opening, problem.map(|text| NodeProblem { kind, text }));
    }

    pub fn set_missing_address(&self, opening: PublishedPort, text: String) {
        let kind = NodeProblemKind::PortAddress(opening.protocol, opening.port);
        self.replace_port(opening, Some(NodeProblem { kind, text }));
    }

    fn replace_port(&self, opening: PublishedPort, problem: Option<NodeProblem>) {
        self.0.send_if_modified(|known| {
            let PublishedPort { protocol, port, .. } = opening;
            let before = match &problem {
                Some(problem) => known.ports.insert(opening, problem.clone()),
                None => known.ports.remove(&opening),
            };
            match &problem {
                _ if before == problem => return false,
                Some(problem) => {
                    warn!(port, %protocol, problem = problem.text, "cannot listen on a published port")
                }
                None => info!(port, %protocol, "resolved a problem with a published port"),
            }
            true
        });
    }

    pub fn set_firewall(&self, problems: Vec<NodeProblem>) {
        self.0.send_if_modified(|known| {
            for problem in problems.iter().filter(|problem| !known.firewall.contains(problem)) {
                warn!(problem = problem.text, "a firewall blocks traffic");
            }
            std::mem::replace(&mut known.firewall, problems.clone()) != problems
        });
    }

    pub fn set_traffic(&self, kind: TrafficProblem, problem: Option<String>) {
        self.0.send_if_modified(|known| match problem {
            None => known.traffic.remove(&kind).is_some(),
            Some(problem) if known.traffic.get(&kind) == Some(&problem) => false,
            Some(problem) => {
                warn!(problem, "traffic of this node is impaired");
                known.traffic.insert(kind, problem);
                true
            }
        });
    }

    /// Replaces the list of problems that affect tasks on this node. Each text describes a function that is not
    /// available to them, such as the resolution of service names.
    pub fn set_tasks(&self, problems: Vec<String>) {
        self.0.send_if_modified(|known| {
            for problem in problems.iter().filter(|problem| !known.tasks.contains(problem)) {
                warn!(problem, "a function is not available to tasks");
            }
            std::mem::replace(&mut known.tasks, problems.clone()) != problems
        });
    }
}

#[cfg(test)]
mod tests {
    use model::object::ports::PortProtocol;

    use super::*;

    #[test]
    fn subscribers_are_notified_once_per_change() {
        let problems = ProblemTracker::default();
        let mut news = problems.follow();
        let port = PublishedPort { protocol: PortProtocol::Tcp, port: 80, address: None };
        problems.set_port(port, None);
        problems.set_tasks(Vec::new());
        assert!(!news.has_changed().unwrap());
        for _ in 0..2 {
            problems.set_port(port, Some("taken".into()));
            problems.set_tasks(vec!["no rules".into()]);
        }
        assert_eq!(news.borrow().list(), ["taken", "no rules"]);
        let kinds: Vec<_> = news.borrow_and_update().reported().iter().map(|problem| problem.kind).collect();
        assert_eq!(kinds, [NodeProblemKind::Port(PortProtocol::Tcp, 80), NodeProblemKind::Mesh]);
        problems.set_port(port, Some("taken".into()));
        assert!(!news.has_changed().unwrap());
        problems.set_port(port, None);
        assert_eq!(news.borrow_and_update().list(), ["no rules"]);
    }
}
