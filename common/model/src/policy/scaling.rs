//! The labels `swarm.scale*`, which scale a service automatically.
//!
//! Not here: the stored replicas (`object::scaling`), and the decisions (`scaling` in `manager/control`).

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::table::{Label, LabelReader, LabelledObject, not_blank, set, set_list};
use crate::object::scaling::replicas;
use crate::object::schedule::CronSchedule;
use crate::object::{AccessRole, FeatureLevel, ServiceSpec};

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

pub(super) const LABELS: &[Label] = &[
    Label {
        name: SCALE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a range of replicas up to 10000, such as 2..10",
        help: "scales the service automatically within this range",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.range, text.parse().ok())),
    },
    Label {
        name: CPU_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: PERCENT,
        help: "sets the wanted processor time of a task, relative to its reservation, its limit or one processor",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.cpu_share, parse_percent(text))),
    },
    Label {
        name: MEMORY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: PERCENT,
        help: "sets the wanted memory of a task, relative to its reservation or its limit",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.memory_share, parse_percent(text))),
    },
    Label {
        name: CONNECTIONS_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: AMOUNT,
        help: "sets the wanted open connections of a task",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.connections, parse_amount(text))),
    },
    Label {
        name: REQUESTS_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: AMOUNT,
        help: "sets the wanted requests per second of a task",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.requests, parse_amount(text))),
    },
    Label {
        name: QUERY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a PromQL query",
        help: "scales by the result of this query",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.query, not_blank(text))),
    },
    Label {
        name: QUERY_TARGET_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: AMOUNT,
        help: "sets the part of the query's result that one task can handle",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.query_target, parse_amount(text))),
    },
    Label {
        name: SCHEDULE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "cron schedules with ranges, such as 0 8 * * * 4..10; 0 20 * * * 1..2",
        help: "changes the range of replicas at these times",
        read: LabelReader::Whole(|policy, text| set_list(&mut policy.scaling.schedule, parse_schedule(text))),
    },
    Label {
        name: COOLDOWN_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: DURATION,
        help: "sets how long the load must be lower before replicas are removed",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.cooldown, parse_duration(text))),
    },
    Label {
        name: IDLE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: DURATION,
        help: "sets the time without traffic after which the last task stops",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.idle, parse_duration(text))),
    },
    Label {
        name: WAKE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: DURATION,
        help: "limits how long a connection waits for the first task",
        read: LabelReader::Whole(|policy, text| set(&mut policy.scaling.wake, parse_duration(text))),
    },
];

#[derive(Debug, Default)]
pub struct ScaleLabels {
    pub range: Option<ReplicaRange>,
    cpu_share: Option<f64>,
    pub(super) memory_share: Option<f64>,
    connections: Option<f64>,
    requests: Option<f64>,
    pub query: Option<String>,
    pub(super) query_target: Option<f64>,
    pub(super) schedule: Vec<(CronSchedule, ReplicaRange)>,
    cooldown: Option<Duration>,
    idle: Option<Duration>,
    wake: Option<Duration>,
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

impl ScaleLabels {
    /// Returns how long connections wait for the first task of a service that can be scaled to zero. Returns `None` for
    /// other services.
    pub fn wake_time(&self) -> Option<Duration> {
        (self.range?.min == 0).then(|| self.wake.unwrap_or(WAKE_DEFAULT))
    }
}

impl ScalePolicy {
    /// Returns `None` if the service is not scaled automatically.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let range = ReplicaRange::of(spec)?;
        let labels = &spec.policy().scaling;
        let reserved = &spec.task.resources.reservations;
        let limits = &spec.task.resources.limits;
        let cpus = first_set([reserved.nano_cpus, limits.nano_cpus]).map_or(1.0, |nano| nano / 1e9);
        let memory = first_set([reserved.memory_bytes, limits.memory_bytes]);
        let targets = [
            (ScaleSignal::Cpus, labels.cpu_share.map(|share| share * cpus)),
            (ScaleSignal::MemoryBytes, labels.memory_share.zip(memory).map(|(share, bytes)| share * bytes)),
            (ScaleSignal::Connections, labels.connections),
            (ScaleSignal::RequestsPerSecond, labels.requests),
            (ScaleSignal::Query, labels.query.as_ref().map(|_| labels.query_target.unwrap_or(1.0))),
        ];
        let mut targets: Vec<_> =
            targets.into_iter().filter_map(|(signal, target)| Some((signal, target?))).collect();
        if targets.is_empty() && labels.schedule.is_empty() && range.max > 1 {
            targets.push((ScaleSignal::Cpus, CPU_SHARE_DEFAULT * cpus));
        }
        Some(Self {
            range,
            targets,
            query: labels.query.clone(),
            schedule: labels.schedule.clone(),
            cooldown: labels.cooldown.unwrap_or(COOLDOWN_DEFAULT),
            idle: labels.idle.unwrap_or(IDLE_DEFAULT),
        })
    }
}

impl ReplicaRange {
    /// Returns the range of a service that is scaled automatically.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        spec.policy().scaling.range.filter(|_| replicas(spec).is_some())
    }

    pub fn min(self) -> u64 {
        self.min
    }

    pub fn max(self) -> u64 {
        self.max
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
mod tests;
