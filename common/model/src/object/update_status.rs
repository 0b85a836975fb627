//! The state of the update or rollback of a service.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::TaskId;
use super::task_error::TaskError;
use super::words::words;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// Status of an update. The progress is stored here and in the tasks, so that a new leader can continue the update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started_at: Timestamp,
    pub completed_at: Option<Timestamp>,
    pub message: String,
    /// Why the update was paused or rolled back. `None` while it is in progress, and after it has completed.
    pub cause: Option<UpdateCause>,
    /// Number of slots that the update must replace, counted when the leader starts the update.
    pub slots: u64,
    /// Number of new tasks that have ended within their monitoring period. Each task counts only once. Reset to 0 when
    /// a user resumes the update.
    pub failed: u64,
    /// Time of the last event of this update, such as its start, the failure of a task, or a pause by a user. The
    /// progress deadline starts at this time, or when a slot was last completed, whichever is later.
    pub progress_at: Timestamp,
    /// `true` if the update was started by the rotation of a secret or config. If such an update fails, it is rolled
    /// back, whatever the failure action is.
    pub started_by_rotation: bool,
    /// Why the update was paused instead of rolled back. Continues a sentence after "because".
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollback_obstacle: Option<String>,
}

impl UpdateStatus {
    /// Creates the status of an update that has just started.
    pub fn new(state: UpdateState, message: impl Into<String>, now: Timestamp) -> Self {
        Self {
            state,
            started_at: now,
            completed_at: None,
            message: message.into(),
            cause: None,
            slots: 0,
            failed: 0,
            progress_at: now,
            started_by_rotation: false,
            rollback_obstacle: None,
        }
    }

    /// Pauses the update or rollback at the request of `user`. Returns `false` if no update or rollback is in progress.
    pub fn pause(&mut self, user: &str, now: Timestamp) -> bool {
        let (state, kind) = match self.state {
            UpdateState::Updating => (UpdateState::Paused, "update"),
            UpdateState::RollbackStarted => (UpdateState::RollbackPaused, "rollback"),
            UpdateState::Paused
            | UpdateState::Completed
            | UpdateState::RollbackPaused
            | UpdateState::RollbackCompleted => return false,
        };
        self.state = state;
        self.message = format!("{kind} paused by {user}");
        self.progress_at = now;
        self.cause = Some(UpdateCause::User(user.into()));
        true
    }

    /// Returns the name of the user who has paused the update. Returns `None` if it is not paused, or if a failure has
    /// paused it.
    pub fn paused_by(&self) -> Option<&str> {
        match &self.cause {
            Some(UpdateCause::User(user)) if self.state.is_paused() => Some(user),
            _ => None,
        }
    }

    /// Continues a paused update or rollback where it stopped. Earlier failures no longer count, and the progress
    /// deadline starts again. Returns `false` if the update is not paused.
    pub fn resume(&mut self, user: &str, now: Timestamp) -> bool {
        let (state, kind) = match self.state {
            UpdateState::Paused => (UpdateState::Updating, "update"),
            UpdateState::RollbackPaused => (UpdateState::RollbackStarted, "rollback"),
            UpdateState::Updating
            | UpdateState::Completed
            | UpdateState::RollbackStarted
            | UpdateState::RollbackCompleted => return false,
        };
        self.state = state;
        self.message = format!("{kind} resumed by {user}");
        self.cause = None;
        self.failed = 0;
        self.progress_at = now;
        true
    }
}

/// Why an update or a rollback was paused, or why an update was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateCause {
    /// The user with the given name has requested the pause or the rollback.
    User(String),
    /// A new task has failed, or has ended within its monitoring period.
    FailedTask { task: TaskId, error: TaskError },
    /// No slot was updated for this number of seconds.
    NoProgress { seconds: u64 },
    /// The update of the service with this name has failed in the same deployment of a stack.
    OtherService(String),
    /// A canary or blue-green rollout cannot continue for this reason.
    Rollout(String),
    /// The deployment of a stack has failed because of this service, for this reason.
    Deployment(String),
}

impl fmt::Display for UpdateCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(user) => write!(f, "a request of {user}"),
            Self::FailedTask { task, error } => {
                let separator = if error.is_empty() { "" } else { ": " };
                write!(f, "failure or early termination of task {task}{separator}{error}")
            }
            Self::OtherService(name) => write!(f, "the failed update of {name} in the same deployment"),
            Self::Rollout(reason) => f.write_str(reason),
            Self::Deployment(reason) => write!(f, "a failed deployment: {reason}"),
            Self::NoProgress { seconds } => write!(f, "no progress for {seconds} s"),
        }
    }
}

/// State of an update or a rollback.
///
/// ```text
/// Updating ─▶ Completed          RollbackStarted ─▶ RollbackCompleted
///    ├─◀▶ Paused                      └─◀▶ RollbackPaused
///    └─▶ RollbackStarted
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateState {
    Updating,
    Paused,
    Completed,
    RollbackStarted,
    RollbackPaused,
    RollbackCompleted,
}

impl UpdateState {
    pub fn is_rollback(self) -> bool {
        matches!(
            self,
            UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted
        )
    }

    pub fn is_in_progress(self) -> bool {
        matches!(self, UpdateState::Updating | UpdateState::RollbackStarted)
    }

    /// Returns `true` if the update has stopped before its end. It stays paused until a user resumes it or changes the
    /// service.
    pub fn is_paused(self) -> bool {
        matches!(self, UpdateState::Paused | UpdateState::RollbackPaused)
    }

    /// Returns `true` if the update has not reached its end, so that tasks with the old and with the new spec can run
    /// at the same time.
    pub fn is_unfinished(self) -> bool {
        self.is_in_progress() || self.is_paused()
    }
}

words!(
    UpdateState,
    "update state",
    "updating, paused, completed, rollback_started, rollback_paused or rollback_completed",
    Updating = "updating",
    Paused = "paused",
    Completed = "completed",
    RollbackStarted = "rollback_started",
    RollbackPaused = "rollback_paused",
    RollbackCompleted = "rollback_completed",
);
