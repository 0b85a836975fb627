//! Labels that influence on which nodes the tasks of a service run, in addition to Docker's constraints and preferences.
//!
//! Not here: the placement itself (`control::placement` of the manager).

use super::Labels;
use super::dependency::{full_names, service_name};
use super::table::{Label, LabelReader, LabelledObject, set};
use crate::object::placement::LabelKey;
use crate::object::stack::STACK_LABEL;
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel, ServiceSpec};

pub const STRATEGY_LABEL: &str = "swarm.strategy";
pub const AFFINITY_LABEL: &str = "swarm.placement.affinity";
pub const ANTI_AFFINITY_LABEL: &str = "swarm.placement.anti-affinity";
pub const PRIORITY_LABEL: &str = "swarm.priority";

/// Maximum number of rules in one label. Longer lists are rejected.
const RULES_MAX: usize = 16;
const RULE_VALUES: &str =
    "up to 16 entries SERVICE[:NODE_LABEL][:prefer], such as cache:prefer,db:node.labels.zone";

pub(super) const LABELS: &[Label] = &[
    Label {
        name: STRATEGY_LABEL,
        objects: &[LabelledObject::Service, LabelledObject::Cluster],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "spread or binpack",
        help: "places tasks with reservations on the node with the fewest tasks, or on the fullest node",
        read: LabelReader::Whole(|policy, text| set(&mut policy.placement.strategy, text.parse().ok())),
    },
    Label {
        name: AFFINITY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: RULE_VALUES,
        help: "places tasks on the nodes or in the zones that run other services",
        read: LabelReader::Whole(|policy, text| policy.placement.add_rules(AffinityKind::Near, text)),
    },
    Label {
        name: ANTI_AFFINITY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: RULE_VALUES,
        help: "keeps tasks away from the nodes or zones that run other services, or the service itself",
        read: LabelReader::Whole(|policy, text| policy.placement.add_rules(AffinityKind::Apart, text)),
    },
    Label {
        name: PRIORITY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a whole number, such as 100 or -1",
        help: "lets tasks replace those with a lower priority if no node has room (default: 0; higher values need an admin)",
        read: LabelReader::Whole(|policy, text| {
            text.parse().map(|value| policy.placement.priority = value).is_ok()
        }),
    },
];

#[derive(Debug, Default)]
pub struct PlacementLabels {
    pub strategy: Option<PlacementStrategy>,
    pub rules: Vec<AffinityRule>,
    pub priority: i32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlacementStrategy {
    #[default]
    Spread,
    Binpack,
}

words!(PlacementStrategy, "strategy", "spread or binpack", Spread = "spread", Binpack = "binpack");

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffinityRule {
    pub kind: AffinityKind,
    /// As written in the label. The name of the stack can be omitted.
    pub service: String,
    /// Nodes with the same value of this label count as one location. Without it, each node is a location.
    pub topology: Option<LabelKey>,
    pub is_required: bool,
    /// The rule as a label, for messages.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AffinityKind {
    Near,
    Apart,
}

impl PlacementLabels {
    pub fn required_rules(&self) -> impl Iterator<Item = &AffinityRule> {
        self.rules.iter().filter(|rule| rule.is_required)
    }

    /// Returns `false` if the list is invalid.
    fn add_rules(&mut self, kind: AffinityKind, text: &str) -> bool {
        let rules: Option<Vec<_>> =
            text.split(',').map(|entry| AffinityRule::parse(kind, entry.trim())).collect();
        rules.filter(|rules| rules.len() <= RULES_MAX).map(|rules| self.rules.extend(rules)).is_some()
    }
}

impl AffinityRule {
    fn parse(kind: AffinityKind, entry: &str) -> Option<Self> {
        let preferred = entry.strip_suffix(":prefer");
        let (name, topology) = match Vec::from_iter(preferred.unwrap_or(entry).split(':'))[..] {
            [name] => (name, None),
            [name, key] => (name, Some(LabelKey::parse(key)?)),
            _ => return None,
        };
        let text = match kind {
            AffinityKind::Near => format!("{AFFINITY_LABEL}={entry}"),
            AffinityKind::Apart => format!("{ANTI_AFFINITY_LABEL}={entry}"),
        };
        Some(Self { kind, service: service_name(name)?, topology, is_required: preferred.is_none(), text })
    }

    /// Returns the names that the other service can have: first in the stack of the service with these labels.
    pub fn full_names(&self, labels: &Labels) -> impl Iterator<Item = String> + use<> {
        full_names(&self.service, labels)
    }
}

/// Returns the stack of a service in the network of its node. Such services often reach each other at `localhost`.
pub fn stack_on_host_network(spec: &ServiceSpec) -> Option<&String> {
    let is_on_host = spec.task.networks.iter().any(|network| network.target == "host");
    if is_on_host && !spec.mode.is_global() { spec.labels.get(STACK_LABEL) } else { None }
}
