//! Creates a task in a slot, and holds it back if it may not start yet.

use model::object::task::RestartHistory;
use model::object::{Task, TaskId, TaskSlot, TaskState};
use model::time::Timestamp;

use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, WakeTarget};
use crate::services::spec::halted::spec_of_new_slot;
use crate::services::start::group::role_of_new_task;
use crate::services::start::start_order::waiting_error;

/// Initial properties of a new task.
pub(crate) struct NewTask {
    pub spec: u64,
    pub start: StartCondition,
    pub restarts: Option<Box<RestartHistory>>,
}

impl NewTask {
    /// Returns the properties of a task with the service's current spec. With `has_predecessor`, the task only starts
    /// after the earlier tasks of its slot have stopped.
    pub fn current(context: &ServiceContext, has_predecessor: bool) -> Self {
        let start =
            if has_predecessor { StartCondition::AfterPredecessor } else { StartCondition::Immediately };
        Self { spec: context.service.current.number, start, restarts: None }
    }
}

/// Condition under which a new task may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartCondition {
    Immediately,
    /// The task starts when the earlier tasks of its slot have stopped, or after `PREDECESSOR_WAIT`.
    AfterPredecessor,
    /// The task starts at this time, or later if the earlier tasks of its slot are still running. It waits for them for
    /// at most `PREDECESSOR_WAIT`.
    NotBefore(Timestamp),
}

pub(crate) fn create(pass: &mut PlanningPass, context: &ServiceContext, slot: TaskSlot, beginning: NewTask) {
    let spec = spec_of_new_slot(pass.tables(), &context.service, slot).unwrap_or(beginning.spec);
    create_in_run(
        pass,
        context,
        slot,
        NewTask { spec, ..beginning },
        context.service.job.map(|job| job.iteration),
    );
}

/// Creates a task that belongs to this run of a job.
pub(crate) fn create_in_run(
    pass: &mut PlanningPass,
    context: &ServiceContext,
    slot: TaskSlot,
    beginning: NewTask,
    run: Option<u64>,
) -> TaskId {
    let goal = context.mode().desired_state();
    let (desired, start_at) = match beginning.start {
        // In a service with an order, `slot::release` starts each task when it is its turn.
        StartCondition::Immediately if context.slot_order().is_none() => (goal, None),
        StartCondition::Immediately | StartCondition::AfterPredecessor => (TaskState::Ready, Some(pass.now)),
        StartCondition::NotBefore(at) => (TaskState::Ready, Some(at)),
    };
    let id = TaskId::generate(pass.random);
    let mut task = Task::new(id, context.service.id, slot, beginning.spec, desired);
    // The store replaces this time when it writes the task. Until then, this pass needs it to find the newest task
    // of a slot.
    task.meta.created_at = pass.now;
    let spec = context.service.spec_at(beginning.spec);
    // A task stays in state `New` until its service may start and the task has all addresses. Only `Pending` tasks
    // are assigned to a node.
    let ingress = pass.tables().ingress();
    let is_addressed = spec.is_some_and(|spec| spec.address_networks(ingress).next().is_some());
    let is_current = beginning.spec == context.service.current.number;
    let waiting = context.service.waiting.as_deref().filter(|_| is_current);
    let is_held = is_addressed || waiting.is_some();
    task.status.state = if is_held { TaskState::New } else { TaskState::Pending };
    task.status.error = waiting_error(waiting);
    pass.unaddressed.extend(is_addressed.then_some(id));
    task.status.at = pass.now;
    task.status.applied_at = pass.now;
    task.start_at = start_at;
    task.restarts = beginning.restarts;
    task.job_iteration = run;
    task.group = role_of_new_task(pass.tables(), &context.service, slot, beginning.spec);
    if let Some(at) = start_at {
        pass.wake(at.max(pass.now), WakeTarget::Slot(context.service.id, slot));
    }
    pass.draft.set_task(task);
    id
}
