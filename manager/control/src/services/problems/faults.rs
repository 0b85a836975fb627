//! Decides whether one slot of a service has a problem, and since when.
//!
//! Starting, updating and moving tasks is normal and takes some time. The limits below separate these phases from
//! lasting problems, so that a successful deployment never causes one.

use std::time::Duration;

use model::limits::{CONVERGE_BLOCKED_MAX, RESTART_DELAY_RESET};
use model::object::task_error::TaskCause;
use model::object::{Service, Task, TaskSlot, TaskState};
use model::time::Timestamp;

use super::slots::{ServiceSlot, has_failed, may_be_meant_as_job};

/// How long a task may wait for a node or for its runtime. During an update or a drain, resources are free only after
/// the old tasks have stopped, which takes up to 10 s with Docker's default grace period.
const WAIT_MAX: Duration = Duration::from_secs(12);
/// How long a running task may fail its readiness check. Many servers load data for some time after their start.
const NOT_READY_MAX: Duration = Duration::from_secs(60);
/// Number of failures in a series that count as a crash loop. A task often fails once or twice until the services that
/// it needs are available.
const CRASH_LOOP_FAILURES: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TaskFault {
    Pending,
    ImageUnavailable,
    PortConflict,
    MissingSecret,
    UnusableData,
    ForeignWriter,
    DiskFull,
    OutOfMemory,
    FailingHealthCheck,
    UnreadyMember,
    NotListening,
    CrashLoop,
    /// The task has failed, and its restart policy does not allow another task.
    NotRestarted,
    /// The engine, a shutdown or a drain has stopped the task, and its restart condition is `none`.
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SlotFault<'a> {
    pub fault: TaskFault,
    pub since: Timestamp,
    /// The task whose status contains the reason of the problem. `None` if this task has already been deleted.
    pub task: Option<&'a Task>,
    /// `false` if the fault can belong to a normal phase, such as the start of a service.
    pub is_lasting: bool,
    /// `true` if the managers cannot solve the problem, so that commands stop waiting.
    pub needs_action: bool,
}

/// Returns the problem of a slot, or `None` if its task works or is starting without an error.
pub(crate) fn fault_of<'a>(
    service: &Service,
    slot: &ServiceSlot<'a>,
    now: Timestamp,
) -> Option<SlotFault<'a>> {
    let Some(task) = slot.wanted else { return not_restarted(service, slot) };
    if task.status.state == TaskState::Complete {
        return None; // earlier failures no longer matter
    }
    let faults = [
        pending(task, now),
        repeated_end(service, slot, task, now),
        not_ready(task, now),
        not_listening(slot, task, now),
    ];
    faults.iter().flatten().find(|fault| fault.is_lasting).or(faults.iter().flatten().next()).copied()
}

fn not_restarted<'a>(service: &Service, slot: &ServiceSlot<'a>) -> Option<SlotFault<'a>> {
    let last = slot.newest;
    let was_stopped = match last.status.state {
        TaskState::Complete | TaskState::Rejected => false,
        TaskState::Failed => last.status.error.cause() == Some(TaskCause::Interrupted),
        _ => {
            service.spec().never_restarts()
                && last.main_task().is_none()
                && matches!(last.slot, TaskSlot::Number(_))
        }
    };
    let stopped = (was_stopped && service.job.is_none()).then_some(TaskFault::Stopped);
    let is_over = (has_failed(last) || stopped.is_some()) && last.desired == TaskState::Shutdown;
    let series = last.restarts.as_ref().and_then(|restarts| restarts.failures);
    is_over.then(|| SlotFault {
        fault: stopped.or(known_fault(last)).unwrap_or(TaskFault::NotRestarted),
        since: series.map_or(last.status.applied_at, |series| series.since),
        task: Some(last),
        is_lasting: true,
        needs_action: true,
    })
}

/// Returns a problem if the task waits for a node, or if its node retries a step, for example because its Docker Engine
/// does not respond.
fn pending(task: &Task, now: Timestamp) -> Option<SlotFault<'_>> {
    let status = &task.status;
    let entered = task.state_since();
    let has_node = status.state >= TaskState::Assigned;
    let waited = now.since(entered);
    let known = known_fault(task).filter(|_| has_node);
    let since = if has_node { error_since(task, now) } else { entered };
    (status.state < TaskState::Running && !status.error.is_empty()).then(|| SlotFault {
        fault: known.unwrap_or(TaskFault::Pending),
        since,
        task: Some(task),
        is_lasting: waited >= WAIT_MAX,
        needs_action: waited >= CONVERGE_BLOCKED_MAX || known.is_some() && now.since(since) >= WAIT_MAX,
    })
}

/// Returns a problem if the current task, `task`, replaces one that has ended, and has not run long enough to count as
/// working. While `task` is not running yet, one failure with a known cause is a lasting problem, because another attempt
/// rarely helps.
fn repeated_end<'a>(
    service: &Service,
    slot: &ServiceSlot<'a>,
    task: &'a Task,
    now: Timestamp,
) -> Option<SlotFault<'a>> {
    if has_failed(task) {
        // The managers have not replaced the task yet. If its node has rejected the task during the restart delay, they
        // wait until the end of the delay.
        let earlier = task.restarts.as_ref().and_then(|restarts| restarts.failures);
        let is_loop = earlier.is_some_and(|series| series.count >= CRASH_LOOP_FAILURES - 1);
        return Some(SlotFault {
            fault: known_fault(task).unwrap_or(TaskFault::CrashLoop),
            since: earlier.map_or(task.status.applied_at, |series| series.since),
            task: Some(task),
            is_lasting: is_loop || known_fault(task).is_some(),
            needs_action: is_loop,
        });
    }
    let restarts = task.restarts.as_ref()?;
    let is_running = task.status.state == TaskState::Running;
    let Some(series) = restarts.failures else {
        // A program that always exits with code 0 has no failures, but the tasks of a service must keep running.
        let ended = slot.last_end.filter(|task| task.status.state == TaskState::Complete)?;
        let is_loop = restarts.count >= u64::from(CRASH_LOOP_FAILURES) || may_be_meant_as_job(service);
        let is_quick = ended.status.applied_at.since(ended.meta.created_at) < RESTART_DELAY_RESET;
        let works = task.is_serving() && (!is_loop || now.since(task.state_since()) >= RESTART_DELAY_RESET);
        return (is_quick && !works).then_some(SlotFault {
            fault: TaskFault::CrashLoop,
            since: ended.status.applied_at,
            task: Some(ended),
            is_lasting: is_loop,
            needs_action: is_loop && !is_running,
        });
    };
    let known = slot.last_end.and_then(known_fault);
    let is_loop = series.count >= CRASH_LOOP_FAILURES;
    if is_running {
        // `trial` is how long the current task must run until it counts as working. If the earlier tasks failed shortly
        // after their start, this is `RESTART_DELAY_RESET`. If they failed later, it is about twice the average time
        // between these failures (`interval`).
        let is_quick = restarts.consecutive_failures >= series.count;
        let interval = task.meta.created_at.since(series.since) / series.count.saturating_sub(1).max(1);
        let trial = if is_quick { RESTART_DELAY_RESET } else { RESTART_DELAY_RESET.max(interval * 2) };
        if !is_loop || now.since(task.status.applied_at) >= trial {
            return None;
        }
    }
    Some(SlotFault {
        fault: known.unwrap_or(TaskFault::CrashLoop),
        since: series.since,
        task: slot.last_end,
        is_lasting: is_loop || known.is_some(),
        needs_action: is_loop && !is_running,
    })
}

fn not_ready(task: &Task, now: Timestamp) -> Option<SlotFault<'_>> {
    let status = &task.status;
    let since = error_since(task, now);
    let is_unready = status.state == TaskState::Running && !status.ready && !status.error.is_empty();
    is_unready.then(|| SlotFault {
        fault: match status.error.cause() {
            Some(TaskCause::WaitingForMember) => TaskFault::UnreadyMember,
            _ => TaskFault::FailingHealthCheck,
        },
        since,
        task: Some(task),
        is_lasting: now.since(since) >= NOT_READY_MAX,
        needs_action: false,
    })
}

fn not_listening<'a>(slot: &ServiceSlot<'a>, task: &'a Task, now: Timestamp) -> Option<SlotFault<'a>> {
    slot.lacks_listener.then(|| SlotFault {
        fault: TaskFault::NotListening,
        since: task.state_since(),
        task: Some(task),
        is_lasting: now.since(task.state_since()) >= NOT_READY_MAX,
        needs_action: false,
    })
}

fn known_fault(task: &Task) -> Option<TaskFault> {
    match task.status.error.cause()? {
        cause if cause.is_image() => Some(TaskFault::ImageUnavailable),
        TaskCause::PortInUse => Some(TaskFault::PortConflict),
        TaskCause::MissingSecret => Some(TaskFault::MissingSecret),
        TaskCause::UnusableData => Some(TaskFault::UnusableData),
        TaskCause::ForeignWriter => Some(TaskFault::ForeignWriter),
        TaskCause::DiskFull => Some(TaskFault::DiskFull),
        TaskCause::OutOfMemory => Some(TaskFault::OutOfMemory),
        TaskCause::FailingHealthCheck => Some(TaskFault::FailingHealthCheck),
        _ => None,
    }
}

/// Returns the time since which the status of a task contains its current error. The node has measured this time with
/// its own clock, so it is only used if it is plausible: not before `applied_at`, and not in the future.
fn error_since(task: &Task, now: Timestamp) -> Timestamp {
    let status = &task.status;
    if status.at > now { status.applied_at } else { status.at.max(status.applied_at) }
}
