//! Invariants that are checked after every write.

use std::collections::BTreeSet;

use model::object::TaskId;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::invariants::one_task_per_slot::OneTaskPerSlot;
use crate::invariants::payloads_stay_close::PayloadsStayClose;
use crate::invariants::update_keeps_enough::UpdateKeepsEnough;
use crate::invariants::{addresses_are_given_once, reservations_are_kept, tasks_go_forward};

#[derive(Debug, Default)]
pub struct ClusterInvariants {
    /// Tasks whose end was reported to a leader.
    pub ended: BTreeSet<TaskId>,
    slots: OneTaskPerSlot,
    updates: UpdateKeepsEnough,
    pub payloads: PayloadsStayClose,
}

impl ClusterInvariants {
    /// Checks changes that were just written. They were decided on the basis of `decided_on`, which may be older than
    /// `before`.
    pub fn check(
        &mut self,
        decided_on: &Tables,
        before: &Tables,
        after: &Tables,
        changes: &[ProposedChange],
    ) -> Result<(), String> {
        for change in changes {
            if let ProposedChange::Task(ObjectWrite::Create(task) | ObjectWrite::Update { value: task, .. }) =
                change
            {
                self.payloads.note(after, task);
            }
        }
        addresses_are_given_once::check(after)?;
        self.slots.check(after, changes)?;
        self.updates.check(decided_on, before, after, changes)?;
        reservations_are_kept::check(after, &self.ended)?;
        tasks_go_forward::check(before, after, changes)
    }
}
