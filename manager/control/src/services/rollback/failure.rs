//! Detects that an update has failed, and pauses it or rolls it back.
//!
//! Not here: the gates of rollouts (`canary`), and the other services of a stack (`failed_deployment`).

use model::object::lifecycle::FailureAction;
use model::object::service::{UpdateCause, UpdateState, UpdateStatus};
use model::object::{Service, Task, TaskState};
use model::time::Timestamp;

use super::{deployment, obstacle};
use crate::domains;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, WakeTarget};
use crate::services::progress::slots::{ReplacementProgress, is_current};
use crate::services::rollback::deployment::rollback_target;
use crate::services::spec::update_order::is_rolling_back;

/// Counts an ended task with the new spec as a failure of the update in progress, unless the task had run longer than
/// the monitoring period. Too many failures trigger the failure action.
pub(crate) fn note_failure(pass: &mut PlanningPass, context: &mut ServiceContext, task: &Task) {
    let is_monitored = task.is_unproven || pass.run_time(task) <= context.update_config().monitor();
    if !is_monitored || has_finished(pass, &context.service, task) || !is_current(pass, context, task) {
        return;
    }
    let now = pass.now;
    context.edit(pass, |service| {
        if let Some(update) = &mut service.update {
            update.failed += 1;
            update.progress_at = update.progress_at.max(now);
        }
    });
    let Some(update) = &context.service.update else { return };
    if context.update_config().failure_ratio_max.is_exceeded_by(update.failed, update.slots) {
        let cause = UpdateCause::FailedTask { task: task.id, error: task.status.error.clone() };
        apply_failure_action(pass, context, cause);
    }
}

/// Returns `true` if a program that is meant to run once has succeeded, such as a migration with `restart: "no"`.
fn has_finished(pass: &PlanningPass, service: &Service, task: &Task) -> bool {
    task.status.state == TaskState::Complete
        && service.spec().never_restarts()
        && !domains::is_server(pass.tables(), service)
}

/// Triggers the failure action if no slot was completed and no task has failed for the duration of the progress
/// deadline.
pub(crate) fn check_deadline(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    replacement: &ReplacementProgress,
) {
    let config = context.update_config();
    let (Some(deadline), Some(update)) = (config.progress_deadline, &context.service.update) else { return };
    let is_waiting = !replacement.outdated.is_empty() || !replacement.in_progress.is_empty();
    if !context.phase().is_updating() || !is_waiting || failure_action(context) == FailureAction::Continue {
        return;
    }
    let last_done = replacement.stable.last().map(|(since, _)| since.plus(config.healthy_min()));
    let progress = update.progress_at.max(last_done.unwrap_or_default());
    let due = progress.plus(config.delay).plus(deadline);
    if pass.now < due {
        pass.wake(due, WakeTarget::Progress(context.service.id));
    } else {
        apply_failure_action(pass, context, UpdateCause::NoProgress { seconds: deadline.as_secs() });
    }
}

/// Returns what to do if the update fails. An update that rotates a secret or config always rolls back, because the
/// previous value is known to work. So does a rollout whose old tasks still run.
fn failure_action(context: &ServiceContext) -> FailureAction {
    let update = context.service.update.as_ref();
    let is_rotation =
        update.is_some_and(|update| update.started_by_rotation && update.state == UpdateState::Updating);
    if is_rotation || context.phase().is_canary() {
        FailureAction::Rollback
    } else {
        context.update_config().failure_action()
    }
}

/// Applies the failure action to a failed update: continues it, pauses it or rolls it back. Pauses it instead of
/// rolling it back if the update already is a rollback, if there is no spec to return to, or if the rollback has an
/// obstacle. The update of a deployment also pauses, because its services are rolled back together.
pub(crate) fn apply_failure_action(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    cause: UpdateCause,
) {
    let rolling_back = is_rolling_back(&context.service);
    let action = failure_action(context);
    let service = context.service.clone();
    let target = rollback_target(pass.tables(), &service).and_then(|number| service.version_at(number));
    let target = target.filter(|_| !deployment::is_awaited(pass.tables(), &service));
    let text = match (action, rolling_back, target) {
        (FailureAction::Continue, _, _) => return,
        (FailureAction::Pause | FailureAction::Rollback, true, _) => {
            let text = format!("rollback paused due to {cause}");
            pause_update(pass, context, UpdateState::RollbackPaused, &text, cause);
            text
        }
        (FailureAction::Pause, false, _) | (FailureAction::Rollback, false, None) => {
            let text = format!("update paused due to {cause}");
            pause_update(pass, context, UpdateState::Paused, &text, cause);
            text
        }
        (FailureAction::Rollback, false, Some(target)) => {
            if let Some(obstacle) = obstacle::find(pass.tables(), &service, &[(&service, target)]) {
                let text = format!("update paused due to {cause}");
                pause_update(pass, context, UpdateState::Paused, &text, cause);
                context.edit(pass, |service| {
                    if let Some(update) = &mut service.update {
                        update.rollback_obstacle = Some(obstacle);
                    }
                });
                text
            } else {
                let now = pass.now;
                let text = format!("update rolled back due to {cause}");
                context.edit(pass, |service| roll_back(service, target.number, cause, now));
                text
            }
        }
    };
    pass.because(context.service.id, None, text);
    pass.whole_services.insert(context.service.id);
}

/// Starts an automatic rollback to the spec `number`. A job does not run again.
pub(crate) fn roll_back(service: &mut Service, number: u64, cause: UpdateCause, now: Timestamp) {
    service.restore_spec(number, now);
    // `restore_spec` has made the failed spec the previous one. A later rollback must not return to it.
    service.previous = None;
    let update =
        UpdateStatus::new(UpdateState::RollbackStarted, format!("update rolled back due to {cause}"), now);
    service.update = service.job.is_none().then_some(UpdateStatus { cause: Some(cause), ..update });
}

fn pause_update(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    state: UpdateState,
    message: &str,
    cause: UpdateCause,
) {
    context.edit(pass, |service| {
        if let Some(update) = &mut service.update {
            update.state = state;
            update.message = message.into();
            update.cause = Some(cause);
        }
    });
}

#[cfg(test)]
mod tests {
    use model::object::ServiceId;
    use store::Tables;

    use super::*;
    use model::object::ServiceSpec;
    use model::time::Timestamp;

    #[test]
    fn a_rollback_restores_the_last_allowed_spec_that_worked_or_else_the_previous_one() {
        let mut service = Service::new(ServiceId(1), ServiceSpec::default(), Timestamp(1));
        for number in 2..=4 {
            service.replace_spec(ServiceSpec::default().into(), Timestamp(number));
        }
        let cases: [(&[u64], &[u64], Option<u64>); 6] = [
            // Numbers of the specs that worked, of the specs that a rollback must skip, and of the expected target.
            // Spec 4 failed.
            (&[1, 2], &[], Some(2)),
            (&[1, 2], &[2], Some(1)),
            (&[1], &[1], Some(3)),
            (&[], &[], Some(3)),
            (&[], &[3], None),
            (&[1, 2], &[1, 2, 3], None),
        ];
        for (worked, forbidden, target) in cases {
            for version in service.earlier.values_mut() {
                version.worked = worked.contains(&version.number);
                version.rollback_forbidden = forbidden.contains(&version.number);
            }
            assert_eq!(rollback_target(&Tables::default(), &service), target, "{worked:?} {forbidden:?}");
        }
        // A user has returned from spec 4 to spec 1, and the next update fails.
        service.earlier.values_mut().for_each(|version| version.rollback_forbidden = false);
        service.current.worked = true;
        assert!(service.restore_spec(1, Timestamp(5)));
        service.replace_spec(ServiceSpec::default().into(), Timestamp(6));
        assert_eq!(rollback_target(&Tables::default(), &service), Some(1));
    }
}
