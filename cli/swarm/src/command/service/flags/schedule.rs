//! Options for jobs that run on a schedule. They set the labels `swarm.schedule*`, which the managers check.

use model::engine_api::service::ServiceSpec;
use model::policy::job::{MISSED_LABEL, OVERLAP_LABEL, SCHEDULE_LABEL, TIME_ZONE_LABEL, TIMEOUT_LABEL};

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Schedule")]
pub struct ScheduleFlags {
    /// Run the job on a cron schedule, such as '0 3 * * *' or @daily (off: only with `swarm job run`)
    #[arg(long, value_name = "CRON")]
    pub schedule: Option<String>,

    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub schedule_timezone: Option<String>,

    /// Action if the previous run has not ended [default: forbid]
    #[arg(long, value_name = "RULE", value_parser = ["forbid", "allow", "replace"])]
    pub schedule_overlap: Option<String>,

    /// Action if a time was missed: run, skip, or the longest delay of a run, such as 2h [default: run]
    #[arg(long, value_name = "RULE")]
    pub schedule_missed: Option<String>,

    /// Time after which a run is stopped and counts as failed, such as 30m [default: unlimited]
    #[arg(long, value_name = "DURATION")]
    pub schedule_timeout: Option<String>,
}

impl ScheduleFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) {
        let labels = [
            (SCHEDULE_LABEL, &self.schedule),
            (TIME_ZONE_LABEL, &self.schedule_timezone),
            (OVERLAP_LABEL, &self.schedule_overlap),
            (MISSED_LABEL, &self.schedule_missed),
            (TIMEOUT_LABEL, &self.schedule_timeout),
        ];
        spec.labels
            .extend(labels.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value.clone()?))));
    }
}
