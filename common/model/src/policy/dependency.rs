//! Dependencies between services: which services must be started, healthy or completed before a service starts for the
//! first time.
//!
//! Not here: whether a condition is met, which depends on tasks (`control::services`).

use super::Labels;
use super::table::{Label, LabelReader, LabelledObject, set_list};
use crate::object::stack::STACK_LABEL;
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel, ServiceSpec};

/// Service label with the dependencies of a service, such as `db:healthy,migrate:completed`.
pub const AFTER_LABEL: &str = "swarm.after";

/// With `db:healthy:restart`, a deployment of `db` also restarts the service that has the label.
pub const RESTART_SUFFIX: &str = ":restart";

/// Beginning of the reason that the tasks of a waiting service show, such as `waiting for db to be healthy`.
pub const WAITING_FOR: &str = "waiting for";

pub(super) const LABELS: &[Label] = &[Label {
    name: AFTER_LABEL,
    objects: &[LabelledObject::Service],
    role: AccessRole::Operator,
    level: FeatureLevel::FIRST,
    values: "services with the condition started, healthy or completed, such as db:healthy,migrate:completed",
    help: "delays the first start until other services are started, healthy or completed",
    read: LabelReader::Whole(|policy, text| {
        set_list(&mut policy.dependencies, text.split(',').map(ServiceDependency::parse).collect())
    }),
}];

/// A service that another service waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceDependency {
    /// Name of the required service, as written in the label. The name of the stack can be omitted if both services
    /// belong to the same stack.
    pub name: String,
    pub condition: DependencyCondition,
    /// `true` if a deployment that replaces the tasks of the required service also replaces those of the waiting one.
    pub restarts: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DependencyCondition {
    /// A task of the service is running, or has been running.
    #[default]
    Started,
    /// A task of the service is running, healthy and ready.
    Healthy,
    /// The tasks of the service have completed successfully.
    Completed,
}

words!(
    DependencyCondition,
    "start condition",
    "started, healthy or completed",
    Started = "started",
    Healthy = "healthy",
    Completed = "completed",
);

impl ServiceDependency {
    /// Parses one entry of the label `swarm.after`, such as `db`, `db:healthy` or `db:healthy:restart`. Returns `None` if the
    /// entry is invalid.
    fn parse(entry: &str) -> Option<Self> {
        let (entry, restarts) =
            entry.trim().strip_suffix(RESTART_SUFFIX).map_or((entry, false), |rest| (rest, true));
        let (name, condition) = match entry.trim().split_once(':') {
            Some((name, condition)) => (name, condition.parse().ok()?),
            None => (entry.trim(), DependencyCondition::default()),
        };
        Some(Self { name: service_name(name)?, condition, restarts })
    }

    /// Returns the possible full names of the required service: first its name in the stack of the waiting service,
    /// then the name as written in the label. `labels` are the labels of the waiting service.
    pub fn full_names(&self, labels: &Labels) -> impl Iterator<Item = String> + use<> {
        full_names(&self.name, labels)
    }
}

/// Returns the dependencies whose deployment also replaces the tasks of this service. For a server, these are the entries
/// with `:restart`. For a job without a schedule, these are all entries, as in Docker Compose.
pub fn followed_dependencies(spec: &ServiceSpec) -> impl Iterator<Item = &ServiceDependency> {
    let policy = spec.policy();
    let follows = |dependency: &&ServiceDependency| {
        !policy.job.repeats() && (spec.mode.is_job() || dependency.restarts)
    };
    policy.dependencies.iter().filter(follows)
}

pub(super) fn full_names(name: &str, labels: &Labels) -> impl Iterator<Item = String> + use<> {
    let in_stack = labels.get(STACK_LABEL).map(|stack| format!("{stack}_{name}"));
    in_stack.into_iter().chain([name.to_owned()])
}

/// Returns the text if it can be the name of a service.
pub(super) fn service_name(text: &str) -> Option<String> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (!text.is_empty() && text.bytes().all(is_valid)).then(|| text.into())
}
