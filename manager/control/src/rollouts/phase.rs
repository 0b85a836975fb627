//! Moves a rollout to another phase. The planner, the gates and the requests of users all use these functions.

use model::object::Service;
use model::object::rollout::{RolloutPhase, RolloutStatus};
use model::object::service::{UpdateCause, UpdateState};
use model::policy::rollout::{RolloutPolicy, duration_text};
use model::time::Timestamp;

use crate::services::spec::phase::ServicePhase;

/// Ends the current step, or the time in which the old tasks are kept. Returns `false` in all other phases.
pub fn promote(service: &mut Service, reason: &str, now: Timestamp) -> bool {
    let (Some(policy), Some(status)) = (RolloutPolicy::of(service.spec()), &service.rollout) else {
        return false;
    };
    let next = match status.phase {
        RolloutPhase::Step(index) if (index as usize) + 1 < policy.weights.len() => {
            RolloutPhase::Step(index + 1)
        }
        RolloutPhase::Step(_) if !policy.keep.is_zero() => RolloutPhase::Expanding,
        RolloutPhase::Step(_) | RolloutPhase::Keeping => RolloutPhase::Finishing,
        RolloutPhase::Planned
        | RolloutPhase::Starting
        | RolloutPhase::Failed(_)
        | RolloutPhase::Expanding
        | RolloutPhase::Finishing => return false,
    };
    enter(service, &policy, next, reason, now);
    true
}

/// Returns the status of a rollout that only continues after `promote`. A paused rollout is a problem instead.
pub fn waits_for_user(service: &Service) -> Option<&RolloutStatus> {
    let status = service.rollout.as_deref().filter(|status| matches!(status.phase, RolloutPhase::Step(_)))?;
    let is_held = ServicePhase::of(service).is_held();
    (!is_held && RolloutPolicy::of(service.spec())?.hold.is_none()).then_some(status)
}

/// Begins a phase, and sets its share of the traffic. `reason` can be empty.
pub(crate) fn enter(
    service: &mut Service,
    policy: &RolloutPolicy,
    phase: RolloutPhase,
    reason: &str,
    now: Timestamp,
) {
    let Some(status) = &mut service.rollout else { return };
    let (percent, text) = match &phase {
        RolloutPhase::Planned => (0, "the rollout has not started".into()),
        RolloutPhase::Starting => (0, "new tasks start next to the old ones, without traffic".into()),
        RolloutPhase::Step(index) => {
            let percent = policy.weights.get(*index as usize).copied().unwrap_or_default();
            let end = policy
                .hold
                .map_or("until it is promoted".into(), |hold| format!("for {}", duration_text(hold)));
            let step = format!("step {} of {}", index + 1, policy.weights.len());
            (percent, format!("{step}: new tasks receive {percent}% of the traffic {end}"))
        }
        RolloutPhase::Failed(cause) => (0, format!("new tasks are withdrawn due to {cause}")),
        RolloutPhase::Expanding => (status.split.percent, "the remaining new tasks start".into()),
        RolloutPhase::Keeping => (
            100,
            format!(
                "new tasks receive all traffic, and old tasks are kept for {}",
                duration_text(policy.keep)
            ),
        ),
        RolloutPhase::Finishing => (100, "the old tasks are replaced".to_owned()),
    };
    status.message = if reason.is_empty() { text } else { format!("{reason}; {text}") };
    status.is_worse = false;
    status.phase = phase;
    status.split.percent = percent;
    status.since = now;
    if let Some(update) = service.update.as_mut().filter(|update| update.state == UpdateState::Updating) {
        update.message.clone_from(&status.message);
        update.progress_at = now;
    }
}

/// Pauses the update. The rollout stays in its phase.
pub(crate) fn pause(service: &mut Service, cause: String, now: Timestamp) {
    if let Some(update) = &mut service.update {
        update.state = UpdateState::Paused;
        update.progress_at = now;
        update.message = format!("update paused due to {cause}");
        update.cause = Some(UpdateCause::Rollout(cause));
    }
}
