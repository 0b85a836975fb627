//! Converts a task's spec to the request that creates its container.
//!
//! Pure. The engine validates most settings itself and returns its own error messages. This module only rejects
//! settings that the engine would ignore silently.
//!
//! Not here: resources and networks of the container (`host`), its mounts (`mounts`).

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use bollard::models::{ContainerCreateBody, HealthConfig};
use model::object::TaskSpec;
use model::object::container::HealthCheck;
use model::object::lifecycle::RestartCondition;
use model::object::resources::GenericStock;
use model::policy::group::SharedNamespace;

use super::host::{host, port_name};
use super::names::labels;
use crate::runtime::files::FileMount;
use crate::runtime::{RunError, TaskSetup};

/// Interval of health checks in Docker, unless the spec sets one.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
/// Interval of a container's health checks until the first success.
const START_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the request that creates a task's container. `files` are the mounts for its secrets and configs. `resolver`
/// is the DNS server that resolves service names.
pub fn container(
    setup: &TaskSetup,
    files: &[FileMount],
    resolver: Option<IpAddr>,
) -> Result<ContainerCreateBody, RunError> {
    let spec = &setup.spec.container;
    Ok(ContainerCreateBody {
        image: Some(spec.image.clone()),
        // The command in the spec replaces the entrypoint of the image. The engine then also ignores the default
        // arguments of the image (`CMD`).
        entrypoint: some_list(&spec.command),
        cmd: some_list(&spec.args),
        env: some_list(&environment(setup)),
        labels: Some(labels(setup)),
        hostname: some_text(&spec.hostname),
        working_dir: some_text(&spec.dir),
        user: some_text(&spec.user),
        tty: Some(spec.tty),
        open_stdin: Some(spec.open_stdin),
        stdin_once: Some(spec.open_stdin && runs_once(&setup.spec)),
        stop_signal: some_text(&spec.stop_signal),
        // Grace period if the engine itself stops the container, for example when the engine shuts down. If the daemon
        // stops the container, `TaskContainers::stop` sends the grace period again.
        stop_timeout: spec
            .stop_grace_period
            .map(|grace| i64::try_from(whole_seconds(grace)).unwrap_or(i64::MAX)),
        healthcheck: spec.health.as_ref().map(health),
        exposed_ports: some_list(&exposed_ports(setup)),
        host_config: Some(host(setup, files, resolver)?),
        ..ContainerCreateBody::default()
    })
}

fn exposed_ports(setup: &TaskSetup) -> Vec<String> {
    // The engine rejects exposed ports for a container in the network of another one.
    let has_network = !setup.service_labels.policy().group.shares(SharedNamespace::Network);
    let listed = setup.spec.container.extra.exposed_ports.iter().filter(|_| has_network).cloned();
    setup.ports.iter().map(port_name).chain(listed).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns `true` if the task is never restarted, such as a task of `swarm run -i`. The input of such a task closes
/// when its only client disconnects. Other tasks keep their input open, because several clients can attach one after
/// the other.
fn runs_once(spec: &TaskSpec) -> bool {
    spec.restart.as_ref().is_some_and(|policy| policy.condition() == RestartCondition::None)
}

/// Rounds a grace period up to whole seconds, because the engine accepts no fractions.
pub fn whole_seconds(time: Duration) -> u64 {
    time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0))
}

/// Returns the spec's environment, extended by secrets and the generic resources that were assigned to the task, such as
/// `DOCKER_RESOURCE_GPU=gpu-1,gpu-2`.
fn environment(setup: &TaskSetup) -> Vec<String> {
    let of_grants = setup.granted.iter().map(|grant| {
        let value = match &grant.stock {
            GenericStock::Count(amount) => amount.to_string(),
            GenericStock::Named(names) => names.iter().cloned().collect::<Vec<_>>().join(","),
        };
        format!("DOCKER_RESOURCE_{}={value}", grant.kind.to_uppercase())
    });
    let is_kept =
        |entry: &&String| !setup.variables.contains_key(entry.split('=').next().unwrap_or_default());
    let of_secrets = setup.variables.iter().map(|(name, value)| format!("{name}={}", value.reveal()));
    setup.spec.container.env.iter().filter(is_kept).cloned().chain(of_secrets).chain(of_grants).collect()
}

/// Converts a health check. If the spec does not set an interval for the start, Docker would wait for one interval until
/// the first check, so that an update waits, too. The engine therefore checks often at first. Failures during the first
/// interval do not count, so that tasks do not become unhealthy earlier. Engines before version 25 ignore the setting,
/// so the agent runs their first checks.
fn health(check: &HealthCheck) -> HealthConfig {
    let mut check = check.clone();
    if check.start_interval.is_zero()
        && matches!(check.test.first().map(String::as_str), Some("CMD" | "CMD-SHELL"))
    {
        let interval = if check.interval.is_zero() { INTERVAL_DEFAULT } else { check.interval };
        check.start_interval = START_INTERVAL.min(interval);
        check.start_period = check.start_period.max(interval);
    }
    let nanoseconds =
        |time: Duration| (!time.is_zero()).then(|| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX));
    HealthConfig {
        test: some_list(&check.test),
        interval: nanoseconds(check.interval),
        timeout: nanoseconds(check.timeout),
        start_period: nanoseconds(check.start_period),
        start_interval: nanoseconds(check.start_interval),
        retries: (check.retries > 0).then(|| check.retries.into()),
    }
}

/// Converts an empty text to `None`, so that the default of the image or engine applies.
pub fn some_text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.into())
}

pub fn some_list(list: &[String]) -> Option<Vec<String>> {
    (!list.is_empty()).then(|| list.to_vec())
}
