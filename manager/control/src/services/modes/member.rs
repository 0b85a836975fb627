//! Members of a group: runs one task next to each task of the main service, and restarts it there.
//!
//! Pure. Members follow the main tasks as they are stored, not as the same pass changes them, because the two services can
//! be written in separate proposals, of which one fails.
//!
//! Not here: replacing whole groups (`group`).

use std::sync::Arc;

use model::object::group::GroupRole;
use model::object::scaling::{replicas, set_scaled_replicas};
use model::object::{Task, TaskSlot, TaskState};

use super::{ModeProgress, ModeRules};
use crate::placement::TaskPlacement;
use crate::services::modes;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, WakeTarget, mark_assigned};
use crate::services::replace::restart_policy::{RestartCause, successor};
use crate::services::replace::{canary, reap, slot};
use crate::services::rollback::failure;
use crate::services::start::group;
use crate::services::start::new_task::{self, NewTask, StartCondition};

pub(super) struct Member;

impl ModeRules for Member {
    fn reconcile(
        &self,
        pass: &mut PlanningPass,
        context: &mut ServiceContext,
    ) -> Option<Box<dyn ModeProgress>> {
        let mut slots = super::slots(pass, context);
        if let Some(main) = pass.tables().main_service(context.service.spec()).cloned() {
            slots.extend(pass.tables().tasks_of_service(main.id).map(|task| task.slot));
            let wanted = replicas(main.spec());
            if wanted != replicas(context.service.spec()) {
                context.edit(pass, |service| {
                    set_scaled_replicas(Arc::make_mut(&mut service.current.spec), wanted)
                });
            }
        }
        for slot in slots {
            if pass.defer_if_full(context.service.id) {
                break;
            }
            modes::check_slot(pass, context, slot);
        }
        None
    }

    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
        create_missing(pass, context, slot);
        for task in pass.tasks_of_slot(context.service.id, slot) {
            match task.main_task().and_then(|main| pass.draft.before().tasks.get(main)).cloned() {
                Some(main) if is_active(&main) => follow(pass, context, &task, &main),
                Some(main) if main.is_suspected => {} // the group can still continue
                Some(main) if main.desired != TaskState::Remove => pass.stop(task.id),
                Some(_) | None => pass.stop_and_delete(task.id),
            }
        }
        slot::release(pass, context, slot);
        reap::slot(pass, context, slot);
    }
}

fn is_active(main: &Task) -> bool {
    main.should_run() && !main.status.state.is_final()
}

fn create_missing(pass: &mut PlanningPass, context: &ServiceContext, slot: TaskSlot) {
    let stored = pass.draft.before();
    let member = &context.service;
    let Some(service) = stored.main_service(member.spec()) else { return };
    let mains: Vec<_> =
        stored.tasks_of_slot(service.id, slot).filter(|main| is_active(main)).cloned().collect();
    for main in mains {
        let exists = pass.tables().member_tasks(&main).any(|task| task.service == member.id);
        if let Some(spec) = group::member_spec(&main, member).filter(|_| !exists) {
            create(
                pass,
                context,
                &main,
                NewTask { spec, start: StartCondition::AfterPredecessor, restarts: None },
            );
        }
    }
}

fn create(pass: &mut PlanningPass, context: &ServiceContext, main: &Task, beginning: NewTask) {
    let id = new_task::create_in_run(pass, context, main.slot, beginning, None);
    pass.draft.edit_task(id, |task| task.group = Some(Box::new(GroupRole::Member { main: main.id })));
}

/// Assigns a task to the node of its main task, or restarts it there.
fn follow(pass: &mut PlanningPass, context: &mut ServiceContext, task: &Task, main: &Task) {
    let now = pass.now;
    match (task.status.state, main.node.filter(|_| main.is_on_node())) {
        _ if !task.should_run() => {}
        (TaskState::Pending, Some(node)) => {
            let placement = TaskPlacement { task: task.id, node, granted: None };
            pass.draft.edit_task(task.id, |task| mark_assigned(task, placement, now));
        }
        (TaskState::Pending, None) => {
            let reason = format!("its main task has no node: {}", main.status.error);
            if !main.status.error.is_empty() {
                pass.draft.edit_task(task.id, |task| task.status.error = reason.into());
            }
        }
        (state, _) if state.is_final() => match task.start_at.filter(|at| *at > now) {
            Some(at) => pass.wake(at, WakeTarget::Slot(task.service, task.slot)), // rejected during its restart delay
            None => restart(pass, context, task, main),
        },
        _ => {}
    }
}

fn restart(pass: &mut PlanningPass, context: &mut ServiceContext, task: &Task, main: &Task) {
    if !pass.tables().tasks.get(main.id).is_some_and(|main| is_active(main)) {
        return; // the whole group has just ended
    }
    let policy = context.service.spec().task.restart.clone().unwrap_or_default();
    let cause = RestartCause::of_ended(task);
    let next = successor(&policy, false, task, cause, pass.run_time(task), pass.now);
    if next.is_none() && task.status.state == TaskState::Complete {
        return; // the task keeps its desired state, with which it counts as ready
    }
    if cause == RestartCause::Ended {
        if context.phase().is_updating() {
            failure::note_failure(pass, context, task);
        }
        note_end_in_rollout(pass, task, main);
    }
    pass.stop(task.id);
    if let Some(next) = next {
        let start = StartCondition::NotBefore(next.start_at);
        create(pass, context, main, NewTask { spec: task.spec, start, restarts: next.restarts });
    }
}

/// For the gates of a rollout, the end of a member counts like the end of its main task.
fn note_end_in_rollout(pass: &mut PlanningPass, task: &Task, main: &Task) {
    let of_main = pass.tables().services.get(main.service).cloned().map(ServiceContext::new);
    if let Some(mut context) = of_main.filter(|context| context.phase().is_canary()) {
        canary::note_end(
            pass,
            &mut context,
            &Task { id: task.id, status: task.status.clone(), ..main.clone() },
        );
    }
}
