//! Operations of users, checked by the rules of the API, and faults of machines.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use api::cluster_rules;
use model::object::{Node, NodeId, NodeRole, NodeSpec};
use model::random::Random;
use store::{ObjectWrite, ProposedChange};

use super::{RoleMachine, RoleSimulation, RoleSimulationEvent};
use crate::world::ms;

impl RoleSimulation {
    /// Requests a role for a node in the same way as the API. Returns `false` if the request is rejected or there is no
    /// leader.
    pub fn request_role(&mut self, machine: usize, role: NodeRole) -> bool {
        let tables = self.world.store.snapshot();
        let Some(node) = tables.nodes.get(self.machines[machine].id) else { return false };
        let seen = |id: NodeId| self.machines.iter().any(|machine| machine.id == id && machine.seen);
        let managers = tables.nodes.iter().filter(|node| node.manager.is_some()).map(|node| node.id);
        let reachable: BTreeSet<NodeId> = managers.filter(|id| seen(*id)).collect();
        let spec = NodeSpec { role, ..node.spec.clone() };
        match cluster_rules::update_node(&tables, node, node.meta.version, spec, &reachable) {
            Ok(changes) => self.user_writes(changes),
            Err(_) => false,
        }
    }

    pub fn remove(&mut self, machine: usize) -> bool {
        let tables = self.world.store.snapshot();
        let Some(node) = tables.nodes.get(self.machines[machine].id) else { return false };
        match cluster_rules::remove_node(&tables, node, true, self.world.wall()) {
            Ok(changes) => self.user_writes(changes),
            Err(_) => false,
        }
    }

    pub fn join(&mut self, role: NodeRole) {
        let node = self.new_machine(role);
        if !self.user_writes(vec![ProposedChange::Node(ObjectWrite::create(node))]) {
            self.machines.pop();
        }
    }

    pub fn crash(&mut self, machine: usize) {
        self.machines[machine].up = false;
        self.notice_later(machine, ms(700), ms(1_600));
        if self.is_leader(machine) {
            self.lose_leader();
        }
    }

    /// Starts a machine again, optionally with a new address.
    pub fn restart(&mut self, machine: usize, moved: bool) {
        if moved {
            let [a, b, c, d] = (0x0a80_0000 + self.world.random.next_u64() as u32 % 0xffff).to_be_bytes();
            self.machines[machine].addr = SocketAddr::from(([a, b, c, d], 2377));
        }
        self.machines[machine].up = true;
        self.notice_later(machine, ms(50), ms(500));
        self.apply_role_later(machine);
    }

    /// Removes the leader without stopping its machine. A pending membership change is lost with a probability of 50 %.
    pub fn lose_leader(&mut self) {
        self.end_lead();
        self.group.leader = None;
        if self.world.random.fraction() < 0.5 {
            self.group.pending = None;
        }
        let patience = ms(300) + ms(600).mul_f64(self.world.random.fraction());
        self.schedule.at(self.world.now().plus(patience), RoleSimulationEvent::Elect);
    }

    pub fn is_leader(&self, machine: usize) -> bool {
        self.world.leader() == Some(self.machines[machine].id)
    }

    pub(super) fn new_machine(&mut self, role: NodeRole) -> Node {
        let id = NodeId::generate(&mut self.world.ids);
        let index = self.machines.len();
        let addr = SocketAddr::from(([10, 0, (index >> 8) as u8, index as u8], 2377));
        self.machines.push(RoleMachine { id, addr, up: true, seen: true, raft_id: None });
        Node::new(id, role, Default::default())
    }

    pub(super) fn user_writes(&mut self, changes: Vec<ProposedChange>) -> bool {
        self.world.leader().is_some() && self.has_majority() && self.apply(changes).is_ok()
    }
}
