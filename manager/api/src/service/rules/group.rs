//! Rejects services that cannot form a group. The main service and its members can be created in any order.
//!
//! Not here: settings that no member can have (`policy::conflicts`), and privileges (`store::groups`).

use cluster_state::store::Tables;
use model::object::ServiceSpec;
use model::object::volume::{has_single_writer, local_data};
use model::policy::group::{can_be_in_group, main_service_name};
use model::policy::rollout::RolloutPolicy;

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
