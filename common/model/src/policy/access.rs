//! The labels of nodes, networks and the cluster. All of them give access to something, so only admins change them.

use super::table::{Label, LabelReader, LabelledObject, not_blank, set};
use crate::object::node::is_safe_in_shell;
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel};

pub const ACCESS_LABEL: &str = "swarm.access";
pub const ENTRY_TARGET_LABEL: &str = "swarm.entry.target";
pub const OPERATORS_LABEL: &str = "swarm.operators";
pub const PROMETHEUS_LABEL: &str = "swarm.prometheus";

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
        name: OPERATORS_LABEL,
        objects: &[LabelledObject::Network, LabelledObject::Volume],
        role: AccessRole::Admin,
        level: FeatureLevel::FIRST,
        values: "allow or deny",
        help: "decides whether services and containers of operators may use the network or the volume",
        read: LabelReader::Whole(|policy, text| set(&mut policy.operators, text.parse().ok())),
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

/// Who may use a network or a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorAccess {
    /// Operators may use it, together with any other service.
    Allow,
    /// Only admins may use it.
    Deny,
}

words!(OperatorAccess, "access of operators", "allow or deny", Allow = "allow", Deny = "deny");

impl OperatorAccess {
    /// Returns the name and the value of the label.
    pub fn to_label(self) -> (String, String) {
        (OPERATORS_LABEL.into(), self.to_string())
    }
}
