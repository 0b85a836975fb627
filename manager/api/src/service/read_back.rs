//! Lets Docker's clients write back a spec that they have read, without changing it. Pure.
//!
//! Swarm stores which settings a user has omitted, because it selects some of them itself, such as the order of updates. Docker
//! returns its defaults instead, and clients such as Terraform's provider crash without them.

use model::engine_api::convert::ISOLATION_DEFAULT;
use model::limits::STOP_GRACE_DEFAULT;
use model::object::ServiceSpec;
use model::object::lifecycle::{
    FailureAction, RESTART_DELAY_DEFAULT, RestartCondition, UPDATE_MONITOR_DEFAULT, UpdateConfig, UpdateOrder,
};

/// Removes the defaults that a client has read and sent back. A setting stays if `current` contains it, or if its value differs.
pub(super) fn keep_omitted(next: &mut ServiceSpec, current: &ServiceSpec, order: UpdateOrder) {
    omit(&mut next.endpoint, &current.endpoint, Default::default());
    let container = &current.task.container;
    omit(&mut next.task.container.stop_grace_period, &container.stop_grace_period, STOP_GRACE_DEFAULT);
    omit(&mut next.task.container.dns, &container.dns, Default::default());
    if [&next.task.container.isolation, &container.isolation]
        .iter()
        .all(|word| ["", ISOLATION_DEFAULT].contains(&word.as_str()))
    {
        next.task.container.isolation.clone_from(&container.isolation);
    }
    // Only `insertDefaults` returns a delay that the spec omits. A client that sends an empty policy must read it back.
    let is_inserted = next.task.restart.as_ref().is_some_and(|restart| restart.delay.is_some());
    if let Some(restart) = &mut next.task.restart {
        let current = current.task.restart.clone().unwrap_or_default();
        omit(&mut restart.condition, &current.condition, RestartCondition::Any);
        omit(&mut restart.delay, &current.delay, RESTART_DELAY_DEFAULT);
        omit(&mut restart.attempts_max, &current.attempts_max, 0);
    }
    if is_inserted {
        omit(&mut next.task.restart, &current.task.restart, Default::default());
    }
    // Docker's clients send back the order that they have read. `stop-first` counts as such an echo if the request changes the
    // mode or the container. If the request changes ports or labels, the user may have chosen the order on purpose.
    let has_other_purpose = (next.mode, &next.task.container, next.task.force_update)
        != (current.mode, &current.task.container, current.task.force_update)
        && (&next.endpoint, &next.labels) == (&current.endpoint, &current.labels);
    for (next, current) in [(&mut next.update, &current.update), (&mut next.rollback, &current.rollback)] {
        let is_repeated = order == UpdateOrder::StartFirst || (current.is_some() && has_other_purpose);
        keep_omitted_of_update(next, current, is_repeated.then_some(order));
    }
}

/// Restores the settings that Docker's API lacks. Its clients drop them from a spec that they read and write back.
pub(super) fn keep_extensions(next: &mut ServiceSpec, current: &ServiceSpec) {
    let (task, before) = (&mut next.task, &current.task);
    if task.container.extra == Default::default() {
        task.container.extra.clone_from(&before.container.extra);
    }
    for file in task.container.secrets.iter_mut().chain(&mut task.container.configs) {
        let mut files = before.container.secrets.iter().chain(&before.container.configs);
        let same = files.find(|old| (&old.id, &old.target) == (&file.id, &file.target));
        file.refresh = file.refresh.take().or_else(|| same?.refresh.clone());
    }
    // Older clients drop both settings. The settings only apply together with a memory limit.
    if task.resources.limits.memory_bytes > 0 {
        task.resources.swap_bytes = task.resources.swap_bytes.or(before.resources.swap_bytes);
        task.resources.memory_swappiness =
            task.resources.memory_swappiness.or(before.resources.memory_swappiness);
    }
    if let (Some(restart), Some(before)) = (&mut task.restart, &before.restart) {
        restart.delay_max = restart.delay_max.or(before.delay_max);
    }
    for (config, before) in [(&mut next.update, &current.update), (&mut next.rollback, &current.rollback)] {
        if let (Some(config), Some(before)) = (config, before) {
            config.progress_deadline = config.progress_deadline.or(before.progress_deadline);
            config.healthy_min = config.healthy_min.or(before.healthy_min);
        }
    }
}

fn keep_omitted_of_update(
    next: &mut Option<UpdateConfig>,
    current: &Option<UpdateConfig>,
    repeated_order: Option<UpdateOrder>,
) {
    let is_inserted = next.as_ref().is_some_and(|config| config.monitor.is_some());
    if let Some(config) = next {
        let current = current.clone().unwrap_or_default();
        omit(&mut config.failure_action, &current.failure_action, FailureAction::Pause);
        omit(&mut config.monitor, &current.monitor, UPDATE_MONITOR_DEFAULT);
        if let Some(order) = repeated_order {
            omit(&mut config.order, &current.order, order);
        }
    }
    if is_inserted {
        omit(next, current, UpdateConfig::when_absent());
    }
}

fn omit<T: PartialEq>(next: &mut Option<T>, current: &Option<T>, shown: T) {
    next.take_if(|value| current.is_none() && *value == shown);
}

#[cfg(test)]
mod tests {
    use model::engine_api::convert::{
        complete_settings, insert_defaults, service_spec_from_api, service_spec_to_api,
    };
    use serde_json::json;

    use super::*;

    const ORDER: UpdateOrder = UpdateOrder::StartFirst;

    #[test]
    fn a_spec_that_is_written_back_is_unchanged() {
        let specs = [
            json!({"TaskTemplate": {"ContainerSpec": {}}}),
            json!({"TaskTemplate": {"ContainerSpec": {}, "RestartPolicy": {}}, "UpdateConfig": {"Parallelism": 2}}),
            json!({"TaskTemplate": {"ContainerSpec": {}}, "RollbackConfig": {"Order": "start-first"}}),
        ];
        for (spec, with_defaults) in specs.iter().flat_map(|spec| [(spec, false), (spec, true)]) {
            let stored = service_spec_from_api(serde_json::from_value(spec.clone()).unwrap()).unwrap();
            let mut shown = service_spec_to_api(&stored);
            complete_settings(&mut shown, || ORDER);
            if with_defaults {
                insert_defaults(&mut shown, ORDER);
            }
            let mut written = service_spec_from_api(shown).unwrap();
            keep_omitted(&mut written, &stored, ORDER);
            assert_eq!(written, stored, "{spec} {with_defaults}");
        }
    }

    #[test]
    fn settings_that_docker_lacks_survive_its_clients() {
        let convert = |spec| service_spec_from_api(serde_json::from_value(spec).unwrap()).unwrap();
        let stored = convert(json!({
            "TaskTemplate": {
                "ContainerSpec": {"ShmSize": 9, "PreStop": ["sleep"]},
                "Resources": {"Limits": {"MemoryBytes": 9}, "SwapBytes": 9},
                "RestartPolicy": {"MaxDelay": 9},
            },
            "UpdateConfig": {"MinHealthy": 9},
        }));
        let mut written = convert(json!({
            "TaskTemplate": {"ContainerSpec": {}, "Resources": {"Limits": {"MemoryBytes": 9}}, "RestartPolicy": {}},
            "UpdateConfig": {},
        }));
        keep_extensions(&mut written, &stored);
        assert_eq!(written, stored);
    }

    #[test]
    fn displayed_stop_first_only_becomes_a_setting_if_nothing_else_changes() {
        let current = ServiceSpec { update: Some(UpdateConfig::when_absent()), ..ServiceSpec::default() };
        for (image, stored) in [("", Some(UpdateOrder::StopFirst)), ("new", None)] {
            let mut next = current.clone();
            next.update.as_mut().unwrap().order = Some(UpdateOrder::StopFirst);
            next.task.container.image = image.into();
            keep_omitted(&mut next, &current, UpdateOrder::StopFirst);
            assert_eq!(next.update.unwrap().order, stored);
        }
    }

    #[test]
    fn stop_first_is_a_setting_if_no_order_was_displayed() {
        let update =
            Some(UpdateConfig { order: Some(UpdateOrder::StopFirst), ..UpdateConfig::when_absent() });
        for selected in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
            let mut next = ServiceSpec { update: update.clone(), ..ServiceSpec::default() };
            keep_omitted(&mut next, &ServiceSpec::default(), selected);
            assert_eq!(next.update, update);
        }
    }
}
