//! Decides what the store records about the health of a node: since when it has its problems, whether its clock is
//! wrong, and whether its manager lags behind. `problems` shows them to users.
//!
//! Pure. Only changes of a state are written to the store, and not each measured value. Times come from the leader, so
//! a node cannot choose them.

use std::collections::BTreeMap;
use std::time::Duration;

use model::limits::CLOCK_SKEW_MAX;
use model::object::node::{ClockSkew, NodeProblemKind, NodeStatus};
use model::object::{NodeDescription, NodeId};
use model::time::{Monotonic, Timestamp};

/// How long a manager can miss a change before it counts as lagging behind. A manager that has restarted normally needs
/// less time to catch up.
const LOG_LAG_MAX: Duration = Duration::from_secs(15);

/// What the leader has measured about one node. Can change the health that the store records for the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeMeasurements {
    /// Milliseconds by which the node's clock is ahead of the leader's clock, or `None` if this is unknown.
    pub clock_ahead_ms: Option<i64>,
    /// Start of the lag if the manager on the node lags behind in storing the Raft log, or `None` if it does not.
    pub log_behind_since: Option<Timestamp>,
}

/// Updates the start times of a node's problems and of its Swarm version when the node sends a new description. A
/// problem that persists keeps its start time.
pub fn record_description(
    status: &mut NodeStatus,
    before: Option<&NodeDescription>,
    description: &NodeDescription,
    now: Timestamp,
) {
    let since = |kind| status.problems_since.get(&kind).copied().unwrap_or(now);
    status.problems_since =
        description.problems.iter().map(|problem| (problem.kind, since(problem.kind))).collect();
    // A node cannot list its volumes while its engine does not respond.
    status.has_unknown_volumes &= status.problems_since.contains_key(&NodeProblemKind::Engine);
    let is_same = |before: &NodeDescription| {
        (&before.swarm_version, before.level_max) == (&description.swarm_version, description.level_max)
    };
    if !before.is_some_and(is_same) {
        status.version_since = now;
    }
}

pub fn record_measurements(status: &mut NodeStatus, measured: NodeMeasurements, now: Timestamp) {
    if let Some(ahead_ms) = measured.clock_ahead_ms {
        status.clock_skew = clock_skew(status.clock_skew, ahead_ms, now);
    }
    status.log_behind_since = measured.log_behind_since.map(|since| status.log_behind_since.unwrap_or(since));
}

/// Returns the clock skew to record, or `None` for a correct clock. A skew begins above `CLOCK_SKEW_MAX` and ends at
/// half of this limit. A recorded skew keeps its value until the difference changes by more than `CLOCK_SKEW_MAX`,
/// which avoids frequent writes.
fn clock_skew(recorded: Option<ClockSkew>, ahead_ms: i64, now: Timestamp) -> Option<ClockSkew> {
    let max_ms = CLOCK_SKEW_MAX.as_millis() as u64;
    let measured = |since| ClockSkew { ahead_s: ahead_ms / 1_000, since };
    match recorded {
        None => (ahead_ms.unsigned_abs() > max_ms).then(|| measured(now)),
        Some(_) if ahead_ms.unsigned_abs() <= max_ms / 2 => None,
        Some(skew) => {
            let change_ms = skew.ahead_s.saturating_mul(1_000).abs_diff(ahead_ms);
            Some(if change_ms > max_ms { measured(skew.since) } else { skew })
        }
    }
}

/// Difference between the clock of a node and the leader's clock, according to the last two reports of the node.
///
/// A delayed report makes the node's clock seem to be behind. The report according to which the clock is further ahead
/// is therefore closer to the actual difference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockComparison {
    last_ms: Option<i64>,
    previous_ms: Option<i64>,
}

impl ClockComparison {
    /// Adds a report that the node sent at `sent_at`, by its own clock, and that arrived at `now`.
    pub fn add(&mut self, sent_at: Timestamp, now: Timestamp) {
        let difference_ms = (i128::from(sent_at.0) - i128::from(now.0)) / 1_000_000;
        self.previous_ms = self.last_ms;
        self.last_ms = i64::try_from(difference_ms).ok();
    }

    pub fn ahead_ms(&self) -> Option<i64> {
        Some(self.last_ms?.max(self.previous_ms?))
    }
}

/// Detects managers that lag behind. Stores for each other manager where the Raft log ended at an earlier time. A
/// manager that has not acknowledged the log up to this position within `LOG_LAG_MAX` lags behind.
#[derive(Debug, Default)]
pub struct ManagerProgress(BTreeMap<NodeId, LogPosition>);

#[derive(Clone, Copy, Debug)]
struct LogPosition {
    index: u64,
    at: Monotonic,
    wall: Timestamp,
}

impl ManagerProgress {
    /// Updates the stored positions. `managers` contains each running manager with the last log entry that it has
    /// acknowledged. A manager that has reached its stored position gets the current end of the log, `last_log`, as its
    /// new position.
    pub fn update(
        &mut self,
        managers: impl Iterator<Item = (NodeId, Option<u64>)>,
        last_log: u64,
        now: Monotonic,
        wall: Timestamp,
    ) {
        let before = std::mem::take(&mut self.0);
        let current = LogPosition { index: last_log, at: now, wall };
        self.0 = managers
            .map(|(node, matched)| {
                let missing = before.get(&node).filter(|position| matched < Some(position.index));
                (node, missing.copied().unwrap_or(current))
            })
            .collect();
    }

    /// Returns the time since which a manager lags behind, or `None` if it has lagged for at most `LOG_LAG_MAX`.
    pub fn behind_since(&self, node: NodeId, now: Monotonic) -> Option<Timestamp> {
        let position = self.0.get(&node)?;
        (now.since(position.at) > LOG_LAG_MAX).then_some(position.wall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::node::{NodeProblem, NodeProblemKind};
    use model::object::ports::PortProtocol;
    use std::time::Duration;

    fn second(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1_000_000_000)
    }

    #[test]
    fn problems_and_versions_keep_their_start_time() {
        let web = NodeProblemKind::Port(PortProtocol::Tcp, 80);
        #[rustfmt::skip]
        let reports = [ // time, version, problems, expected start of the version, expected start of each problem
            (1, "1", vec![],                                         1, vec![]),
            (2, "1", vec![(web, "used by a")],                       1, vec![(web, 2)]),
            (3, "1", vec![(web, "used by b"), (NodeProblemKind::Disk, "full")], 1, vec![(web, 2), (NodeProblemKind::Disk, 3)]),
            (4, "2", vec![(NodeProblemKind::Disk, "full")],          4, vec![(NodeProblemKind::Disk, 3)]),
            (5, "2", vec![(web, "used by a")],                       4, vec![(web, 5)]),
        ];
        let (mut status, mut before) = (NodeStatus::default(), None);
        for (now, version, problems, version_since, problems_since) in reports {
            let problems = problems.into_iter().map(|(kind, text)| NodeProblem { kind, text: text.into() });
            let description = NodeDescription {
                swarm_version: version.into(),
                problems: problems.collect(),
                ..NodeDescription::default()
            };
            record_description(&mut status, before.as_ref(), &description, second(now));
            let expected: BTreeMap<_, _> =
                problems_since.into_iter().map(|(kind, since)| (kind, second(since))).collect();
            assert_eq!((status.version_since, &status.problems_since), (second(version_since), &expected));
            before = Some(description);
        }
    }

    #[test]
    fn clock_skew_is_recorded_once_until_it_changes_clearly() {
        let skew = |ahead_s, since| Some(ClockSkew { ahead_s, since: second(since) });
        #[rustfmt::skip]
        let cases = [ // recorded, measured, expected
            (None,        Some(4_900),   None),
            (None,        Some(5_100),   skew(5, 9)),
            (None,        Some(-30_000), skew(-30, 9)),
            (None,        None,          None),
            (skew(30, 1), None,          skew(30, 1)), // the node has just connected to a new leader
            (skew(30, 1), Some(34_000),  skew(30, 1)),
            (skew(30, 1), Some(36_000),  skew(36, 1)),
            (skew(6, 1),  Some(4_000),   skew(6, 1)),
            (skew(6, 1),  Some(2_000),   None),
            (None,        Some(i64::MIN), skew(i64::MIN / 1_000, 9)),
            (skew(i64::MIN / 1_000, 1), Some(i64::MAX), skew(i64::MAX / 1_000, 1)),
        ];
        for (clock_skew, clock_ahead_ms, expected) in cases {
            let mut status = NodeStatus { clock_skew, ..NodeStatus::default() };
            let measured = NodeMeasurements { clock_ahead_ms, log_behind_since: None };
            record_measurements(&mut status, measured, second(9));
            assert_eq!(status.clock_skew, expected, "{clock_skew:?} {clock_ahead_ms:?}");
        }
    }

    #[test]
    fn single_delayed_report_does_not_change_the_clock_difference() {
        let mut clock = ClockComparison::default();
        let mut after = |sent, arrived| {
            clock.add(second(sent), second(arrived));
            clock.ahead_ms()
        };
        assert_eq!(after(100, 100), None, "one report is not sufficient");
        assert_eq!(after(105, 125), Some(0), "the report was delayed");
        assert_eq!(after(110, 130), Some(-20_000));
        assert_eq!(after(200, 135), Some(65_000));
        assert_eq!(after(u64::MAX / 1_000_000_000, 140), Some(18_446_743_933_000));
    }

    #[test]
    fn manager_lags_behind_if_it_does_not_reach_an_old_position() {
        let (node, lag_s) = (NodeId(2), LOG_LAG_MAX.as_secs());
        let mut progress = ManagerProgress::default();
        #[rustfmt::skip]
        let steps = [ // time, last entry of the log, last entry that the manager has, expected start of the lag
            (0,              100, Some(100), None),
            (10,             150, Some(149), None),     // always one entry behind
            (20,             200, Some(199), None),
            (40,             250, Some(249), None),
            (41,             250, Some(249), None),     // hangs from here on
            (41 + lag_s,     300, Some(249), Some(40)),
            (60 + lag_s,     300, Some(260), None),     // has reached the position of second 40
            (61 + 2 * lag_s, 400, None,      Some(60 + lag_s)),
        ];
        for (seconds, last_log, matched, since) in steps {
            let now = Monotonic(Duration::from_secs(seconds));
            progress.update([(node, matched)].into_iter(), last_log, now, second(seconds));
            assert_eq!(progress.behind_since(node, now), since.map(second), "second {seconds}");
        }
        progress.update(std::iter::empty(), 500, Monotonic::default(), second(0));
        assert_eq!(progress.behind_since(node, Monotonic(Duration::MAX)), None, "the manager is down");
    }
}
