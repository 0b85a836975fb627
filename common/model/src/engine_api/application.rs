//! `GET /swarm/x/application`, an extension to Docker's API: what belongs to services in addition to their tasks. The
//! dashboard shows it.

use super::document::document;
use super::http::HttpRouteStatus;
use super::job::ScheduledJob;
use super::volume::VolumeCopySummary;

document! {
    /// Response of the endpoint. Long lists are truncated, and the entries with a problem are omitted last.
    pub struct ApplicationParts {
        when_set:
        pub rollouts: Vec<WaitingRollout>,
        pub routes: Vec<HttpRouteStatus>,
        pub volumes: Vec<VolumeCopySummary>,
        /// The jobs only contain their newest run, and the newest one that has ended.
        pub jobs: Vec<ScheduledJob>,
        pub scaling: Vec<ScaledService>,
        /// `true` if a list is truncated.
        pub is_partial: bool,
    }

    /// A canary or blue-green rollout that only continues after `swarm rollout promote`.
    pub struct WaitingRollout {
        always:
        pub service: String,
        /// What happens in the current step.
        pub message: String,
        pub since: String,
    }

    /// A service that is scaled automatically.
    pub struct ScaledService {
        always:
        pub service: String,
        pub replicas: u64,
        pub min: u64,
        pub max: u64,

        when_set:
        /// The last change of the replicas, with its reason.
        pub decision: String,
        pub decided_at: String,
    }
}
