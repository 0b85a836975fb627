//! Options for canary and blue-green rollouts. They set the labels `swarm.rollout.*`, which the managers check.

use model::engine_api::service::ServiceSpec;
use model::policy::rollout::{CANARY_LABEL, GATE_LABEL, HOLD_LABEL, KEEP_LABEL, QUERY_LABEL, WEIGHT_LABEL};

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Rollouts")]
pub struct RolloutFlags {
    /// Try this and later updates with a few new tasks first: a number, a percentage such as 10%, or off
    #[arg(long, value_name = "TASKS")]
    pub canary: Option<String>,

    /// Start all new tasks next to the old ones, and then switch the traffic (same as --canary 100%)
    #[arg(long, conflicts_with = "canary")]
    pub blue_green: bool,

    /// Share of the traffic for new tasks in each step, such as 5%,25% [default: their share of the tasks; blue-green: 0%]
    #[arg(long, value_name = "SHARES")]
    pub rollout_weight: Option<String>,

    /// Duration of each step, or manual [default: 2m; blue-green: manual]
    #[arg(long, value_name = "DURATION")]
    pub rollout_hold: Option<String>,

    /// Limits for new tasks, and a path=PORT/PATH that must work [default: failures<1%,http5xx<1%,latency<500ms,restarts=0]
    #[arg(long, value_name = "GATES")]
    pub rollout_gate: Option<String>,

    /// PromQL query for a gate such as query<0.01. @tasks stands for the IDs of the old or the new tasks
    #[arg(long, value_name = "PROMQL")]
    pub rollout_query: Option<String>,

    /// Time for which old tasks keep running after the last step [default: 0s; blue-green: 5m]
    #[arg(long, value_name = "DURATION")]
    pub rollout_keep: Option<String>,
}

impl RolloutFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) {
        let canary = if self.blue_green { Some("100%".to_owned()) } else { self.canary.clone() };
        let labels = [
            (CANARY_LABEL, &canary),
            (WEIGHT_LABEL, &self.rollout_weight),
            (HOLD_LABEL, &self.rollout_hold),
            (GATE_LABEL, &self.rollout_gate),
            (QUERY_LABEL, &self.rollout_query),
            (KEEP_LABEL, &self.rollout_keep),
        ];
        spec.labels
            .extend(labels.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value.clone()?))));
    }
}
