//! Options that decide next to which tasks a service runs. They set labels, which the managers check.

use model::engine_api::service::ServiceSpec;
use model::policy::group::{SHARE_LABEL, WITH_LABEL};
use model::policy::placement::{AFFINITY_LABEL, ANTI_AFFINITY_LABEL, PRIORITY_LABEL, STRATEGY_LABEL};

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Groups and neighbours")]
pub struct PlacementFlags {
    /// Run one task next to each task of this service, in its network (only for a new service)
    #[arg(long, value_name = "SERVICE")]
    pub with: Option<String>,

    /// Namespaces to share with that service: a list of network, pid and ipc, or none [default: network]
    #[arg(long, value_name = "NAMESPACES")]
    pub with_share: Option<String>,

    /// Place tasks with reservations on the emptiest or the fullest node [default: the strategy of the cluster]
    #[arg(long, value_name = "spread|binpack")]
    pub strategy: Option<String>,

    /// Run tasks near other services: a list of SERVICE[:NODE_LABEL][:prefer]. An empty value removes the rules
    #[arg(long, value_name = "RULES")]
    pub affinity: Option<String>,

    /// Keep tasks away from other services or from each other, such as db:node.labels.zone
    #[arg(long, value_name = "RULES")]
    pub anti_affinity: Option<String>,

    /// Replace tasks with a lower priority if no node has room. Values above 0 need an admin [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub priority: Option<String>,
}

impl PlacementFlags {
    /// An empty value removes its label.
    pub fn apply(&self, spec: &mut ServiceSpec) {
        let labels = [
            (WITH_LABEL, &self.with),
            (SHARE_LABEL, &self.with_share),
            (STRATEGY_LABEL, &self.strategy),
            (AFFINITY_LABEL, &self.affinity),
            (ANTI_AFFINITY_LABEL, &self.anti_affinity),
            (PRIORITY_LABEL, &self.priority),
        ];
        for (label, value) in labels {
            match value.as_deref() {
                None => continue,
                Some("") => spec.labels.remove(label),
                Some(value) => spec.labels.insert(label.into(), value.into()),
            };
        }
    }
}
