//! Stored state of a scheduled job: how far its schedule has been handled, and its newest runs. Pure.

use serde::{Deserialize, Serialize};

use super::TaskId;
use super::schedule::CronSchedule;
use super::words::words;
use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleStatus {
    /// `JobPolicy::schedule` of the current spec.
    pub schedule: String,
    /// No scheduled time up to this one starts a run anymore. The value never decreases, and it is written together with
    /// each scheduled run. A time therefore starts at most one run, whichever manager decides and whatever its clock shows.
    pub handled_until: Timestamp,
    /// The runs in progress and the newest other ones, ordered by number.
    pub runs: Vec<JobRun>,
}

impl ScheduleStatus {
    /// Returns `None` if the schedule is `off`.
    pub fn cron(&self) -> Option<CronSchedule> {
        self.schedule.parse().ok()
    }

    /// Returns the first scheduled time that has not been handled. It is in the past if the job is late.
    pub fn next_at(&self) -> Option<Timestamp> {
        self.cron()?.next_after(self.handled_until)
    }

    pub fn active_runs(&self) -> impl Iterator<Item = &JobRun> {
        self.runs.iter().filter(|run| run.state == JobRunState::Running)
    }
}

/// One run of a scheduled job, or a series of scheduled times that have not started a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRun {
    /// Identifies this run. Its tasks have the same number in `Task::job_iteration`.
    pub number: u64,
    pub trigger: JobTrigger,
    pub state: JobRunState,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    /// Number of tasks that were created. Because it changes with each new task, two decisions that create the same task
    /// conflict with each other.
    pub tasks: u64,
    /// The first task that has failed, or else a task that has completed.
    pub task: Option<TaskId>,
    pub exit_code: Option<i64>,
    /// Why the run has not completed.
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobTrigger {
    /// A scheduled time. For a series, this is the first time.
    Schedule(Timestamp),
    /// A request of the user with this name.
    User(String),
}

/// ```text
/// Running ─▶ Complete, Failed or Replaced          Skipped and Missed never had tasks
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobRunState {
    #[default]
    Running,
    Complete,
    Failed,
    /// A later run has stopped this one.
    Replaced,
    /// An earlier run had not ended.
    Skipped,
    /// The time had passed before a leader could start the run.
    Missed,
}

words!(
    JobRunState,
    "state of a run",
    "running, complete, failed, replaced, skipped or missed",
    Running = "running",
    Complete = "complete",
    Failed = "failed",
    Replaced = "replaced",
    Skipped = "skipped",
    Missed = "missed",
);

impl JobRunState {
    pub fn has_started(self) -> bool {
        !matches!(self, Self::Skipped | Self::Missed)
    }
}
