//! Carries out the steps that the leader plans: first the membership change, then the write. Both can fail or be late.

use control::roles::steps::RoleStep;
use control::topic::{ControlEvent, PlannedRoleStep};
use model::limits::{LEADER_WAIT, ROLE_STEP_WAIT};
use model::object::NodeId;
use model::random::Random;
use store::{MemberStatus, ProposedChange};

use super::group::{GroupSeat, SimulatedMembershipChange};
use super::{RoleMachine, RoleSimulation, RoleSimulationEvent, RunningRoleStep};
use crate::invariants::group_is_never_lost;
use crate::world::{DecidedProposal, LeaderObservations, Simulation, World, ms};

impl Simulation for RoleSimulation {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn decide(&mut self, leader: NodeId) -> bool {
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
        let observed = LeaderObservations {
            gossip: &|node| machine(node).map(RoleMachine::in_gossip),
            members: &|| self.group.seats().iter().map(member).collect(),
            ..Default::default()
        };
        let Some(decision) = self.world.decide(leader, observed) else { return false };
        if let Some(planned) = decision.role_step {
            let seats = self.group.seats();
            let is_seen = |node| node == leader || machine(node).is_some_and(|machine| machine.seen);
            group_is_never_lost::check_step(&planned.step, &self.group, &|raft_id| {
                is_seen(seats[&raft_id].node)
            });
            self.begin_step(planned);
        }
        true
    }

    fn write_proposal(&mut self, proposal: DecidedProposal) -> bool {
        self.apply(proposal.changes).is_ok()
    }
}

impl RoleSimulation {
    pub(super) fn turn(&mut self) {
        if let Some(leader) = self.world.leader() {
            self.run_leader(leader).unwrap();
        }
    }

    fn begin_step(&mut self, PlannedRoleStep { step, changes }: PlannedRoleStep) {
        self.steps.0 += 1;
        let number = self.steps.0 as u64;
        let term = self.world.term();
        let now = self.world.now();
        assert!(self.step.is_none(), "a step is already running");
        self.step = Some(RunningRoleStep { number, began: now, then: changes });
        self.schedule.at(now.plus(ROLE_STEP_WAIT), RoleSimulationEvent::StepTimeout { term, number });
        let ask = match step {
            RoleStep::Admit { .. } | RoleStep::Dismiss { .. } => return self.group_changed(),
            RoleStep::TransferLeadership { to } => {
                let at = now.plus(ms(50) + ms(350).mul_f64(self.world.random.fraction()));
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
        if self.world.random.fraction() * 100.0 < self.refused_percent {
            return self.end_step(false);
        }
        match self.group.request(&ask) {
            Err(_) => self.end_step(false),
            Ok(false) => self.group_changed(),
            Ok(true) => {
                let late = self.world.random.fraction() * 100.0 < self.late_percent;
                let wait = if late { ms(15_000) } else { ms(40) }.mul_f64(self.world.random.fraction());
                self.schedule.at(now.plus(wait), RoleSimulationEvent::Commit { term });
            }
        }
    }

    /// Completes the running step after its membership change, or writes its remaining changes.
    pub(super) fn group_changed(&mut self) {
        let Some(step) = &mut self.step else { return };
        let then = std::mem::take(&mut step.then);
        if then.is_empty() { self.end_step(true) } else { self.write_later(then) }
    }

    fn write_later(&mut self, changes: Vec<ProposedChange>) {
        let number = self.step.as_ref().expect("a step is running").number;
        let at = self.world.now().plus(ms(1) + ms(9).mul_f64(self.world.random.fraction()));
        self.schedule.at(at, RoleSimulationEvent::Write { term: self.world.term(), number, changes });
    }

    pub(super) fn write(&mut self, term: u64, number: u64, changes: Vec<ProposedChange>) {
        if self.world.term() != term || self.world.leader().is_none() {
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
        if self.running(term, number).is_some_and(|step| self.world.now().since(step.began) > LEADER_WAIT) {
            self.end_step(false);
        }
        self.schedule.at(self.world.now().plus(ms(50)), RoleSimulationEvent::Write { term, number, changes });
    }

    pub(super) fn running(&self, term: u64, number: u64) -> Option<&RunningRoleStep> {
        self.step.as_ref().filter(|step| step.number == number && self.world.term() == term)
    }

    pub(super) fn end_step(&mut self, succeeded: bool) {
        self.steps.1 += usize::from(!succeeded);
        self.step.take().expect("a step is running");
        self.notify_leader(ControlEvent::RoleStepEnded { succeeded });
    }

    pub(super) fn notify_leader(&mut self, event: ControlEvent) {
        self.world.notify(event);
        self.schedule.at(self.world.now(), RoleSimulationEvent::Turn);
    }
}
