//! Decides whether it is safe to take a node away: the managers keep their quorum, and all services keep running.
//!
//! Before a drain, `check_cluster`, `check_node` and `check_room` must pass. They are separate because of their costs: the
//! first one has the same result for all nodes, and the last one is slow. They cannot predict everything, such as an image
//! that no other node can get. The machine may therefore only stop after `check_drained` has passed.
//!
//! Not here: data that would be lost with the disk of the node (`data`).

use std::sync::Arc;
use std::time::Duration;

use model::engine_api::problem::ServiceState;
use model::object::backup_target::BackupTarget;
use model::object::lifecycle::RestartCondition;
use model::object::maintenance::{Maintenance, MaintenancePhase};
use model::object::volume_job::{VolumeJob, VolumeJobKind};
use model::object::{
    LocalData, Node, NodeAvailability, NodeId, NodeRole, NodeState, NodeStateReason, ServiceId, Task,
    TaskSlot,
};
use model::time::Timestamp;
use store::Tables;

use crate::entry;
use crate::placement::stranded_by_drain;
use crate::problems::ServiceJudge;
use crate::volumes::active_jobs;

/// The smallest number of managers that keeps its quorum without one of them.
const MANAGERS_MIN: usize = 3;
/// Time in which load balancers and the caches of DNS records notice a drain.
const NOTICE_TIME: Duration = Duration::from_secs(60);

pub struct MaintenanceView<'a> {
    pub tables: &'a Tables,
    pub now: Timestamp,
    /// Returns `true` if the node is a reachable voter of the Raft group.
    pub is_voting: &'a dyn Fn(NodeId) -> bool,
}

/// Why the maintenance of a node cannot continue. In the messages, "it" is this node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeObstacle {
    #[error("node {0} is not ready")]
    NodeNotReady(String),
    #[error("manager {0} is unreachable, lags behind or changes its role")]
    ManagerNotReady(String),
    #[error("the managers would lose their quorum, because there are fewer than {MANAGERS_MIN}")]
    Quorum,
    #[error("service {0} is {1}")]
    Service(String, ServiceState),
    #[error("a user has set its availability to {0}")]
    Availability(NodeAvailability),
    #[error("it still runs a task of {0}")]
    RunningTask(String),
    #[error("the new task of {0} has not run for long enough")]
    YoungTask(String),
    #[error("it runs the last task of {0}")]
    LastTask(String),
    #[error("a task of {0} fits on no other node")]
    NoRoom(String),
    #[error("it has the data of the {0}")]
    Data(LocalData),
    #[error("it is receiving a volume, or has not reported its volumes")]
    UnknownData,
    #[error("service {0} would not start again, because its restart condition is none")]
    NeverRestarts(String),
    #[error("a volume is being moved, copied or backed up")]
    VolumeJob,
    #[error("the entry is moving (`swarm entry`)")]
    Entry,
    #[error("no other node can take over the entry (`swarm entry`)")]
    LastEntry,
    #[error("load balancers and DNS caches get {} s to notice the drain", NOTICE_TIME.as_secs())]
    Notice,
    #[error("nodes are being rebooted or replaced")]
    Maintenance,
    #[error("other nodes come first")]
    Queued,
    #[error("it was removed")]
    Removed,
    #[error("it has not returned yet")]
    NotBack,
    /// The node has sent this text.
    #[error("{0}")]
    Reported(String),
    #[error("the program has not ended")]
    ProgramRunning,
    #[error("the program has not removed the node")]
    NotRemoved,
    #[error("no new {0} has joined")]
    NoSuccessor(NodeRole),
}

impl MaintenanceView<'_> {
    /// Checks that all nodes, managers and services work.
    pub fn check_cluster(&self) -> Result<(), NodeObstacle> {
        self.check_nodes_except(None)?;
        self.check_services(|state| state.has_converged(false))
    }

    /// Checks that the node has no duty that a drain cannot transfer.
    pub fn check_node(&self, node: &Node) -> Result<(), NodeObstacle> {
        if node.spec.availability != NodeAvailability::Active {
            return Err(NodeObstacle::Availability(node.spec.availability));
        }
        if node.status.state != NodeState::Ready {
            return Err(NodeObstacle::NodeNotReady(node.hostname_or_id()));
        }
        self.check_quorum(node)?;
        for task in self.tables.tasks_on_node(node.id).filter(|task| task.is_on_node()) {
            if matches!(task.slot, TaskSlot::Node(_))
                && task.job_iteration.is_none()
                && !self.serves_elsewhere(task)
            {
                return Err(NodeObstacle::LastTask(self.service_name(task.service)));
            }
        }
        Ok(())
    }

    /// Checks that a drain would interrupt no work that cannot be resumed.
    pub fn check_interruptible(&self, node: &Node) -> Result<(), NodeObstacle> {
        if active_jobs(self.tables).any(|job| self.may_need_node(job, node.id)) {
            return Err(NodeObstacle::VolumeJob);
        }
        self.check_tasks_ended(node, |task| task.job_iteration.is_some())?;
        let tasks = self.tables.tasks_on_node(node.id).filter(|task| task.is_on_node() && task.should_run());
        let replicas = tasks.filter(|task| matches!(task.slot, TaskSlot::Number(_)));
        for service in replicas.filter_map(|task| self.tables.services.get(task.service)) {
            let policy = service.spec().task.restart.as_ref();
            if policy.is_some_and(|policy| policy.condition() == RestartCondition::None) {
                return Err(NodeObstacle::NeverRestarts(service.name().into()));
            }
        }
        Ok(())
    }

    fn may_need_node(&self, job: &VolumeJob, node: NodeId) -> bool {
        match &job.kind {
            VolumeJobKind::Standby => false,
            // Operators choose the commands of backups, so a backup can run forever. It must not delay other nodes.
            VolumeJobKind::Backup { target, .. } => {
                let target = self.tables.cluster().and_then(|cluster| cluster.backup_targets.get(target));
                job.target == node || target.and_then(BackupTarget::node) == Some(node)
            }
            VolumeJobKind::Move | VolumeJobKind::Clone { .. } | VolumeJobKind::Restore(_) => true,
        }
    }

    pub fn check_tasks_ended(
        &self,
        node: &Node,
        must_end: impl Fn(&Task) -> bool,
    ) -> Result<(), NodeObstacle> {
        let running = self.tables.tasks_on_node(node.id).find(|task| task.is_on_node() && must_end(task));
        running.map_or(Ok(()), |task| Err(NodeObstacle::RunningTask(self.service_name(task.service))))
    }

    /// Checks that another node would take over the entry if this node were drained.
    pub fn check_entry_can_leave(&self, node: &Node) -> Result<(), NodeObstacle> {
        if !self.holds_entry(node) {
            return Ok(());
        }
        let mut drained = node.clone();
        drained.spec.availability = NodeAvailability::Drain;
        let mut tables = self.tables.clone();
        tables.set(node.id, Some(Arc::new(drained)));
        if entry::decide(&tables, None, self.now).holder == Some(node.id) {
            return Err(NodeObstacle::LastEntry);
        }
        Ok(())
    }

    pub(super) fn holds_entry(&self, node: &Node) -> bool {
        let entry = self.tables.cluster().map(|cluster| &cluster.entry);
        entry.is_some_and(|entry| entry.is_configured() && entry.holder == Some(node.id))
    }

    pub fn check_entry_settled(&self) -> Result<(), NodeObstacle> {
        if entry::is_settled(self.tables, self.now) { Ok(()) } else { Err(NodeObstacle::Entry) }
    }

    /// Checks that clients no longer use a drained node. `waited` is the time since the drain was published.
    pub fn check_clients_left(&self, waited: Duration) -> Result<(), NodeObstacle> {
        self.check_entry_settled()?;
        let has_observers = self.tables.cluster().is_some_and(|cluster| {
            cluster.entry.program.is_some() || !cluster.http.settings.trusted_proxies.is_empty()
        });
        if has_observers && waited < NOTICE_TIME { Err(NodeObstacle::Notice) } else { Ok(()) }
    }

    /// Checks that an upgrade may restart the daemon of a node. Its tasks keep running, so it needs no drain.
    ///
    /// A return to the previous version restarts daemons, too. The faults of a bad version must therefore not block restarts.
    pub fn check_daemon_restart(&self, node: &Node) -> Result<(), NodeObstacle> {
        use MaintenancePhase::{Acting, Draining, Stopping};
        // In its later phases, a replacement can wait for a user or for a broken service without a limit.
        let ends_soon = |other: &Maintenance| {
            other.is_reboot()
                || matches!(other.phase, Draining | Stopping)
                || other.phase == Acting && self.check_cluster().is_ok()
        };
        if self.tables.maintenance().is_some_and(ends_soon) {
            return Err(NodeObstacle::Maintenance);
        }
        let missing = self.tables.managers().find(|other| other.id != node.id && !(self.is_voting)(other.id));
        missing
            .filter(|_| node.manager.is_some())
            .map_or(Ok(()), |other| Err(NodeObstacle::ManagerNotReady(other.hostname_or_id())))
    }

    /// Checks that the tasks of the node fit on the other nodes.
    pub fn check_room(&self, node: &Node) -> Result<(), NodeObstacle> {
        let stranded = stranded_by_drain(self.tables, node, self.now);
        stranded.first().map_or(Ok(()), |service| Err(NodeObstacle::NoRoom(self.service_name(*service))))
    }

    /// Checks that the drain has completed, and that the cluster works without the node. The node itself may be down.
    pub fn check_drained(&self, node: &Node) -> Result<(), NodeObstacle> {
        self.check_tasks_ended(node, |_| true)?;
        self.check_nodes_except(Some(node.id))?;
        self.check_quorum(node)?;
        self.check_services(|state| state.has_converged(false))
    }

    /// Checks that the successors of the node's tasks have run for `time_min`. Between two crashes, a task seems to work.
    pub fn check_successors(&self, node: &Node, time_min: Duration) -> Result<(), NodeObstacle> {
        let ended = self.tables.tasks_on_node(node.id).filter(|task| task.job_iteration.is_none());
        let mut in_slots = ended.flat_map(|old| self.tables.tasks_of_slot(old.service, old.slot));
        let young = in_slots.find(|new| new.should_run() && self.now.since(new.status.applied_at) < time_min);
        young.map_or(Ok(()), |task| Err(NodeObstacle::YoungTask(self.service_name(task.service))))
    }

    /// Checks that no service has a lasting fault. Such a service may need the node that is being drained.
    pub fn check_no_service_fails(&self) -> Result<(), NodeObstacle> {
        self.check_services(|state| !matches!(state, ServiceState::Failing | ServiceState::Degraded))
    }

    pub(super) fn check_nodes_except(&self, omitted: Option<NodeId>) -> Result<(), NodeObstacle> {
        for node in self.tables.nodes.iter().filter(|node| Some(node.id) != omitted) {
            if node.status.state != NodeState::Ready && !may_be_off(node) {
                return Err(NodeObstacle::NodeNotReady(node.hostname_or_id()));
            }
            let has_its_role = match node.spec.role {
                NodeRole::Manager => (self.is_voting)(node.id) && node.status.log_behind_since.is_none(),
                NodeRole::Worker => node.manager.is_none(),
            };
            if !has_its_role {
                return Err(NodeObstacle::ManagerNotReady(node.hostname_or_id()));
            }
        }
        Ok(())
    }

    fn check_quorum(&self, node: &Node) -> Result<(), NodeObstacle> {
        let is_needed = node.manager.is_some() && self.tables.managers().count() < MANAGERS_MIN;
        if is_needed { Err(NodeObstacle::Quorum) } else { Ok(()) }
    }

    /// Ignores jobs, because a failed run stays in the store although it needs no node.
    fn check_services(&self, accepts: fn(ServiceState) -> bool) -> Result<(), NodeObstacle> {
        let mut judge = ServiceJudge::new(self.tables, self.now, true);
        for service in self.tables.services.iter().filter(|service| !service.removed && service.job.is_none())
        {
            let state = judge.verdict(service).state;
            if !accepts(state) {
                return Err(NodeObstacle::Service(service.name().into(), state));
            }
        }
        Ok(())
    }

    pub(super) fn serves_elsewhere(&self, task: &Task) -> bool {
        let mut tasks = self.tables.tasks_of_service(task.service);
        tasks.any(|other| other.node != task.node && other.should_run() && other.is_serving())
    }

    pub(super) fn service_name(&self, id: ServiceId) -> String {
        self.tables.services.get(id).map_or_else(|| id.to_string(), |service| service.name().into())
    }
}

pub(super) fn may_be_off(node: &Node) -> bool {
    node.spec.availability == NodeAvailability::Drain || node.status.reason == NodeStateReason::Left
}
