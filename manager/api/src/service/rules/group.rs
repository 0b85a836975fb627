//! Rules for requests that affect a group. The main service and its members can be created in any order.
//!
//! Not here: settings that no member can have (`policy::conflicts`), and privileges (`store::groups`).

use model::object::service::UpdateState;
use model::object::volume::{has_single_writer, local_data};
use model::object::{Service, ServiceSpec};
use model::policy::group::{can_be_in_group, main_service_name};
use model::policy::rollout::RolloutPolicy;
use model::time::Timestamp;
use store::{ProposedChange, Tables};

use super::RequestedSpec;
use crate::http::error::ApiError;

pub fn check(tables: &Tables, spec: &ServiceSpec) -> Result<(), ApiError> {
    if let Some(main) = tables.main_service(spec) {
        check_pair(main.spec(), spec)?;
    }
    tables.member_services(&spec.name).try_for_each(|member| check_pair(spec, member.spec()))
}

/// A service stays in its group, because a rollback could otherwise start it outside of a network such as a VPN.
pub fn check_update(current: &ServiceSpec, next: &ServiceSpec) -> Result<(), ApiError> {
    let name = &next.name;
    match main_service_name(&next.labels) {
        main if main != main_service_name(&current.labels) => Err(ApiError::invalid(format!(
            "the existing service {name} cannot join, leave or change a group. Remove it with `swarm service rm {name}`, \
             and create it again"
        ))),
        Some(main) if next.mode != current.mode => Err(ApiError::invalid(format!(
            "service {name} has one task for each task of {main}. Scale the group with `swarm service scale {main}=N`"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Returns the rollbacks of the members for the aborted update of a main service. Their updates would otherwise continue,
/// and replace the old groups that the user wants to keep.
pub fn abort_members(
    tables: &Tables,
    main: &Service,
    now: Timestamp,
) -> Result<Vec<ProposedChange>, ApiError> {
    let is_updating = |service: &Service| {
        // A rollback never undoes the rotation of a secret.
        let state =
            service.update.as_ref().filter(|update| !update.started_by_rotation).map(|update| update.state);
        service.previous.is_some() && matches!(state, Some(UpdateState::Updating | UpdateState::Paused))
    };
    let members =
        tables.member_services(main.name()).filter(|member| is_updating(main) && is_updating(member));
    members.map(|member| super::update(tables, member, None, RequestedSpec::RollBack, now)).collect()
}

fn check_pair(main: &ServiceSpec, member: &ServiceSpec) -> Result<(), ApiError> {
    let has_data = has_single_writer(member) || !local_data(&member.task.container).is_empty();
    let reason = if let Some(other) = main_service_name(&main.labels) {
        format!("that service is a member itself. Join {other} instead")
    } else if !can_be_in_group(main) {
        "jobs and processes cannot have members".into()
    } else if main.mode.name() != member.mode.name() {
        format!("both need the same mode. Use the mode {}", main.mode.name())
    } else if has_data && RolloutPolicy::of(main).is_some() {
        "in a canary or blue-green rollout, old and new members would write to the same data. Use --canary off".into()
    } else {
        return Ok(());
    };
    Err(ApiError::invalid(format!(
        "service {} cannot be in the group of {}: {reason}",
        member.name, main.name
    )))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::ServiceId;
    use model::object::service::UpdateStatus;
    use model::policy::group::WITH_LABEL;
    use store::ObjectWrite;

    use super::*;

    fn updated(id: u128, mut spec: ServiceSpec, state: UpdateState) -> Service {
        spec.task.container.image = "old".into();
        let mut service = Service::new(ServiceId(id), spec.clone(), Timestamp(1));
        spec.task.container.image = "new".into();
        service.replace_spec(Arc::new(spec), Timestamp(2));
        service.update = Some(UpdateStatus::new(state, "", Timestamp(2)));
        service
    }

    #[test]
    fn an_abort_includes_the_members_whose_update_is_unfinished() {
        use UpdateState::{Completed, Paused, Updating};
        for (of_main, of_member, rollbacks) in [
            (Updating, Updating, 1),
            (Updating, Paused, 1),
            (Updating, Completed, 0),
            (Completed, Updating, 0),
        ] {
            let main = updated(1, ServiceSpec { name: "web".into(), ..ServiceSpec::default() }, of_main);
            let labels = [(WITH_LABEL.into(), "web".into())].into();
            let member =
                updated(2, ServiceSpec { name: "cache".into(), labels, ..ServiceSpec::default() }, of_member);
            let mut tables = Tables::default();
            ProposedChange::Service(ObjectWrite::create(member)).preview(&mut tables);
            assert_eq!(abort_members(&tables, &main, Timestamp(3)).unwrap().len(), rollbacks);
        }
    }
}
