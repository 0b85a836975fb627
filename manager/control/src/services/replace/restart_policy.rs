//! Applies a restart policy: whether a task that has ended gets a successor, and when.

use std::time::Duration;

use model::limits::RESTART_DELAY_RESET;
use model::object::lifecycle::{RestartCondition, RestartPolicy};
use model::object::task::{FailureSeries, RestartHistory};
use model::object::task_error::TaskCause;
use model::object::{Task, TaskState};
use model::time::Timestamp;

use crate::services::pass::context::ServiceContext;

/// If the tasks of a slot fail repeatedly, Swarm reports a problem with the service. A task that has run for at least
/// this time before it fails does not continue the series of failures, but starts a new one.
const FAILURE_SERIES_RESET: Duration = Duration::from_secs(600);

/// Maximum number of restart times that are stored for one task. A restart policy with a window therefore counts at
/// most this number of attempts.
const RESTART_TIMES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestartCause {
    /// The task ended by itself, or its node rejected it.
    Ended,
    /// The task's node is down, was removed, or must not run the task any longer. Or the engine or a shutdown has stopped it.
    Lost,
}

impl RestartCause {
    pub fn of_ended(task: &Task) -> Self {
        if task.status.error.cause() == Some(TaskCause::Interrupted) { Self::Lost } else { Self::Ended }
    }
}

/// Start time and restart history of the task that replaces an ended or lost task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Successor {
    pub start_at: Timestamp,
    pub restarts: Option<Box<RestartHistory>>,
}

/// Returns `true` if the restart policy does not allow a replacement for this task, the newest of its slot.
pub(crate) fn is_over(context: &ServiceContext, task: &Task, now: Timestamp) -> bool {
    let policy = context.service.spec().task.restart.clone().unwrap_or_default();
    successor(
        &policy,
        context.mode().runs_to_completion(),
        task,
        RestartCause::of_ended(task),
        Duration::ZERO,
        now,
    )
    .is_none()
}

/// Applies the restart policy: returns the start time and history of the replacement, or `None` if the task must not be
/// replaced. `life` is how long the task was running.
pub(crate) fn successor(
    policy: &RestartPolicy,
    is_job: bool,
    task: &Task,
    cause: RestartCause,
    life: Duration,
    now: Timestamp,
) -> Option<Successor> {
    let succeeded = task.status.state == TaskState::Complete;
    match policy.condition() {
        RestartCondition::None => return None,
        RestartCondition::OnFailure if succeeded && cause == RestartCause::Ended => return None,
        RestartCondition::Any if is_job && succeeded && cause == RestartCause::Ended => return None,
        RestartCondition::OnFailure | RestartCondition::Any => {}
    }
    let mut restarts = task.restarts.as_deref().cloned().unwrap_or_default();
    if cause == RestartCause::Lost {
        // If the old task was still waiting for its restart delay, the new task waits for the rest of it.
        let start_at = task.start_at.unwrap_or_default().max(now);
        return Some(Successor { start_at, restarts: task.restarts.clone() });
    }
    let end = task.status.applied_at;
    if policy.attempts_max() > 0 && attempts(policy, &restarts, end) >= policy.attempts_max() {
        return None;
    }
    let quick = life < RESTART_DELAY_RESET;
    restarts.consecutive_failures =
        if quick && !succeeded { restarts.consecutive_failures.saturating_add(1) } else { 0 };
    restarts.failures = match restarts.failures {
        _ if succeeded => None,
        Some(series) if life < FAILURE_SERIES_RESET => {
            Some(FailureSeries { count: series.count.saturating_add(1), ..series })
        }
        Some(_) | None => Some(FailureSeries { since: end, count: 1 }),
    };
    restarts.count += 1;
    if policy.window() > Duration::ZERO {
        restarts.times.retain(|at| within(*at, policy.window(), end));
        restarts.times.push(end);
        let excess = restarts.times.len().saturating_sub(RESTART_TIMES_MAX);
        restarts.times.drain(..excess);
    }
    let pause = policy.pause(restarts.consecutive_failures, quick && succeeded);
    // A node can reject a task before the task's start time. The next delay then begins at this start time.
    let from = end.max(task.start_at.unwrap_or_default());
    Some(Successor { start_at: from.plus(pause), restarts: Some(Box::new(restarts)) })
}

/// Returns the number of earlier restarts that count towards the policy's maximum number of attempts.
fn attempts(policy: &RestartPolicy, restarts: &RestartHistory, end: Timestamp) -> u64 {
    match policy.window() {
        Duration::ZERO => restarts.count,
        window => restarts.times.iter().filter(|at| within(**at, window, end)).count() as u64,
    }
}

fn within(at: Timestamp, window: Duration, end: Timestamp) -> bool {
    end.since(at) < window
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::TaskId;
    use model::object::{ServiceId, TaskSlot};
    use proptest::prelude::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default().plus(SECOND * seconds as u32)
    }

    fn ended(state: TaskState, restarts: RestartHistory, end: Timestamp) -> Task {
        let mut task = Task::new(TaskId(1), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
        task.status.state = state;
        task.status.applied_at = end;
        task.restarts = Some(Box::new(restarts));
        task
    }

    fn policy(condition: RestartCondition, attempts_max: u64, window: u64) -> RestartPolicy {
        RestartPolicy {
            condition: Some(condition),
            attempts_max: Some(attempts_max),
            window: Some(SECOND * window as u32),
            ..RestartPolicy::default()
        }
    }

    #[test]
    fn restart_policy_decides_which_tasks_are_replaced() {
        use RestartCause::*;
        use RestartCondition::{Any, None, OnFailure};
        use TaskState::{Complete, Failed, Rejected, Running, Shutdown};
        #[rustfmt::skip]
        let cases = [ // condition, maximum attempts, earlier restarts, is a job, cause, final state, is replaced
            (Any,       0, 0, false, Ended, Failed,   true),
            (Any,       0, 9, false, Ended, Complete, true),
            (Any,       3, 2, false, Ended, Failed,   true),
            (Any,       3, 3, false, Ended, Failed,   false),
            (Any,       3, 3, false, Lost,  Running,  true),  // a lost node does not count as an attempt
            (OnFailure, 0, 0, false, Ended, Complete, false),
            (OnFailure, 0, 0, false, Ended, Failed,   true),
            (OnFailure, 0, 0, false, Ended, Rejected, true),
            (OnFailure, 0, 0, false, Ended, Shutdown, true),
            (OnFailure, 0, 0, false, Lost,  Running,  true),
            (None,      0, 0, false, Ended, Failed,   false),
            (None,      0, 0, false, Lost,  Running,  false),
            (Any,       0, 0, true,  Ended, Complete, false), // a job's task that has completed is not replaced
            (Any,       0, 0, true,  Ended, Failed,   true),
            (None,      0, 0, true,  Ended, Failed,   false),
        ];
        for (condition, attempts_max, count, is_job, cause, state, expected) in cases {
            let task = ended(state, RestartHistory { count, ..RestartHistory::default() }, at(100));
            let next =
                successor(&policy(condition, attempts_max, 0), is_job, &task, cause, SECOND * 60, at(100));
            assert_eq!(
                next.is_some(),
                expected,
                "{condition} {attempts_max} {count} {is_job} {cause:?} {state}"
            );
        }
    }

    #[test]
    fn attempts_count_within_their_window() {
        #[rustfmt::skip]
        let cases = [ // end times of earlier tasks, end time of this task, is replaced with 2 attempts in 30 s
            (vec![],           100, true),
            (vec![90],         100, true),
            (vec![80, 90],     100, false),
            (vec![60, 90],     100, true),
            (vec![70, 90],     100, true), // an end exactly 30 s ago is outside the window
        ];
        for (times, end, expected) in cases {
            let restarts = RestartHistory {
                count: 50,
                times: times.iter().copied().map(at).collect(),
                ..RestartHistory::default()
            };
            let task = ended(TaskState::Failed, restarts, at(end));
            let policy = policy(RestartCondition::Any, 2, 30);
            let next = successor(&policy, false, &task, RestartCause::Ended, SECOND, at(end));
            assert_eq!(next.is_some(), expected, "{times:?}");
            if let Some(next) = next {
                let kept = next.restarts.unwrap().times;
                assert!(kept.iter().all(|time| at(end).since(*time) < SECOND * 30), "{kept:?}");
            }
        }
    }

    #[test]
    fn restart_delay_doubles_with_quick_failures_and_resets_after_a_long_run() {
        use TaskState::{Complete, Failed};
        #[rustfmt::skip]
        let cases = [ // configured delay in ms, earlier failures, final state, run time in s, expected delay in ms
            (5_000, 0, Failed,   1,  5_000),
            (5_000, 1, Failed,   1,  10_000),
            (5_000, 2, Failed,   1,  20_000),
            (5_000, 9, Failed,   1,  300_000), // the delay is limited by its maximum
            (5_000, 9, Failed,   60, 5_000),   // a long run resets the delay
            (5_000, 9, Complete, 1,  5_000),   // a success resets the delay
            (0,     0, Failed,   1,  0),       // restart immediately after the first failure, as configured
            (0,     0, Failed,   60, 0),
            (0,     1, Failed,   1,  200),
            (0,     3, Failed,   1,  800),
            (0,     0, Complete, 1,  100),
            (0,     0, Complete, 60, 0),
        ];
        for (delay, in_a_row, state, life, pause) in cases {
            let task = ended(
                state,
                RestartHistory { consecutive_failures: in_a_row, ..RestartHistory::default() },
                at(100),
            );
            let policy =
                RestartPolicy { delay: Some(Duration::from_millis(delay)), ..RestartPolicy::default() };
            let next = successor(&policy, false, &task, RestartCause::Ended, SECOND * life, at(100)).unwrap();
            let expected = at(100).plus(Duration::from_millis(pause));
            assert_eq!(next.start_at, expected, "{delay} ms, {in_a_row} before, {state} after {life} s");
        }
    }

    #[test]
    fn a_series_of_failures_ends_with_a_success_or_a_long_run() {
        use TaskState::{Complete, Failed};
        let series = |since, count| Some(FailureSeries { since: at(since), count });
        #[rustfmt::skip]
        let cases = [ // series so far, final state, run time in s, expected series
            (None,         Failed,   1,   series(100, 1)),
            (series(7, 1), Failed,   1,   series(7, 2)),
            (series(7, 2), Failed,   599, series(7, 3)),
            (series(7, 2), Failed,   600, series(100, 1)),
            (series(7, 2), Complete, 1,   None),
        ];
        for (failures, state, life, expected) in cases {
            let task = ended(state, RestartHistory { failures, ..RestartHistory::default() }, at(100));
            let policy = RestartPolicy::default();
            let next = successor(&policy, false, &task, RestartCause::Ended, SECOND * life, at(100)).unwrap();
            assert_eq!(next.restarts.unwrap().failures, expected, "{failures:?}, {state} after {life} s");
        }
    }

    proptest! {
        /// The delay is never shorter than the policy's delay or longer than its maximum, and it never overflows.
        #[test]
        fn a_pause_is_within_its_bounds(delay in 0u64..u64::MAX / 4, bound: Option<u64>, in_a_row: u32) {
            let policy = RestartPolicy {
                delay: Some(Duration::from_nanos(delay)),
                delay_max: bound.map(Duration::from_nanos),
                ..RestartPolicy::default()
            };
            let pause = policy.pause(in_a_row, false);
            prop_assert!(pause >= policy.delay() && pause <= policy.delay_max());
        }
    }
}
