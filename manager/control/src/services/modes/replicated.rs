//! Replicated services: creates and removes slots until their number matches the requested replicas.
//!
//! Pure. Checks all tasks of a service. Runs when the service changes, and when the check of a single slot finds that
//! the slot has no task.
//!
//! Not here: single tasks that have ended (`slot`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{NodeId, ServiceId, ServiceMode, Task, TaskSlot};

use super::{ModeProgress, ModeRules};
use crate::placement;
use crate::services::modes;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, newest_first};
use crate::services::progress::usefulness::{TaskUsefulness, most_useful};
use crate::services::replace::{canary, reap, slot};
use crate::services::start::new_task::{self, NewTask};

pub(super) struct Replicated;

impl ModeRules for Replicated {
    fn reconcile(
        &self,
        pass: &mut PlanningPass,
        context: &mut ServiceContext,
    ) -> Option<Box<dyn ModeProgress>> {
        if let ServiceMode::Replicated { replicas } = context.service.spec().mode {
            fill_slots(pass, context, replicas);
        }
        None
    }

    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
        slot::advance(pass, context, slot);
        if !slot::fills(pass, context, slot) {
            pass.whole_services.insert(context.service.id);
        }
    }
}

/// A slot that counts as a replica, with the properties by which slots are selected for removal.
struct Filled {
    slot: TaskSlot,
    /// `None` if no task of the slot runs.
    usefulness: Option<TaskUsefulness>,
    /// Node of the slot's task. `None` if the task has no node yet or if several tasks of the slot should run.
    node: Option<NodeId>,
}

fn fill_slots(pass: &mut PlanningPass, context: &mut ServiceContext, replicas: u64) {
    let service = context.service.id;
    let mut tasks = by_slot(pass, service);
    let mut looked = false;
    for tasks in slots(&tasks) {
        if !slot::is_quiet(pass, context, tasks) {
            if pass.defer_if_full(service) {
                return;
            }
            modes::check_slot(pass, context, tasks[0].slot);
            looked = true;
        }
    }
    // `slot::check_slot` can request a check of the whole service. This function already performs it, so remove the
    // request.
    pass.whole_services.remove(&service);
    if looked {
        tasks = by_slot(pass, service);
    }
    // Each slot has its own data, and members of a cluster know each other by their slots. Scaling down therefore
    // removes the highest slots of such services.
    let is_ordered = context.slot_order().is_some() || placement::has_data(pass.tables(), &context.service);
    let (mut filled, mut dead) = (Vec::new(), BTreeSet::new());
    for tasks in slots(&tasks) {
        let slot = tasks[0].slot;
        if slot::counts(pass, context, tasks) {
            let usefulness = most_useful(tasks).filter(|_| !is_ordered).map(|task| TaskUsefulness::of(task));
            let mut wanted = tasks.iter().filter(|task| task.should_run());
            let node = wanted.next().and_then(|task| task.node).filter(|_| wanted.next().is_none());
            filled.push(Filled { slot, usefulness, node: node.filter(|_| !is_ordered) });
        } else {
            dead.insert(slot);
        }
    }
    let wanted = usize::try_from(replicas).unwrap_or(usize::MAX);
    if filled.len() > wanted {
        // Remove the least useful slot first. If this pass becomes full before all of these slots are removed, the next
        // pass then selects exactly the rest of them.
        for slot in superfluous(filled, wanted).into_iter().rev() {
            if pass.defer_if_full(service) {
                return;
            }
            clear(pass, context, slot);
        }
    } else {
        let missing = (wanted - filled.len()) as u64;
        let taken: BTreeSet<TaskSlot> = filled.iter().map(|filled| filled.slot).collect();
        let free = (1..).map(TaskSlot::Number).filter(|slot| !taken.contains(slot));
        for slot in free.take(usize::try_from(missing).unwrap_or(usize::MAX)) {
            if pass.defer_if_full(service) {
                return;
            }
            begin(pass, context, slot, dead.remove(&slot));
        }
    }
    for slot in dead {
        clear(pass, context, slot);
    }
}

fn begin(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot, used_before: bool) {
    let alive =
        used_before && pass.tasks_of_slot(context.service.id, slot).iter().any(|task| pass.is_alive(task));
    let spec = canary::old_spec(context).unwrap_or(context.service.current.number);
    new_task::create(pass, context, slot, NewTask { spec, ..NewTask::current(context, alive) });
}

/// Stops and deletes all tasks of a slot.
fn clear(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
    for task in pass.tasks_of_slot(context.service.id, slot) {
        pass.stop_and_delete(task.id);
    }
    reap::slot(pass, context, slot);
}

/// Returns all tasks of a service, sorted by slot. Within a slot, the newest task comes first.
pub(super) fn by_slot(pass: &PlanningPass, service: ServiceId) -> Vec<Arc<Task>> {
    let mut tasks: Vec<Arc<Task>> = pass.tables().tasks_of_service(service).cloned().collect();
    let same = |a: &Arc<Task>, b: &Arc<Task>| a.slot == b.slot;
    for tasks in tasks.chunk_by_mut(same).filter(|tasks| tasks.len() > 1) {
        newest_first(tasks);
    }
    tasks
}

/// Splits the tasks that `by_slot` returned into one slice per slot.
pub(super) fn slots(tasks: &[Arc<Task>]) -> impl Iterator<Item = &[Arc<Task>]> {
    tasks.chunk_by(|a, b| a.slot == b.slot)
}

/// Returns the slots to remove so that `kept` slots remain. The slots that serve clients worst are removed first. Among
/// equal slots, those without a node or with several tasks come first, then those on the nodes with the most tasks of the
/// service, and then those with higher numbers.
fn superfluous(mut filled: Vec<Filled>, kept: usize) -> Vec<TaskSlot> {
    filled.sort_by_key(|filled| (Reverse(filled.usefulness), filled.slot));
    let mut copies: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut ranked = Vec::new();
    for Filled { slot, usefulness, node } in filled {
        let copy =
            node.map_or(usize::MAX, |node| *copies.entry(node).and_modify(|copy| *copy += 1).or_insert(1));
        ranked.push((Reverse(usefulness), copy, slot));
    }
    ranked.sort();
    ranked.into_iter().skip(kept).map(|(_, _, slot)| slot).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    type SlotCases = Vec<(u64, u128, bool)>;

    fn filled(slot: u64, node: u128, runs: bool) -> Filled {
        let usefulness = runs.then_some(TaskUsefulness { is_ready: true, open_ports: 0 });
        Filled { slot: TaskSlot::Number(slot), usefulness, node: (node > 0).then_some(NodeId(node)) }
    }

    #[test]
    fn slots_on_crowded_nodes_are_removed_first() {
        #[rustfmt::skip]
        let cases: [(&str, SlotCases, usize, Vec<u64>); 6] = [
            // slots with number, node and whether they run; number of slots to keep; removed slots
            ("highest number",       vec![(1, 1, true), (2, 2, true), (3, 3, true)], 2, vec![3]),
            ("node with two tasks first",     vec![(1, 1, true), (2, 2, true), (3, 1, true), (4, 3, true)], 3, vec![3]),
            ("two of six slots on three nodes", (1..=6).map(|n| (n, u128::from((n - 1) % 3) + 1, true)).collect(), 4, vec![5, 6]),
            ("not running first",    vec![(1, 1, false), (2, 2, true), (3, 3, true)], 2, vec![1]),
            ("unplaced first",       vec![(1, 0, false), (2, 1, true), (3, 1, true)], 2, vec![1]),
            ("all",                  vec![(1, 1, true), (2, 2, true)], 0, vec![1, 2]),
        ];
        for (what, slots, kept, expected) in cases {
            let filled = slots.into_iter().map(|(slot, node, runs)| filled(slot, node, runs)).collect();
            let given_up: Vec<TaskSlot> = superfluous(filled, kept);
            assert_eq!(given_up, expected.into_iter().map(TaskSlot::Number).collect::<Vec<_>>(), "{what}");
        }
    }
}
