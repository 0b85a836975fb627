//! Labels with which a service joins the group of another one, the main service.
//!
//! Not here: the tasks of a group (`object::group`), and which services may form one (`store::groups` of the manager).

use std::collections::BTreeSet;

use super::Labels;
use super::dependency::service_name;
use super::table::{Label, LabelReader, LabelledObject, set};
use crate::object::service::RuntimeKind;
use crate::object::stack::STACK_LABEL;
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel, ServiceSpec};

pub const WITH_LABEL: &str = "swarm.with";
pub const SHARE_LABEL: &str = "swarm.with.share";

pub(super) const LABELS: &[Label] = &[
    Label {
        name: WITH_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "the name of a service",
        help: "runs one task next to each task of another service, as a member of its group",
        read: LabelReader::Whole(|policy, text| set(&mut policy.group.main, service_name(text))),
    },
    Label {
        name: SHARE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a list of network, pid and ipc, or none",
        help: "selects the namespaces of the main task that a member uses (default: network)",
        read: LabelReader::Whole(|policy, text| set(&mut policy.group.shared, parse_namespaces(text))),
    },
];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct GroupLabels {
    main: Option<String>,
    pub(super) shared: Option<BTreeSet<SharedNamespace>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SharedNamespace {
    Network,
    Pid,
    Ipc,
}

words!(SharedNamespace, "namespace", "network, pid or ipc", Network = "network", Pid = "pid", Ipc = "ipc");

impl GroupLabels {
    pub fn is_member(&self) -> bool {
        self.main.is_some()
    }

    pub fn shares(&self, namespace: SharedNamespace) -> bool {
        let by_default = namespace == SharedNamespace::Network;
        self.is_member() && self.shared.as_ref().map_or(by_default, |shared| shared.contains(&namespace))
    }
}

/// Returns the full name of the main service. A service of a stack can only join a service of the same stack, so the
/// result does not depend on which services exist.
pub fn main_service_name(labels: &Labels) -> Option<String> {
    let name = labels.policy().group.main.as_ref()?;
    let prefix = labels.get(STACK_LABEL).map(|stack| format!("{stack}_")).unwrap_or_default();
    Some(format!("{prefix}{}", name.strip_prefix(&prefix).unwrap_or(name)))
}

/// Returns `false` for jobs and processes, which can be neither a main service nor a member.
pub fn can_be_in_group(spec: &ServiceSpec) -> bool {
    !spec.mode.is_job() && spec.task.runtime != RuntimeKind::Process
}

fn parse_namespaces(text: &str) -> Option<BTreeSet<SharedNamespace>> {
    match text {
        "none" => Some(BTreeSet::new()),
        _ => text.split(',').map(|word| word.trim().parse().ok()).collect(),
    }
}
