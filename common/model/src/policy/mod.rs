//! Converts `swarm.*` labels to types. This folder is pure.
//!
//! Docker's clients can only send labels, so labels are the input of most features. Only this module and the CLI read them.
//! All other code uses the `Policy` of an object, which `Labels` parses once.
//!
//! - `table`: the definition of a label, and the list of all labels. `check`: what the table rejects.
//! - `conflicts`: the combinations of settings that are refused. `spec_properties`: the settings that it names.
//! - `ineffective`: the combinations that only cause a warning.
//! - `labels`: the labels of an object with their policy. `per_port`: a setting that each port can override.
//! - Each other module contains the labels of one feature, their types and their defaults.
//!
//! To add a label, add a field to the struct of its feature, and a row to the feature's `LABELS`.

pub mod access;
pub mod backup;
pub mod check;
pub mod conflicts;
pub mod connections;
pub mod data;
pub mod dependency;
pub mod fixed_address;
pub mod group;
pub mod health;
pub mod http;
pub mod http_syntax;
pub mod ineffective;
pub mod job;
mod labels;
pub mod node_age;
pub mod other_schedulers;
mod per_port;
pub mod placement;
pub mod readiness;
pub mod rollout;
pub mod scaling;
pub mod slot_order;
mod spec_properties;
pub mod stack;
pub mod table;

use std::collections::BTreeMap;
use std::net::IpAddr;

pub use self::labels::Labels;
pub use self::per_port::PerPort;
use self::table::Label;
use crate::object::stack_access::StackScope;
use crate::object::{AccessRole, Feature, FeatureLevel};

/// The values of the `swarm.*` labels of one object. A missing label is `None` or empty.
///
/// Defaults often depend on the rest of a spec. Types such as `RolloutPolicy` and `ScalePolicy` add them.
#[derive(Debug, Default)]
pub struct Policy {
    pub connections: connections::ConnectionLabels,
    pub proxy_protocol: PerPort<connections::ProxyProtocol>,
    pub http: http::HttpLabels,
    pub fixed_addresses: Vec<IpAddr>,
    pub dependencies: Vec<dependency::ServiceDependency>,
    pub health: health::HealthLabels,
    pub readiness: readiness::ReadinessLabels,
    pub order: slot_order::OrderLabels,
    pub group: group::GroupLabels,
    pub placement: placement::PlacementLabels,
    pub rollout: rollout::RolloutLabels,
    pub scaling: scaling::ScaleLabels,
    pub job: job::JobLabels,
    pub data: data::DataLabels,
    pub backup: backup::BackupLabels,
    pub stack: stack::StackLabels,
    pub node_age: node_age::NodeAgeLabels,
    /// The role of the users of a node's local socket.
    pub access: Option<AccessRole>,
    pub entry_target: Option<String>,
    pub access_stacks: Option<StackScope>,
    /// URL of the server for PromQL queries.
    pub prometheus: Option<String>,
    /// The labels that have a value, each with the port in its suffix.
    pub used: Vec<(&'static Label, Option<u16>)>,
}

impl Policy {
    /// Ignores unknown labels and invalid values, which the API rejects (`check`).
    fn read(labels: &BTreeMap<String, String>) -> Self {
        let mut policy = Self::default();
        for (name, value) in labels {
            if let Some((label, port)) = table::find(name)
                && label.read_into(&mut policy, port, value)
            {
                policy.used.push((label, port));
            }
        }
        policy
    }

    /// Returns the newest feature that a program must know to understand the labels.
    pub fn feature(&self) -> Option<Feature> {
        let features = self.used.iter().map(|(label, _)| Feature { level: label.level, name: label.name });
        features.filter(|feature| feature.level > FeatureLevel::FIRST).max()
    }

    /// Returns the name of the first label with a value that starts with `prefix`.
    fn first_label(&self, prefix: &str) -> Option<&'static str> {
        self.used.iter().map(|(label, _)| label.name).find(|name| name.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_of_a_later_level_is_a_feature() {
        static LATER: Label = Label { level: FeatureLevel::TRIAL, ..rollout::LABELS[0] };
        let mut policy = Policy::read(&[("swarm.balance".into(), "local".into())].into());
        assert_eq!(policy.feature(), None);
        policy.used.push((&LATER, None));
        assert_eq!(policy.feature(), Some(Feature { level: FeatureLevel::TRIAL, name: LATER.name }));
    }
}
