//! Labels of the cluster that limit the age of nodes.
//!
//! Not here: when and how a node is replaced (`maintenance` of the manager).

use std::time::Duration;

use super::table::{Label, LabelReader, LabelledObject, set};
use crate::object::{AccessRole, FeatureLevel};
use crate::time::parse_duration;

pub const MAX_AGE_LABEL: &str = "swarm.node.max-age";
pub const REPLACE_PROGRAM_LABEL: &str = "swarm.node.replace-program";

pub(super) const LABELS: &[Label] = &[
    Label {
        name: MAX_AGE_LABEL,
        objects: &[LabelledObject::Cluster],
        role: AccessRole::Admin,
        level: FeatureLevel::FIRST,
        values: "a duration, such as 30d",
        help: "limits how long a node stays in the cluster after it has joined",
        read: LabelReader::Whole(|policy, text| {
            set(&mut policy.node_age.max, parse_duration(text).filter(|age| age.as_secs() > 0))
        }),
    },
    Label {
        name: REPLACE_PROGRAM_LABEL,
        objects: &[LabelledObject::Cluster],
        role: AccessRole::Admin,
        level: FeatureLevel::FIRST,
        values: "the absolute path of a program on the managers",
        help: "selects the program that replaces or reinstalls a node that has reached the maximum age",
        read: LabelReader::Whole(|policy, text| set(&mut policy.node_age.program, program_path(text))),
    },
];

#[derive(Debug, Default)]
pub struct NodeAgeLabels {
    /// Maximum age of a node. At least one second.
    pub max: Option<Duration>,
    /// The program that replaces nodes above the maximum age. Without it, such nodes are only reported.
    pub program: Option<String>,
}

/// Returns the path of a program that the leader runs, or `None` if it is invalid.
pub fn program_path(text: &str) -> Option<String> {
    (text.starts_with('/') && !text.contains(char::is_control)).then(|| text.into())
}
