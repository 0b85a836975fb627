//! The main task of a group: which members it gets, and when a change of the members replaces it.
//!
//! Pure. A new or changed member replaces whole groups, with the update settings of the main service. The status of this
//! update belongs to the member, so that its failure never rolls the main service back.
//!
//! Not here: the tasks of the members (`modes::member`).

use model::object::group::{GroupMember, GroupRole};
use model::object::{Service, Task, TaskSlot, TaskState};
use store::Tables;

use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, age};
use crate::services::spec::phase::ServicePhase;
use crate::services::spec::up_to_date::{SpecComparison, likeness_of, matches_current_spec};

/// Returns the role of a new task with the spec `number`. A member keeps the spec that it had in this slot if its own update
/// is held, or if the main task is outdated, such as the old task next to a canary.
pub(crate) fn role_of_new_task(
    tables: &Tables,
    main: &Service,
    slot: TaskSlot,
    number: u64,
) -> Option<Box<GroupRole>> {
    let mut members = tables.current_members(main);
    if members.is_empty() {
        return None;
    }
    let is_outdated = likeness_of(main, number) == SpecComparison::Different;
    let earlier = tables.tasks_of_slot(main.id, slot).filter(|task| !is_outdated || task.spec == number);
    let previous = earlier.max_by_key(|task| age(task));
    for member in &mut members {
        let kept = tables.services.get(member.service).filter(|service| is_outdated || is_held(service));
        if let Some(spec) = kept.zip(previous).and_then(|(service, task)| member_spec(task, service)) {
            member.spec = spec;
        }
    }
    GroupRole::of_main(members)
}

/// Returns the number of the spec with which a member runs next to a main task.
pub(crate) fn member_spec(main: &Task, member: &Service) -> Option<u64> {
    let found = main.members().iter().find(|listed| listed.service == member.id)?;
    member.spec_at(found.spec).map(|_| found.spec)
}

/// Returns `false` if the task must be replaced, because its service has a new or changed member.
pub(crate) fn has_current_members(tables: &Tables, main: &Service, task: &Task) -> bool {
    tables.member_services(main.name()).all(|member| {
        let node = task.node.and_then(|node| tables.nodes.get(node)).map(|node| &**node);
        member_spec(task, member).is_some_and(|spec| {
            is_held(member) || matches_current_spec(likeness_of(member, spec), member, node)
        })
    })
}

/// Removes the services that no longer exist from the members of all tasks, which would otherwise never be ready again.
pub(crate) fn forget_removed_members(pass: &mut PlanningPass, context: &ServiceContext) {
    let tables = pass.tables();
    let exists =
        |member: &GroupMember| tables.services.get(member.service).is_some_and(|found| !found.removed);
    let tasks = tables.tasks_of_service(context.service.id).filter(|task| !task.members().iter().all(exists));
    let remaining: Vec<_> =
        tasks.map(|task| (task.id, task.members().iter().copied().filter(exists).collect())).collect();
    for (task, members) in remaining {
        pass.draft.edit_task(task, |task| task.group = GroupRole::of_main(members));
    }
}

/// Returns `true` if the node has prepared all members of the task.
pub(crate) fn are_members_prepared(tables: &Tables, main: &Task) -> bool {
    let prepared =
        tables.member_tasks(main).filter(|task| task.should_run() && task.status.state == TaskState::Ready);
    prepared.count() >= main.members().len()
}

/// Returns `true` if the task is part of the update of a member whose phase meets the condition.
pub(crate) fn is_in_update_of_member(
    tables: &Tables,
    main: &Task,
    condition: fn(ServicePhase) -> bool,
) -> bool {
    let mut members = tables.member_specs(main.members());
    members.any(|(member, spec)| condition(ServicePhase::of(member)) && spec == member.spec())
}

fn is_held(member: &Service) -> bool {
    ServicePhase::of(member).is_held()
}
