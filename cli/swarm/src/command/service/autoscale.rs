//! The options of `swarm service scale --auto`, which set the labels `swarm.scale*`.

use std::collections::BTreeMap;

use model::policy::scaling::{self, ReplicaRange, SCALE_LABEL};

/// Value of `--auto`. `None` turns automatic scaling off.
#[derive(Clone, Copy, Debug)]
pub struct AutoRange(pub Option<ReplicaRange>);

#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Automatic scaling")]
pub struct AutoscaleFlags {
    /// Scale automatically within this range, such as 2..10, or `off`. Replaces all earlier settings
    #[arg(long, value_name = "MIN..MAX", value_parser = parse_range)]
    pub auto: Option<AutoRange>,

    /// Target for the processor time of a task, relative to its reservation, its limit or one processor [default: 70%]
    #[arg(long, value_name = "PERCENT", requires = "auto")]
    pub cpu: Option<String>,

    /// Target for the memory of a task, relative to its reservation or its limit
    #[arg(long, value_name = "PERCENT", requires = "auto")]
    pub memory: Option<String>,

    /// Target for the open connections of a task
    #[arg(long, value_name = "N", requires = "auto")]
    pub connections: Option<String>,

    /// Target for the requests per second of a task
    #[arg(long, value_name = "N", requires = "auto")]
    pub requests: Option<String>,

    /// Scale by the result of a PromQL query, such as the length of a queue
    #[arg(long, value_name = "PROMQL", requires = "auto")]
    pub query: Option<String>,

    /// Part of the query's result that one task can handle [default: 1]
    #[arg(long, value_name = "N", requires = "query")]
    pub query_target: Option<String>,

    /// Change the range at the times of a cron schedule, such as '0 8 * * 1-5 4..10'
    #[arg(long, value_name = "'CRON MIN..MAX'", requires = "auto")]
    pub schedule: Vec<String>,

    /// How long the load must be lower before replicas are removed [default: 5m]
    #[arg(long, value_name = "DURATION", requires = "auto")]
    pub cooldown: Option<String>,

    /// Time without traffic after which a service with the minimum 0 stops [default: 5m]
    #[arg(long, value_name = "DURATION", requires = "auto")]
    pub idle: Option<String>,

    /// How long a connection waits for the first task of a stopped service [default: 30s]
    #[arg(long, value_name = "DURATION", requires = "auto")]
    pub wake: Option<String>,
}

impl AutoscaleFlags {
    /// Replaces the labels for automatic scaling. The daemon checks their values.
    pub fn apply(&self, range: Option<ReplicaRange>, labels: &mut BTreeMap<String, String>) {
        labels.retain(|label, _| !label.starts_with(SCALE_LABEL));
        let percent =
            |value: &Option<String>| value.as_ref().map(|text| format!("{}%", text.trim_end_matches('%')));
        let settings = [
            (SCALE_LABEL, range.map(|range| range.to_string())),
            (scaling::CPU_LABEL, percent(&self.cpu)),
            (scaling::MEMORY_LABEL, percent(&self.memory)),
            (scaling::CONNECTIONS_LABEL, self.connections.clone()),
            (scaling::REQUESTS_LABEL, self.requests.clone()),
            (scaling::QUERY_LABEL, self.query.clone()),
            (scaling::QUERY_TARGET_LABEL, self.query_target.clone()),
            (scaling::SCHEDULE_LABEL, (!self.schedule.is_empty()).then(|| self.schedule.join("; "))),
            (scaling::COOLDOWN_LABEL, self.cooldown.clone()),
            (scaling::IDLE_LABEL, self.idle.clone()),
            (scaling::WAKE_LABEL, self.wake.clone()),
        ];
        labels.extend(settings.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?))));
    }
}

fn parse_range(text: &str) -> Result<AutoRange, &'static str> {
    (text != "off").then(|| text.parse()).transpose().map(AutoRange)
}
