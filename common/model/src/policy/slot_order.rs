//! Labels with which the tasks of a replicated service start and are updated one after the other, like the members of a
//! database cluster.
//!
//! Not here: the decisions that depend on these labels (`control::services`).

use std::time::Duration;

use super::table::{Label, LabelReader, LabelledObject, set};
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel, ServiceMode, ServiceSpec};
use crate::time::parse_duration;

/// Service label that selects the order of the tasks: `any` or `slots`.
pub const ORDER_LABEL: &str = "swarm.order";
/// Service label with the time for which other tasks wait for a task that runs but is not ready.
pub const ORDER_WAIT_LABEL: &str = "swarm.order-wait";

const ORDER_WAIT_DEFAULT: Duration = Duration::from_secs(30);

pub(super) const LABELS: &[Label] = &[
    Label {
        name: ORDER_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "any or slots",
        help: "starts and updates the tasks one after the other",
        read: LabelReader::Whole(|policy, text| set(&mut policy.order.kind, text.parse().ok())),
    },
    Label {
        name: ORDER_WAIT_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a duration, such as 30s or 5m",
        help: "limits how long tasks with an order wait for a task that runs but is not ready",
        read: LabelReader::Whole(|policy, text| set(&mut policy.order.wait, parse_duration(text))),
    },
];

#[derive(Debug, Default)]
pub struct OrderLabels {
    kind: Option<OrderKind>,
    wait: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderKind {
    Any,
    Slots,
}

words!(OrderKind, "order", "any or slots", Any = "any", Slots = "slots");

/// Settings of a service whose tasks start and are updated in the order of their slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotOrder {
    /// How long other tasks wait for a task that runs but is not ready. The time is limited, because a member of a
    /// quorum only becomes ready when other members run.
    pub wait: Duration,
}

impl SlotOrder {
    /// Returns the settings of a replicated service with the label `swarm.order=slots` or a primary task, and `None` for other services.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let is_ordered = matches!(spec.mode, ServiceMode::Replicated { .. })
            && (Self::is_requested(spec) || spec.has_primary());
        is_ordered.then(|| Self { wait: spec.policy().order.wait.unwrap_or(ORDER_WAIT_DEFAULT) })
    }

    /// Returns `true` if the service has the label `swarm.order=slots`, in any mode.
    pub fn is_requested(spec: &ServiceSpec) -> bool {
        spec.policy().order.kind == Some(OrderKind::Slots)
    }
}
