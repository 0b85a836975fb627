//! Simulation of roles: users promote, demote, add and remove nodes while managers fail and return, and the leader
//! applies the requested roles.
//!
//! The leader runs the real control loop for roles. Gossip is reduced to a flag for each node, which changes with a
//! delay.

mod people;

use std::net::SocketAddr;
use std::time::Duration;

use control::ControlTopic;
use control::machine::{ControlMachine, ControlSettings};
use control::roles::steps::RoleStep;
use control::topic::{ControlEvent, ControlView, GossipSighting, PlannedRoleStep};
use model::limits::{LEADER_WAIT, ROLE_STEP_WAIT};
use model::object::cluster::Authority;
use model::object::node::ManagerRecord;
use model::object::sensitive::Sensitive;
use model::object::{Cluster, ClusterId, NodeId, NodeRole};
use model::random::{Random, SeededRandom};
use model::time::{Monotonic, Timestamp};
use store::{ApplyResult, ClusterStore, MemberStatus, ObjectWrite, Proposal, ProposedChange, Tables};
use transport::Peer;

use super::group::{GroupSeat, SimulatedGroup, SimulatedMembershipChange};
use super::schedule::EventSchedule;
use crate::invariants::group_is_never_lost;
use crate::invariants::raft_ids_are_given_once::RaftIds;
use crate::invariants::time_goes_forward::TimeGoesForward;
use crate::simulator::control::{gossip_node, next_topic};
use crate::simulator::ms;

const TICK: Duration = ms(50);

pub struct RoleSimulation {
    pub now: Monotonic,
    pub machines: Vec<RoleMachine>,
    pub group: SimulatedGroup,
    pub store: ClusterStore,
    /// Percentage of membership changes that fail immediately. `late_percent` is the percentage that takes several
    /// seconds.
    pub refused_percent: f64,
    pub late_percent: f64,
    /// Number of started steps, and number of failed steps.
    pub steps: (usize, usize),
    lead: Option<RoleLeader>,
    /// Number of log entries that each member lacks, or `None` until the member has responded to the current leader.
    lag: std::collections::BTreeMap<u64, Option<u64>>,
    ids: RaftIds,
    time: TimeGoesForward,
    random: SeededRandom,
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

struct RoleLeader {
    term: u64,
    machine: usize,
    control: ControlMachine,
    step: Option<RunningRoleStep>,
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
        let group = SimulatedGroup { committed: Default::default(), pending: None, leader: Some(1), term: 1 };
        let mut roles = Self {
            now: Monotonic(Duration::from_secs(1)),
            machines: Vec::new(),
            group,
            store: ClusterStore::new(),
            refused_percent: 0.0,
            late_percent: 0.0,
            steps: (0, 0),
            lead: None,
            lag: Default::default(),
            ids: RaftIds::default(),
            time: TimeGoesForward::default(),
            random: SeededRandom::new(seed, "roles"),
            schedule: EventSchedule::new(),
        };
        let secret = || Sensitive::new(String::new());
        let cluster = Cluster {
            next_raft_id: managers as u64 + 1,
            ..Cluster::new(ClusterId(1), Authority::new(String::new(), secret(), secret(), secret()))
        };
        let mut changes = vec![ProposedChange::Cluster(ObjectWrite::create(cluster))];
        for index in 0..managers + workers {
            let role = if index < managers { NodeRole::Manager } else { NodeRole::Worker };
            let mut node = roles.new_machine(role);
            if index < managers {
                let (raft_id, addr) = (index as u64 + 1, roles.machines[index].addr.to_string());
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
        roles.schedule.at(roles.now, RoleSimulationEvent::Tick);
        roles
    }

    pub fn run(&mut self, duration: Duration) {
        let end = self.now.plus(duration);
        while let Some((at, what)) = self.schedule.pop(end) {
            self.now = at;
            self.handle_event(what);
            group_is_never_lost::check(&self.group);
            self.ids.check(&self.store.snapshot(), &self.group);
        }
        self.now = end;
    }

    pub fn run_until(&mut self, longest: Duration, done: impl Fn(&Self) -> bool) -> Option<Duration> {
        let begin = self.now;
        while self.now.since(begin) <= longest {
            if done(self) {
                return Some(self.now.since(begin));
            }
            self.run(TICK);
        }
        None
    }

    /// Describes all differences between the requested and the actual roles. The result is empty if there are none.
    pub fn unfulfilled(&self) -> Vec<String> {
        let tables = self.store.snapshot();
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
        if self.group.pending.is_some() || self.lead.is_none() {
            wrong.push("a membership change or an election is in progress".into());
        }
        wrong
    }

    fn handle_event(&mut self, what: RoleSimulationEvent) {
        match what {
            RoleSimulationEvent::Turn => self.turn(),
            RoleSimulationEvent::Tick => {
                self.schedule.at(self.now.plus(TICK), RoleSimulationEvent::Tick);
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
                    self.lead = None;
                    self.group.leader = Some(to);
                    self.group.term += 1;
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

    fn turn(&mut self) {
        let view = ControlView::new(&self.store, self.now, self.wall());
        let Some(lead) = &mut self.lead else { return };
        let Some(topic) = next_topic(&mut lead.control, &view) else { return };
        let (seats, leader) = (self.group.seats(), self.machines[lead.machine].id);
        let member = |(raft_id, seat): (&u64, &GroupSeat)| {
            let lag = if self.group.leader == Some(*raft_id) {
                Some(0)
            } else {
                self.lag.get(raft_id).copied().flatten()
            };
            let GroupSeat { node, addr, voter } = seat.clone();
            let matched = lag.and(Some(0));
            MemberStatus {
                raft_id: *raft_id,
                node,
                addr,
                voter,
                matched,
                lag,
                since_contact: None,
                reverted: false,
            }
        };
        let machine = |node: NodeId| self.machines.iter().find(|machine| machine.id == node);
        let view = ControlView {
            gossip: &|node| machine(node).map(RoleMachine::in_gossip),
            members: &seats.iter().map(member).collect::<Vec<_>>(),
            ..view
        };
        let Some(planned) = lead.control.decide(topic, &view, &mut self.random).0.role_step else { return };
        let is_seen = |node| node == leader || machine(node).is_some_and(|machine| machine.seen);
        group_is_never_lost::check_step(&planned.step, &self.group, &|raft_id| is_seen(seats[&raft_id].node));
        self.begin_step(planned);
    }

    fn begin_step(&mut self, PlannedRoleStep { step, changes }: PlannedRoleStep) {
        self.steps.0 += 1;
        let (number, term, now) = (self.steps.0 as u64, self.group.term, self.now);
        let lead = self.lead.as_mut().expect("there is a leader");
        assert!(lead.step.is_none(), "a step is already running");
        lead.step = Some(RunningRoleStep { number, began: now, then: changes });
        self.schedule.at(now.plus(ROLE_STEP_WAIT), RoleSimulationEvent::StepTimeout { term, number });
        let ask = match step {
            RoleStep::Admit { .. } | RoleStep::Dismiss { .. } => return self.group_changed(),
            RoleStep::TransferLeadership { to } => {
                let at = now.plus(ms(50) + ms(350).mul_f64(self.random.fraction()));
                return self.schedule.at(at, RoleSimulationEvent::HandOver { term, number, to });
            }
            RoleStep::UpdateAddress { raft_id, addr, .. } => {
                SimulatedMembershipChange::Move { raft_id, addr }
            }
            RoleStep::AddLearner { raft_id, node, addr } => {
                SimulatedMembershipChange::Learner { raft_id, node, addr }
            }
            RoleStep::AddVoter { raft_id } => SimulatedMembershipChange::Voter { raft_id },
            RoleStep::Remove { raft_id } => SimulatedMembershipChange::Remove { raft_id },
        };
        if self.random.fraction() * 100.0 < self.refused_percent {
            return self.end_step(false);
        }
        match self.group.request(&ask) {
            Err(_) => self.end_step(false),
            Ok(false) => self.group_changed(),
            Ok(true) => {
                let late = self.random.fraction() * 100.0 < self.late_percent;
                let wait = if late { ms(15_000) } else { ms(40) }.mul_f64(self.random.fraction());
                self.schedule.at(now.plus(wait), RoleSimulationEvent::Commit { term });
            }
        }
    }

    fn commit(&mut self, term: u64) {
        if self.group.term != term || self.group.leader.is_none() || self.group.pending.is_none() {
            return;
        }
        if !self.has_majority() {
            self.schedule.at(self.now.plus(ms(100)), RoleSimulationEvent::Commit { term });
            return;
        }
        self.group.committed = self.group.pending.take().expect("a change is pending");
        let leader = self.group.leader.expect("there is a leader");
        if self.group.committed.get(&leader).is_some_and(|seat| seat.voter) {
            self.group_changed();
        } else {
            // The leader is no longer a voter, because its removal was requested before it became the leader. It steps
            // down, as Raft requires.
            self.lose_leader();
        }
    }

    /// Completes the running step after its membership change, or writes its remaining changes.
    fn group_changed(&mut self) {
        let step = self.lead.as_mut().and_then(|lead| lead.step.as_mut());
        let Some(step) = step else { return };
        let then = std::mem::take(&mut step.then);
        if then.is_empty() { self.end_step(true) } else { self.write_later(then) }
    }

    fn write_later(&mut self, changes: Vec<ProposedChange>) {
        let number =
            self.lead.as_ref().and_then(|lead| lead.step.as_ref()).expect("a step is running").number;
        let at = self.now.plus(ms(1) + ms(9).mul_f64(self.random.fraction()));
        self.schedule.at(at, RoleSimulationEvent::Write { term: self.group.term, number, changes });
    }

    fn write(&mut self, term: u64, number: u64, changes: Vec<ProposedChange>) {
        if self.group.term != term || self.lead.is_none() {
            return; // the write is lost together with its leader
        }
        if self.has_majority() {
            let written = self.apply(changes).is_ok();
            if self.running(term, number).is_some() {
                self.end_step(written);
            }
            return;
        }
        // The step times out, but its entry remains in the log. It can still be committed when there is a quorum again.
        if self.running(term, number).is_some_and(|step| self.now.since(step.began) > LEADER_WAIT) {
            self.end_step(false);
        }
        self.schedule.at(self.now.plus(ms(50)), RoleSimulationEvent::Write { term, number, changes });
    }

    fn running(&self, term: u64, number: u64) -> Option<&RunningRoleStep> {
        let lead = self.lead.as_ref().filter(|lead| lead.term == term)?;
        lead.step.as_ref().filter(|step| step.number == number)
    }

    fn end_step(&mut self, succeeded: bool) {
        self.steps.1 += usize::from(!succeeded);
        self.lead.as_mut().expect("there is a leader").step = None;
        self.notify_leader(ControlEvent::RoleStepEnded { succeeded });
    }

    fn notify_leader(&mut self, event: ControlEvent) {
        if let Some(lead) = &mut self.lead {
            lead.control.receive(event);
            self.schedule.at(self.now, RoleSimulationEvent::Turn);
        }
    }

    fn apply(&mut self, changes: Vec<ProposedChange>) -> ApplyResult {
        let before = self.store.snapshot();
        let (id, at) = (self.random.next_u64().max(1), self.wall());
        let outcome = self.store.apply(before.version.0 + 1, Proposal { id, at, changes });
        let after = self.store.snapshot();
        self.time.check(&after);
        for index in 0..self.machines.len() {
            let place = |tables: &Tables| {
                let node = tables.nodes.get(self.machines[index].id)?;
                Some((node.spec.role, node.role, node.manager.clone()))
            };
            if place(&before) != place(&after) {
                self.apply_role_later(index);
            }
        }
        self.schedule.at(self.now, RoleSimulationEvent::Turn);
        outcome
    }

    /// Makes a node adopt the role and the Raft ID that the store contains for it.
    fn apply_role(&mut self, machine: usize) {
        if !self.machines[machine].up {
            return;
        }
        if self.lead.is_none() {
            self.schedule.at(self.now.plus(ms(200)), RoleSimulationEvent::Follow { machine });
            return;
        }
        let tables = self.store.snapshot();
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
        let at = self.now.plus(ms(20) + ms(280).mul_f64(self.random.fraction()));
        self.schedule.at(at, RoleSimulationEvent::Follow { machine });
    }

    fn notice_later(&mut self, machine: usize, soonest: Duration, more: Duration) {
        let at = self.now.plus(soonest + more.mul_f64(self.random.fraction()));
        self.schedule.at(at, RoleSimulationEvent::Notice { machine });
    }

    // The following methods simulate Raft, as far as it affects roles.

    fn is_up(&self, raft_id: u64) -> bool {
        self.machines.iter().any(|machine| machine.up && machine.raft_id == Some(raft_id))
    }

    fn has_majority(&self) -> bool {
        self.group.has_majority(&|raft_id| self.is_up(raft_id))
    }

    fn elect(&mut self) {
        if self.group.leader.is_some() {
            return;
        }
        let seats = self.group.pending.as_ref().unwrap_or(&self.group.committed);
        let able: Vec<u64> =
            seats.iter().filter(|(id, seat)| seat.voter && self.is_up(**id)).map(|(id, _)| *id).collect();
        if able.is_empty() || !self.has_majority() {
            self.schedule.at(self.now.plus(ms(100)), RoleSimulationEvent::Elect);
            return;
        }
        self.group.leader = Some(able[self.random_below(able.len())]);
        self.group.term += 1;
        self.begin_lead();
    }

    fn begin_lead(&mut self) {
        let leader = self.group.leader.expect("there is a leader");
        let machine = self.machines.iter().position(|machine| machine.raft_id == Some(leader));
        let (machine, term) = (machine.expect("the leader runs on a machine"), self.group.term);
        self.lag.clear();
        let me = self.machines[machine].peer();
        let settings = ControlSettings { topics: &[ControlTopic::Roles], ..ControlSettings::new(me) };
        let control = ControlMachine::new(settings, &self.store.snapshot(), self.now);
        self.lead = Some(RoleLeader { term, machine, control, step: None });
        // The first entry of the new leader also commits the pending change of the previous leader.
        self.schedule.at(self.now.plus(ms(20)), RoleSimulationEvent::Commit { term });
        self.schedule.at(self.now.plus(ms(20)), RoleSimulationEvent::Turn);
    }

    /// Reduces the replication lag of all available members.
    fn replicate(&mut self) {
        for raft_id in self.group.seats().into_keys() {
            let caught_up = (self.random.fraction() * 600.0) as u64;
            let up = self.is_up(raft_id);
            let lag = self.lag.entry(raft_id).or_default();
            *lag = match *lag {
                None if up => Some(3_000),
                Some(lag) if up => Some(lag.saturating_sub(caught_up)),
                other => other.map(|lag| lag + 1),
            };
        }
    }

    fn wall(&self) -> Timestamp {
        Timestamp(
            1_800_000_000_000_000_000
                + u64::try_from(self.now.0.as_nanos()).expect("the simulation is short"),
        )
    }
}
