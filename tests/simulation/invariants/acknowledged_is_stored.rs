//! Invariant: the leader acknowledges a report only after the store contains it. A node does not send an acknowledged
//! report again, so the store would otherwise keep an outdated state.

use model::object::NodeId;
use model::wire::assignment::TaskReport;
use store::Tables;

/// Checks reports of `node` that the leader is acknowledging.
pub fn check(tables: &Tables, node: NodeId, reports: &[TaskReport]) -> Result<(), String> {
    for report in reports {
        let Some(task) = tables.tasks.get(report.task).filter(|task| task.node == Some(node)) else {
            continue;
        };
        let (stored, reported) = (task.status.state, report.status.state);
        if stored < reported && !stored.is_final() {
            return Err(format!("task {} is acknowledged as {reported}, but stored as {stored}", task.id));
        }
    }
    Ok(())
}
