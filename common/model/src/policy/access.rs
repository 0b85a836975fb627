//! The labels that give access to something, so that only admins change them.

use super::Labels;
use super::table::{Label, LabelReader, LabelledObject, not_blank, set};
use crate::object::node::is_safe_in_shell;
use crate::object::stack_access::StackScope;
use crate::object::{AccessRole, FeatureLevel};

pub const ACCESS_LABEL: &str = "swarm.access";
pub const ENTRY_TARGET_LABEL: &str = "swarm.entry.target";
pub const ACCESS_STACKS_LABEL: &str = "swarm.access.stacks";
pub const PROMETHEUS_LABEL: &str = "swarm.prometheus";

/// Returns the labels that a one-off copy of a service must keep. Without them, the socket of a viewer would show the whole cluster.
pub fn inherited_limits(labels: &Labels) -> Labels {
    let scope = labels.get_key_value(ACCESS_STACKS_LABEL);
    scope.into_iter().map(|(name, value)| (name.clone(), value.clone())).collect()
}

pub(super) const LABELS: &[Label] = &[
    Label {
        name: ACCESS_LABEL,
        objects: &[LabelledObject::Node],
        role: AccessRole::Admin,
        level: FeatureLevel::FIRST,
        values: "viewer, operator or admin",
        help: "gives the users of the node's local socket this role in the cluster",
        read: LabelReader::Whole(|policy, text| set(&mut policy.access, text.parse().ok())),
    },
    Label {
        name: ENTRY_TARGET_LABEL,
        objects: &[LabelledObject::Node],
        role: AccessRole::Admin,
        level: FeatureLevel::FIRST,
        values: "an address or an ID, such as 203.0.113.7",
        help: "names the node in the arguments of the entry program",
        read: LabelReader::Whole(|policy, text| {
            let is_valid = is_safe_in_shell(&text.replace(':', "."));
            set(&mut policy.entry_target, is_valid.then(|| text.into()))
        }),
    },
    Label {
        name: ACCESS_STACKS_LABEL,
        objects: &[LabelledObject::Node, LabelledObject::Service],
        role: AccessRole::Admin,
        level: FeatureLevel::FIRST,
        values: "names or patterns of stacks, such as shop,preview-*",
        help: "selects the stacks of the role viewer or operator, for the users of a node or for the socket of tasks",
        read: LabelReader::Whole(|policy, text| {
            let patterns: Option<_> = text.split(',').map(|pattern| pattern.trim().parse().ok()).collect();
            set(&mut policy.access_stacks, patterns.map(StackScope::Stacks))
        }),
    },
    Label {
        name: PROMETHEUS_LABEL,
        objects: &[LabelledObject::Cluster],
        role: AccessRole::Admin,
        level: FeatureLevel::FIRST,
        values: "a URL, such as http://192.0.2.7:9090",
        help: "selects the server for the PromQL queries of scaling and of gates",
        read: LabelReader::Whole(|policy, text| set(&mut policy.prometheus, not_blank(text))),
    },
];
