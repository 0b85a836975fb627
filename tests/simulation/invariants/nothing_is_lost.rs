//! Invariant: after all faults have ended, every service has the requested tasks, no update remains in progress, and
//! each node runs exactly the tasks that the store lists for it.

use std::collections::BTreeSet;

use model::object::{NodeId, NodeState, ServiceMode, Task, TaskId, TaskState};
use store::Tables;

/// Tasks that actually exist on a node, regardless of the state in the store.
#[derive(Clone, Debug)]
pub struct ActualNodeTasks {
    pub node: NodeId,
    pub running: usize,
    /// Tasks of which the node has any resources, such as a container or a process.
    pub present: Vec<TaskId>,
}

/// Checks the cluster at the end of a simulation. `services` is the expected number of services.
pub fn check(tables: &Tables, services: usize, truths: &[ActualNodeTasks]) -> Result<(), String> {
    if let Some(node) = tables.nodes.iter().find(|node| node.status.state != NodeState::Ready) {
        return Err(format!("node {} is {}", node.id, node.status.state));
    }
    if tables.services.len() != services {
        return Err(format!("{} services instead of {services}", tables.services.len()));
    }
    for service in tables.services.iter() {
        let tasks: Vec<&Task> = tables.tasks_of_service(service.id).map(|task| &**task).collect();
        let run = service.job.map(|job| job.iteration);
        let serving = tasks.iter().filter(|task| task.should_run() && task.is_serving()).count();
        let is_done = |task: &&&Task| task.status.state == TaskState::Complete && task.job_iteration == run;
        let done = tasks.iter().filter(is_done).count();
        let nodes = tables.nodes.len();
        let (found, expected) = match service.spec().mode {
            ServiceMode::Replicated { replicas } => (serving, replicas as usize),
            ServiceMode::Global => (serving, nodes),
            ServiceMode::ReplicatedJob { completions, .. } => (done, completions as usize),
            ServiceMode::GlobalJob => (done, nodes),
        };
        if found != expected {
            return Err(format!(
                "{} has the wrong number of tasks: {found} of {expected}: {tasks:#?}",
                service.name()
            ));
        }
        if let Some(update) = service.update.as_ref().filter(|update| update.state.is_in_progress()) {
            return Err(format!("the update of {} does not complete: {update:?}", service.name()));
        }
        let is_stuck = |task: &&&Task| !task.should_run() && !task.status.state.is_final();
        if let Some(task) = tasks.iter().find(is_stuck) {
            return Err(format!("the task should stop but does not end: {task:?}"));
        }
    }
    truths.iter().try_for_each(|truth| check_node(tables, truth))
}

fn check_node(tables: &Tables, truth: &ActualNodeTasks) -> Result<(), String> {
    let known: BTreeSet<TaskId> = tables.tasks_on_node(truth.node).map(|task| task.id).collect();
    if let Some(stray) = truth.present.iter().find(|task| !known.contains(task)) {
        return Err(format!("node {} has task {stray}, which is not in the store", truth.node));
    }
    let running =
        tables.tasks_on_node(truth.node).filter(|task| task.status.state == TaskState::Running).count();
    if running != truth.running {
        return Err(format!(
            "node {} runs {} tasks, but the store lists {running}",
            truth.node, truth.running
        ));
    }
    Ok(())
}
