//! Scheduled jobs: creates the tasks of each run in progress, records its result, and deletes the tasks of old runs.
//!
//! Pure. Runs can overlap and then share their slots, so the steps of `slot` do not apply. A task is only repeated if the
//! restart policy limits the attempts, because a run must end before the next one. Each change checks the whole job.
//!
//! Not here: when a run starts (`schedule`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::job_run::{JobRun, JobRunState};
use model::object::{ClusterSpec, Service, ServiceMode, Task, TaskSlot, TaskState};
use model::policy::job::{JobPolicy, OverlapPolicy};

use super::{ModeProgress, ModeRules};
use crate::placement;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, TaskNodeState, WakeTarget, newest_first};
use crate::services::replace::restart_policy::{self, RestartCause};
use crate::services::replace::slot;
use crate::services::start::eligibility::{NodeEligibility, node_eligibility};
use crate::services::start::new_task::{self, NewTask, StartCondition};
use crate::services::start::schedule;

/// Length to which the error of a task is cut in the history, because each write of the service contains the history.
const REASON_CHARS_MAX: usize = 200;

pub(super) struct ScheduledJob;

impl ModeRules for ScheduledJob {
    fn reconcile(
        &self,
        pass: &mut PlanningPass,
        context: &mut ServiceContext,
    ) -> Option<Box<dyn ModeProgress>> {
        let id = context.service.id;
        let policy = schedule::policy(pass.tables(), context.service.spec())?;
        for slot in super::slots(pass, context) {
            slot::end_tasks_on_removed_nodes(pass, context, slot);
        }
        // Runs end first, so that they do not prevent the next run.
        advance_runs(pass, context, &policy);
        enforce_time_limit(pass, context);
        if context.service.is_halted {
            clean_up(pass, context);
            return None;
        }
        let now = pass.now;
        let before = context.service.job;
        context.edit(pass, |service| schedule::start_due_run(service, &policy, now));
        if context.service.job != before {
            pass.because(id, None, "a scheduled run has started");
            advance_runs(pass, context, &policy);
            enforce_time_limit(pass, context);
        }
        clean_up(pass, context);
        if let Some(next) = context.service.schedule.as_ref()?.next_at() {
            pass.wake(next, WakeTarget::Service(id));
        }
        None
    }

    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, _: TaskSlot) {
        pass.whole_services.insert(context.service.id);
    }
}

/// Starts or stops treating a service as a scheduled job, if its policy has changed.
pub(crate) fn follow_policy(pass: &mut PlanningPass, context: &mut ServiceContext) {
    let policy = schedule::policy(pass.tables(), context.service.spec());
    let now = pass.now;
    if policy.is_some() || context.service.schedule.is_some() {
        context.edit(pass, |service| schedule::apply_policy(service, policy.as_ref(), now));
    }
    // Tasks of runs are not replicas. The check is cheap, because such tasks have the lowest slots.
    let is_of_run = |task: &&Arc<Task>| task.job_iteration.is_some();
    let tasks = || pass.tables().tasks_of_service(context.service.id);
    if context.service.job.is_none() && tasks().next().iter().any(is_of_run) {
        let left: Vec<_> = tasks().filter(is_of_run).map(|task| task.id).collect();
        left.into_iter().for_each(|task| pass.stop_and_delete(task));
    }
}

/// State of one slot in one run.
enum RunSlot {
    Active,
    Complete(Arc<Task>),
    /// Contains the reason.
    Failed(Arc<Task>, String),
}

fn advance_runs(pass: &mut PlanningPass, context: &mut ServiceContext, policy: &JobPolicy) {
    let active = active_runs(&context.service);
    let is_stopping =
        |task: &Arc<Task>| pass.is_alive(task) && task.job_iteration.is_none_or(|run| !active.contains(&run));
    let must_wait = policy.overlap != OverlapPolicy::Allow
        && pass.tables().tasks_of_service(context.service.id).any(is_stopping);
    for run in active {
        advance_run(pass, context, policy, run, must_wait);
    }
}

/// Ends the runs that have exceeded the time limit. `clean_up` then stops their tasks.
fn enforce_time_limit(pass: &mut PlanningPass, context: &mut ServiceContext) {
    let Some(limit) = context.service.spec().policy().job.timeout else { return };
    let id = context.service.id;
    let now = pass.now;
    let runs = context.service.schedule.iter().flat_map(|status| status.active_runs());
    for (number, end) in Vec::from_iter(runs.map(|run| (run.number, run.started_at.plus(limit)))) {
        if now < end {
            pass.wake(end, WakeTarget::Service(id));
            continue;
        }
        let is_unfinished =
            |task: &&Arc<Task>| task.job_iteration == Some(number) && !task.status.state.is_final();
        let task = pass.tables().tasks_of_service(id).find(is_unfinished).map(|task| task.id);
        context.edit(pass, |service| {
            schedule::edit_run(service, number, |run| {
                run.state = JobRunState::Failed;
                run.ended_at = Some(now);
                run.task = task;
                run.reason = format!("stopped at the time limit of {} s", limit.as_secs());
            });
        });
    }
}

/// Creates the next tasks of a run unless it `must_wait` for tasks of other runs to stop, or records its end.
fn advance_run(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    policy: &JobPolicy,
    run: u64,
    must_wait: bool,
) {
    let mut tasks: BTreeMap<TaskSlot, Vec<Arc<Task>>> = BTreeMap::new();
    for task in
        pass.tables().tasks_of_service(context.service.id).filter(|task| task.job_iteration == Some(run))
    {
        tasks.entry(task.slot).or_default().push(task.clone());
    }
    let (wanted, concurrent_max) = wanted_slots(pass, context, policy.mode);
    let missing: Vec<TaskSlot> = wanted.into_iter().filter(|slot| !tasks.contains_key(slot)).collect();
    let slots: Vec<RunSlot> =
        tasks.into_values().filter_map(|tasks| advance_slot(pass, context, run, tasks)).collect();
    let active = slots.iter().filter(|slot| matches!(slot, RunSlot::Active)).count();
    if active == 0 && missing.is_empty() {
        let now = pass.now;
        let is_global = policy.mode.is_global();
        return context.edit(pass, |service| {
            schedule::edit_run(service, run, |run| {
                record_result(run, &slots, is_global);
                run.ended_at = Some(now);
            });
        });
    }
    for slot in missing.into_iter().take(concurrent_max.saturating_sub(active)) {
        if must_wait || pass.defer_if_full(context.service.id) {
            break;
        }
        create(pass, context, run, slot, NewTask::current(context, false));
    }
}

/// Returns the slots of a run, and how many of them may be active at the same time.
fn wanted_slots(pass: &PlanningPass, context: &ServiceContext, mode: ServiceMode) -> (Vec<TaskSlot>, usize) {
    let ServiceMode::ReplicatedJob { concurrent_max, completions } = mode else {
        let nodes = pass.tables().nodes.iter().map(|node| node.id);
        let eligible =
            nodes.filter(|node| matches!(node_eligibility(pass, context, *node), NodeEligibility::Eligible));
        return (eligible.map(TaskSlot::Node).collect(), usize::MAX);
    };
    // As in Docker, the slots of a job start at 0, and those of a replicated service at 1.
    let first = u64::from(!context.service.spec().mode.is_job());
    let slots = (0..completions).map(|number| TaskSlot::Number(first + number));
    (slots.collect(), usize::try_from(concurrent_max.max(1)).unwrap_or(usize::MAX))
}

/// Starts, stops or repeats the newest of the tasks that a run has in one slot.
fn advance_slot(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    run: u64,
    mut tasks: Vec<Arc<Task>>,
) -> Option<RunSlot> {
    newest_first(&mut tasks);
    let task = tasks.first()?.clone();
    let state = task.status.state;
    let node = pass.node_state(&task);
    if state == TaskState::Complete {
        return Some(RunSlot::Complete(task));
    }
    // Only the lost node has the data. The task may still run there, and continues when the node returns.
    let awaits_node = node == TaskNodeState::Down && placement::bound_data(pass.tables(), &task).is_some()
        || slot::job_awaits_node(pass, context, &task);
    let must_leave = node == TaskNodeState::Draining
        || node.is_lost() && !awaits_node
        || matches!(task.slot, TaskSlot::Node(id) if state < TaskState::Assigned
            && matches!(node_eligibility(pass, context, id), NodeEligibility::Ineligible));
    if task.should_run() && (state.is_final() || must_leave) {
        pass.stop(task.id);
        if let Some(next) = retry(pass, context, &task) {
            create(pass, context, run, task.slot, next);
            return Some(RunSlot::Active);
        }
    } else if task.should_run() {
        match task.start_at.filter(|at| *at > pass.now) {
            Some(at) => pass.wake(at, WakeTarget::Service(task.service)),
            None if tasks[1..].iter().any(|earlier| pass.is_alive(earlier)) => {}
            None => pass
                .draft
                .edit_task(task.id, |task| (task.desired, task.start_at) = (TaskState::Complete, None)),
        }
        return Some(RunSlot::Active);
    }
    let reason = match state {
        _ if pass.is_alive(&task) => return Some(RunSlot::Active),
        TaskState::Failed | TaskState::Rejected => {
            task.status.error.trim_start_matches("task: ").chars().take(REASON_CHARS_MAX).collect()
        }
        _ if node.is_lost() => "the node of its task was lost".into(),
        _ if node == TaskNodeState::Draining => "the node of its task was drained".into(),
        _ => "its task was stopped".into(),
    };
    Some(RunSlot::Failed(task, reason))
}

/// Returns the task that repeats an unsuccessful task, if the restart policy has attempts left.
fn retry(pass: &PlanningPass, context: &ServiceContext, task: &Task) -> Option<NewTask> {
    let policy = context.service.spec().task.restart.as_ref().filter(|policy| policy.attempts_max() > 0)?;
    let cause = match (task.status.state, task.slot) {
        (TaskState::Failed | TaskState::Rejected, _) => RestartCause::of_ended(task),
        (_, TaskSlot::Number(_)) => RestartCause::Lost,
        (_, TaskSlot::Node(_)) => return None,
    };
    let next = restart_policy::successor(policy, true, task, cause, pass.run_time(task), pass.now)?;
    let start = StartCondition::NotBefore(next.start_at);
    Some(NewTask { spec: context.service.current.number, start, restarts: next.restarts })
}

fn create(pass: &mut PlanningPass, context: &mut ServiceContext, run: u64, slot: TaskSlot, task: NewTask) {
    new_task::create_in_run(pass, context, slot, task, Some(run));
    context.edit(pass, |service| {
        schedule::edit_run(service, run, |run| run.tasks = run.tasks.saturating_add(1))
    });
}

fn record_result(run: &mut JobRun, slots: &[RunSlot], is_global: bool) {
    let failed = slots.iter().find(|slot| matches!(slot, RunSlot::Failed(..)));
    let (state, task, reason) = match failed.or(slots.last()) {
        Some(RunSlot::Failed(task, reason)) => (JobRunState::Failed, Some(task), reason.as_str()),
        Some(RunSlot::Complete(task)) => (JobRunState::Complete, Some(task), ""),
        None if is_global => (JobRunState::Failed, None, "no node can run its tasks"),
        None | Some(RunSlot::Active) => (JobRunState::Complete, None, ""),
    };
    run.state = state;
    run.reason = reason.into();
    run.task = task.map(|task| task.id);
    run.exit_code = task.and_then(|task| task.status.container.as_ref()?.exit_code);
}

/// Stops the tasks of all runs that have ended. Keeps those of the newest runs for their logs, and deletes the others.
fn clean_up(pass: &mut PlanningPass, context: &ServiceContext) {
    let service = &context.service;
    let default = || ClusterSpec::default().task_history_limit;
    let limit = pass.tables().cluster().map_or_else(default, |cluster| cluster.spec.task_history_limit);
    let runs = service.schedule.iter().flat_map(|status| &status.runs);
    let mut ended: Vec<_> = runs.filter(|run| run.tasks > 0 && run.ended_at.is_some()).collect();
    ended.sort_by_key(|run| Reverse((run.ended_at, run.number)));
    ended.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
    // A run whose end is not stored yet would create deleted tasks again.
    let mut kept =
        pass.draft.before().services.get(service.id).map(|stored| active_runs(stored)).unwrap_or_default();
    let active = active_runs(service);
    let newest = service.job.map(|job| job.iteration);
    kept.extend(ended.iter().map(|run| run.number).chain(newest));
    let is_in = |runs: &BTreeSet<u64>, task: &Task| task.job_iteration.is_some_and(|run| runs.contains(&run));
    let tasks: Vec<_> =
        pass.tables().tasks_of_service(service.id).filter(|task| !is_in(&active, task)).cloned().collect();
    for task in tasks {
        if task.status.state.is_final() && !is_in(&kept, &task) {
            pass.draft.remove_task(task.id);
        } else if task.status.state != TaskState::Complete || task.job_iteration != newest {
            pass.stop(task.id);
        }
    }
}

fn active_runs(service: &Service) -> BTreeSet<u64> {
    service.schedule.iter().flat_map(|status| status.active_runs()).map(|run| run.number).collect()
}
