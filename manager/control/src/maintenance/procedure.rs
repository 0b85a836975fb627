//! The steps of every maintenance: check, drain, wait for clients, act, and recover.
//!
//! The progress is a stored object, so a new leader continues it. A `NodeAction` can add conditions, but cannot skip any.

use std::collections::BTreeSet;
use std::time::Duration;

use model::foreign_text;
use model::object::maintenance::{Maintenance, MaintenancePhase};
use model::object::{Node, NodeAvailability, NodeId, NodeSpec, ServiceId};
use store::{ObjectWrite, ProposedChange, Tables};

use super::safety::{MaintenanceView, NodeObstacle};

/// Some tasks only stop after their successor has started. After this time, they end with their machine instead.
const STOP_ORDER_WAIT: Duration = Duration::from_secs(20);
/// Length to which `Maintenance::obstacle` is truncated, because it can contain text from a node.
const OBSTACLE_CHARS_MAX: usize = 500;

/// What distinguishes a reboot from a replacement. Each check must pass before the next phase begins.
pub(super) trait NodeAction {
    /// Runs first in each phase. Returns another phase if something has happened that the steps do not expect. `Finished`
    /// continues with the next node.
    fn detour(&self, turn: &NodeTurn<'_>) -> Result<Option<MaintenancePhase>, MaintenanceDelay>;

    fn check_before_drain(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay>;

    /// Returns the services whose tasks stay on the node until all others have moved.
    fn pausing_services(&self, turn: &NodeTurn<'_>) -> Result<BTreeSet<ServiceId>, MaintenanceDelay>;

    fn check_after_drain(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay>;

    fn check_action_ended(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay>;

    fn check_recovered(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay>;

    /// Returns the time limit that the current phase has exceeded, if any. The maintenance then fails.
    fn exceeded_limit(&self, turn: &NodeTurn<'_>) -> Option<Duration>;
}

/// The maintenance of one node, at the moment of a decision.
pub(super) struct NodeTurn<'a> {
    pub view: &'a MaintenanceView<'a>,
    pub maintenance: &'a Maintenance,
    pub id: NodeId,
    /// How long this leader has observed the current phase.
    pub waited: Duration,
    /// The part of `waited` since the entry last moved or was published.
    pub entry_settled_for: Duration,
}

/// Why the next phase cannot begin. In the messages, "it" is the current node.
#[derive(Debug, thiserror::Error)]
pub(super) enum MaintenanceDelay {
    #[error(transparent)]
    Waiting(#[from] NodeObstacle),
    /// Waiting would not help.
    #[error(transparent)]
    Fatal(NodeObstacle),
}

impl NodeTurn<'_> {
    pub fn node(&self) -> Result<&Node, MaintenanceDelay> {
        Ok(self.view.tables.nodes.get(self.id).ok_or(MaintenanceDelay::Fatal(NodeObstacle::Removed))?)
    }

    /// Returns the next state of the maintenance, which can be the same.
    pub fn advance(&self, action: &dyn NodeAction) -> Maintenance {
        let failed = MaintenancePhase::Failed { at: self.view.now };
        let (phase, obstacle) = match (self.next_phase(action), action.exceeded_limit(self)) {
            (Ok(next), _) => return next,
            (Err(MaintenanceDelay::Fatal(obstacle)), _) => (failed, obstacle.to_string()),
            (Err(delay), Some(limit)) => (failed, format!("{delay}, after {} minutes", limit.as_secs() / 60)),
            (Err(delay), None) => (self.maintenance.phase, delay.to_string()),
        };
        Maintenance { obstacle: foreign_text::clean(&obstacle, OBSTACLE_CHARS_MAX), ..self.enter(phase) }
    }

    pub fn enter(&self, phase: MaintenancePhase) -> Maintenance {
        let mut next = Maintenance { phase, obstacle: String::new(), ..self.maintenance.clone() };
        if phase == MaintenancePhase::Finished {
            next.done += 1;
            next.pausing.clear();
            if next.done < next.nodes.len() {
                next.phase = MaintenancePhase::Checking;
            }
        }
        next
    }

    fn next_phase(&self, action: &dyn NodeAction) -> Result<Maintenance, MaintenanceDelay> {
        use MaintenanceDelay::{Fatal, Waiting};
        use MaintenancePhase::*;
        let view = self.view;
        if let Some(phase) = action.detour(self)? {
            return Ok(self.enter(phase));
        }
        match self.maintenance.phase {
            Checking => {
                action.check_before_drain(self)?;
                view.check_interruptible(self.node()?).map_err(|obstacle| match obstacle {
                    NodeObstacle::NeverRestarts(_) => Fatal(obstacle),
                    _ => Waiting(obstacle),
                })?;
                let pausing = action.pausing_services(self)?;
                Ok(Maintenance {
                    availability: self.node()?.spec.availability,
                    pausing,
                    ..self.enter(Draining)
                })
            }
            Draining | Stopping if self.node()?.spec.availability != NodeAvailability::Drain => {
                Err(Fatal(NodeObstacle::Availability(self.node()?.spec.availability)))
            }
            Draining => {
                view.check_no_service_fails().map_err(Fatal)?;
                view.check_tasks_ended(self.node()?, |task| {
                    !self.maintenance.keeps(self.id, view.tables.main_task_or_self(task).service)
                })?;
                action.check_after_drain(self)?;
                view.check_clients_left(self.entry_settled_for)?;
                Ok(self.enter(Stopping))
            }
            Stopping => {
                view.check_tasks_ended(self.node()?, |task| {
                    self.waited < STOP_ORDER_WAIT || !task.should_run()
                })?;
                view.check_nodes_except(Some(self.id))?;
                Ok(self.enter(Acting))
            }
            Acting => action.check_action_ended(self).map(|()| self.enter(Recovering)),
            Recovering => action.check_recovered(self).map(|()| self.enter(Finished)),
            ActionFailed { .. } | Finished | Cancelled | Failed { .. } => Ok(self.maintenance.clone()),
        }
    }
}

/// Returns the proposal that stores a new maintenance, instead of the last one with the same kind of action.
pub fn begin(tables: &Tables, new: Maintenance) -> Vec<ProposedChange> {
    let earlier = tables.maintenances.iter().filter(|old| old.is_reboot() == new.is_reboot());
    let mut writes =
        Vec::from_iter(earlier.map(|old| ObjectWrite::Remove { id: old.id, read_at: old.meta.version }));
    writes.push(ObjectWrite::create(new));
    writes.into_iter().map(ProposedChange::Maintenance).collect()
}

/// Returns the proposal that stores the next state of a maintenance, and gives its node the matching availability.
pub fn changes(tables: &Tables, before: &Maintenance, next: Maintenance) -> Vec<ProposedChange> {
    let node = change_availability(tables, before, &next);
    node.into_iter().chain([ProposedChange::Maintenance(ObjectWrite::update(next))]).collect()
}

fn change_availability(tables: &Tables, before: &Maintenance, next: &Maintenance) -> Option<ProposedChange> {
    let mut node = Node::clone(tables.nodes.get(before.current()?)?);
    let present = node.spec.availability;
    // A user's change of the availability stays.
    if availability_in(before).is_some_and(|set| set != present) {
        return None;
    }
    let availability = availability_in(next).or(availability_in(before).map(|_| before.availability))?;
    node.set_spec(NodeSpec { availability, ..node.spec.clone() });
    let is_kept = availability == present || may_be_erased(before);
    (!is_kept).then(|| ProposedChange::Node(ObjectWrite::update(node)))
}

/// Returns `true` if the admin's program may have changed the machine. Only a user then activates the node.
fn may_be_erased(maintenance: &Maintenance) -> bool {
    use MaintenancePhase::*;
    !maintenance.is_reboot() && matches!(maintenance.phase, Acting | ActionFailed { .. } | Recovering)
}

/// Returns the availability that a maintenance sets for its current node.
fn availability_in(maintenance: &Maintenance) -> Option<NodeAvailability> {
    use MaintenancePhase::*;
    match maintenance.phase {
        Draining | Stopping | Acting | ActionFailed { .. } => Some(NodeAvailability::Drain),
        Recovering if maintenance.availability == NodeAvailability::Drain => Some(NodeAvailability::Drain),
        // A paused node could not start its tasks again.
        Recovering => Some(NodeAvailability::Active),
        Checking | Finished | Cancelled | Failed { .. } => None,
    }
}
