//! Simulation of roles: users promote, demote, add and remove nodes while managers fail and return, and the leader
//! applies the requested roles.
//!
//! The leader runs the real control loop for roles. Gossip is reduced to a flag for each node, which changes with a
//! delay.
//!
//! - `steps`: carries out the steps of the leader. `raft` and `group`: elections and membership changes.
//! - `operations`: users and faults. `tests`: the stories and their assertions.

pub mod group;
mod operations;
mod raft;
mod steps;
mod tests;

use std::net::SocketAddr;
use std::time::Duration;

use control::ControlTopic;
use control::topic::{ControlEvent, GossipSighting};
use model::object::node::ManagerRecord;
use model::object::{Cluster, NodeId, NodeRole};
use model::random::Random;
use model::time::Monotonic;
use store::{ApplyResult, ObjectWrite, ProposedChange, Tables};
use transport::Peer;

use self::group::{GroupSeat, SimulatedGroup};
use crate::invariants::group_is_never_lost;
use crate::invariants::raft_ids_are_given_once::RaftIds;
use crate::world::events::EventSchedule;
use crate::world::fixtures::{gossip_node, new_cluster};
use crate::world::{World, ms, seconds};

const TICK: Duration = ms(50);

pub struct RoleSimulation {
    world: World,
    pub machines: Vec<RoleMachine>,
    pub group: SimulatedGroup,
    /// Percentage of membership changes that fail immediately. `late_percent` is the percentage that takes several
    /// seconds.
    pub refused_percent: f64,
    pub late_percent: f64,
    /// Number of started steps, and number of failed steps.
    pub steps: (usize, usize),
    step: Option<RunningRoleStep>,
    /// Number of log entries that each member lacks, or `None` until the member has responded to the current leader.
    lag: std::collections::BTreeMap<u64, Option<u64>>,
    ids: RaftIds,
    schedule: EventSchedule<RoleSimulationEvent>,
}

pub struct RoleMachine {
    pub id: NodeId,
    pub addr: SocketAddr,
    pub up: bool,
    /// `true` if the node is alive according to gossip.
    pub seen: bool,
    /// Raft ID of the log on the machine's disk.
    pub raft_id: Option<u64>,
}

impl RoleMachine {
    fn peer(&self) -> Peer {
        Peer { node: self.id, addr: self.addr }
    }

    fn in_gossip(&self) -> GossipSighting {
        gossip_node(self.peer(), self.raft_id.is_some(), self.seen)
    }
}

struct RunningRoleStep {
    number: u64,
    began: Monotonic,
    /// Changes to write after the membership change is complete.
    then: Vec<ProposedChange>,
}

#[derive(Clone, Debug)]
enum RoleSimulationEvent {
    Turn,
    Tick,
    Elect,
    Commit { term: u64 },
    Write { term: u64, number: u64, changes: Vec<ProposedChange> },
    HandOver { term: u64, number: u64, to: u64 },
    StepTimeout { term: u64, number: u64 },
    Notice { machine: usize },
    Follow { machine: usize },
}

impl RoleSimulation {
    /// Creates a cluster with these numbers of managers and workers, and a leader.
    pub fn new(seed: u64, managers: usize, workers: usize) -> Self {
        let group = SimulatedGroup { committed: Default::default(), pending: None, leader: Some(1) };
        let mut world = World::new(seed, "roles");
        world.settings.topics = &[ControlTopic::Roles];
        world.advance(seconds(1));
        let mut roles = Self {
            world,
            machines: Vec::new(),
            group,
            refused_percent: 0.0,
            late_percent: 0.0,
            steps: (0, 0),
            step: None,
            lag: Default::default(),
            ids: RaftIds::default(),
            schedule: EventSchedule::new(),
        };
        let cluster = Cluster { next_raft_id: managers as u64 + 1, ..new_cluster() };
        let mut changes = vec![ProposedChange::Cluster(ObjectWrite::create(cluster))];
        for index in 0..managers + workers {
            let role = if index < managers { NodeRole::Manager } else { NodeRole::Worker };
            let mut node = roles.new_machine(role);
            if index < managers {
                let raft_id = index as u64 + 1;
                let addr = roles.machines[index].addr.to_string();
                roles.machines[index].raft_id = Some(raft_id);
                roles
                    .group
                    .committed
                    .insert(raft_id, GroupSeat { node: node.id, addr: addr.clone(), voter: true });
                node.manager = Some(ManagerRecord { raft_id, addr });
            }
            changes.push(ProposedChange::Node(ObjectWrite::create(node)));
        }
        roles.apply(changes).expect("the store is empty");
        roles.begin_lead();
        roles.schedule.at(roles.world.now(), RoleSimulationEvent::Tick);
        roles
    }

    pub fn run(&mut self, duration: Duration) {
        let end = self.world.now().plus(duration);
        while let Some((at, what)) = self.schedule.pop(end) {
            self.world.advance_to(at);
            self.handle_event(what);
            group_is_never_lost::check(&self.group);
            self.ids.check(&self.world.store.snapshot(), &self.group);
        }
        self.world.advance_to(end);
    }

    pub fn run_until(&mut self, longest: Duration, done: impl Fn(&Self) -> bool) -> Option<Duration> {
        let begin = self.world.now();
        while self.world.now().since(begin) <= longest {
            if done(self) {
                return Some(self.world.now().since(begin));
            }
            self.run(TICK);
        }
        None
    }

    /// Describes all differences between the requested and the actual roles. The result is empty if there are none.
    pub fn unfulfilled(&self) -> Vec<String> {
        let tables = self.world.store.snapshot();
        let seats = self.group.seats();
        let mut wrong = Vec::new();
        for node in tables.nodes.iter() {
            let raft_id = node.manager.as_ref().map(|record| record.raft_id);
            let voter = raft_id.and_then(|raft_id| seats.get(&raft_id)).is_some_and(|seat| seat.voter);
            let wanted = node.spec.role == NodeRole::Manager;
            let machine = self.machines.iter().find(|machine| machine.id == node.id);
            let machine = machine.expect("every node has a machine");
            let moved = node.manager.as_ref().is_some_and(|record| record.addr != machine.addr.to_string());
            if voter != wanted || node.role != node.spec.role || raft_id != machine.raft_id || moved {
                wrong.push(format!("{node:?} on {:?}", machine.raft_id));
            }
        }
        for (raft_id, seat) in &seats {
            let record = tables.nodes.get(seat.node).and_then(|node| node.manager.as_ref());
            if record.is_none_or(|record| record.raft_id != *raft_id || record.addr != seat.addr) {
                wrong.push(format!("member {raft_id}: {seat:?}"));
            }
        }
        if self.group.pending.is_some() || self.world.leader().is_none() {
            wrong.push("a membership change or an election is in progress".into());
        }
        wrong
    }

    fn handle_event(&mut self, what: RoleSimulationEvent) {
        match what {
            RoleSimulationEvent::Turn => self.turn(),
            RoleSimulationEvent::Tick => {
                self.schedule.at(self.world.now().plus(TICK), RoleSimulationEvent::Tick);
                self.replicate();
                self.turn();
            }
            RoleSimulationEvent::Elect => self.elect(),
            RoleSimulationEvent::Commit { term } => self.commit(term),
            RoleSimulationEvent::Write { term, number, changes } => self.write(term, number, changes),
            RoleSimulationEvent::HandOver { term, number, to } => {
                if self.running(term, number).is_none() {
                    return;
                }
                if self.is_up(to) && self.has_majority() {
                    self.end_lead();
                    self.group.leader = Some(to);
                    self.begin_lead();
                } else {
                    // A failed leadership transfer results in an election.
                    self.lose_leader();
                }
            }
            RoleSimulationEvent::StepTimeout { term, number } => {
                if self.running(term, number).is_some() {
                    self.end_step(false);
                }
            }
            RoleSimulationEvent::Notice { machine } => {
                let machine = &mut self.machines[machine];
                if machine.seen != machine.up {
                    machine.seen = machine.up;
                    let event = ControlEvent::GossipChanged(machine.id);
                    self.notify_leader(event);
                }
            }
            RoleSimulationEvent::Follow { machine } => self.apply_role(machine),
        }
    }

    fn apply(&mut self, changes: Vec<ProposedChange>) -> ApplyResult {
        let before = self.world.store.snapshot();
        let outcome = self.world.commit(changes);
        let after = self.world.store.snapshot();
        for index in 0..self.machines.len() {
            let place = |tables: &Tables| {
                let node = tables.nodes.get(self.machines[index].id)?;
                Some((node.spec.role, node.role, node.manager.clone()))
            };
            if place(&before) != place(&after) {
                self.apply_role_later(index);
            }
        }
        self.schedule.at(self.world.now(), RoleSimulationEvent::Turn);
        outcome
    }

    /// Makes a node adopt the role and the Raft ID that the store contains for it.
    fn apply_role(&mut self, machine: usize) {
        if !self.machines[machine].up {
            return;
        }
        if self.world.leader().is_none() {
            self.schedule.at(self.world.now().plus(ms(200)), RoleSimulationEvent::Follow { machine });
            return;
        }
        let tables = self.world.store.snapshot();
        let node = tables.nodes.get(self.machines[machine].id);
        let wanted = match node {
            Some(node) if node.role == NodeRole::Manager => {
                node.manager.as_ref().map(|record| record.raft_id).or(self.machines[machine].raft_id)
            }
            _ => None,
        };
        let before = std::mem::replace(&mut self.machines[machine].raft_id, wanted);
        if let Some(before) = before.filter(|before| Some(*before) != wanted) {
            self.ids.abandon(before);
        }
    }

    fn apply_role_later(&mut self, machine: usize) {
        let at = self.world.now().plus(ms(20) + ms(280).mul_f64(self.world.random.fraction()));
        self.schedule.at(at, RoleSimulationEvent::Follow { machine });
    }

    fn notice_later(&mut self, machine: usize, soonest: Duration, more: Duration) {
        let at = self.world.now().plus(soonest + more.mul_f64(self.world.random.fraction()));
        self.schedule.at(at, RoleSimulationEvent::Notice { machine });
    }
}
