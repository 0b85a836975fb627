//! Why a task that should run does not start yet. The planner releases tasks by these rules, and `service explain`
//! shows them.
//!
//! A task is held at two points: before it gets a node, and when this node has prepared it. Not here: the waits of the node
//! itself, such as for an image or a lease, which it reports in the status of the task.

use std::time::Duration;

use model::limits::stop_time_max;
use model::object::task_error::TaskCause;
use model::object::{Service, Task, TaskSlot, TaskState};
use model::policy::slot_order::SlotOrder;
use model::time::Timestamp;
use store::Tables;

use super::overlap;
use crate::services::pass::{TaskNodeState, age, is_alive};

/// How long a new task waits until the task that it replaces has stopped, in addition to the grace periods that the
/// service sets. After that, the new task starts anyway.
const PREDECESSOR_WAIT: Duration = Duration::from_secs(60);

/// What a task waits for. `until` is the time at which the wait ends at the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskHold {
    /// The start conditions of the service are not met (`start_order`).
    OtherService,
    /// A network has no free address (`allocate`).
    Address,
    /// The node with the data of the task cannot run it now, or a job works on this data (`placement::data`).
    Data,
    /// No node is suitable (`placement`).
    Node,
    RestartDelay {
        until: Timestamp,
    },
    /// An earlier task of the slot has not stopped (`handover`).
    Predecessor {
        until: Option<Timestamp>,
    },
    /// The task in the previous slot is still starting (`slot_order`).
    PreviousSlot {
        until: Option<Timestamp>,
    },
}

impl TaskHold {
    pub fn of(tables: &Tables, task: &Task, now: Timestamp) -> Option<Self> {
        let service = tables.services.get(task.service).filter(|_| task.start_at.is_some());
        Self::before_assignment(task).or_else(|| Self::before_start(tables, service?, task, now))
    }

    /// Returns why the task gets no node. The step that holds the task stores the details in its error.
    fn before_assignment(task: &Task) -> Option<Self> {
        match (task.status.state, task.status.error.cause()?) {
            (TaskState::New, TaskCause::WaitingForService) => Some(Self::OtherService),
            (TaskState::New, _) => Some(Self::Address),
            (TaskState::Pending, TaskCause::WaitingForData) => Some(Self::Data),
            (TaskState::Pending, _) => Some(Self::Node),
            _ => None,
        }
    }

    /// Returns why a task with the desired state `Ready` keeps this state.
    pub(crate) fn before_start(
        tables: &Tables,
        service: &Service,
        task: &Task,
        now: Timestamp,
    ) -> Option<Self> {
        let start_at = task.start_at.unwrap_or(now);
        let others = || tables.tasks_of_slot(task.service, task.slot).filter(|other| other.id != task.id);
        let stopping = || others().filter(|other| !other.should_run() && is_alive(tables, other));
        let grace =
            stopping().filter_map(|old| service.spec_at(old.spec)?.task.container.stop_grace_period).max();
        let until = start_at.plus(PREDECESSOR_WAIT).plus(grace.map(stop_time_max).unwrap_or_default());
        // A group member need not wait for a running predecessor, because its main task has already
        // waited for the old group.
        let main = task.main_task().and_then(|main| tables.tasks.get(main));
        let has_wanted = main.is_none() && others().any(|other| other.should_run());
        let has_stopping = stopping().next().is_some();
        if now < start_at {
            Some(Self::RestartDelay { until: start_at })
        } else if has_wanted && overlap::waits_for_stop(tables, service, task)
            || has_stopping && task.takes_place_of_predecessor
            || main.is_some_and(|main| main.desired != TaskState::Running || !main.is_on_node())
        {
            Some(Self::Predecessor { until: None })
        } else if has_stopping && now < until {
            Some(Self::Predecessor { until: Some(until) })
        } else {
            previous_slot(tables, SlotOrder::of(service.spec())?, task, now)
        }
    }
}

/// Returns `true` if the task gets no node for a known reason, such as missing resources or a full subnet.
pub(crate) fn is_blocked(task: &Task) -> bool {
    TaskHold::before_assignment(task).is_some()
        && task.status.error.cause() != Some(TaskCause::WaitingForRoom)
}

pub(crate) fn waits_for_service(task: &Task) -> bool {
    task.should_run() && TaskHold::before_assignment(task) == Some(TaskHold::OtherService)
}

fn previous_slot(tables: &Tables, order: SlotOrder, task: &Task, now: Timestamp) -> Option<TaskHold> {
    let TaskSlot::Number(number) = task.slot else { return None };
    let wanted = |slot| {
        let tasks = tables.tasks_of_slot(task.service, TaskSlot::Number(slot));
        // A prepared successor does not count, because it waits until all other slots are ready.
        tasks.filter(|task| task.should_run()).max_by_key(|task| (task.desired, age(task)))
    };
    let previous = (1..number).rev().find_map(wanted)?;
    if is_restart(task) || is_restart(previous) {
        return None;
    }
    if previous.desired < TaskState::Running || waits_for_service(task) {
        return Some(TaskHold::PreviousSlot { until: None });
    }
    if previous.is_serving()
        || !previous.status.error.is_empty()
        || TaskNodeState::of(tables, previous).is_lost()
    {
        return None;
    }
    // The time only counts from the start of the program, so that a slow image pull does not change the order.
    let until =
        (previous.status.state >= TaskState::Starting).then(|| previous.status.applied_at.plus(order.wait));
    until.is_none_or(|until| now < until).then_some(TaskHold::PreviousSlot { until })
}

pub(crate) fn is_restart(task: &Task) -> bool {
    task.restarts.as_ref().is_some_and(|restarts| restarts.count > 0)
}
