//! Operations of users and faults in the simulation of services.

use model::object::{
    LocalData, Node, NodeAvailability, NodeId, NodeRole, NodeState, Service, ServiceId, ServiceSpec, Task,
    VolumeCopy,
};
use store::{ObjectWrite, ProposedChange};

use super::cluster::ServiceWorld;
use super::worker::SimulatedWorker;
use crate::world::fixtures::update_spec;

impl ServiceWorld {
    pub fn add_node(&mut self, name: &str, edit: impl FnOnce(&mut Node)) {
        let id = NodeId(self.nodes.len() as u128 + 1);
        self.nodes.insert(name.into(), id);
        self.workers.insert(id, SimulatedWorker::default());
        let mut node = Node::new(id, NodeRole::Worker, NodeAvailability::Active);
        node.status.state = NodeState::Ready;
        let description = node.description.get_or_insert_default();
        description.hostname = name.into();
        description.runtimes = ["docker", "process", "fake"].map(String::from).to_vec();
        description.resources.nano_cpus = 8_000_000_000;
        description.resources.memory_bytes = 16 << 30;
        edit(&mut node);
        self.write(vec![ProposedChange::Node(ObjectWrite::create(node))])
            .expect("the node does not exist yet");
    }

    pub fn edit_node(&mut self, name: &str, edit: impl FnOnce(&mut Node)) {
        let id = self.nodes[name];
        let mut node = Node::clone(self.store.snapshot().nodes.get(id).expect("the node exists"));
        let before = node.status.state;
        edit(&mut node);
        if node.status.state != before {
            node.status.since = self.world.wall();
        }
        self.write(vec![ProposedChange::Node(ObjectWrite::update(node))]).expect("the node has not changed");
    }

    pub fn remove_node(&mut self, name: &str) {
        let id = self.nodes.remove(name).expect("the node exists");
        let read_at = self.store.snapshot().nodes.get(id).expect("the node exists").meta.version;
        self.workers.remove(&id);
        self.write(vec![ProposedChange::Node(ObjectWrite::Remove { id, read_at })])
            .expect("the node has not changed");
    }

    pub fn create_service(&mut self, spec: ServiceSpec) {
        let service = Service::new(ServiceId::generate(&mut self.world.ids), spec, self.world.wall());
        self.write(vec![ProposedChange::Service(ObjectWrite::create(service))])
            .expect("the service does not exist yet");
    }

    pub fn update_service(&mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) {
        let now = self.world.wall();
        self.edit_service(name, |service| update_spec(service, now, edit));
    }

    pub fn edit_service(&mut self, name: &str, edit: impl FnOnce(&mut Service)) {
        let mut service = Service::clone(&self.service(name));
        edit(&mut service);
        self.write(vec![ProposedChange::Service(ObjectWrite::update(service))])
            .expect("the service has not changed");
    }

    /// Marks all copies of a volume as outdated, like `swarm volume release`.
    pub fn release_volume(&mut self, name: &str) {
        let data =
            if name.contains('.') { LocalData::Project(name.into()) } else { LocalData::Volume(name.into()) };
        self.data.release(&data);
        for copy in self.store.snapshot().copies_of(&data) {
            let copy = VolumeCopy { is_outdated: true, ..VolumeCopy::clone(copy) };
            self.write(vec![ProposedChange::VolumeCopy(ObjectWrite::update(copy))])
                .expect("the copy has not changed");
        }
    }

    pub fn kill(&mut self, task: &Task) {
        if let Some(worker) = task.node.and_then(|node| self.workers.get_mut(&node)) {
            worker.kill(task.id, self.world.wall());
        }
    }

    pub fn set_engine_dead(&mut self, name: &str, is_dead: bool) {
        self.workers.entry(self.nodes[name]).or_default().set_engine_dead(is_dead);
        let runtimes = if is_dead { Vec::new() } else { vec!["docker".into()] };
        self.edit_node(name, |node| node.description.get_or_insert_default().runtimes = runtimes);
    }

    pub fn restart_engine(&mut self, name: &str) {
        self.workers.entry(self.nodes[name]).or_default().restart_engine();
    }

    pub fn crash_node(&mut self, name: &str) {
        if let Some(worker) = self.workers.get_mut(&self.nodes[name]) {
            worker.crash();
        }
    }
}
