//! Reboots machines one after the other, and stops at the first problem.
//!
//! The progress is stored in `Cluster::reboot`, so a new leader continues it. Tasks that cannot leave their node run until all
//! others have moved, and start again on the same node. In contrast to a replacement, the managers may lose their quorum:
//! the only manager of a cluster needs new kernels, too.

use std::collections::BTreeSet;
use std::time::Duration;

use model::foreign_text;
use model::object::lifecycle::RestartCondition;
use model::object::node::NodeProblemKind;
use model::object::reboot::{ClusterReboot, RebootPhase};
use model::object::volume_job::VolumeJobKind;
use model::object::{Cluster, Node, NodeAvailability, NodeSpec, NodeState, ServiceId, Task, TaskSlot};
use store::{ObjectWrite, ProposedChange, Tables};

use super::safety::{MaintenanceView, NodeObstacle};
use crate::entry;
use crate::placement::{bound_data, could_run, stranded_by_drain};
use crate::volumes::active_jobs;

/// The reboot fails if one phase takes longer.
const PHASE_TIME_MAX: Duration = Duration::from_secs(15 * 60);
/// Time in which load balancers and the caches of DNS records notice a drain.
const NOTICE_TIME: Duration = Duration::from_secs(60);
/// Some tasks only stop after their successor has started. After this time, the reboot ends them instead.
const STOP_ORDER_WAIT: Duration = Duration::from_secs(20);
/// Length to which `ClusterReboot::obstacle` is truncated, because it can contain text from a node.
const OBSTACLE_CHARS_MAX: usize = 500;

/// Why the next phase cannot begin. In the messages, "it" is the current node.
#[derive(Debug, thiserror::Error)]
enum RebootDelay {
    #[error(transparent)]
    Unsafe(#[from] NodeObstacle),
    #[error("a volume is being moved, copied or backed up")]
    VolumeJob,
    #[error("the entry is moving (`swarm entry`)")]
    Entry,
    #[error("load balancers and DNS caches get {} s to notice the drain", NOTICE_TIME.as_secs())]
    Notice,
    #[error("it has not returned yet")]
    NotBack,
    #[error("{0}")]
    Reported(String),
    /// Waiting would not help.
    #[error("{0}")]
    Fatal(String),
}

/// Returns the next state of the reboot, which can be the same. `waited` is the time that it has spent in its phase.
pub fn advance(view: &MaintenanceView<'_>, reboot: &ClusterReboot, waited: Duration) -> ClusterReboot {
    let failed = RebootPhase::Failed { at: view.now };
    let (phase, obstacle) = match next_phase(view, reboot, waited) {
        Ok(next) => return ClusterReboot { obstacle: String::new(), ..next },
        Err(RebootDelay::Fatal(reason)) => (failed, reason),
        Err(delay) if waited >= PHASE_TIME_MAX => {
            (failed, format!("{delay}, after {} minutes", PHASE_TIME_MAX.as_secs() / 60))
        }
        Err(delay) => (reboot.phase, delay.to_string()),
    };
    ClusterReboot { phase, obstacle: foreign_text::clean(&obstacle, OBSTACLE_CHARS_MAX), ..reboot.clone() }
}

/// A machine that has its order can go down at any time. The cluster therefore still waits for it, and starts no other reboot.
pub fn cancel(mut reboot: ClusterReboot) -> ClusterReboot {
    match reboot.phase {
        RebootPhase::Rebooting => reboot.nodes.truncate(reboot.done + 1),
        _ => reboot.phase = RebootPhase::Cancelled,
    }
    reboot
}

/// Returns the proposal that stores `next`, and gives the current node the availability that belongs to it.
pub fn changes(tables: &Tables, cluster: &Cluster, next: ClusterReboot) -> Vec<ProposedChange> {
    let node = cluster.reboot.as_ref().and_then(|before| {
        let mut node = Node::clone(tables.nodes.get(before.current()?.0)?);
        let present = node.spec.availability;
        // A user's change of the availability stays.
        if availability_in(before).is_some_and(|set| set != present) {
            return None;
        }
        let availability = availability_in(&next).or(availability_in(before).map(|_| before.availability))?;
        node.set_spec(NodeSpec { availability, ..node.spec.clone() });
        (availability != present).then(|| ProposedChange::Node(ObjectWrite::update(node)))
    });
    let cluster = Cluster { reboot: Some(next), ..cluster.clone() };
    node.into_iter().chain([ProposedChange::Cluster(ObjectWrite::update(cluster))]).collect()
}

/// Returns the availability that the reboot sets for its current node.
fn availability_in(reboot: &ClusterReboot) -> Option<NodeAvailability> {
    use RebootPhase::*;
    match reboot.phase {
        Draining | Stopping | Rebooting => Some(NodeAvailability::Drain),
        Recovering if reboot.availability == NodeAvailability::Drain => Some(NodeAvailability::Drain),
        // A paused node could not start its tasks again.
        Recovering => Some(NodeAvailability::Active),
        Waiting | Finished | Cancelled | Failed { .. } => None,
    }
}

fn next_phase(
    view: &MaintenanceView<'_>,
    reboot: &ClusterReboot,
    waited: Duration,
) -> Result<ClusterReboot, RebootDelay> {
    use RebootPhase::*;
    let Some((id, boot)) = reboot.current() else { return Ok(reboot.clone()) };
    let node = view.tables.nodes.get(id).ok_or_else(|| RebootDelay::Fatal("it was removed".into()))?;
    let report = node.description.as_ref().and_then(|description| description.boot.as_ref());
    let has_rebooted = report.is_some_and(|report| report.id != boot);
    let enter = |phase| Ok(ClusterReboot { phase, ..reboot.clone() });
    let next_node = || {
        let phase = if reboot.done + 1 < reboot.nodes.len() { Waiting } else { Finished };
        Ok(ClusterReboot {
            nodes: reboot.nodes.clone(),
            done: reboot.done + 1,
            phase,
            ..ClusterReboot::default()
        })
    };
    match reboot.phase {
        Waiting if has_rebooted => next_node(),
        Waiting => {
            check_start(view, node)?;
            let pausing = pausing_services(view, node).map_err(fatal)?;
            Ok(ClusterReboot {
                phase: Draining,
                availability: node.spec.availability,
                pausing,
                ..reboot.clone()
            })
        }
        Draining | Stopping if node.spec.availability != NodeAvailability::Drain => {
            Err(fatal(NodeObstacle::Availability(node.spec.availability)))
        }
        Draining => check_drain(view, reboot, node, waited).and_then(|()| enter(Stopping)),
        Stopping => {
            check_tasks(view, node, |task| waited < STOP_ORDER_WAIT || !task.should_run())?;
            view.check_nodes_except(None)?;
            enter(Rebooting)
        }
        Rebooting if has_rebooted && node.status.state == NodeState::Ready => enter(Recovering),
        Rebooting => Err(report
            .and_then(|report| report.failure.clone())
            .map_or(RebootDelay::NotBack, RebootDelay::Fatal)),
        // A failing service does not stop the reboot here: it may depend on a service that was paused.
        Recovering => check_recovery(view, node).and_then(|()| next_node()),
        Finished | Cancelled | Failed { .. } => Ok(reboot.clone()),
    }
}

fn check_start(view: &MaintenanceView<'_>, node: &Node) -> Result<(), RebootDelay> {
    check_health(view, node)?;
    if active_jobs(view.tables).any(|job| job.kind != VolumeJobKind::Standby) {
        return Err(RebootDelay::VolumeJob);
    }
    check_tasks(view, node, |task| task.job_iteration.is_some())?;
    let tasks = view.tables.tasks_on_node(node.id).filter(|task| task.is_on_node() && task.should_run());
    let replicas = tasks.filter(|task| matches!(task.slot, TaskSlot::Number(_)));
    for service in replicas.filter_map(|task| view.tables.services.get(task.service)) {
        let policy = service.spec().task.restart.as_ref();
        if policy.is_some_and(|policy| policy.condition() == RestartCondition::None) {
            return Err(RebootDelay::Fatal(format!(
                "service {} would not start again, because its restart condition is none",
                service.name()
            )));
        }
    }
    Ok(())
}

fn check_drain(
    view: &MaintenanceView<'_>,
    reboot: &ClusterReboot,
    node: &Node,
    waited: Duration,
) -> Result<(), RebootDelay> {
    view.check_no_service_fails().map_err(fatal)?;
    check_tasks(view, node, |task| !reboot.keeps(node.id, view.tables.main_task_or_self(task).service))?;
    check_health(view, node)?;
    if !entry::is_settled(view.tables, view.now) {
        return Err(RebootDelay::Entry);
    }
    let has_observers = view.tables.cluster().is_some_and(|cluster| {
        cluster.entry.program.is_some() || !cluster.http.settings.trusted_proxies.is_empty()
    });
    if has_observers && waited < NOTICE_TIME { Err(RebootDelay::Notice) } else { Ok(()) }
}

/// A node without tasks can be broken although all services work.
fn check_recovery(view: &MaintenanceView<'_>, node: &Node) -> Result<(), RebootDelay> {
    use NodeProblemKind::{Engine, Manager, Traffic};
    let mut problems = node.description.iter().flat_map(|description| &description.problems);
    match problems.find(|problem| matches!(problem.kind, Engine | Manager | Traffic)) {
        Some(problem) => Err(RebootDelay::Reported(problem.text.clone())),
        None if node.status.state != NodeState::Ready => Err(RebootDelay::NotBack),
        None => Ok(view.check_cluster()?),
    }
}

/// Waits for an update or a restarting daemon, but not for a failing service or a node that is down.
fn check_health(view: &MaintenanceView<'_>, node: &Node) -> Result<(), RebootDelay> {
    view.check_no_service_fails().map_err(fatal)?;
    let is_needed = |other: &Node| other.id == node.id || !super::safety::may_be_off(other);
    let mut nodes = view.tables.nodes.iter();
    if let Some(down) = nodes.find(|other| other.status.state == NodeState::Down && is_needed(other)) {
        return Err(fatal(NodeObstacle::NodeNotReady(down.hostname_or_id())));
    }
    Ok(view.check_cluster()?)
}

fn check_tasks(
    view: &MaintenanceView<'_>,
    node: &Node,
    must_end: impl Fn(&Task) -> bool,
) -> Result<(), RebootDelay> {
    let running = view.tables.tasks_on_node(node.id).find(|task| task.is_on_node() && must_end(task));
    running.map_or(Ok(()), |task| Err(NodeObstacle::RunningTask(view.service_name(task.service)).into()))
}

/// Returns the services whose tasks cannot leave the node. A service must not stop completely only because the other nodes
/// are full.
fn pausing_services(view: &MaintenanceView<'_>, node: &Node) -> Result<BTreeSet<ServiceId>, NodeObstacle> {
    let tables = view.tables;
    let stranded = stranded_by_drain(tables, node, view.now);
    let others = || {
        tables
            .nodes
            .iter()
            .filter(|other| other.id != node.id && other.spec.availability == NodeAvailability::Active)
    };
    let mut pausing = BTreeSet::new();
    for task in tables.tasks_on_node(node.id).filter(|task| task.is_on_node() && task.main_task().is_none()) {
        let Some(service) = tables.services.get(task.service) else { continue };
        let pauses = match task.slot {
            TaskSlot::Node(_) => !view.serves_elsewhere(task),
            TaskSlot::Number(_) if bound_data(tables, task).is_some() => true,
            TaskSlot::Number(_) if !stranded.contains(&service.id) => false,
            TaskSlot::Number(_)
                if !view.serves_elsewhere(task) && others().any(|other| could_run(other, service.spec())) =>
            {
                return Err(NodeObstacle::NoRoom(service.name().into()));
            }
            TaskSlot::Number(_) => true,
        };
        pausing.extend(pauses.then_some(service.id));
    }
    Ok(pausing)
}

fn fatal(obstacle: NodeObstacle) -> RebootDelay {
    RebootDelay::Fatal(obstacle.to_string())
}
