//! Groups of containers: a main task, and one task of each member service on the same node. Pure.
//!
//! The main task stands for its group. It holds the reservations of all members, is ready when all members are ready, and
//! stops last. Rules about placing, updating and moving tasks therefore need no second version for groups.

use serde::{Deserialize, Serialize};

use super::{ServiceId, Task, TaskId, TaskState, TaskStatus};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRole {
    /// The members are set when the task is created. Afterwards, members can only be removed.
    Main {
        members: Vec<GroupMember>,
    },
    Member {
        main: TaskId,
    },
}

/// A member service, and the number of the spec with which it runs in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    pub service: ServiceId,
    pub spec: u64,
}

impl GroupRole {
    /// Returns `None` if there are no members.
    pub fn of_main(members: Vec<GroupMember>) -> Option<Box<Self>> {
        (!members.is_empty()).then(|| Box::new(Self::Main { members }))
    }

    pub fn members(&self) -> &[GroupMember] {
        match self {
            Self::Main { members } => members,
            Self::Member { .. } => &[],
        }
    }

    pub fn main_task(&self) -> Option<TaskId> {
        match self {
            Self::Main { .. } => None,
            Self::Member { main } => Some(*main),
        }
    }
}

impl Task {
    /// Empty unless this is the main task of a group.
    pub fn members(&self) -> &[GroupMember] {
        self.group.as_deref().map_or(&[], GroupRole::members)
    }

    /// `None` unless this task is a member of a group.
    pub fn main_task(&self) -> Option<TaskId> {
        self.group.as_ref()?.main_task()
    }
}

/// Returns `true` if a member with this status lets its group receive connections. A member that has completed, and that
/// is not restarted, has done its work, such as filling a volume.
pub fn is_member_ready(status: &TaskStatus) -> bool {
    status.state == TaskState::Complete || (status.state == TaskState::Running && status.ready)
}
