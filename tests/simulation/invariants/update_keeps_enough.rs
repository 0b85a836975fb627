//! Invariant: the planner never takes more slots out of service at the same time than the update configuration allows.
//! Users choose this configuration so that the remaining tasks can handle the load.
//!
//! A slot counts as being replaced from the moment its serving task is stopped in favour of a successor, until the
//! successor serves, ends or is stuck. Failures of the successor itself are not caused by the update.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::limits::MOVES_SHARE_PERCENT;
use model::object::lifecycle::UpdateConfig;
use model::object::service::UpdateState;
use model::object::{NodeState, Service, ServiceId, Task, TaskSlot, TaskState};
use store::{ObjectWrite, ProposedChange, Tables};

#[derive(Debug, Default)]
pub struct UpdateKeepsEnough {
    in_replacement: BTreeSet<(ServiceId, TaskSlot)>,
}

impl UpdateKeepsEnough {
    pub fn check(
        &mut self,
        decided_on: &Tables,
        before: &Tables,
        after: &Tables,
        changes: &[ProposedChange],
    ) -> Result<(), String> {
        self.in_replacement.retain(|(service, slot)| is_in_replacement(after, *service, *slot));
        let mut widened = BTreeSet::new();
        for change in changes {
            let ProposedChange::Task(ObjectWrite::Update { value, .. }) = change else { continue };
            let (Some(old), Some(new)) = (before.tasks.get(value.id), after.tasks.get(value.id)) else {
                continue;
            };
            let place = (new.service, new.slot);
            let ended_by_itself = new.status.state.is_final();
            let is_stopped = old.should_run() && new.desired == TaskState::Shutdown && !ended_by_itself;
            if is_stopped && serves(before, old) && is_in_replacement(after, place.0, place.1) {
                self.in_replacement.insert(place);
                widened.insert(new.service);
            }
        }
        for id in widened {
            let Some(service) = after.services.get(id).filter(|service| !service.spec().mode.is_job()) else {
                continue;
            };
            let slots: BTreeSet<TaskSlot> = after.tasks_of_service(id).map(|task| task.slot).collect();
            // The owner may have changed the configuration after the leader decided, so allow the higher of the old and
            // the new limit.
            let decided = decided_on
                .services
                .get(id)
                .map_or(0, |service| slots_out_of_service_max(service, slots.len()));
            let allowed = decided.max(slots_out_of_service_max(service, slots.len()));
            let out: Vec<String> = self
                .in_replacement
                .iter()
                .filter(|(service, _)| *service == id)
                .map(|(_, slot)| slot.to_string())
                .collect();
            if out.len() > allowed {
                return Err(format!(
                    "{} slots of {} are out of service, but only {allowed} are allowed: {}",
                    out.len(),
                    service.name(),
                    out.join(", ")
                ));
            }
        }
        Ok(())
    }
}

/// Returns the maximum number of slots that can be out of service at the same time.
fn slots_out_of_service_max(service: &Service, slots: usize) -> usize {
    let state = service.update.as_ref().map(|update| update.state);
    let config = match state {
        Some(UpdateState::RollbackStarted) => &service.spec().rollback,
        Some(_) | None => &service.spec().update,
    };
    match config {
        Some(UpdateConfig { parallelism: 0, .. }) => usize::MAX,
        Some(UpdateConfig { parallelism, .. }) => *parallelism as usize,
        None if matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted)) => 1,
        None => (slots * MOVES_SHARE_PERCENT).div_ceil(100).max(1),
    }
}

fn is_in_replacement(tables: &Tables, service: ServiceId, slot: TaskSlot) -> bool {
    let tasks: Vec<&Arc<Task>> =
        tables.tasks_of_slot(service, slot).filter(|task| task.should_run()).collect();
    let is_stuck = |task: &Task| {
        let lost = task.node.is_some() && !is_up(tables, task);
        let waits = task.status.state < TaskState::Assigned && !task.status.error.is_empty();
        lost || waits || task.status.state.is_final() || task.restarts.is_some()
    };
    !tasks.is_empty() && !tasks.iter().any(|task| serves(tables, task) || is_stuck(task))
}

fn serves(tables: &Tables, task: &Task) -> bool {
    task.is_serving() && is_up(tables, task)
}

fn is_up(tables: &Tables, task: &Task) -> bool {
    let node = task.node.and_then(|node| tables.nodes.get(node));
    node.is_some_and(|node| node.status.state != NodeState::Down)
}
