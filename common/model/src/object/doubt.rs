//! Something that a user has requested, and that the leader's observations have not confirmed for some time.
//!
//! Only the leader has the observations. It stores its doubts, so that every manager reports the same problems.

use serde::{Deserialize, Serialize};

use super::{DoubtId, NodeId, ObjectMeta, ServiceId, TaskId, VolumeCopyId};
use crate::time::Timestamp;
use crate::wire::evidence::{PathFault, PortRefusal, TaskSymptom};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Doubt {
    pub id: DoubtId,
    pub meta: ObjectMeta,
    pub claim: Claim,
    pub reason: DoubtReason,
    pub since: Timestamp,
}

/// What should be true. The store contains at most one doubt about each claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Claim {
    TasksWork(ServiceId),
    /// At least one of several tasks works. As a separate claim, a complete outage is reported even if a user has marked
    /// the failure of the first task as known.
    AnyTaskWorks(ServiceId),
    ClientsSucceed(ServiceId),
    RoutesAreOpen(ServiceId),
    NodeResponds(NodeId),
    BackupExists(VolumeCopyId),
    StandbyIsRecent(VolumeCopyId),
}

/// Contains no values that change often, because each change is a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DoubtReason {
    MissingTasks,
    /// The task is an example if several tasks have a symptom.
    Symptom {
        task: TaskId,
        symptom: TaskSymptom,
        others_work: bool,
    },
    /// The route is a domain with a path.
    FailedRequests {
        route: String,
    },
    RefusedConnections(PortRefusal),
    /// The route is closed, or only serves HTTPS and has no certificate.
    UnusableRoute {
        route: String,
    },
    /// The first tasks of a service run, but have not opened this port yet.
    SlowStart {
        port: u16,
    },
    NoReports,
    /// `from` is an example if several nodes report a fault.
    BrokenPath {
        from: NodeId,
        fault: PathFault,
    },
    MissingBackup {
        target: String,
    },
    UnreadableTarget {
        target: String,
    },
    OldStandby,
}

/// A problem that a user has marked with `swarm doctor --known`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownProblem {
    pub kind: String,
    pub object_id: String,
    /// A problem that begins after this time is a new problem.
    pub marked_at: Timestamp,
}
