//! A task: a single run of a service's spec on one node.
//!
//! The struct is small on purpose, so that a million tasks fit into the memory of a manager. It refers to the spec of
//! its service by number.

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::data_stamp::TaskData;
use super::group::GroupRole;
use super::last_output::LastOutput;
use super::ports::PortConfig;
use super::project::ChangedFiles;
use super::resources::GenericGrant;
use super::route_check::RouteCheck;
use super::task_error::TaskError;
use super::{LocalData, NetworkId, NodeId, ObjectMeta, ServiceId, TaskId, TaskState};
use crate::time::Timestamp;
use crate::wire::codec::is_default;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub meta: ObjectMeta,
    pub service: ServiceId,
    pub slot: TaskSlot,
    /// Number of the service's spec that the task uses. `Service::spec_at` returns this spec.
    pub spec: u64,
    /// Node that runs the task. It is set only once: by the scheduler, or at creation for a global service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub node: Option<NodeId>,
    /// State that managers want the task to reach.
    pub desired: TaskState,
    /// State that was observed, and further details.
    pub status: TaskStatus,
    /// Earliest time at which the task may start, for example because of a restart delay, by the clock of the managers.
    /// The task also waits until the earlier tasks of its slot have stopped. `None` if the task does not have to wait.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start_at: Option<Timestamp>,
    /// `true` if the node only has room for this task after the earlier task of its slot has ended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub takes_place_of_predecessor: bool,
    /// `true` while the task only runs until its successor takes over. The scheduler then spreads tasks as if it had stopped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_being_replaced: bool,
    /// `true` while the task runs next to its predecessor with another version, which still gets the traffic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_unproven: bool,
    /// `true` if the task only has the desired state `Shutdown` because its node is silent, and no replacement works yet. The
    /// node does not receive this state, and the task continues if the node returns in time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_suspected: bool,
    /// Earlier restarts in the same slot that led to this task.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restarts: Option<Box<RestartHistory>>,
    /// Number of the job's run that the task belongs to. `None` if the service is not a job.
    #[serde(default, skip_serializing_if = "is_default")]
    pub job_iteration: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub granted: Option<Box<[GenericGrant]>>,
    /// IP address of the task on each network that `ServiceSpec::address_networks` returns. The task stays in the state
    /// `New` until it has an address on each of these networks, except the ingress network. It keeps its addresses
    /// until it has ended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub addresses: Option<Box<[(NetworkId, IpAddr)]>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub milestones: TaskMilestones,
    #[serde(default, skip_serializing_if = "is_default")]
    pub group: Option<Box<GroupRole>>,
    /// Why the managers have stopped the task, if the reason is not visible in its service or its node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stop_reason: TaskError,
}

impl Task {
    pub fn new(id: TaskId, service: ServiceId, slot: TaskSlot, spec: u64, desired: TaskState) -> Self {
        Self {
            id,
            meta: ObjectMeta::default(),
            service,
            slot,
            spec,
            node: match slot {
                TaskSlot::Number(_) => None,
                TaskSlot::Node(node) => Some(node),
            },
            desired,
            status: TaskStatus::default(),
            start_at: None,
            takes_place_of_predecessor: false,
            is_being_replaced: false,
            is_unproven: false,
            is_suspected: false,
            restarts: None,
            job_iteration: None,
            granted: None,
            addresses: None,
            milestones: TaskMilestones::default(),
            group: None,
            stop_reason: TaskError::default(),
        }
    }

    /// Returns `true` if the task should run. Returns `false` if it should stop or be deleted.
    pub fn should_run(&self) -> bool {
        self.desired <= TaskState::Complete
    }

    /// Returns the desired state that the node of the task receives.
    pub fn desired_on_node(&self) -> TaskState {
        if self.is_suspected { TaskState::Running } else { self.desired }
    }

    /// Returns `true` if the task can use resources of its node: it has been assigned to the node and has not ended.
    pub fn is_on_node(&self) -> bool {
        self.node.is_some() && self.status.state >= TaskState::Assigned && !self.status.state.is_final()
    }

    /// Returns the time since which the task has been in its current state, by the clock of the managers. For a ready
    /// task, this is the time since which it has been ready.
    pub fn state_since(&self) -> Timestamp {
        self.status.applied_at.max(self.meta.created_at)
    }

    /// Returns `true` if the task is running and ready to accept connections.
    pub fn is_serving(&self) -> bool {
        self.status.state == TaskState::Running && self.status.ready
    }

    /// Records the time of the milestones that the current status has reached for the first time. A node only reports the
    /// newest status of a task, so one status can reach several milestones.
    pub fn record_milestones(&mut self) {
        let state = self.status.state;
        let has_passed = |first| {
            (first..=TaskState::Running).contains(&state)
                || matches!(state, TaskState::Complete | TaskState::Failed)
        };
        let reached = [
            has_passed(TaskState::Assigned),
            has_passed(TaskState::Ready),
            has_passed(TaskState::Starting),
            self.is_serving(),
        ];
        let age = self.status.applied_at.since(self.meta.created_at);
        let ticks = u32::try_from(age.as_millis() / MILESTONE_TICK.as_millis() + 1).unwrap_or(u32::MAX);
        for (stored, is_reached) in self.milestones.0.iter_mut().zip(reached) {
            if is_reached && *stored == 0 {
                *stored = ticks;
            }
        }
    }

    /// Returns the time at which the task has reached a milestone, by the clock of the managers.
    pub fn reached_at(&self, milestone: TaskMilestone) -> Option<Timestamp> {
        let ticks = self.milestones.0[milestone as usize].checked_sub(1)?;
        Some(self.meta.created_at.plus(MILESTONE_TICK * ticks))
    }
}

/// Precision of `TaskMilestones`. With this unit, 32 bits last for 13 years.
const MILESTONE_TICK: Duration = Duration::from_millis(100);

/// For each `TaskMilestone`, the age of the task in `MILESTONE_TICK` plus 1, or 0 if the task has not reached the
/// milestone. Managers only write these times together with a new status, so they cause no additional writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskMilestones([u32; 4]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskMilestone {
    /// The task has a node, which begins to get the image.
    Assigned,
    /// The node has the image, and has created the container.
    Prepared,
    /// The node starts the program, after the restart delay and after the previous task has stopped.
    Started,
    /// The task has passed its health check and its readiness check, if it has any.
    Ready,
}

/// Place of a task in its service: a number, or the node for a global service. A task and its replacement have the same
/// slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskSlot {
    Number(u64),
    Node(NodeId),
}

impl TaskSlot {
    /// Returns the slot number that the API shows. It is 0 for a global service.
    pub fn number(self) -> u64 {
        match self {
            TaskSlot::Number(number) => number,
            TaskSlot::Node(_) => 0,
        }
    }
}

impl std::fmt::Display for TaskSlot {
    /// Formats the slot as in the name of a task: `web.<slot>.<task>`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            TaskSlot::Number(number) => number.fmt(f),
            TaskSlot::Node(node) => node.fmt(f),
        }
    }
}

/// Observed status of a task. Managers write it until the task is assigned to a node, and then the node reports it. If
/// the node is lost, managers mark the task as orphaned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub state: TaskState,
    /// Time of the last change of this status, by the clock of whoever wrote it: the node or a manager. Do not measure
    /// delays from it; use `applied_at`.
    pub at: Timestamp,
    /// Time at which `state` last changed or the task became ready, by the clock of the managers. Delays are measured
    /// from this time.
    pub applied_at: Timestamp,
    /// Message about the state. Empty if it is the default message of the state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub message: Box<str>,
    /// Why the task is waiting, or why it has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub error: TaskError,
    /// `true` if the task can accept connections. Without a ready check, a running task is always ready.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ready: bool,
    /// Set while the task passes the check for the primary task. Managers replace the time with that of their own clock.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary_since: Option<Timestamp>,
    /// On how many of the ports that routes and published ports lead to the container has listened.
    #[serde(default, skip_serializing_if = "is_default")]
    pub open_ports: u16,
    /// `true` once the container has listened on all ports that routes and published ports lead to.
    #[serde(default, skip_serializing_if = "is_default")]
    pub listens: bool,
    /// `None` until the node has checked a route of the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub route: Option<RouteCheck>,
    /// `true` while the Docker Engine of the node is dead. The container may still run, but cannot resolve names.
    /// If the engine only hangs, this applies to the tasks that do not run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_impaired: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub container: Option<Box<ContainerStatus>>,
    /// Ports of the node that lead to the task, for ports that are published in host mode.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Option<Box<[PortConfig]>>,
    /// Changes in the writable project files of the task. `None` until its node has compared them with the project.
    #[serde(default, skip_serializing_if = "is_default")]
    pub changed_files: Option<Box<ChangedFiles>>,
    /// The data with which the task starts. `None` until its node has checked the data, and for tasks without data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub data: Option<Box<TaskData>>,
    /// Set if the task has failed, or if it has ended and belongs to a job.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_output: Option<Box<LastOutput>>,
    /// Another container that can write to the data of the task.
    #[serde(default, skip_serializing_if = "is_default")]
    pub foreign_writer: Option<Box<ForeignWriter>>,
}

/// A container that can write to the data of a task, and that the node does not manage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignWriter {
    /// Name of the container.
    pub container: String,
    pub data: LocalData,
    /// `true` if the foreign container seems to be a server that uses the task's files. The task then waits.
    pub is_server: bool,
}

impl ForeignWriter {
    /// Returns the command that stops the container for good. With `restart: always`, it would return with its engine.
    pub fn stop_command(&self) -> String {
        format!("docker stop {0} && docker update --restart no {0}", self.container)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerStatus {
    /// ID of the container. For a process task, it is `process-<pid>`.
    pub id: String,
    pub pid: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub exit_code: Option<i64>,
}

/// Restart history of a slot, which determines when the next restart happens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartHistory {
    /// Number of restarts since the current version of the spec was created.
    pub count: u64,
    /// Number of consecutive failures, each shortly after the start of a task. The restart delay grows with this
    /// number.
    pub consecutive_failures: u32,
    /// The current series of failures. `None` if the last task of the slot did not fail.
    pub failures: Option<FailureSeries>,
    /// Times of the last restarts, newest last. They are stored only if the restart policy has a window.
    pub times: Vec<Timestamp>,
}

/// Failures of a slot without a success or a run of at least `FAILURE_SERIES_RESET` in between. In contrast to
/// `consecutive_failures`, it includes tasks that run for some time before they fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureSeries {
    /// Time of the first failure.
    pub since: Timestamp,
    pub count: u32,
}
