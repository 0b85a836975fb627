//! Pauses, resumes and promotes the update or rollback of a service at the request of a user. Pure.
//!
//! The planner finishes the slots that it is replacing, and replaces no further slots until the update is resumed
//! (`control::services::update`).

use control::services::is_up_to_date;
use model::object::Service;
use model::object::service::{UpdateState, UpdateStatus};
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::http::error::ApiError;

/// Returns the change that pauses the update or rollback in progress.
pub fn pause(
    tables: &Tables,
    service: &Service,
    user: &str,
    now: Timestamp,
) -> Result<ProposedChange, ApiError> {
    let mut value = service.clone();
    if value.update.is_none() && has_outdated_tasks(tables, service) {
        // A user has just changed the service, and the planner has not started the update yet. Create the status of the
        // update here, so that it can be paused before its first step.
        value.update = Some(UpdateStatus::new(UpdateState::Updating, "", now));
    }
    if value.update.as_mut().is_some_and(|update| update.pause(user, now)) {
        return Ok(ProposedChange::Service(ObjectWrite::update(value)));
    }
    let name = service.name();
    Err(ApiError::conflict(if value.update.is_some_and(|update| update.state.is_paused()) {
        format!(
            "the update of service {name} is already paused. Continue it with `swarm rollout resume {name}`"
        )
    } else {
        format!("service {name} has no update in progress")
    }))
}

/// Returns the change that continues a paused update or rollback.
pub fn resume(service: &Service, user: &str, now: Timestamp) -> Result<ProposedChange, ApiError> {
    let mut value = Service { is_halted: false, ..service.clone() };
    if value.update.as_mut().is_some_and(|update| update.resume(user, now)) {
        return Ok(ProposedChange::Service(ObjectWrite::update(value)));
    }
    let name = service.name();
    Err(ApiError::conflict(if value.update.is_some_and(|update| update.state.is_in_progress()) {
        format!("the update of service {name} is not paused")
    } else {
        format!("service {name} has no paused update")
    }))
}

/// Returns the change that ends the current step of a rollout, whatever its gates report. Also resumes the update.
pub fn promote(service: &Service, user: &str, now: Timestamp) -> Result<ProposedChange, ApiError> {
    let mut value = Service { is_halted: false, ..service.clone() };
    let update = value.update.as_mut().filter(|update| !update.state.is_rollback());
    let is_forward = update.map(|update| update.resume(user, now)).is_some();
    if is_forward && control::rollouts::promote(&mut value, &format!("promoted by {user}"), now) {
        return Ok(ProposedChange::Service(ObjectWrite::update(value)));
    }
    let name = service.name();
    Err(ApiError::conflict(match &service.rollout {
        Some(status) => format!(
            "cannot promote the rollout of service {name} now: {}. Follow it with `swarm rollout status {name}`",
            status.message
        ),
        None => format!("service {name} has no canary or blue-green rollout in progress"),
    }))
}

fn has_outdated_tasks(tables: &Tables, service: &Service) -> bool {
    let mut tasks = tables.tasks_of_service(service.id).filter(|task| task.should_run());
    service.job.is_none()
        && tasks.any(|task| {
            let node = task.node.and_then(|node| tables.nodes.get(node)).map(|node| &**node);
            !is_up_to_date(service, task, node)
        })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::service::UpdateState::*;
    use model::object::{ServiceId, ServiceSpec, Task, TaskId, TaskSlot, TaskState};

    use model::object::rollout::{RolloutPhase, RolloutStatus, TrafficSplit};

    use super::super::{RequestedSpec, update};
    use super::*;

    const NOW: Timestamp = Timestamp(9);

    fn service(state: Option<UpdateState>) -> Service {
        let spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let mut service = Service::new(ServiceId(1), spec, Timestamp(1));
        service.update = state.map(|state| UpdateStatus {
            slots: 4,
            failed: 1,
            started_by_rotation: true,
            ..UpdateStatus::new(state, "before", Timestamp(2))
        });
        service
    }

    #[test]
    fn new_placement_during_a_rollout_keeps_the_target_of_an_abort() {
        let mut service = service(Some(Updating));
        let mut spec = ServiceSpec::clone(service.spec());
        spec.task.container.image = "web:2".into();
        service.replace_spec(Arc::new(spec.clone()), NOW);
        let split = TrafficSplit { new_version: 2, percent: 10 };
        service.rollout = Some(Box::new(RolloutStatus::new(1, split, RolloutPhase::Step(0), NOW)));
        spec.task.placement.constraints.push("node.role==worker".into());
        let change = update(&Tables::default(), &service, None, RequestedSpec::New(Arc::new(spec)), NOW);
        let Ok(ProposedChange::Service(ObjectWrite::Update { value, .. })) = change else {
            panic!("{change:?}")
        };
        assert_eq!(value.previous, Some(1));
    }

    /// Returns the update status that `change` writes, or the message of the error.
    fn written(change: Result<ProposedChange, ApiError>) -> Result<UpdateStatus, String> {
        match change {
            Ok(ProposedChange::Service(ObjectWrite::Update { value, .. })) => {
                Ok(value.update.clone().expect("the update has a status"))
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => {
                assert!(error.is_conflict(), "{error:?}");
                Err(error.message)
            }
        }
    }

    #[test]
    fn only_updates_in_progress_are_paused_and_only_paused_updates_are_resumed() {
        let idle = "service web has no update in progress";
        let again =
            "the update of service web is already paused. Continue it with `swarm rollout resume web`";
        let (none, runs) = ("service web has no paused update", "the update of service web is not paused");
        #[rustfmt::skip]
        let cases = [ // state before, after `pause`, after `resume`
            (None,                    Err(idle),                                        Err(none)),
            (Some(Updating),          Ok((Paused, "update paused by alice")),           Err(runs)),
            (Some(Paused),            Err(again),                                       Ok((Updating, "update resumed by alice"))),
            (Some(Completed),         Err(idle),                                        Err(none)),
            (Some(RollbackStarted),   Ok((RollbackPaused, "rollback paused by alice")), Err(runs)),
            (Some(RollbackPaused),    Err(again),                                       Ok((RollbackStarted, "rollback resumed by alice"))),
            (Some(RollbackCompleted), Err(idle),                                        Err(none)),
        ];
        let shown = |change| written(change).map(|update| (update.state, update.message));
        for (state, paused, resumed) in cases {
            let expected = |result: Result<(UpdateState, &str), &str>| {
                result.map(|(state, text)| (state, text.to_owned())).map_err(str::to_owned)
            };
            let service = service(state);
            assert_eq!(
                shown(pause(&Tables::default(), &service, "alice", NOW)),
                expected(paused),
                "{state:?}"
            );
            assert_eq!(shown(resume(&service, "alice", NOW)), expected(resumed), "{state:?}");
        }
    }

    #[test]
    fn resumed_update_keeps_its_progress_and_forgets_failures() {
        let service = service(Some(Paused));
        let paused = service.update.clone().expect("the update is paused");
        let expected = UpdateStatus {
            state: Updating,
            message: "update resumed by alice".into(),
            failed: 0,
            progress_at: NOW,
            ..paused
        };
        assert!(expected.started_by_rotation, "a failed rotation is still rolled back");
        assert_eq!(written(resume(&service, "alice", NOW)), Ok(expected));
    }

    #[test]
    fn update_can_be_paused_before_its_first_step() {
        let mut service = service(None);
        let mut tables = Tables::default();
        let task = Task::new(TaskId(1), service.id, TaskSlot::Number(1), 1, TaskState::Running);
        tables.set(task.id, Some(Arc::new(task)));
        assert!(pause(&tables, &service, "alice", NOW).is_err(), "the task is up to date");
        let mut spec = ServiceSpec::clone(service.spec());
        spec.task.force_update += 1;
        service.replace_spec(spec.into(), NOW);
        let paused = written(pause(&tables, &service, "alice", NOW)).unwrap();
        assert_eq!((paused.state, paused.slots), (Paused, 0));
    }
}
