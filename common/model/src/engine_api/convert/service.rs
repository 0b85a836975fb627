//! Converts services between `/services` and `object::Service`.

use super::policy::{update_from_api, update_to_api};
use super::task::{attachment_from_api, task_spec_from_api, task_spec_to_api};
use super::{ConvertError, parse_word, version_to_api};
use crate::engine_api::{ObjectVersion, service as api};
use crate::limits::STOP_GRACE_DEFAULT;
use crate::object::lifecycle::{RESTART_DELAY_DEFAULT, UPDATE_MONITOR_DEFAULT, UpdateOrder};
use crate::object::ports::{EndpointMode, EndpointSpec, PortConfig, PortProtocol, PublishMode};
use crate::object::service::{JobStatus, UpdateStatus};
use crate::object::{Service, ServiceMode, ServiceSpec};
use crate::time::Timestamp;

pub const ISOLATION_DEFAULT: &str = "default";

/// Converts a service to the API's format.
pub fn service_to_api(service: &Service) -> api::Service {
    let spec = service_spec_to_api(service.spec());
    let previous = service.previous.and_then(|number| service.spec_at(number));
    api::Service {
        id: service.id.to_string(),
        version: version_to_api(&service.meta),
        created_at: service.meta.created_at.to_rfc3339(),
        updated_at: service.meta.updated_at.to_rfc3339(),
        endpoint: api::Endpoint {
            spec: spec.endpoint_spec.clone().unwrap_or_default(),
            ports: service.ports.iter().map(port_to_api).collect(),
            virtual_ips: Vec::new(),
        },
        spec,
        previous_spec: previous.map(|spec| service_spec_to_api(spec)),
        update_status: service.update.as_ref().map(update_status_to_api),
        service_status: None,
        job_status: service.job.as_ref().map(job_status_to_api),
        spec_number: service.current.number,
        warnings: Vec::new(),
    }
}

pub fn service_spec_to_api(spec: &ServiceSpec) -> api::ServiceSpec {
    let mut task_template = task_spec_to_api(&spec.task);
    let networks =
        if spec.has_deprecated_networks { std::mem::take(&mut task_template.networks) } else { Vec::new() };
    api::ServiceSpec {
        name: spec.name.clone(),
        labels: spec.labels.to_map(),
        task_template,
        mode: mode_to_api(spec.mode),
        update_config: spec.update.as_ref().map(update_to_api),
        rollback_config: spec.rollback.as_ref().map(update_to_api),
        networks,
        endpoint_spec: spec.endpoint.as_ref().map(|endpoint| api::EndpointSpec {
            mode: endpoint.mode.to_string(),
            ports: endpoint.ports.iter().map(port_to_api).collect(),
        }),
    }
}

pub fn service_spec_from_api(spec: api::ServiceSpec) -> Result<ServiceSpec, ConvertError> {
    let mut task = task_spec_from_api(spec.task_template)?;
    let has_deprecated_networks = task.networks.is_empty() && !spec.networks.is_empty();
    if has_deprecated_networks {
        task.networks = spec.networks.into_iter().map(attachment_from_api).collect();
    }
    Ok(ServiceSpec {
        name: spec.name,
        labels: spec.labels.into(),
        task,
        mode: mode_from_api(spec.mode)?,
        update: spec.update_config.map(update_from_api).transpose()?,
        rollback: spec.rollback_config.map(update_from_api).transpose()?,
        endpoint: spec.endpoint_spec.map(endpoint_from_api).transpose()?,
        has_deprecated_networks,
    })
}

/// Inserts Docker's default values for settings that the spec does not contain, such as the restart policy. Used if a
/// client requests a service with `insertDefaults=true`.
pub fn insert_defaults(spec: &mut api::ServiceSpec, order: UpdateOrder) {
    let task = &mut spec.task_template;
    if let Some(container) = &mut task.container_spec {
        container.stop_grace_period.get_or_insert(super::nanoseconds(STOP_GRACE_DEFAULT));
        container.dns_config.get_or_insert_default();
    }
    task.resources.get_or_insert_default();
    task.placement.get_or_insert_default();
    let restart = task.restart_policy.get_or_insert_default();
    restart.delay.get_or_insert(super::nanoseconds(RESTART_DELAY_DEFAULT));
    let is_job = spec.mode.replicated_job.is_some() || spec.mode.global_job.is_some();
    if !is_job {
        for config in [&mut spec.update_config, &mut spec.rollback_config] {
            // A service without update settings updates one task at a time. If a client sends update settings, a
            // `parallelism` of 0 updates all tasks at once.
            let config = config.get_or_insert(api::UpdateConfig { parallelism: 1, ..Default::default() });
            config.monitor.get_or_insert(super::nanoseconds(UPDATE_MONITOR_DEFAULT));
        }
    }
    set_if_empty(&mut spec.endpoint_spec.get_or_insert_default().mode, "vip");
    complete_policies(spec, || order);
}

/// Fills in what Docker returns even without `insertDefaults`. `order` is the order that Swarm selects for the service.
pub fn complete_settings(spec: &mut api::ServiceSpec, order: impl Fn() -> UpdateOrder) {
    // Docker returns these objects if the client has sent them empty, as most clients do. Swarm does not store this.
    let task = &mut spec.task_template;
    let resources = task.resources.get_or_insert_default();
    resources.limits.get_or_insert_default();
    resources.reservations.get_or_insert_default();
    task.placement.get_or_insert_default();
    if let Some(container) = &mut task.container_spec {
        set_if_empty(&mut container.isolation, ISOLATION_DEFAULT);
    }
    complete_policies(spec, order);
}

/// Completes the policies for restarts, updates and rollbacks that the spec contains.
fn complete_policies(spec: &mut api::ServiceSpec, order: impl Fn() -> UpdateOrder) {
    if let Some(restart) = &mut spec.task_template.restart_policy {
        set_if_empty(&mut restart.condition, "any");
        restart.max_attempts.get_or_insert(0);
    }
    for config in spec.update_config.iter_mut().chain(&mut spec.rollback_config) {
        set_if_empty(&mut config.failure_action, "pause");
        if config.order.is_empty() {
            config.order = order().to_string();
        }
    }
}

fn set_if_empty(word: &mut String, default: &str) {
    if word.is_empty() {
        *word = default.into();
    }
}

fn mode_to_api(mode: ServiceMode) -> api::Mode {
    let none = api::Mode::default();
    match mode {
        ServiceMode::Replicated { replicas } => {
            api::Mode { replicated: Some(api::Replicated { replicas: Some(replicas) }), ..none }
        }
        ServiceMode::Global => api::Mode { global: Some(api::Nothing {}), ..none },
        ServiceMode::ReplicatedJob { concurrent_max, completions } => api::Mode {
            replicated_job: Some(api::ReplicatedJob {
                max_concurrent: Some(concurrent_max),
                total_completions: Some(completions),
            }),
            ..none
        },
        ServiceMode::GlobalJob => api::Mode { global_job: Some(api::Nothing {}), ..none },
    }
}

fn mode_from_api(mode: api::Mode) -> Result<ServiceMode, ConvertError> {
    let api::Mode { replicated, global, replicated_job, global_job } = mode;
    match (replicated, global, replicated_job, global_job) {
        (None, None, None, None) => Ok(ServiceMode::default()),
        (Some(replicated), None, None, None) => {
            Ok(ServiceMode::Replicated { replicas: replicated.replicas.unwrap_or(1) })
        }
        (None, Some(api::Nothing {}), None, None) => Ok(ServiceMode::Global),
        (None, None, Some(job), None) => {
            let concurrent_max = job.max_concurrent.unwrap_or(1);
            let completions = job.total_completions.unwrap_or(concurrent_max);
            Ok(ServiceMode::ReplicatedJob { concurrent_max, completions })
        }
        (None, None, None, Some(api::Nothing {})) => Ok(ServiceMode::GlobalJob),
        _ => Err(ConvertError::SeveralModes),
    }
}

fn endpoint_from_api(endpoint: api::EndpointSpec) -> Result<EndpointSpec, ConvertError> {
    let mode = &endpoint.mode;
    Ok(EndpointSpec {
        mode: if mode.is_empty() { EndpointMode::default() } else { parse_word("EndpointSpec.Mode", mode)? },
        ports: endpoint.ports.into_iter().map(port_from_api).collect::<Result<_, _>>()?,
    })
}

pub fn port_to_api(port: &PortConfig) -> api::Port {
    api::Port {
        name: port.name.clone(),
        protocol: port.protocol.to_string(),
        target_port: port.target.into(),
        published_port: port.published.into(),
        publish_mode: port.mode.to_string(),
    }
}

fn port_from_api(port: api::Port) -> Result<PortConfig, ConvertError> {
    let number = |member, value: u32| {
        u16::try_from(value).map_err(|_| ConvertError::Range { member, value: value.into() })
    };
    let target = number("TargetPort", port.target_port)?;
    if target == 0 {
        return Err(ConvertError::Range { member: "TargetPort", value: 0 });
    }
    let protocol = port.protocol.as_str();
    let mode = port.publish_mode.as_str();
    Ok(PortConfig {
        name: port.name.clone(),
        protocol: if protocol.is_empty() {
            PortProtocol::default()
        } else {
            parse_word("Protocol", protocol)?
        },
        target,
        published: number("PublishedPort", port.published_port)?,
        mode: if mode.is_empty() { PublishMode::default() } else { parse_word("PublishMode", mode)? },
    })
}

fn update_status_to_api(status: &UpdateStatus) -> api::UpdateStatus {
    api::UpdateStatus {
        state: Some(status.state),
        started_at: Some(status.started_at.to_rfc3339()),
        completed_at: status.completed_at.map(Timestamp::to_rfc3339),
        message: status.message.clone(),
        paused_by: status.paused_by().unwrap_or_default().into(),
    }
}

fn job_status_to_api(job: &JobStatus) -> api::JobStatus {
    api::JobStatus {
        job_iteration: ObjectVersion { index: job.iteration },
        last_execution: job.last_execution.to_rfc3339(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine_api::task::NetworkAttachment;

    #[test]
    fn networks_are_shown_in_the_member_in_which_they_were_set() {
        let network = |name: &str| NetworkAttachment { target: name.into(), ..Default::default() };
        let (old, new) = (vec![network("old")], vec![network("new")]);
        #[rustfmt::skip]
        let cases = [ // networks of the service, networks of the task template; expected lists in the API
            ((vec![],      vec![]),      (vec![],      vec![])),
            ((old.clone(), vec![]),      (old.clone(), vec![])),
            ((vec![],      new.clone()), (vec![],      new.clone())),
            ((old,         new.clone()), (vec![],      new)),
        ];
        for ((networks, of_task), expected) in cases {
            let mut spec = api::ServiceSpec { networks, ..Default::default() };
            spec.task_template.container_spec = Some(Default::default());
            spec.task_template.networks = of_task;
            let stored = service_spec_from_api(spec.clone()).expect("valid spec");
            assert_eq!(stored.task.networks.len(), spec.task_networks().len(), "{spec:?}");
            let shown = service_spec_to_api(&stored);
            assert_eq!((shown.networks, shown.task_template.networks), expected);
        }
    }

    #[test]
    fn insert_defaults_keeps_values_that_are_set() {
        let mut spec = api::ServiceSpec::default();
        spec.task_template.container_spec = Some(Default::default());
        insert_defaults(&mut spec, UpdateOrder::StopFirst);
        let expected = serde_json::json!({
            "Name": "", "Labels": {}, "Mode": {},
            "TaskTemplate": {
                "ContainerSpec": {"StopGracePeriod": 10_000_000_000i64, "DNSConfig": {}},
                "Resources": {}, "Placement": {}, "ForceUpdate": 0,
                "RestartPolicy": {"Condition": "any", "Delay": 5_000_000_000i64, "MaxAttempts": 0},
            },
            "UpdateConfig": {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000i64, "MaxFailureRatio": 0.0, "Order": "stop-first"},
            "RollbackConfig": {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000i64, "MaxFailureRatio": 0.0, "Order": "stop-first"},
            "EndpointSpec": {"Mode": "vip"},
        });
        assert_eq!(serde_json::to_value(&spec).expect("valid JSON"), expected);

        // `insert_defaults` does not change values that the spec sets.
        let mut document: api::ServiceSpec = serde_json::from_str(
            r#"{"UpdateConfig":{"Parallelism":0,"Order":"start-first"},"TaskTemplate":{"RestartPolicy":{"Condition":"none"}},"Mode":{"Global":{}}}"#,
        )
        .expect("valid spec");
        insert_defaults(&mut document, UpdateOrder::StopFirst);
        let update = document.update_config.expect("the value is set");
        assert_eq!((update.parallelism, update.order.as_str()), (0, "start-first"));
        assert_eq!(update.monitor, Some(5_000_000_000));
        let restart = document.task_template.restart_policy.expect("the value is set");
        assert_eq!((restart.condition.as_str(), restart.delay), ("none", Some(5_000_000_000)));
    }
}
