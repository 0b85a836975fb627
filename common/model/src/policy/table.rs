//! The table of all `swarm.*` labels. Parsing, validation, the check of roles and levels, and the help come from it.

use super::{
    Policy, access, backup, connections, data, dependency, fixed_address, group, health, http, job, node_age,
    placement, readiness, rollout, scaling, slot_order, stack,
};
use crate::object::{AccessRole, FeatureLevel};

pub const RESERVED_PREFIX: &str = "swarm.";

/// The labels of each feature, with the heading in the help. The order has no other effect.
pub const SECTIONS: [(&str, &[Label]); 17] = [
    ("Connections", connections::LABELS),
    ("Fixed addresses", fixed_address::LABELS),
    ("Domains and HTTPS", http::LABELS),
    ("Dependencies", dependency::LABELS),
    ("Health checks", health::LABELS),
    ("Readiness and the primary task", readiness::LABELS),
    ("Order of tasks", slot_order::LABELS),
    ("Groups of containers", group::LABELS),
    ("Placement", placement::LABELS),
    ("Rollouts", rollout::LABELS),
    ("Automatic scaling", scaling::LABELS),
    ("Scheduled jobs", job::LABELS),
    ("Data", data::LABELS),
    ("Backups", backup::LABELS),
    ("Stacks", stack::LABELS),
    ("Access, nodes and the cluster", access::LABELS),
    ("Maximum age of nodes", node_age::LABELS),
];

/// Definition of a label. No field has a default, so that a new label does not compile until all of them are stated.
#[derive(Clone, Copy, Debug)]
pub struct Label {
    pub name: &'static str,
    pub objects: &'static [LabelledObject],
    /// The least privileged role that may set, change or remove the label.
    pub role: AccessRole,
    /// The level that the cluster needs, because an older program would ignore the label.
    pub level: FeatureLevel,
    /// Description of the valid values. Error messages insert it after "use ".
    pub values: &'static str,
    /// Effect of the label. The text starts with a verb in the third person.
    pub help: &'static str,
    pub(super) read: LabelReader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelledObject {
    Service,
    /// The volume of a mount. Its label overrides the same label of the service.
    Volume,
    Node,
    Network,
    Cluster,
}

/// Parses the value of a label into its field of the policy. Returns `false` if the value is invalid.
#[derive(Clone, Copy, Debug)]
pub(super) enum LabelReader {
    Whole(fn(&mut Policy, &str) -> bool),
    /// The label can also apply to a single port, with the suffix `.<port>`.
    ByPort(fn(&mut Policy, Option<u16>, &str) -> bool),
}

impl Label {
    pub fn has_port_suffix(&self) -> bool {
        matches!(self.read, LabelReader::ByPort(_))
    }

    pub(super) fn read_into(&self, policy: &mut Policy, port: Option<u16>, value: &str) -> bool {
        match self.read {
            LabelReader::Whole(read) => read(policy, value),
            LabelReader::ByPort(read) => read(policy, port, value),
        }
    }
}

pub fn all() -> impl Iterator<Item = &'static Label> {
    SECTIONS.into_iter().flat_map(|(_, labels)| labels)
}

/// Returns the definition of a label, and the port in its suffix.
pub(super) fn find(name: &str) -> Option<(&'static Label, Option<u16>)> {
    if !name.starts_with(RESERVED_PREFIX) {
        return None;
    }
    if let Some(label) = all().find(|label| label.name == name) {
        return Some((label, None));
    }
    let (name, suffix) = name.rsplit_once('.')?;
    // Each port has one spelling, so that two labels cannot contradict each other.
    let port = suffix.parse().ok().filter(|_| !suffix.starts_with(['0', '+']))?;
    all().find(|label| label.name == name && label.has_port_suffix()).map(|label| (label, Some(port)))
}

/// Stores a parsed value. Returns `false` if there is none.
pub(super) fn set<T>(field: &mut Option<T>, value: Option<T>) -> bool {
    *field = value;
    field.is_some()
}

/// Stores a parsed list. Returns `false` if there is none.
pub(super) fn set_list<T>(field: &mut Vec<T>, items: Option<Vec<T>>) -> bool {
    items.map(|items| *field = items).is_some()
}

pub(super) fn not_blank(text: &str) -> Option<String> {
    (!text.trim().is_empty()).then(|| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_label_is_found_by_its_name() {
        for label in all() {
            assert_eq!(all().filter(|other| other.name == label.name).count(), 1, "{}", label.name);
            assert_eq!(find(label.name).map(|(found, port)| (found.name, port)), Some((label.name, None)));
            assert_eq!(find(&format!("{}.80", label.name)).is_some(), label.has_port_suffix());
            assert!(label.level <= FeatureLevel::NEWEST && !label.objects.is_empty(), "{}", label.name);
        }
    }
}
