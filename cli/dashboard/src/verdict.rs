//! The state of a service as a mark and a short text. The managers determine the state.

use model::engine_api::problem::{Problem, ServiceState};
use model::object::service::UpdateState;

use crate::component::{Mark, Shape, Tone};

/// `update` is the state of the last update, and `version` the version that it introduces if the image changes.
pub fn state(state: ServiceState, update: Option<UpdateState>, version: Option<&str>) -> (Mark, String) {
    let is_rollback = update.is_some_and(UpdateState::is_rollback);
    let (shape, tone, text) = match state {
        ServiceState::Unknown => (Shape::DashedRing, Tone::Warn, "Unknown"),
        ServiceState::Failing => (Shape::CrossedSquare, Tone::Bad, "Failing"),
        ServiceState::Degraded => (Shape::Triangle, Tone::Warn, "Degraded"),
        ServiceState::Paused if is_rollback => (Shape::Bars, Tone::Warn, "Rollback paused"),
        ServiceState::Paused => (Shape::Bars, Tone::Warn, "Update paused"),
        ServiceState::Updating if is_rollback => (Shape::HalfCircle, Tone::Busy, "Rolling back"),
        ServiceState::Updating => (Shape::HalfCircle, Tone::Busy, "Updating"),
        ServiceState::Starting => (Shape::HalfCircle, Tone::Busy, "Starting"),
        ServiceState::Works => (Shape::Circle, Tone::Plain, "Works"),
        ServiceState::Finished => (Shape::Check, Tone::Plain, "Finished"),
        ServiceState::Stopped => (Shape::Bars, Tone::Plain, "Stopped"),
        ServiceState::Scheduled => (Shape::DashedRing, Tone::Plain, "Scheduled"),
    };
    let version = version.filter(|_| state == ServiceState::Updating);
    (Mark::new(shape, tone), version.map_or(text.into(), |version| format!("{text} to {version}")))
}

/// Returns the state of a scheduled job whose last run has failed. For the managers, such a job is still scheduled.
pub fn failed_job(service_id: &str, problems: &[Problem]) -> Option<(Mark, String)> {
    let has_failed =
        problems.iter().any(|problem| problem.kind == "job-failed" && problem.object.id == service_id);
    has_failed.then(|| (Mark::new(Shape::CrossedSquare, Tone::Bad), "Last run failed".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_are_named_with_their_direction_and_version() {
        #[rustfmt::skip]
        let cases = [
            (ServiceState::Updating, UpdateState::Updating,          Some("1.5"), Shape::HalfCircle, "Updating to 1.5"),
            (ServiceState::Updating, UpdateState::RollbackStarted,   Some("1.5"), Shape::HalfCircle, "Rolling back to 1.5"),
            (ServiceState::Updating, UpdateState::RollbackStarted,   None,        Shape::HalfCircle, "Rolling back"),
            (ServiceState::Paused,   UpdateState::Paused,            Some("1.5"), Shape::Bars,       "Update paused"),
            (ServiceState::Paused,   UpdateState::RollbackPaused,    None,        Shape::Bars,       "Rollback paused"),
            (ServiceState::Works,    UpdateState::RollbackCompleted, Some("1.5"), Shape::Circle,     "Works"),
        ];
        for (service, update, version, shape, expected) in cases {
            let (mark, text) = state(service, Some(update), version);
            assert_eq!((mark.shape, &*text), (shape, expected));
        }
    }
}
