//! Displays the verdict about a service and the states of its tasks. Pure.

use model::engine_api::problem::{Problem, ServiceState};
use model::engine_api::service::{Explanation, SlotTask};
use model::object::TaskState;
use model::object::service::UpdateState;

use super::ROWS_MAX;
use super::show::{ProgressLine, shorten_error};

/// Length of the longest task state, in characters. Shorter states are padded, so that the progress bars are aligned.
const STATE_CHARS: usize = 9;

/// Returns the lines that display the progress of a service: the number of running tasks, and one line for each slot
/// unless there are too many.
pub fn lines(seen: &Explanation) -> Vec<ProgressLine> {
    if seen.verdict.state == ServiceState::Scheduled {
        return Vec::new();
    }
    let mut lines = overall(seen);
    if seen.slots.max(wanted(seen)) > ROWS_MAX {
        return lines;
    }
    let mut tasks: Vec<&SlotTask> = seen.tasks.iter().collect();
    tasks.sort_by_key(|task| (task.slot, task.hostname.clone()));
    let steps = if seen.completions > 0 { 10 } else { 9 };
    let total = wanted(seen).max(tasks.len() as u64);
    for (index, task) in tasks.iter().enumerate() {
        let name = match task.slot {
            Some(_) => format!("{}/{total}", index + 1),
            None => task.hostname.clone(),
        };
        let (text, bar) = row(seen, task, steps);
        lines.push(ProgressLine { name, text, bar });
    }
    lines
}

/// Returns the content of a line: the error of the task, or else its state with a progress bar. Returns an empty text
/// for a task that the update in progress must still replace.
fn row(seen: &Explanation, task: &SlotTask, steps: u32) -> (String, Option<(u32, u32)>) {
    if !task.cause.is_empty() {
        return (shorten_error(&task.error), None);
    }
    let is_outdated = is_updating(seen) && !task.updated;
    match step(task.state).filter(|step| *step <= steps && !is_outdated) {
        Some(step) => (format!("{:<STATE_CHARS$}", task.state), Some((step, steps))),
        None => (String::new(), None),
    }
}

fn step(state: TaskState) -> Option<u32> {
    Some(match state {
        TaskState::New => 1,
        TaskState::Pending => 3,
        TaskState::Assigned => 4,
        TaskState::Accepted => 5,
        TaskState::Preparing => 6,
        TaskState::Ready => 7,
        TaskState::Starting => 8,
        TaskState::Running => 9,
        TaskState::Complete => 10,
        TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Rejected
        | TaskState::Remove
        | TaskState::Orphaned => return None,
    })
}

fn update_state(seen: &Explanation) -> Option<UpdateState> {
    seen.update_status.as_ref()?.state
}

fn is_updating(seen: &Explanation) -> bool {
    update_state(seen).is_some_and(UpdateState::is_in_progress)
}

/// Returns the number of tasks that should run. During the update of a global service, also counts the nodes whose tasks
/// must still be replaced.
fn wanted(seen: &Explanation) -> u64 {
    match seen.completions {
        0 => seen.service_status.desired_tasks,
        completions => completions,
    }
}

/// Returns the number of running tasks. During an update, only counts those with the new spec.
fn running(seen: &Explanation) -> u64 {
    let updated = seen.update_progress.as_ref().filter(|_| is_updating(seen));
    let running = updated.map_or(seen.service_status.running_tasks, |progress| progress.updated_tasks);
    running.min(wanted(seen))
}

fn overall(seen: &Explanation) -> Vec<ProgressLine> {
    let status = &seen.service_status;
    if seen.completions > 0 {
        let complete = status.completed_tasks;
        let total = seen.completions;
        let digits = total.to_string().len();
        let mut job =
            ProgressLine::new("job progress", format!("{complete:>digits$} out of {total} complete"));
        let steps = u32::try_from(total).ok();
        // More than `total` tasks can be complete, so the bar is limited to its full length.
        job.bar = steps.map(|steps| (u32::try_from(complete).unwrap_or(steps).min(steps), steps));
        let active = status.running_tasks;
        let of = status.desired_tasks.min(total.saturating_sub(complete));
        let digits = active.max(of).to_string().len();
        let text = format!("{active:>digits$} out of {of:>digits$} tasks");
        return vec![job, ProgressLine::new("active tasks", text)];
    }
    if seen.slots == 0 && wanted(seen) == 0 && seen.verdict.state != ServiceState::Stopped {
        return vec![ProgressLine::new("overall progress", "waiting for new tasks")];
    }
    let is_rollback = update_state(seen).is_some_and(UpdateState::is_rollback);
    let what = if is_rollback { "rolling back update: " } else { "" };
    vec![ProgressLine::new(
        "overall progress",
        format!("{what}{} out of {} tasks", running(seen), wanted(seen)),
    )]
}

/// Returns the last lines of the progress display: what the command still waits for, or the result. Returns no lines
/// while the service is still changing.
pub fn result_lines(seen: &Explanation) -> Vec<ProgressLine> {
    let verdict = &seen.verdict;
    let name = &seen.name;
    if verdict.state == ServiceState::Scheduled {
        return vec![ProgressLine::new("", format!("job {}", one_line(seen)))];
    }
    if seen.has_converged() {
        if seen.completions > 0 {
            return vec![ProgressLine::new("", "job complete")];
        }
        let rollback =
            seen.update_status.as_ref().filter(|update| update.state == Some(UpdateState::RollbackCompleted));
        let converged = ProgressLine::new("verify", format!("Service {name} converged"));
        let rollback = rollback.map(|update| ProgressLine::new("rollback", update.message.clone()));
        return [converged].into_iter().chain(rollback).collect();
    }
    if let Some(message) = rollout_message(seen) {
        return vec![ProgressLine::new("rollout", message)];
    }
    match verdict.causes.first() {
        _ if verdict.stable_in_ms > 0 => {
            let seconds = verdict.stable_in_ms.div_ceil(1000);
            let text = format!("Waiting {seconds} seconds to verify that tasks are stable...");
            vec![ProgressLine::new("verify", text)]
        }
        Some(cause) => vec![ProgressLine::new("waiting", shorten_error(&cause.summary))],
        None => Vec::new(),
    }
}

/// Returns the most important reason why a service has not converged yet.
pub fn wait_reason(seen: &Explanation) -> Option<String> {
    let cause = seen.verdict.causes.first().filter(|_| !seen.has_converged())?;
    // During an update, a task that does not listen yet is normal, so it is not displayed as an error.
    let is_proving = cause.kind == "task-not-listening" && seen.verdict.state == ServiceState::Updating;
    Some(if is_proving {
        "waiting until the new version responds".into()
    } else {
        shorten_error(&cause.summary)
    })
}

/// Describes the state of a service on one line, for example `1/3 running, preparing`.
pub fn one_line(seen: &Explanation) -> String {
    let tasks = match seen.completions {
        0 => format!("{}/{} running", running(seen), wanted(seen)),
        total => format!("{}/{total} complete", seen.service_status.completed_tasks),
    };
    let is_rollback = update_state(seen) == Some(UpdateState::RollbackStarted);
    let tasks = if is_rollback { format!("rolling back, {tasks}") } else { tasks };
    match seen.verdict.state {
        ServiceState::Finished => "complete".into(),
        ServiceState::Scheduled if seen.verdict.next_run.is_empty() => {
            "scheduled, runs only on request".into()
        }
        ServiceState::Scheduled => format!("scheduled, next run at {}", seen.verdict.next_run),
        _ if seen.has_converged() => format!("converged, {tasks}"),
        _ if rollout_message(seen).is_some() => rollout_message(seen).unwrap_or_default(),
        _ if seen.verdict.stable_in_ms > 0 => format!("{tasks}, checking that the tasks are stable"),
        _ => match wait_reason(seen).or_else(|| current_step(seen)) {
            Some(reason) => format!("{tasks}, {}", lower_first(&reason)),
            None => tasks,
        },
    }
}

/// Returns the current step of a canary or blue-green rollout.
fn rollout_message(seen: &Explanation) -> Option<String> {
    let rollout = seen.rollout.as_ref().filter(|_| seen.verdict.state == ServiceState::Updating)?;
    rollout.can_promote.then(|| rollout.message.clone())
}

/// Returns the state of the task that has made the least progress, or `None` if all tasks are running.
fn current_step(seen: &Explanation) -> Option<String> {
    let steps = seen.tasks.iter().filter_map(|task| Some((step(task.state)?, task.state)));
    let (_, state) = steps.min()?;
    (state != TaskState::Running).then(|| state.to_string())
}

fn lower_first(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}

/// Returns the cause that the last update has failed and was rolled back, if this is recent.
pub fn failed_update(seen: &Explanation) -> Option<&Problem> {
    seen.verdict.causes.iter().find(|cause| cause.kind == "update-rolled-back")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::fixture::{cause, explanation};

    #[test]
    fn rows_are_sorted_by_slot() {
        let tasks = ["7 new", "1 running", "2 pending: no suitable node"];
        let names = |desired| -> Vec<(String, String)> {
            let lines = lines(&explanation(ServiceState::Starting, desired, &tasks)).into_iter().skip(1);
            lines.map(|line| (line.name, line.text.trim_end().to_owned())).collect()
        };
        let expected = [("1/4", "running"), ("2/4", "no suitable node"), ("3/4", "new")];
        assert_eq!(names(4), expected.map(|(name, text)| (name.to_owned(), text.to_owned())));
        assert_eq!(names(21), []);
    }

    #[test]
    fn state_fits_on_one_line() {
        let with = |state, tasks: &[&str], summary: &str, stable_in_ms| {
            let mut seen = explanation(state, 2, tasks);
            seen.verdict.stable_in_ms = stable_in_ms;
            seen.verdict.causes.extend((!summary.is_empty()).then(|| cause("task-pending", summary)));
            seen
        };
        #[rustfmt::skip]
        let cases = [
            (with(ServiceState::Starting, &["1 running", "2 preparing"], "", 0),                 "1/2 running, preparing"),
            (with(ServiceState::Starting, &["1 running"], "", 0),                                "1/2 running"),
            (with(ServiceState::Failing,  &["1 pending"], "No suitable node", 0),                "0/2 running, no suitable node"),
            (with(ServiceState::Starting, &["1 running", "2 running"], "", 9),                   "2/2 running, checking that the tasks are stable"),
            (with(ServiceState::Works,    &["1 running", "2 running"], "Update rolled back", 0), "converged, 2/2 running"),
            (with(ServiceState::Finished, &["1 complete"], "", 0),                               "complete"),
        ];
        for (seen, expected) in cases {
            assert_eq!(one_line(&seen), expected);
        }
    }
}
