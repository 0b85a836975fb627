//! Simulated Raft, as far as it affects roles: elections, replication lag, and commits of membership changes.

use model::random::Random;

use super::{RoleSimulation, RoleSimulationEvent};
use crate::world::{RandomChoices, ms};

impl RoleSimulation {
    pub(super) fn is_up(&self, raft_id: u64) -> bool {
        self.machines.iter().any(|machine| machine.up && machine.raft_id == Some(raft_id))
    }

    pub(super) fn has_majority(&self) -> bool {
        self.group.has_majority(&|raft_id| self.is_up(raft_id))
    }

    pub(super) fn end_lead(&mut self) {
        self.step = None;
        if let Some(leader) = self.world.leader() {
            self.world.stop_leader(leader);
        }
    }

    pub(super) fn elect(&mut self) {
        if self.group.leader.is_some() {
            return;
        }
        let seats = self.group.pending.as_ref().unwrap_or(&self.group.committed);
        let able: Vec<u64> =
            seats.iter().filter(|(id, seat)| seat.voter && self.is_up(**id)).map(|(id, _)| *id).collect();
        if able.is_empty() || !self.has_majority() {
            self.schedule.at(self.world.now().plus(ms(100)), RoleSimulationEvent::Elect);
            return;
        }
        self.group.leader = Some(able[self.world.random.below(able.len())]);
        self.begin_lead();
    }

    pub(super) fn begin_lead(&mut self) {
        let leader = self.group.leader.expect("there is a leader");
        let machine = self.machines.iter().position(|machine| machine.raft_id == Some(leader));
        self.world.elect(self.machines[machine.expect("the leader runs on a machine")].peer());
        self.lag.clear();
        let term = self.world.term();
        // The first entry of the new leader also commits the pending change of the previous leader.
        self.schedule.at(self.world.now().plus(ms(20)), RoleSimulationEvent::Commit { term });
        self.schedule.at(self.world.now().plus(ms(20)), RoleSimulationEvent::Turn);
    }

    pub(super) fn commit(&mut self, term: u64) {
        if self.world.term() != term || self.group.leader.is_none() || self.group.pending.is_none() {
            return;
        }
        if !self.has_majority() {
            self.schedule.at(self.world.now().plus(ms(100)), RoleSimulationEvent::Commit { term });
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

    /// Reduces the replication lag of all available members.
    pub(super) fn replicate(&mut self) {
        for raft_id in self.group.seats().into_keys() {
            let caught_up = (self.world.random.fraction() * 600.0) as u64;
            let up = self.is_up(raft_id);
            let lag = self.lag.entry(raft_id).or_default();
            *lag = match *lag {
                None if up => Some(3_000),
                Some(lag) if up => Some(lag.saturating_sub(caught_up)),
                other => other.map(|lag| lag + 1),
            };
        }
    }
}
