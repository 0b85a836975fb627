//! Compares the traffic of the new tasks of a rollout with the traffic of the old tasks in the same time.
//!
//! New tasks fail a gate if they exceed its limit and are also clearly worse than the old tasks. A limit alone would
//! blame them for a slow or failing database.

use model::policy::rollout::RolloutGate;

/// Number of connections or requests that old and new tasks each need before a gate can pass.
const SAMPLES_MIN: f64 = 100.0;
/// Fewer failures never withdraw a version.
const FAILURES_MIN: f64 = 5.0;
/// New tasks are clearly worse if their value is more than this multiple of the value of the old tasks.
const WORSE_FACTOR: f64 = 2.0;
/// Number of standard errors by which two failure rates must differ. Gates are checked every few seconds, so a smaller
/// difference would occur by chance.
const STANDARD_ERRORS_MIN: f64 = 4.0;
/// Number of requests for a path that must have been sent before its gate passes, or have failed before it fails.
const CHECKS_MIN: f64 = 3.0;
/// Share of the requests for a path that may fail, for example because a node is briefly unreachable.
const FAILED_CHECKS_SHARE_MAX: f64 = 0.1;

/// The best result comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GateVerdict {
    Good,
    Unknown,
    /// The new tasks exceed the limit and are worse than the old tasks, but there are too few samples to be certain.
    Worse,
    Failed,
}

/// A number of events, and the sum of a value over these events.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct EventSum {
    pub count: f64,
    pub sum: f64,
}

/// Traffic of the old tasks, or of the new tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct VersionTraffic {
    /// Connection attempts, and the refused ones.
    pub connections: EventSum,
    /// HTTP requests, and the responses with a status of 500 or more.
    pub requests: EventSum,
    pub response_ms: EventSum,
    pub first_byte_ms: EventSum,
    /// Requests of the leader for the path of a gate, and the failed ones.
    pub checks: EventSum,
    /// Recent results of the PromQL query.
    pub query: EventSum,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ComparedTraffic {
    pub old: VersionTraffic,
    pub new: VersionTraffic,
}

impl EventSum {
    fn mean(self) -> f64 {
        if self.count > 0.0 { self.sum / self.count } else { 0.0 }
    }
}

impl VersionTraffic {
    /// Returns the sum of this traffic and `factor` times the other traffic.
    pub fn plus(self, other: Self, factor: f64) -> Self {
        let add = |one: EventSum, other: EventSum| EventSum {
            count: one.count + other.count * factor,
            sum: one.sum + other.sum * factor,
        };
        Self {
            connections: add(self.connections, other.connections),
            requests: add(self.requests, other.requests),
            response_ms: add(self.response_ms, other.response_ms),
            first_byte_ms: add(self.first_byte_ms, other.first_byte_ms),
            checks: add(self.checks, other.checks),
            query: add(self.query, other.query),
        }
    }

    /// Many HTTP requests share one connection, so each request counts as an attempt to reach a task.
    pub fn attempts(self) -> EventSum {
        EventSum { count: self.connections.count.max(self.requests.count), sum: self.connections.sum }
    }
}

impl ComparedTraffic {
    pub fn plus(self, other: Self, factor: f64) -> Self {
        Self { old: self.old.plus(other.old, factor), new: self.new.plus(other.new, factor) }
    }
}

/// Returns the verdict of a gate and a sentence with its numbers. Returns `None` if the gate does not depend on traffic.
pub fn judge(
    gate: &RolloutGate,
    ComparedTraffic { old, new }: ComparedTraffic,
) -> Option<(GateVerdict, String)> {
    let (verdict, numbers) = match *gate {
        RolloutGate::Failures(limit) => failures(old.attempts(), new.attempts(), limit, "connections"),
        RolloutGate::Http5xx(limit) => failures(old.requests, new.requests, limit, "requests"),
        RolloutGate::Latency(limit) => {
            let has_requests = old.response_ms.count.min(new.response_ms.count) >= SAMPLES_MIN;
            let times = |of: VersionTraffic| if has_requests { of.response_ms } else { of.first_byte_ms };
            latency(times(old), times(new), limit.as_secs_f64() * 1e3)
        }
        RolloutGate::Path { .. } => checks(new.checks),
        RolloutGate::Query(limit) => query(old.query, new.query, limit),
        RolloutGate::Restarts(_) => return None,
    };
    let word = match verdict {
        GateVerdict::Good => "good",
        GateVerdict::Unknown => "unknown",
        GateVerdict::Worse => "worse",
        GateVerdict::Failed => "failed",
    };
    Some((verdict, format!("{gate} {word} ({numbers})")))
}

/// Returns the verdict of a gate about the traffic that several nodes have reported.
///
/// The gate also fails if it fails without the reports of any one node. A compromised node therefore cannot hide the
/// failures that other nodes report.
pub fn judge_nodes(gate: &RolloutGate, nodes: &[ComparedTraffic]) -> Option<(GateVerdict, String)> {
    // The sums are built from both ends, because subtracting a huge number would erase the other numbers.
    let mut sums_after = vec![ComparedTraffic::default()];
    for node in nodes.iter().rev() {
        sums_after.push(sums_after.last()?.plus(*node, 1.0));
    }
    let whole = judge(gate, sums_after.pop()?)?;
    let mut before = ComparedTraffic::default();
    for node in nodes.iter().filter(|_| whole.0 != GateVerdict::Failed) {
        let others = judge(gate, before.plus(sums_after.pop()?, 1.0))?;
        if others.0 == GateVerdict::Failed {
            return Some(others);
        }
        before = before.plus(*node, 1.0);
    }
    Some(whole)
}

fn failures(old: EventSum, new: EventSum, percent_max: f64, unit: &str) -> (GateVerdict, String) {
    let is_worse = new.mean() > (percent_max / 100.0).max(WORSE_FACTOR * old.mean());
    let is_certain = || {
        let rate = (old.sum + new.sum) / (old.count + new.count);
        let error = (rate * (1.0 - rate) * (1.0 / old.count + 1.0 / new.count)).sqrt();
        new.sum >= FAILURES_MIN && new.mean() - old.mean() > STANDARD_ERRORS_MIN * error
    };
    let verdict = match is_worse {
        true if old.count >= SAMPLES_MIN && is_certain() => GateVerdict::Failed,
        true => GateVerdict::Worse,
        false if old.count.min(new.count) >= SAMPLES_MIN => GateVerdict::Good,
        false => GateVerdict::Unknown,
    };
    let numbers = format!(
        "new: {:.0} of {:.0} {unit} failed, old: {:.0} of {:.0}",
        new.sum, new.count, old.sum, old.count
    );
    (verdict, numbers)
}

/// Ignores the old tasks, because only the new version may have the path.
fn checks(new: EventSum) -> (GateVerdict, String) {
    let verdict = match new.mean() > FAILED_CHECKS_SHARE_MAX {
        true if new.sum >= CHECKS_MIN => GateVerdict::Failed,
        true => GateVerdict::Worse,
        false if new.count >= CHECKS_MIN => GateVerdict::Good,
        false => GateVerdict::Unknown,
    };
    (verdict, format!("new: {:.0} of {:.0} requests failed", new.sum, new.count))
}

fn query(old: EventSum, new: EventSum, limit: f64) -> (GateVerdict, String) {
    let verdict = match new.mean() > limit.max(WORSE_FACTOR * old.mean()) {
        _ if new.count < CHECKS_MIN => {
            return (GateVerdict::Unknown, "too few results from Prometheus".into());
        }
        true => GateVerdict::Failed,
        false => GateVerdict::Good,
    };
    (verdict, format!("new: {:.4}, old: {:.4}", new.mean(), old.mean()))
}

fn latency(old: EventSum, new: EventSum, limit_ms: f64) -> (GateVerdict, String) {
    let has_samples = old.count.min(new.count) >= SAMPLES_MIN;
    let verdict = match new.mean() > limit_ms.max(WORSE_FACTOR * old.mean()) {
        true if has_samples => GateVerdict::Failed,
        true => GateVerdict::Worse,
        false if has_samples => GateVerdict::Good,
        false => GateVerdict::Unknown,
    };
    let new_ms = new.mean();
    let old_ms = old.mean();
    let numbers =
        format!("new: {new_ms:.0} ms in {:.0} responses, old: {old_ms:.0} ms in {:.0}", new.count, old.count);
    (verdict, numbers)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::random::{Random, SeededRandom};

    use super::GateVerdict::*;
    use super::*;

    fn traffic(old: (f64, f64), new: (f64, f64)) -> ComparedTraffic {
        let version = |(sum, count): (f64, f64)| VersionTraffic {
            connections: EventSum { count, sum },
            requests: EventSum { count, sum },
            checks: EventSum { count, sum },
            first_byte_ms: EventSum { count, sum: sum * count },
            query: EventSum { count, sum: sum * count },
            ..VersionTraffic::default()
        };
        ComparedTraffic { old: version(old), new: version(new) }
    }

    #[test]
    fn new_tasks_fail_if_they_exceed_the_limit_and_are_clearly_worse() {
        let (errors, refused) = (&RolloutGate::Http5xx(1.0), &RolloutGate::Failures(1.0));
        let path = &RolloutGate::Path { port: 80, path: "/".into() };
        let latency = &RolloutGate::Latency(Duration::from_millis(500));
        let query = &RolloutGate::Query(0.1);
        #[rustfmt::skip]
        let cases = [ // gate, failures or milliseconds and samples of old tasks, of new tasks, verdict
            (errors,  (0.0, 900.0),   (0.0, 100.0),   Good),
            (errors,  (0.0, 900.0),   (5.0, 100.0),   Failed),
            (refused, (0.0, 900.0),   (5.0, 5.0),     Failed),  // a broken version needs few samples
            (errors,  (0.0, 900.0),   (4.0, 100.0),   Worse),   // above the limit, but possibly by chance
            (errors,  (0.0, 243.0),   (5.0, 115.0),   Worse),
            (errors,  (0.0, 9000.0),  (9.0, 1000.0),  Good),    // worse, but within the limit
            (errors,  (45.0, 900.0),  (6.0, 100.0),   Good),    // the old tasks fail, too
            (errors,  (0.0, 900.0),   (0.0, 99.0),    Unknown),
            (errors,  (0.0, 99.0),    (0.0, 900.0),   Unknown),
            (refused, (0.0, 0.0),     (0.0, 0.0),     Unknown),
            (path,    (0.0, 0.0),     (0.0, 3.0),     Good),
            (path,    (0.0, 0.0),     (2.0, 3.0),     Worse),
            (path,    (0.0, 0.0),     (3.0, 3.0),     Failed),
            (path,    (0.0, 0.0),     (3.0, 60.0),    Good),
            (latency, (800.0, 900.0), (900.0, 100.0), Good),    // the old tasks are slow, too
            (latency, (100.0, 900.0), (900.0, 100.0), Failed),
            (latency, (100.0, 900.0), (400.0, 100.0), Good),
            (latency, (100.0, 900.0), (900.0, 10.0),  Worse),
            (query,   (0.0, 3.0),     (0.2, 3.0),     Failed),
            (query,   (0.15, 3.0),    (0.2, 3.0),     Good),
            (query,   (0.0, 2.0),     (0.0, 2.0),     Unknown),
        ];
        for (gate, old, new, expected) in cases {
            let (verdict, text) = judge(gate, traffic(old, new)).unwrap();
            assert_eq!(verdict, expected, "{text}");
        }
    }

    #[test]
    fn one_node_cannot_hide_the_failures_that_others_report() {
        let honest = traffic((0.0, 900.0), (5.0, 100.0));
        for lie in [traffic((0.0, 0.0), (0.0, 1e19)), traffic((1e19, 1e19), (0.0, 0.0))] {
            for nodes in [[lie, honest], [honest, lie]] {
                assert_eq!(judge_nodes(&RolloutGate::Http5xx(1.0), &nodes).unwrap().0, Failed);
            }
        }
    }

    #[test]
    fn equal_failure_rates_rarely_withdraw_a_version() {
        let withdraws = |seed: &u64| {
            let (mut random, mut sum) = (SeededRandom::new(*seed, "gates"), ComparedTraffic::default());
            let mut draw = |count: u32| {
                let failed = (0..count).filter(|_| random.next_u64().is_multiple_of(20)).count();
                (failed as f64, f64::from(count))
            };
            (0..24).any(|_| {
                sum = sum.plus(traffic(draw(90), draw(10)), 1.0);
                judge(&RolloutGate::Http5xx(1.0), sum).unwrap().0 == Failed
            })
        };
        let withdrawn = (0..200).filter(withdraws).count();
        assert!(withdrawn <= 2, "{withdrawn} of 200");
    }
}
