//! `/swarm/x/jobs`, an extension to Docker's API: scheduled jobs and their runs. Times are in RFC 3339 format.

use super::document::document;
use crate::object::job_run::JobRunState;

document! {
    pub struct JobList {
        always:
        /// `true` if the cluster uses the labels of swarm-cronjob.
        pub cronjob_labels: bool,
        pub ofelia_labels: bool,
        /// The scheduled jobs with their newest runs, and the services with labels of other schedulers.
        pub jobs: Vec<ScheduledJob>,
    }

    /// Settings that a request does not contain stay unchanged.
    pub struct JobSettingsRequest {
        when_set:
        pub cronjob_labels: Option<bool>,
        pub ofelia_labels: Option<bool>,
    }

    pub struct ScheduledJob {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub name: String,
        /// Whose labels define the schedule: `swarm`, `swarm-cronjob` or `ofelia`.
        pub source: String,

        when_set:
        pub schedule: String,
        pub time_zone: String,
        pub overlap: String,
        pub next_run: String,
        /// Newest run first.
        pub runs: Vec<JobRunStatus>,
        /// Why the labels of another scheduler are not used.
        pub problem: String,
    }

    pub struct JobRunStatus {
        always:
        pub number: u64,
        pub state: JobRunState,

        when_set:
        pub scheduled_at: String,
        /// The user who has requested the run.
        pub user: String,
        pub started_at: String,
        pub ended_at: String,
        /// The first task that has failed, or else a task that has completed.
        #[serde(rename = "TaskID")]
        pub task_id: String,
        pub exit_code: Option<i64>,
        pub reason: String,
    }

    pub struct JobStarted {
        always:
        pub number: u64,
        /// `false` for a job without a schedule, which has no history.
        pub has_history: bool,
    }
}
