//! Automatic scaling of a service: its labels `swarm.scale*`, and the last decision. Pure.
//!
//! The managers own the number of replicas of such a service. They change it in the current spec, without a new version,
//! so that scaling neither appears in the history nor changes the target of a rollback.
//!
//! Not here: the decisions (`scaling` in `manager/state`).

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fixed_address::FIXED_ADDRESS_LABEL;
use super::labels::{ConfigLabel, parses};
use super::ports::EndpointMode;
use super::schedule::CronSchedule;
use super::volume::local_data;
use super::{ServiceMode, ServiceSpec};
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// Label with the range of replicas. The names of all other labels of this module start with it.
pub const SCALE_LABEL: &str = "swarm.scale";
pub const CPU_LABEL: &str = "swarm.scale.cpu";
pub const MEMORY_LABEL: &str = "swarm.scale.memory";
pub const CONNECTIONS_LABEL: &str = "swarm.scale.connections";
pub const REQUESTS_LABEL: &str = "swarm.scale.requests";
pub const QUERY_LABEL: &str = "swarm.scale.query";
pub const QUERY_TARGET_LABEL: &str = "swarm.scale.query-target";
pub const SCHEDULE_LABEL: &str = "swarm.scale.schedule";
pub const COOLDOWN_LABEL: &str = "swarm.scale.cooldown";
pub const IDLE_LABEL: &str = "swarm.scale.idle";
pub const WAKE_LABEL: &str = "swarm.scale.wake";
/// Label of the cluster with the URL of the server for PromQL queries. Only admins can change labels of the cluster.
pub const PROMETHEUS_LABEL: &str = "swarm.prometheus";

/// Largest number of replicas in a range.
const REPLICAS_MAX: u64 = 10_000;
const SCHEDULE_ENTRIES_MAX: usize = 16;
/// Shortest and longest value of the labels with a duration. The leader keeps values in memory for this time.
const DURATIONS: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(24 * 3600);
const COOLDOWN_DEFAULT: Duration = Duration::from_secs(300);
const IDLE_DEFAULT: Duration = Duration::from_secs(300);
const WAKE_DEFAULT: Duration = Duration::from_secs(30);
/// Target for the processor time if the labels contain neither a target nor a schedule.
const CPU_SHARE_DEFAULT: f64 = 0.7;

const PERCENT: &str = "a percentage, such as 70%";
const AMOUNT: &str = "a positive number";
const DURATION: &str = "a duration between 1s and 24h, such as 5m";

#[rustfmt::skip]
pub const SCALE_LABELS: [ConfigLabel; 11] = [
    label(CPU_LABEL, PERCENT, |value| parse_percent(value).is_some(),
        "sets the wanted processor time of a task, relative to its reservation, its limit or one processor"),
    label(MEMORY_LABEL, PERCENT, |value| parse_percent(value).is_some(),
        "sets the wanted memory of a task, relative to its reservation or its limit"),
    label(CONNECTIONS_LABEL, AMOUNT, |value| parse_amount(value).is_some(), "sets the wanted open connections of a task"),
    label(REQUESTS_LABEL, AMOUNT, |value| parse_amount(value).is_some(), "sets the wanted requests per second of a task"),
    label(QUERY_LABEL, "a PromQL query", |value| !value.trim().is_empty(), "scales by the result of this query"),
    label(QUERY_TARGET_LABEL, AMOUNT, |value| parse_amount(value).is_some(),
        "sets the part of the query's result that one task can handle"),
    label(SCHEDULE_LABEL, "cron schedules with ranges, such as 0 8 * * * 4..10; 0 20 * * * 1..2",
        |value| parse_schedule(value).is_some(), "changes the range of replicas at these times"),
    label(COOLDOWN_LABEL, DURATION, |value| parse_duration(value).is_some(),
        "sets how long the load must be lower before replicas are removed"),
    label(IDLE_LABEL, DURATION, |value| parse_duration(value).is_some(),
        "sets the time without traffic after which the last task stops"),
    label(WAKE_LABEL, DURATION, |value| parse_duration(value).is_some(),
        "limits how long a connection waits for the first task"),
    // This label follows the labels that start with its name, which would otherwise count as its suffixes.
    label(SCALE_LABEL, "a range of replicas up to 10000, such as 2..10", parses::<ReplicaRange>,
        "scales the service automatically within this range"),
];

const fn label(
    name: &'static str,
    values: &'static str,
    is_valid: fn(&str) -> bool,
    help: &'static str,
) -> ConfigLabel {
    ConfigLabel { name, has_port_suffix: false, values, help, is_valid }
}

/// The settings of a service that is scaled automatically.
#[derive(Clone, Debug, PartialEq)]
pub struct ScalePolicy {
    pub range: ReplicaRange,
    /// The wanted amount of each signal for one task.
    pub targets: Vec<(ScaleSignal, f64)>,
    pub query: Option<String>,
    /// Each range applies from the times of its schedule until the time of another entry.
    pub schedule: Vec<(CronSchedule, ReplicaRange)>,
    pub cooldown: Duration,
    pub idle: Duration,
}

/// A value by which a service is scaled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScaleSignal {
    Cpus,
    MemoryBytes,
    Connections,
    RequestsPerSecond,
    Query,
}

/// The smallest and the largest number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaRange {
    min: u64,
    max: u64,
}

/// What the managers have last decided about a service that is scaled automatically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScalingStatus {
    /// Time of the last change of the replicas.
    pub at: Timestamp,
    /// The last change with the numbers behind it, such as `scaled from 2 to 4: …`.
    pub decision: String,
    /// Since when and why the query of the service has no result.
    #[serde(default, skip_serializing_if = "is_default")]
    pub query_failure: Option<(Timestamp, String)>,
}

impl ScalePolicy {
    /// Returns `None` if the service is not scaled automatically. Ignores invalid labels, which the API rejects.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let range = ReplicaRange::of(spec)?;
        let value = |label: &str| spec.labels.get(label).map(String::as_str);
        let (reserved, limits) = (&spec.task.resources.reservations, &spec.task.resources.limits);
        let cpus = first_set([reserved.nano_cpus, limits.nano_cpus]).map_or(1.0, |nano| nano / 1e9);
        let memory = first_set([reserved.memory_bytes, limits.memory_bytes]);
        let query_target = value(QUERY_TARGET_LABEL).and_then(parse_amount).unwrap_or(1.0);
        let targets = [
            (ScaleSignal::Cpus, value(CPU_LABEL).and_then(parse_percent).map(|share| share * cpus)),
            (
                ScaleSignal::MemoryBytes,
                value(MEMORY_LABEL).and_then(|text| Some(parse_percent(text)? * memory?)),
            ),
            (ScaleSignal::Connections, value(CONNECTIONS_LABEL).and_then(parse_amount)),
            (ScaleSignal::RequestsPerSecond, value(REQUESTS_LABEL).and_then(parse_amount)),
            (ScaleSignal::Query, value(QUERY_LABEL).map(|_| query_target)),
        ];
        let mut targets: Vec<_> =
            targets.into_iter().filter_map(|(signal, target)| Some((signal, target?))).collect();
        let schedule = value(SCHEDULE_LABEL).and_then(parse_schedule).unwrap_or_default();
        if targets.is_empty() && schedule.is_empty() && range.max > 1 {
            targets.push((ScaleSignal::Cpus, CPU_SHARE_DEFAULT * cpus));
        }
        Some(Self {
            range,
            targets,
            query: value(QUERY_LABEL).map(str::to_owned),
            schedule,
            cooldown: value(COOLDOWN_LABEL).and_then(parse_duration).unwrap_or(COOLDOWN_DEFAULT),
            idle: value(IDLE_LABEL).and_then(parse_duration).unwrap_or(IDLE_DEFAULT),
        })
    }
}

impl ReplicaRange {
    /// Returns the range of a service that is scaled automatically.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        spec.labels.get(SCALE_LABEL).filter(|_| replicas(spec).is_some())?.parse().ok()
    }

    pub fn min(self) -> u64 {
        self.min
    }

    /// Returns the number in the range that is closest to `replicas`.
    pub fn limit(self, replicas: u64) -> u64 {
        replicas.clamp(self.min, self.max)
    }

    pub fn contains(self, replicas: u64) -> bool {
        self.limit(replicas) == replicas
    }
}

impl FromStr for ReplicaRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(min, max): (&str, &str)| Some(Self { min: min.parse().ok()?, max: max.parse().ok()? });
        let range = text.split_once("..").and_then(parse);
        range
            .filter(|range| range.min <= range.max && range.max <= REPLICAS_MAX)
            .ok_or("use a range such as 2..10")
    }
}

impl fmt::Display for ReplicaRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.min, self.max)
    }
}

/// Returns the number of replicas of a replicated service.
pub fn replicas(spec: &ServiceSpec) -> Option<u64> {
    match spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas),
        ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => None,
    }
}

/// Gives a spec with automatic scaling the number of replicas in its range that is closest to `wanted`.
pub fn set_scaled_replicas(spec: &mut ServiceSpec, wanted: Option<u64>) {
    if let Some((range, wanted)) = ReplicaRange::of(spec).zip(wanted) {
        spec.mode = ServiceMode::Replicated { replicas: range.limit(wanted) };
    }
}

/// Returns how long connections wait for the first task of a service that can be scaled to zero. Returns `None` for
/// other services.
pub fn wake_time(labels: &BTreeMap<String, String>) -> Option<Duration> {
    let range: ReplicaRange = labels.get(SCALE_LABEL)?.parse().ok()?;
    (range.min == 0)
        .then(|| labels.get(WAKE_LABEL).and_then(|text| parse_duration(text)).unwrap_or(WAKE_DEFAULT))
}

/// Checks that the labels fit each other and the service. Each label must already be valid on its own.
pub fn check_scaling(spec: &ServiceSpec) -> Result<(), String> {
    let Some(label) = spec.labels.keys().find(|label| label.starts_with(SCALE_LABEL)) else { return Ok(()) };
    let Some(policy) = ScalePolicy::of(spec) else {
        return Err(match replicas(spec) {
            Some(_) => format!("label {label} has no effect: also set a range, such as {SCALE_LABEL}=2..10"),
            None => format!("label {label} only applies to replicated services"),
        });
    };
    let (range, has) = (policy.range, |label: &str| spec.labels.contains_key(label));
    let is_inside = |inner: &ReplicaRange| range.contains(inner.min) && range.contains(inner.max);
    let has_memory_target = policy.targets.iter().any(|(signal, _)| *signal == ScaleSignal::MemoryBytes);
    let has_address = spec.endpoint_mode() == EndpointMode::Vip && !spec.task.networks.is_empty();
    let has_domain = spec.labels.keys().any(|label| label.contains(".http."));
    let can_wake =
        spec.publishes_in_ingress() || has_address || has_domain || has(QUERY_LABEL) || has(SCHEDULE_LABEL);
    let reason = if let Some(data) = local_data(&spec.task.container).first().filter(|_| range.max > 1) {
        format!("new replicas would not have the {data}. Use 0..1, or move the data to another service")
    } else if range.max > 1 && has(FIXED_ADDRESS_LABEL) {
        "a fixed address belongs to one task. Use 0..1, or remove the address".into()
    } else if range.min == 0 && !can_wake {
        "nothing could start the service again. Publish a port, or use a network with the endpoint mode vip"
            .into()
    } else if has(MEMORY_LABEL) && !has_memory_target {
        "a target for the memory needs a reservation or a limit. Set --reserve-memory".into()
    } else if has(QUERY_TARGET_LABEL) && !has(QUERY_LABEL) {
        format!("the label {QUERY_TARGET_LABEL} needs the label {QUERY_LABEL}")
    } else if let Some((_, outside)) = policy.schedule.iter().find(|(_, inner)| !is_inside(inner)) {
        format!("the scheduled range {outside} is not inside this range")
    } else {
        return Ok(());
    };
    Err(format!("cannot scale service {} automatically with {range}: {reason}", spec.name))
}

fn first_set(amounts: [i64; 2]) -> Option<f64> {
    amounts.into_iter().find(|amount| *amount > 0).map(|amount| amount as f64)
}

fn parse_amount(text: &str) -> Option<f64> {
    text.parse().ok().filter(|amount: &f64| amount.is_normal() && *amount > 0.0)
}

fn parse_percent(text: &str) -> Option<f64> {
    parse_amount(text.strip_suffix('%')?).map(|percent| percent / 100.0)
}

fn parse_duration(text: &str) -> Option<Duration> {
    crate::time::parse_duration(text).filter(|duration| DURATIONS.contains(duration))
}

fn parse_schedule(text: &str) -> Option<Vec<(CronSchedule, ReplicaRange)>> {
    let entry = |entry: &str| {
        let (times, range) = entry.trim().rsplit_once(' ')?;
        Some((times.parse().ok()?, range.parse().ok()?))
    };
    (text.split(';').count() <= SCHEDULE_ENTRIES_MAX).then(|| text.split(';').map(entry).collect())?
}

#[cfg(test)]
#[path = "scaling_test.rs"]
mod tests;
