//! Whether the new task of a slot may run at the same time as the old task.

use model::object::lifecycle::UpdateOrder;
use model::object::writers::mounted_for_writing;
use model::object::{Service, Task, TaskState};
use model::policy::slot_order::SlotOrder;
use store::Tables;

use crate::placement;
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::spec::mode::SlotMode;
use crate::services::spec::phase::ServicePhase;
use crate::services::spec::update_order::OrderReason;

/// Returns `true` if the task must not start while an older task of its slot should run.
pub(crate) fn waits_for_stop(tables: &Tables, service: &Service, task: &Task) -> bool {
    task.desired <= TaskState::Ready
        && !SlotMode::of(service).runs_to_completion()
        && !ServicePhase::of(service).is_canary()
        && (task.takes_place_of_predecessor
            || OrderReason::of(tables, service).order() != UpdateOrder::StartFirst)
}

/// Returns `true` if a successor on another node replaces the task, because the engine of its node is dead. Nothing can stop
/// the task, so both must be allowed to run at the same time.
pub(crate) fn leaves_dead_engine(pass: &PlanningPass, task: &Task) -> bool {
    let service = pass.tables().services.get(task.service).filter(|_| task.status.is_impaired);
    service.is_some_and(|service| {
        let spec = service.spec();
        !placement::has_data(pass.tables(), service)
            && SlotOrder::of(spec).is_none()
            && !spec.never_restarts()
    })
}

pub(crate) fn starts_first(pass: &PlanningPass, context: &ServiceContext) -> bool {
    OrderReason::of(pass.tables(), &context.service).order() == UpdateOrder::StartFirst
}

/// Returns `true` if tasks may move back to a node that has returned. No command has requested this move, so the new task
/// must start first, unless the user has configured the order (G16).
pub(crate) fn may_move_back(pass: &PlanningPass, context: &ServiceContext) -> bool {
    let is_configured =
        matches!(OrderReason::of(pass.tables(), &context.service), OrderReason::Configured(_));
    !context.service.spec().never_restarts()
        && (is_configured || starts_first(pass, context) || can_overlap(pass, context))
}

/// Returns `true` if nothing but the default order keeps two tasks of a slot from running on different nodes at the same time.
pub(crate) fn can_overlap(pass: &PlanningPass, context: &ServiceContext) -> bool {
    // Check for writable mounts separately, because `OrderReason` does not count shared storage as data.
    let writes = |service: &Service| !mounted_for_writing(service.spec(), service.id, 1).is_empty();
    !writes(&context.service)
        && !pass.tables().others_in_group(&context.service).any(|member| writes(member))
        && matches!(
            OrderReason::of(pass.tables(), &context.service),
            OrderReason::NoClients | OrderReason::NetworkOfNode
        )
}
