//! Tests of the placement: a test cluster with tables and a placement state, and the nodes to which tasks are assigned.

mod filters;
mod keeping_up;
mod packing;
mod promises;
mod ranking;
mod staying;

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::node::NodeDescription;
use model::object::resources::{GenericRequest, GenericStock};
use model::object::service::RuntimeKind;
use model::object::*;
use model::time::Timestamp;
use store::apply::apply;
use store::{ObjectWrite, Proposal, ProposedChange};

use super::*;

const MIB: i64 = 1 << 20;
const CPU: i64 = 1_000_000_000;

/// Tables, and a placement state that is updated after each change of the tables.
#[derive(Clone, Default)]
struct PlacementWorld {
    tables: Tables,
    placement: PlacementState,
    now: Timestamp,
    next_task: u128,
}

impl PlacementWorld {
    /// Creates the nodes n1, n2, … with 4 CPUs, 1 GiB of memory and all runtimes.
    fn with_nodes(count: u128) -> Self {
        let mut world = Self { now: Timestamp(1_000_000_000_000), next_task: 1, ..Self::default() };
        (1..=count).for_each(|id| world.node(id, |_| {}));
        world
    }

    fn write(&mut self, change: ProposedChange) {
        let version = Version(self.tables.version.0 + 1);
        let proposal = Proposal { id: version.0, at: self.now, changes: vec![change] };
        apply(&mut self.tables, version, proposal).0.expect("the test uses the current version");
    }

    /// Creates or changes a node.
    fn node(&mut self, id: u128, change: impl FnOnce(&mut Node)) {
        let id = NodeId(id);
        let write = match self.tables.nodes.get(id) {
            Some(node) => {
                let mut node = Node::clone(node);
                change(&mut node);
                ObjectWrite::update(node)
            }
            None => {
                let mut node = ready_node(id);
                change(&mut node);
                ObjectWrite::create(node)
            }
        };
        self.write(ProposedChange::Node(write));
        self.placement.sync_node(&self.tables, id);
    }

    fn remove_node(&mut self, id: u128) {
        let read_at = self.tables.nodes.get(NodeId(id)).expect("the node exists").meta.version;
        self.write(ProposedChange::Node(ObjectWrite::Remove { id: NodeId(id), read_at }));
        self.placement.sync_node(&self.tables, NodeId(id));
    }

    /// Creates a service, or changes its spec.
    fn service(&mut self, id: u128, change: impl FnOnce(&mut ServiceSpec)) {
        let id = ServiceId(id);
        let write = match self.tables.services.get(id) {
            Some(service) => {
                let mut service = Service::clone(service);
                let mut spec = ServiceSpec::clone(service.spec());
                change(&mut spec);
                service.replace_spec(spec.into(), self.now);
                ObjectWrite::update(service)
            }
            None => {
                let mut spec = ServiceSpec { name: format!("s{}", id.0), ..ServiceSpec::default() };
                spec.task.runtime = RuntimeKind::Fake;
                change(&mut spec);
                ObjectWrite::create(Service::new(id, spec, self.now))
            }
        };
        self.write(ProposedChange::Service(write));
        self.placement.sync_service(&self.tables, id);
    }

    /// Creates a task of the service's current spec that waits for a node, and returns its ID.
    fn task(&mut self, service: u128, slot: u64) -> TaskId {
        self.task_in(service, TaskSlot::Number(slot))
    }

    fn task_in(&mut self, service: u128, slot: TaskSlot) -> TaskId {
        let id = TaskId(self.next_task);
        self.next_task += 1;
        let service = ServiceId(service);
        let spec = self.tables.services.get(service).expect("the service exists").current.number;
        let mut task = Task::new(id, service, slot, spec, TaskState::Running);
        task.status.state = TaskState::Pending;
        self.write(ProposedChange::Task(ObjectWrite::create(task)));
        self.placement.sync_task(&self.tables, id);
        id
    }

    fn tasks(&mut self, service: u128, count: u64) -> Vec<TaskId> {
        (1..=count).map(|slot| self.task(service, slot)).collect()
    }

    fn change_task(&mut self, id: TaskId, change: impl FnOnce(&mut Task)) {
        let mut task = Task::clone(self.tables.tasks.get(id).expect("the task exists"));
        change(&mut task);
        self.write(ProposedChange::Task(ObjectWrite::update(task)));
        self.placement.sync_task(&self.tables, id);
    }

    fn remove_task(&mut self, id: TaskId) {
        let read_at = self.tables.tasks.get(id).expect("the task exists").meta.version;
        self.write(ProposedChange::Task(ObjectWrite::Remove { id, read_at }));
        self.placement.sync_task(&self.tables, id);
    }

    fn ends(&mut self, id: TaskId, state: TaskState) {
        let now = self.now;
        self.change_task(id, |task| {
            task.status.state = state;
            task.status.applied_at = now;
        });
    }

    /// Runs one placement pass, and writes its result to the tables.
    fn place(&mut self) -> PlacementResult {
        let placed = place(&self.tables, &mut self.placement, self.now);
        for assigned in &placed.assigned {
            self.change_task(assigned.task, |task| {
                task.node = Some(assigned.node);
                task.granted = assigned.granted.clone();
                task.status.state = TaskState::Assigned;
                task.status.error = Default::default();
            });
        }
        for (task, reason) in &placed.waiting {
            self.change_task(*task, |task| task.status.error = reason.clone());
        }
        placed
    }

    fn error(&self, task: TaskId) -> &str {
        &self.tables.tasks.get(task).expect("the task exists").status.error
    }

    fn node_of(&self, task: TaskId) -> Option<u128> {
        self.tables.tasks.get(task).expect("the task exists").node.map(|node| node.0)
    }

    /// Returns how many tasks should run on each node.
    fn spread(&self) -> BTreeMap<u128, usize> {
        let mut spread: BTreeMap<u128, usize> = self.tables.nodes.iter().map(|node| (node.id.0, 0)).collect();
        for task in self.tables.tasks.iter().filter(|task| task.is_on_node() && task.should_run()) {
            *spread.entry(task.node.expect("the task is on a node").0).or_default() += 1;
        }
        spread
    }

    fn counts(&self) -> Vec<usize> {
        self.spread().into_values().collect()
    }

    fn later(&mut self, by: Duration) {
        self.now = self.now.plus(by);
    }
}

fn ready_node(id: NodeId) -> Node {
    let mut node = Node::new(id, NodeRole::Worker, NodeAvailability::Active);
    node.status.state = NodeState::Ready;
    let mut description = NodeDescription { hostname: format!("n{}", id.0), ..NodeDescription::default() };
    description.platform.os = "linux".into();
    description.platform.architecture = "x86_64".into();
    description.resources.nano_cpus = 4 * CPU;
    description.resources.memory_bytes = 1024 * MIB;
    description.runtimes = vec!["docker".into(), "process".into(), "fake".into()];
    node.description = Some(description);
    node
}

fn described(node: &mut Node) -> &mut NodeDescription {
    node.description.as_mut().expect("the node has a description")
}

fn names(names: &[&str]) -> GenericStock {
    GenericStock::Named(names.iter().map(|name| (*name).into()).collect())
}

fn request(count: u64, names: &[&str]) -> GenericRequest {
    GenericRequest { count, names: names.iter().map(|name| (*name).into()).collect() }
}
