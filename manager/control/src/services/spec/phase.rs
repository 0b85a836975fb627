//! The phase of a service, which follows from its stored fields.

use model::object::Service;
use model::object::service::UpdateState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServicePhase {
    /// New tasks wait for another service (`start_order`). Old tasks keep running.
    Waiting,
    /// No update is in progress. Tasks can still start, restart and move.
    Steady,
    /// A slot can have an old and a new task, and neither replaces the other (`canary`). A rollout is held while it is
    /// paused or waits for another service.
    Canary { is_held: bool },
    /// New tasks replace the outdated ones (`update`).
    Rolling,
    /// Tasks with an earlier spec replace those of a failed or unwanted update.
    RollingBack,
    /// An update or a rollback has stopped before its end, until a user resumes it or changes the service.
    Paused,
    /// The tasks stop. The service is deleted together with its last task.
    Removed,
}

impl ServicePhase {
    pub fn of(service: &Service) -> Self {
        let rolling = match service.update.as_ref().map(|update| update.state) {
            _ if service.removed => return Self::Removed,
            _ if service.waiting.is_some() => Self::Waiting,
            Some(UpdateState::Updating) => Self::Rolling,
            Some(UpdateState::RollbackStarted) => Self::RollingBack,
            Some(UpdateState::Paused | UpdateState::RollbackPaused) => Self::Paused,
            Some(UpdateState::Completed | UpdateState::RollbackCompleted) | None => Self::Steady,
        };
        if service.rollout.as_ref().is_some_and(|rollout| rollout.keeps_old_tasks()) {
            Self::Canary { is_held: rolling.is_held() }
        } else {
            rolling
        }
    }

    /// Returns `true` if outdated tasks stay, and are restarted and moved with their own spec.
    pub fn is_held(self) -> bool {
        match self {
            Self::Waiting | Self::Paused => true,
            Self::Canary { is_held } => is_held,
            Self::Steady | Self::Rolling | Self::RollingBack | Self::Removed => false,
        }
    }

    pub fn is_updating(self) -> bool {
        match self {
            Self::Rolling | Self::RollingBack => true,
            Self::Canary { is_held } => !is_held,
            Self::Waiting | Self::Steady | Self::Paused | Self::Removed => false,
        }
    }

    pub fn is_canary(self) -> bool {
        matches!(self, Self::Canary { .. })
    }
}

#[cfg(test)]
mod tests {
    use model::object::rollout::{RolloutPhase, RolloutStatus, TrafficSplit};
    use model::object::service::UpdateStatus;
    use model::object::{ServiceId, ServiceSpec};
    use model::time::Timestamp;

    use super::ServicePhase::{Canary, Paused, Removed, Rolling, RollingBack, Steady, Waiting};
    use super::*;

    #[test]
    fn phase_follows_from_the_stored_fields() {
        let (step, finishing) = (Some(RolloutPhase::Step(0)), Some(RolloutPhase::Finishing));
        #[rustfmt::skip]
        let cases = [ // waits, update, rollout, phase
            (false, None,                               None,         Steady),
            (false, Some(UpdateState::Completed),       None,         Steady),
            (true,  None,                               None,         Waiting),
            (true,  Some(UpdateState::Paused),          None,         Waiting),
            (false, Some(UpdateState::Updating),        None,         Rolling),
            (false, Some(UpdateState::Updating),        finishing,    Rolling),
            (false, Some(UpdateState::RollbackStarted), None,         RollingBack),
            (false, Some(UpdateState::RollbackPaused),  None,         Paused),
            (false, Some(UpdateState::Updating),        step.clone(), Canary { is_held: false }),
            (false, Some(UpdateState::Paused),          step.clone(), Canary { is_held: true }),
            (true,  None,                               step,         Canary { is_held: true }),
        ];
        let (now, split) = (Timestamp::default(), TrafficSplit { new_version: 2, percent: 0 });
        for (waits, update, rollout, phase) in cases {
            let mut service = Service::new(ServiceId(1), ServiceSpec::default(), now);
            service.waiting = waits.then(Box::default);
            service.update = update.map(|state| UpdateStatus::new(state, "", now));
            service.rollout = rollout.map(|phase| Box::new(RolloutStatus::new(1, split, phase, now)));
            assert_eq!(ServicePhase::of(&service), phase, "{service:?}");
            service.removed = true;
            assert_eq!(ServicePhase::of(&service), Removed);
        }
    }
}
