//! Checks whether a task matches the current spec of its service.
//!
//! Pure. A new spec version alone does not make a task outdated: only a change that affects the running task does. The
//! task is not replaced for settings that matter later, such as the restart policy or registry credentials, nor for a
//! new placement that its node already satisfies.

use model::object::container::ContainerSpec;
use model::object::lease::leased_data;
use model::object::replica_data::declared_as_shared;
use model::object::{Node, Service, ServiceSpec, Task};

use crate::placement;

/// Returns `true` if `task`, which runs on `node`, matches the current spec of its service and needs no replacement.
pub fn is_up_to_date(service: &Service, task: &Task, node: Option<&Node>) -> bool {
    matches_current_spec(likeness_of(service, task.spec), service, node)
}

/// Returns `true` if no task has to be replaced when a service changes from one spec to the other. Returns `false` if
/// the placement differs, even if all tasks could stay on their nodes.
pub fn has_same_tasks(earlier: &ServiceSpec, current: &ServiceSpec) -> bool {
    compare(earlier, current) == SpecComparison::Same
}

/// Like `has_same_tasks`, but ignores the placement.
pub fn has_same_program(earlier: &ServiceSpec, current: &ServiceSpec) -> bool {
    compare(earlier, current) != SpecComparison::Different
}

/// Result of comparing an earlier spec with the current one. Only differences that affect running tasks count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpecComparison {
    Same,
    /// The specs differ only in their placement settings. A task is then outdated only if its node does not satisfy the
    /// new settings.
    PlacementOnly,
    Different,
}

pub(crate) fn matches_current_spec(likeness: SpecComparison, service: &Service, node: Option<&Node>) -> bool {
    match likeness {
        SpecComparison::Same => true,
        SpecComparison::Different => false,
        // A task without a node would still be placed according to its old spec, so it counts as outdated.
        SpecComparison::PlacementOnly => {
            node.is_some_and(|node| placement::fits(node, service.spec()).is_ok())
        }
    }
}

pub(crate) fn likeness_of(service: &Service, number: u64) -> SpecComparison {
    if number == service.current.number {
        return SpecComparison::Same;
    }
    if service.is_spec_sandboxed(service.current.number) && !service.is_spec_sandboxed(number) {
        return SpecComparison::Different;
    }
    service.spec_at(number).map_or(SpecComparison::Different, |earlier| compare(earlier, service.spec()))
}

pub(crate) fn compare(earlier: &ServiceSpec, current: &ServiceSpec) -> SpecComparison {
    let a = &earlier.task;
    let b = &current.task;
    let same = a.runtime == b.runtime
        && has_same_container(&a.container, &b.container)
        && a.image_reference() == b.image_reference()
        && a.resources == b.resources
        && a.networks == b.networks
        && earlier.policy().fixed_addresses == current.policy().fixed_addresses
        && earlier.policy().health.probe() == current.policy().health.probe()
        && earlier.policy().readiness == current.policy().readiness
        && earlier.policy().group == current.policy().group
        && earlier.policy().placement.required_rules().eq(current.policy().placement.required_rules())
        && has_same_route_port(earlier, current)
        && a.log_driver == b.log_driver
        && leased_data(&a.container, &earlier.labels) == leased_data(&b.container, &current.labels)
        && a.trial == b.trial
        && a.force_update == b.force_update
        && earlier.endpoint.clone().unwrap_or_default() == current.endpoint.clone().unwrap_or_default();
    match same {
        false => SpecComparison::Different,
        true if a.placement != b.placement || declared_as_shared(earlier) != declared_as_shared(current) => {
            SpecComparison::PlacementOnly
        }
        true => SpecComparison::Same,
    }
}

/// Another port of an existing route needs new tasks, which prove that the port is right. A first route needs none.
fn has_same_route_port(earlier: &ServiceSpec, current: &ServiceSpec) -> bool {
    let earlier = &earlier.policy().http;
    let current = &current.policy().http;
    earlier.port == current.port || earlier.hosts.general().is_none() || current.hosts.general().is_none()
}

/// Compares container specs. Ignores the versions of secrets and configs whose files follow the newest version while
/// the task runs.
fn has_same_container(left: &ContainerSpec, right: &ContainerSpec) -> bool {
    let without_versions = |spec: &ContainerSpec| {
        let mut spec = spec.clone();
        for (_, reference) in spec.references_mut().filter(|(_, reference)| reference.refresh.is_some()) {
            reference.version = 0;
            reference.version_is_set = false;
        }
        spec
    };
    left == right || without_versions(left) == without_versions(right)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use model::object::container::FileReference;
    use model::object::image::ImageContent;
    use model::object::lifecycle::{RestartPolicy, UpdateConfig};
    use model::object::ports::{EndpointSpec, PortConfig};
    use model::object::sensitive::Sensitive;
    use model::object::{
        NodeAvailability, NodeId, NodeRole, ServiceId, ServiceMode, TaskId, TaskSlot, TaskState,
    };
    use model::time::Timestamp;

    const CONTENT: ImageContent = ImageContent { config: [1; 32], manifest: None, unpacked_bytes: 1 };

    #[test]
    fn only_a_change_that_tasks_show_replaces_them() {
        type SpecEdit = fn(&mut ServiceSpec);
        #[rustfmt::skip]
        let cases: [(&str, SpecEdit, bool); 12] = [ // changed setting, edit, is the task still up to date
            ("nothing",           |_| {}, true),
            ("service label",     |spec| drop(spec.labels.insert("a".into(), "b".into())), true),
            ("replicas",          |spec| spec.mode = ServiceMode::Replicated { replicas: 9 }, true),
            ("update config",     |spec| spec.update = Some(UpdateConfig::default()), true),
            ("restart policy",    |spec| spec.task.restart = Some(RestartPolicy::default()), true),
            ("registry auth",     |spec| spec.task.registry_auth = Some(Sensitive::new("token".into())), true),
            ("an empty endpoint", |spec| spec.endpoint = Some(EndpointSpec::default()), true),
            ("image content",     |spec| spec.task.image_content = Some(CONTENT), false),
            ("environment",       |spec| spec.task.container.env.push("A=1".into()), false),
            ("force",             |spec| spec.task.force_update += 1, false),
            ("memory",            |spec| spec.task.resources.limits.memory_bytes = 1 << 30, false),
            ("ports",             |spec| {
                spec.endpoint = Some(EndpointSpec { ports: vec![PortConfig::default()], ..EndpointSpec::default() });
            }, false),
        ];
        let node = Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active);
        for (what, edit, expected) in cases {
            let mut service = Service::new(ServiceId(1), ServiceSpec::default(), Timestamp(1));
            let task = Task::new(TaskId(1), service.id, TaskSlot::Number(1), 1, TaskState::Running);
            let mut next = ServiceSpec::clone(service.spec());
            edit(&mut next);
            service.replace_spec(Arc::new(next), Timestamp(2));
            assert_eq!(is_up_to_date(&service, &task, Some(&node)), expected, "{what}");
        }
    }

    #[test]
    fn new_version_of_a_refreshed_config_replaces_no_task() {
        for (refresh, expected) in [(Some(String::new()), true), (None, false)] {
            let mut spec = ServiceSpec::default();
            spec.task.container.configs =
                vec![FileReference { version: 1, refresh, ..FileReference::default() }];
            let mut next = spec.clone();
            next.task.container.configs[0].version = 2;
            let is_same = compare(&spec, &next) == SpecComparison::Same;
            assert_eq!(is_same, expected);
        }
    }

    #[test]
    fn a_task_without_its_spec_is_out_of_date() {
        let service = Service::new(ServiceId(1), ServiceSpec::default(), Timestamp(1));
        let task = Task::new(TaskId(1), service.id, TaskSlot::Number(1), 77, TaskState::Running);
        assert!(!is_up_to_date(&service, &task, None));
    }
}
