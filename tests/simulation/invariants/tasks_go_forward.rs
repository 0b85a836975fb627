//! Invariant: the observed state and the desired state of a task only move forward, and a task never changes its node.
//! All users of a task rely on the fact that an ended task does not start again, and that a requested stop is not
//! cancelled.

use store::{ObjectWrite, ProposedChange, Tables};

pub fn check(before: &Tables, after: &Tables, changes: &[ProposedChange]) -> Result<(), String> {
    for change in changes {
        let ProposedChange::Task(ObjectWrite::Update { value, .. }) = change else { continue };
        let (Some(old), Some(new)) = (before.tasks.get(value.id), after.tasks.get(value.id)) else {
            continue;
        };
        if let Err(error) = old.status.state.advance(new.status.state) {
            return Err(format!("task {}: {error}", value.id));
        }
        // No node knows a task before its assignment, or the desired state of a suspected task.
        if old.desired > new.desired
            && !old.is_suspected
            && old.status.state >= model::object::TaskState::Assigned
        {
            return Err(format!(
                "the desired state of task {} changed from {} back to {}",
                value.id, old.desired, new.desired
            ));
        }
        if old.node.is_some() && old.node != new.node {
            return Err(format!("task {} changed its node", value.id));
        }
    }
    Ok(())
}
