//! `GET /swarm/x/problems`, an extension to Docker's API: what is wrong with the cluster, since when, and which command
//! helps. `swarm doctor`, the dashboard and the metrics show the same problems. The verdict about a service uses them, too.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::document::document;

document! {
    pub struct Problem {
        always:
        /// Type of the problem, such as `node-down`. Metrics use it as a label.
        pub kind: String,
        pub severity: ProblemSeverity,
        /// The object that has the problem.
        pub object: ProblemObject,
        /// What is wrong, and why: `1 of 4 tasks is pending: insufficient memory on 5 nodes`.
        pub summary: String,
        /// Start time of the problem, in RFC 3339 format.
        pub since: String,

        when_set:
        /// Distinguishes problems with the same kind and object, such as the blocked ports of a node.
        pub subject: String,
        /// Consequences, or further numbers: `Its 4 tasks moved to other nodes`.
        pub effect: String,
        /// The command that inspects or solves the problem. Words in capitals, such as `IMAGE`, are placeholders.
        pub command: ProblemCommand,
        /// Number of tasks that have the problem, if it concerns tasks.
        pub tasks: u64,
        /// ID of the newest task with the problem. Its log can contain more details.
        #[serde(rename = "TaskID")]
        pub task_id: String,
        /// Node of this task.
        pub hostname: String,
        /// Last output of a failing health check or backup command. Hidden from viewers.
        pub output: String,
        /// `true` if a user has marked the problem as known. It then causes no notification, and is only counted.
        pub known: bool,
        /// `true` if the problem causes no notification, because it can be part of normal operation.
        pub quiet: bool,
    }

    /// Body of `POST /swarm/x/problems/known`, which returns the problems that it has marked or unmarked.
    pub struct KnownProblemRequest {
        always:
        /// The name of an object, the kind of a problem, or both as `NAME/KIND`.
        pub selector: String,
        pub known: bool,
    }

    /// Whether a service works, and if not, why. All commands, the dashboard and the metrics use this verdict.
    pub struct ServiceVerdict {
        always:
        pub state: ServiceState,
        /// Time since which the service has been in this state, in RFC 3339 format. Empty if the state is unknown.
        pub since: String,

        when_set:
        /// Why the service does not work, the most important cause first.
        pub causes: Vec<Problem>,
        /// `true` if the service stays in this state until a user acts.
        pub needs_action: bool,
        /// Time in milliseconds until the running tasks count as stable.
        pub stable_in_ms: u64,
        /// Next time at which a scheduled job runs, in RFC 3339 format.
        pub next_run: String,
    }

    pub struct ProblemObject {
        always:
        /// Kind of the object that has the problem: `cluster`, `node`, `service`, `volume`, `domain` or `target`.
        pub kind: String,
        #[serde(rename = "ID")]
        pub id: String,
        /// Hostname of a node, full name of a service, or the affected part of the cluster, such as `managers`.
        pub name: String,
    }

    pub struct ProblemCommand {
        always:
        /// What the command does, in one or two words: `Inspect`, `Fix`.
        pub label: String,
        /// The complete command line, which users can copy. The command only reads data, or its effect can be undone.
        pub line: String,
    }
}

impl Problem {
    /// Returns `true` if the problem is that the managers have no leader, so that all other data can be outdated.
    pub fn is_missing_leader(&self) -> bool {
        matches!(&*self.kind, "no-leader" | "quorum-lost")
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceState {
    /// The managers have no quorum, so the state can be outdated.
    #[default]
    Unknown,
    /// No task runs, and the tasks fail or cannot start.
    Failing,
    /// Some tasks run, and others fail or cannot start.
    Degraded,
    /// A user or a failure has paused the update.
    Paused,
    Updating,
    /// Tasks are starting, or have not run long enough to count as stable.
    Starting,
    Works,
    /// All tasks have completed.
    Finished,
    /// The service is scaled to 0 tasks.
    Stopped,
    /// The job runs on a schedule. A failed or late run is a cause, but does not change the state, because deployments
    /// do not wait for runs.
    Scheduled,
}

impl ServiceState {
    pub const ALL: [Self; 10] = [
        Self::Unknown,
        Self::Failing,
        Self::Degraded,
        Self::Paused,
        Self::Updating,
        Self::Starting,
        Self::Works,
        Self::Finished,
        Self::Stopped,
        Self::Scheduled,
    ];

    /// Returns `true` if the service is in the state that its spec requests. A job without a schedule must have
    /// completed.
    pub fn has_converged(self, is_job: bool) -> bool {
        matches!(self, Self::Finished | Self::Scheduled)
            || !is_job && matches!(self, Self::Works | Self::Stopped)
    }
}

impl fmt::Display for ServiceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "unknown",
            Self::Failing => "failing",
            Self::Degraded => "degraded",
            Self::Paused => "paused",
            Self::Updating => "updating",
            Self::Starting => "starting",
            Self::Works => "works",
            Self::Finished => "finished",
            Self::Stopped => "stopped",
            Self::Scheduled => "scheduled",
        })
    }
}

/// Severity of a problem. The most severe one is the last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProblemSeverity {
    /// Everything works, but the cluster or the service has less reserve than intended.
    #[default]
    Warning,
    /// Something does not work: a node, a task, or the cluster itself.
    Error,
}
