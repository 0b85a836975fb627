//! The modes of services, and the properties by which the shared steps distinguish them.
//!
//! Not here: the slots and tasks of each mode (`modes`).

use model::object::{Service, ServiceMode, TaskState};

/// Docker's service modes, and the two that labels select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotMode {
    Replicated,
    Global,
    ReplicatedJob,
    GlobalJob,
    ScheduledJob,
    /// One task next to each task of the main service of a group.
    Member,
}

impl SlotMode {
    pub fn of(service: &Service) -> Self {
        match service.spec().mode {
            _ if service.spec().policy().group.is_member() => Self::Member,
            _ if service.schedule.is_some() => Self::ScheduledJob,
            ServiceMode::Replicated { .. } => Self::Replicated,
            ServiceMode::Global => Self::Global,
            ServiceMode::ReplicatedJob { .. } => Self::ReplicatedJob,
            ServiceMode::GlobalJob => Self::GlobalJob,
        }
    }

    /// Returns `true` for jobs. Jobs have no rolling updates, and their tasks leave a draining node immediately.
    pub fn runs_to_completion(self) -> bool {
        matches!(self, Self::ReplicatedJob | Self::GlobalJob | Self::ScheduledJob)
    }

    /// Returns `true` if each node has a slot, which the planner checks whenever the node changes.
    pub fn has_slot_per_node(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }

    /// Returns `true` if running tasks can move to other nodes gradually, for a drain or a rebalance.
    pub fn moves_tasks(self) -> bool {
        self == Self::Replicated
    }

    /// Returns the desired state of tasks that may run.
    pub fn desired_state(self) -> TaskState {
        if self.runs_to_completion() { TaskState::Complete } else { TaskState::Running }
    }
}
