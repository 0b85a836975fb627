//! Labels that influence on which nodes the tasks of a service run, in addition to Docker's constraints and preferences.
//!
//! Not here: the placement itself (`decide::place` of the manager).

use super::table::{Label, LabelReader, LabelledObject, set};
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel};

pub const STRATEGY_LABEL: &str = "swarm.strategy";

pub(super) const LABELS: &[Label] = &[Label {
    name: STRATEGY_LABEL,
    objects: &[LabelledObject::Service, LabelledObject::Cluster],
    role: AccessRole::Operator,
    level: FeatureLevel::FIRST,
    values: "spread or binpack",
    help: "places tasks with reservations on the node with the fewest tasks, or on the fullest node",
    read: LabelReader::Whole(|policy, text| set(&mut policy.placement.strategy, text.parse().ok())),
}];

#[derive(Debug, Default)]
pub struct PlacementLabels {
    pub strategy: Option<PlacementStrategy>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlacementStrategy {
    #[default]
    Spread,
    Binpack,
}

words!(PlacementStrategy, "strategy", "spread or binpack", Spread = "spread", Binpack = "binpack");
