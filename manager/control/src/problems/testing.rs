//! Clusters for the tests of the rules.

use std::sync::Arc;
use std::time::Duration;

use model::engine_api::problem::Problem;
use model::engine_api::system::{RaftMemberStatus, RaftStatus};
use model::identity::RootAuthority;
use model::object::cluster::Authority;
use model::object::container::Mount;
use model::object::node::{IssuedNodeCertificate, ManagerRecord};
use model::object::sensitive::Sensitive;
use model::object::{
    Cluster, ClusterId, LocalData, Node, NodeAvailability, NodeDescription, NodeId, NodeRole, NodeState,
    NodeStateReason, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, TaskSlot, TaskState,
    VolumeCopy, VolumeCopyId,
};
use model::time::Timestamp;
use store::Tables;

use super::ProblemView;

pub const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);
const DAY: Duration = Duration::from_secs(24 * 3600);

pub fn ago(seconds: u64) -> Timestamp {
    Timestamp(NOW.0 - seconds * 1_000_000_000)
}

/// A healthy cluster whose nodes `n1`, `n2`, … were created a day ago. Tests change it, and compare the problems.
pub struct TestView {
    pub tables: Tables,
    pub raft: RaftStatus,
    pub unreachable: Vec<u128>,
    pub now: Timestamp,
}

impl TestView {
    pub fn new(managers: u128, workers: u128) -> Self {
        let root = RootAuthority::generate(ago(24 * 3600)).unwrap();
        let none = || Sensitive::new(String::new());
        let authority = Authority::new(root.certificate_pem().into(), root.key_pem().clone(), none(), none());
        let mut tables = Tables::default();
        let cluster =
            Cluster { managers_changed_at: ago(24 * 3600), ..Cluster::new(ClusterId(1), authority) };
        tables.set(cluster.id, Some(Arc::new(cluster)));
        let mut raft = RaftStatus::default();
        for id in 1..=managers + workers {
            let role = if id <= managers { NodeRole::Manager } else { NodeRole::Worker };
            let mut node = Node::new(NodeId(id), role, NodeAvailability::Active);
            node.description = Some(NodeDescription {
                hostname: format!("n{id}"),
                swarm_version: "1.2.0".into(),
                ..NodeDescription::default()
            });
            node.status.state = NodeState::Ready;
            node.status.since = ago(24 * 3600);
            node.status.version_since = ago(24 * 3600);
            node.status.issued = Some(IssuedNodeCertificate {
                public_key: Vec::new(),
                issued_at: ago(24 * 3600),
                until: ago(24 * 3600).plus(90 * DAY),
            });
            if role == NodeRole::Manager {
                node.manager = Some(ManagerRecord { raft_id: id as u64, addr: String::new() });
                raft.members.push(RaftMemberStatus {
                    node_id: node.id.to_string(),
                    voter: true,
                    ..RaftMemberStatus::default()
                });
            }
            tables.set(node.id, Some(Arc::new(node)));
        }
        Self { tables, raft, unreachable: Vec::new(), now: NOW }
    }

    /// Adds the service `db` with these labels. Slot 1 runs on `n1`, and so on, each with a copy of the volume `data`. In
    /// `roles`, `P` claims the role, later than the slots before it, `s` is a standby, and `-` is not ready.
    pub fn add_members(&mut self, roles: &str, labels: &[(&str, &str)]) -> Service {
        let mut spec = ServiceSpec {
            name: "db".into(),
            labels: labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            mode: ServiceMode::Replicated { replicas: roles.len() as u64 },
            ..ServiceSpec::default()
        };
        spec.task.container.mounts =
            vec![Mount { source: "data".into(), target: "/data".into(), ..Mount::default() }];
        let service = Service::new(ServiceId(1), spec, ago(600));
        for (slot, role) in (1..).zip(roles.chars()) {
            let id = u128::from(slot);
            let mut task = Task::new(TaskId(id), service.id, TaskSlot::Number(slot), 1, TaskState::Running);
            task.node = Some(NodeId(id));
            task.status.state = TaskState::Running;
            task.status.ready = role != '-';
            task.status.primary_since = (role == 'P').then(|| ago(100 - slot));
            self.tables.set(task.id, Some(Arc::new(task)));
            let new = VolumeCopy::new(VolumeCopyId(id), LocalData::Volume("data".into()), NodeId(id));
            let mut copy = self.tables.volume_copies.get(new.id).map_or(new, |copy| VolumeCopy::clone(copy));
            copy.users.insert("db".into(), [slot].into());
            self.tables.set(copy.id, Some(Arc::new(copy)));
            self.node(id, |node| node.description.as_mut().unwrap().runtimes = ["docker".into()].into());
        }
        self.tables.set(service.id, Some(Arc::new(service.clone())));
        service
    }

    pub fn node(&mut self, id: u128, change: impl FnOnce(&mut Node)) -> &mut Self {
        let mut node = Node::clone(self.tables.nodes.get(NodeId(id)).unwrap());
        change(&mut node);
        self.tables.set(node.id, Some(Arc::new(node)));
        self
    }

    pub fn cluster(&mut self, change: impl FnOnce(&mut Cluster)) -> &mut Self {
        let mut cluster = Cluster::clone(self.tables.cluster().unwrap());
        change(&mut cluster);
        self.tables.set(cluster.id, Some(Arc::new(cluster)));
        self
    }

    pub fn fail(&mut self, id: u128, since: Timestamp) -> &mut Self {
        self.node(id, |node| {
            node.status.state = NodeState::Down;
            node.status.since = since;
            node.status.reason = NodeStateReason::Silent;
        })
    }

    pub fn problems(&self, rule: fn(&ProblemView<'_>) -> Vec<Problem>) -> Vec<Problem> {
        rule(&ProblemView {
            tables: &self.tables,
            now: self.now,
            raft: &self.raft,
            is_reachable: &|node| !self.unreachable.contains(&node.0),
        })
    }

    /// Returns for each problem the name of the affected object, the summary, and the age in seconds.
    pub fn summaries(&self, rule: fn(&ProblemView<'_>) -> Vec<Problem>) -> Vec<(String, String, u64)> {
        let age = |since: &str| self.now.since(Timestamp::from_rfc3339(since).unwrap()).as_secs();
        let problems = self.problems(rule).into_iter();
        problems.map(|problem| (problem.object.name, problem.summary, age(&problem.since))).collect()
    }
}
