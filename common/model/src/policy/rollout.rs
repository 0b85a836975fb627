//! The labels `swarm.rollout.*`, which turn the updates of a service into canary or blue-green rollouts.
//!
//! Not here: the progress of a rollout (`object::rollout`), and the decisions (`rollouts` and `control::services::replace::canary` in
//! `manager/control`).

use std::fmt;
use std::time::Duration;

use super::http_syntax::is_route_path;
use super::table::{Label, LabelReader, LabelledObject, not_blank, set};
use crate::object::{AccessRole, FeatureLevel, ServiceMode, ServiceSpec};

pub const CANARY_LABEL: &str = "swarm.rollout.canary";
pub const WEIGHT_LABEL: &str = "swarm.rollout.weight";
pub const HOLD_LABEL: &str = "swarm.rollout.hold";
pub const GATE_LABEL: &str = "swarm.rollout.gate";
pub const KEEP_LABEL: &str = "swarm.rollout.keep";
pub const QUERY_LABEL: &str = "swarm.rollout.query";
/// Text in a query that stands for a regular expression with the IDs of the old tasks, or of the new tasks.
pub const QUERY_TASKS: &str = "@tasks";

/// Maximum number of steps, and of gates, in one label.
const LIST_ITEMS_MAX: usize = 16;
const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
const HOLD_DEFAULT: Duration = Duration::from_secs(120);
/// Only applies to blue-green rollouts. A canary would need room for a second task in every slot to keep the old tasks.
const KEEP_DEFAULT: Duration = Duration::from_secs(300);

pub(super) const LABELS: &[Label] = &[
    Label {
        name: CANARY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a number of tasks, a percentage of the replicas such as 10%, or off",
        help: "starts these new tasks next to the old ones before an update continues. 100% is a blue-green rollout",
        read: LabelReader::Whole(|policy, text| {
            text == "off" || set(&mut policy.rollout.canary, CanarySize::parse(text))
        }),
    },
    Label {
        name: WEIGHT_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "rising percentages below 100%, such as 5%,25%",
        help: "sets the share of the traffic that the new tasks receive in each step",
        read: LabelReader::Whole(|policy, text| set(&mut policy.rollout.weights, parse_weights(text))),
    },
    Label {
        name: HOLD_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a duration of up to 7 days, such as 2m, or manual",
        help: "sets how long each step lasts",
        read: LabelReader::Whole(|policy, text| set(&mut policy.rollout.hold, parse_hold(text))),
    },
    Label {
        name: GATE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "limits such as failures<1%,http5xx<1%,latency<500ms,restarts=0, and at most one path=8080/check",
        help: "withdraws new tasks that exceed a limit and are clearly worse than the old tasks",
        read: LabelReader::Whole(|policy, text| set(&mut policy.rollout.gates, parse_gates(text))),
    },
    Label {
        name: KEEP_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a duration of up to 7 days, such as 10m or 0s",
        help: "keeps the old tasks running without traffic after the last step, for a fast rollback",
        read: LabelReader::Whole(|policy, text| set(&mut policy.rollout.keep, parse_duration(text))),
    },
    Label {
        name: QUERY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a PromQL query, in which @tasks stands for the IDs of tasks",
        help: "provides the number for a gate such as query<0.01",
        read: LabelReader::Whole(|policy, text| set(&mut policy.rollout.query, not_blank(text))),
    },
];

#[derive(Debug, Default)]
pub struct RolloutLabels {
    canary: Option<CanarySize>,
    weights: Option<Vec<u8>>,
    /// Duration of each rollout step. `Some(None)` if a user ends each step manually.
    hold: Option<Option<Duration>>,
    pub gates: Option<Vec<RolloutGate>>,
    keep: Option<Duration>,
    pub query: Option<String>,
}

impl RolloutLabels {
    pub(super) fn has_canary(&self) -> bool {
        self.canary.is_some()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct RolloutPolicy {
    pub replicas: u64,
    /// Number of new tasks during the steps.
    pub canaries: u64,
    /// Percentage of the traffic for the new tasks in each step. Never empty.
    pub weights: Vec<u8>,
    /// Duration of each step. `None` if a user ends each step.
    pub hold: Option<Duration>,
    /// `None` selects the default gates, which depend on the routes of the service.
    pub gates: Option<Vec<RolloutGate>>,
    pub keep: Duration,
}

/// A limit for the new tasks. Except for `Path`, they only fail it if they are also clearly worse than the old tasks.
#[derive(Clone, Debug, PartialEq)]
pub enum RolloutGate {
    /// Percentage of the connections that tasks refuse.
    Failures(f64),
    /// Percentage of the HTTP responses with a status of 500 or more.
    Http5xx(f64),
    /// Mean time until a response begins.
    Latency(Duration),
    /// Number of tasks that may end. Without this gate, the number is 0.
    Restarts(u64),
    /// The leader requests this path from the new tasks, and expects a status below 400.
    Path { port: u16, path: String },
    /// Result of the PromQL query in the label `swarm.rollout.query`.
    Query(f64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum CanarySize {
    Tasks(u64),
    Percent(u8),
}

impl RolloutPolicy {
    /// Returns `None` if updates of the service are rolling updates.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let labels = &spec.policy().rollout;
        let size = labels.canary?;
        let ServiceMode::Replicated { replicas } = spec.mode else { return None };
        let (canaries, weight) = match size {
            CanarySize::Percent(100) => (replicas, 0),
            CanarySize::Percent(percent) => (replicas.saturating_mul(percent.into()).div_ceil(100), percent),
            CanarySize::Tasks(tasks) => {
                let tasks = tasks.min(replicas);
                let percent = tasks.saturating_mul(100) / tasks.saturating_add(replicas).max(1);
                (tasks, percent.clamp(1, 50) as u8)
            }
        };
        let weights = labels.weights.clone().unwrap_or_else(|| vec![weight]);
        // Without traffic, gates detect nothing, so only a user can judge the new tasks.
        let hold = (weights != [0]).then_some(HOLD_DEFAULT);
        let keep = if size == CanarySize::Percent(100) { KEEP_DEFAULT } else { Duration::ZERO };
        Some(Self {
            replicas,
            canaries,
            weights,
            hold: labels.hold.unwrap_or(hold),
            gates: labels.gates.clone(),
            keep: labels.keep.unwrap_or(keep),
        })
    }

    /// Returns the highest number of new tasks that run next to old tasks.
    pub fn additional_tasks(&self) -> u64 {
        if self.keep.is_zero() { self.canaries } else { self.replicas }
    }

    pub fn restarts_max(&self) -> u64 {
        let limit =
            |gate: &RolloutGate| if let RolloutGate::Restarts(max) = gate { Some(*max) } else { None };
        self.gates.iter().flatten().find_map(limit).unwrap_or(0)
    }
}

impl RolloutGate {
    pub fn defaults(has_routes: bool) -> Vec<Self> {
        let gates = [Self::Failures(1.0), Self::Latency(Duration::from_millis(500))];
        has_routes.then_some(Self::Http5xx(1.0)).into_iter().chain(gates).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let percent = |text: &str| {
            text.strip_suffix('%')?.parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent))
        };
        if let Some(target) = text.strip_prefix("path=") {
            let (port, path) = target.split_at(target.find('/')?);
            let port = port.parse::<u16>().ok().filter(|port| *port != 0 && is_route_path(path))?;
            return Some(Self::Path { port, path: path.into() });
        }
        match text.split_once('<') {
            Some(("failures", limit)) => percent(limit).map(Self::Failures),
            Some(("http5xx", limit)) => percent(limit).map(Self::Http5xx),
            Some(("latency", limit)) => parse_duration(limit).map(Self::Latency),
            Some(("query", limit)) => {
                limit.parse().ok().filter(|limit: &f64| limit.is_finite() && *limit >= 0.0).map(Self::Query)
            }
            Some(_) => None,
            None => text.strip_prefix("restarts=")?.parse().ok().map(Self::Restarts),
        }
    }
}

impl fmt::Display for RolloutGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failures(percent) => write!(f, "failures<{percent}%"),
            Self::Http5xx(percent) => write!(f, "http5xx<{percent}%"),
            Self::Latency(time) => write!(f, "latency<{}", humantime::format_duration(*time)),
            Self::Restarts(max) => write!(f, "restarts={max}"),
            Self::Query(limit) => write!(f, "query<{limit}"),
            Self::Path { port, path } => write!(f, "path={port}{path}"),
        }
    }
}

impl CanarySize {
    fn parse(text: &str) -> Option<Self> {
        match text.strip_suffix('%') {
            Some(number) => number.parse::<u8>().ok().filter(|n| (1..=100).contains(n)).map(Self::Percent),
            None => text.parse::<u64>().ok().filter(|tasks| *tasks > 0).map(Self::Tasks),
        }
    }
}

/// Formats a duration of a label, such as `2m`.
pub fn duration_text(duration: Duration) -> String {
    humantime::format_duration(duration).to_string()
}

fn list<T>(value: &str, parse: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
    let items = value.split(',').take(LIST_ITEMS_MAX + 1).map(|item| parse(item.trim()));
    items.collect::<Option<Vec<T>>>().filter(|items| items.len() <= LIST_ITEMS_MAX)
}

fn parse_gates(value: &str) -> Option<Vec<RolloutGate>> {
    let gates = list(value, RolloutGate::parse)?;
    let paths = gates.iter().filter(|gate| matches!(gate, RolloutGate::Path { .. })).count();
    (paths <= 1).then_some(gates)
}

fn parse_weights(value: &str) -> Option<Vec<u8>> {
    let weights = list(value, |item| item.strip_suffix('%')?.parse::<u8>().ok().filter(|n| *n < 100));
    weights.filter(|weights| weights.is_sorted())
}

fn parse_hold(value: &str) -> Option<Option<Duration>> {
    if value == "manual" { Some(None) } else { parse_duration(value).map(Some) }
}

fn parse_duration(value: &str) -> Option<Duration> {
    crate::time::parse_duration(value).filter(|duration| *duration <= DURATION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::check::check_labels;

    fn spec(replicas: u64, name: &str, value: &str) -> ServiceSpec {
        let labels = [(format!("swarm.rollout.{name}"), value.to_owned())].into();
        ServiceSpec { labels, mode: ServiceMode::Replicated { replicas }, ..ServiceSpec::default() }
    }

    #[test]
    fn values_are_checked() {
        #[rustfmt::skip]
        let cases: [(&str, &[&str], &[&str]); 7] = [ // label, valid values, invalid values
            ("canary", &["1", "10%", "100%", "off"],                  &["", "0", "0%", "101%", "-1"]),
            ("weight", &["0%", "5%, 25%"],                            &["", "5", "100%", "25%,5%"]),
            ("hold",   &["manual", "90s"],                            &["90", "8days"]),
            ("gate",   &["http5xx<0.5%, latency<1s", "restarts=2"],   &["", "failures<1", "failures<NaN%", "p95<1s"]),
            ("gate",   &["path=80/", "path=8080/a/b"],                &["path=/a", "path=80", "path=80/a b", "path=1/,path=2/"]),
            ("keep",   &["0s", "10m"],                                &["manual"]),
            ("split",  &[],                                           &["2:100"]),
        ];
        for (name, valid, invalid) in cases {
            for value in valid.iter().chain(invalid) {
                let result = check_labels(LabelledObject::Service, &spec(1, name, value).labels);
                assert_eq!(result.is_ok(), valid.contains(value), "{name}={value}: {result:?}");
            }
        }
    }

    #[test]
    fn size_of_the_canary_determines_the_defaults() {
        #[rustfmt::skip]
        let cases = [ // replicas, label, new tasks, share, is manual, additional tasks
            (3,   "1",    1, 25, false, 1),
            (3,   "10%",  1, 10, false, 1),
            (500, "1",    1, 1,  false, 1),
            (2,   "9",    2, 50, false, 2),
            (5,   "100%", 5, 0,  true,  5),
        ];
        for (replicas, value, canaries, weight, is_manual, additional) in cases {
            let policy = RolloutPolicy::of(&spec(replicas, "canary", value)).unwrap();
            let actual =
                (policy.canaries, policy.weights[0], policy.hold.is_none(), policy.additional_tasks());
            assert_eq!(actual, (canaries, weight, is_manual, additional), "{value} of {replicas}");
        }
        assert_eq!(RolloutPolicy::of(&spec(3, "canary", "off")), None);
    }
}
