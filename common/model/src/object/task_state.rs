//! States of a task, and the transitions between them.

use serde::{Deserialize, Serialize};

use super::words::words;

/// Observed or desired state of a task. Both only move forward.
///
/// ```text
/// New ─▶ Pending ─▶ Assigned ─▶ Accepted ─▶ Preparing ─▶ Ready ─▶ Starting ─▶ Running ─┬▶ Complete
///  set by managers             set by the node           ▲                             ├▶ Shutdown
///                                                        │ the task waits here while   ├▶ Failed
///                                                        │ the desired state is Ready  ├▶ Rejected (before Starting)
///                                                                                      └▶ Orphaned (node was lost)
/// ```
///
/// Desired states in use: Ready (wait before the start), Running, Complete (jobs), Shutdown, Remove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    #[default]
    New,
    Pending,
    Assigned,
    Accepted,
    Preparing,
    Ready,
    Starting,
    Running,
    Complete,
    Shutdown,
    Failed,
    Rejected,
    /// Only a desired state: the task is deleted after it has stopped.
    Remove,
    Orphaned,
}

/// Error for a reported state that does not follow the current state of the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a task cannot change from {from} to {to}")]
pub struct InvalidTransition {
    pub from: TaskState,
    pub to: TaskState,
}

impl TaskState {
    /// Returns all states that can be observed. `Remove` is not one of them, because it is only a desired state.
    pub fn observable() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|state| *state != TaskState::Remove)
    }

    /// Returns `true` if the task has ended and its resources are free. A final state never changes.
    pub fn is_final(self) -> bool {
        self > TaskState::Running
    }

    /// Returns the observed state after a node has reported the state `next`. Fails if the current state is final, or
    /// if `next` is an earlier state. The same state is always valid, because a report can arrive twice.
    pub fn advance(self, next: Self) -> Result<Self, InvalidTransition> {
        let repeated = self == next;
        let forward = !self.is_final() && self < next && next != TaskState::Remove;
        // An error is normal if a lost node returns: its tasks are already marked as orphaned, and it reports their
        // real states.
        if repeated || forward { Ok(next) } else { Err(InvalidTransition { from: self, to: next }) }
    }

    /// Returns the message to show for a task in this state if its status contains no other message.
    pub fn default_message(self) -> &'static str {
        match self {
            TaskState::New => "created",
            TaskState::Pending => "pending task scheduling",
            TaskState::Assigned => "scheduler assigned task to node",
            TaskState::Accepted => "accepted",
            TaskState::Preparing => "preparing",
            TaskState::Ready => "prepared",
            TaskState::Starting => "starting",
            TaskState::Running => "started",
            TaskState::Complete => "finished",
            TaskState::Shutdown => "shutdown",
            TaskState::Failed => "failed",
            TaskState::Rejected => "rejected",
            TaskState::Remove => "removed",
            TaskState::Orphaned => "orphaned",
        }
    }
}

words!(
    TaskState,
    "task state",
    "new, pending, assigned, accepted, preparing, ready, starting, running, complete, shutdown, failed, rejected, remove or orphaned",
    New = "new",
    Pending = "pending",
    Assigned = "assigned",
    Accepted = "accepted",
    Preparing = "preparing",
    Ready = "ready",
    Starting = "starting",
    Running = "running",
    Complete = "complete",
    Shutdown = "shutdown",
    Failed = "failed",
    Rejected = "rejected",
    Remove = "remove",
    Orphaned = "orphaned",
);

#[cfg(test)]
mod tests {
    use super::TaskState::*;

    #[test]
    fn task_states_only_move_forward() {
        #[rustfmt::skip]
        let cases = [ // observed state, reported state, is the report accepted
            (Assigned,  Accepted,  true),
            (Assigned,  Running,   true),
            (Running,   Running,   true),
            (Running,   Starting,  false),
            (Running,   Failed,    true),
            (Preparing, Rejected,  true),
            (Failed,    Complete,  false),
            (Failed,    Failed,    true),
            (Shutdown,  Failed,    false),
            (Running,   Remove,    false),
            (Running,   Orphaned,  true),
            (Orphaned,  Running,   false),
        ];
        for (from, to, accepted) in cases {
            assert_eq!(from.advance(to).is_ok(), accepted, "{from} to {to}");
        }
    }
}
