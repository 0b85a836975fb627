//! Labels with which the tasks of a replicated service start and are updated one after the other, like the members of a
//! database cluster.
//!
//! Not here: the decisions that depend on these labels (`manager::decide`).

use std::time::Duration;

use super::{ServiceMode, ServiceSpec};

/// Service label that selects the order of the tasks: `any` or `slots`.
pub const ORDER_LABEL: &str = "swarm.order";
/// Service label with the time for which other tasks wait for a task that runs but is not ready.
pub const ORDER_WAIT_LABEL: &str = "swarm.order-wait";

const ORDER_WAIT_DEFAULT: Duration = Duration::from_secs(30);

/// Settings of a service whose tasks start and are updated in the order of their slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotOrder {
    /// How long other tasks wait for a task that runs but is not ready. The time is limited, because a member of a
    /// quorum only becomes ready when other members run.
    pub wait: Duration,
}

impl SlotOrder {
    /// Returns the settings of a replicated service with the label `swarm.order=slots`, and `None` for other services.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let is_ordered = matches!(spec.mode, ServiceMode::Replicated { .. }) && Self::is_requested(spec);
        let wait = || crate::time::parse_duration(spec.labels.get(ORDER_WAIT_LABEL)?);
        is_ordered.then(|| Self { wait: wait().unwrap_or(ORDER_WAIT_DEFAULT) })
    }

    /// Returns `true` if the service has the label `swarm.order=slots`, in any mode.
    pub fn is_requested(spec: &ServiceSpec) -> bool {
        spec.labels.get(ORDER_LABEL).is_some_and(|order| order == "slots")
    }
}
