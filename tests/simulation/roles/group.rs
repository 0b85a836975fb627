//! Simulated Raft group with the properties that matter for membership changes: a list of members, one change at a
//! time, and a quorum for every change.
//!
//! A change takes effect as soon as it is in the leader's log. It is committed when a majority of both the old and the
//! new voters has it. If the leader fails before that, the change can be lost.

use std::collections::BTreeMap;

use model::object::NodeId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSeat {
    pub node: NodeId,
    pub addr: String,
    pub voter: bool,
}

pub type GroupSeats = BTreeMap<u64, GroupSeat>;

#[derive(Clone, Debug)]
pub struct SimulatedGroup {
    pub committed: GroupSeats,
    /// Members after a change that is in the leader's log but not committed yet.
    pub pending: Option<GroupSeats>,
    pub leader: Option<u64>,
}

#[derive(Clone, Debug)]
pub enum SimulatedMembershipChange {
    Learner { raft_id: u64, node: NodeId, addr: String },
    Voter { raft_id: u64 },
    Remove { raft_id: u64 },
    Move { raft_id: u64, addr: String },
}

impl SimulatedGroup {
    /// Returns the members according to the leader's log. During a change, this includes the old and the new voters.
    pub fn seats(&self) -> GroupSeats {
        let mut seats = self.pending.clone().unwrap_or_default();
        for (raft_id, seat) in &self.committed {
            let present = seats.entry(*raft_id).or_insert_with(|| seat.clone());
            present.voter |= seat.voter;
        }
        seats
    }

    /// Returns `true` if the available members have a quorum in the current group and, during a change, in the new
    /// group.
    pub fn has_majority(&self, up: &dyn Fn(u64) -> bool) -> bool {
        let majority = |seats: &GroupSeats| {
            let voters = || seats.iter().filter(|(_, seat)| seat.voter);
            voters().filter(|(raft_id, _)| up(**raft_id)).count() > voters().count() / 2
        };
        majority(&self.committed) && self.pending.as_ref().is_none_or(majority)
    }

    /// Adds a membership change to the leader's log. Returns `false` if the group already has the requested state.
    pub fn request(&mut self, ask: &SimulatedMembershipChange) -> Result<bool, &'static str> {
        if self.pending.is_some() {
            return Err("another change is in progress");
        }
        let mut next = self.committed.clone();
        match ask {
            SimulatedMembershipChange::Learner { raft_id, node, addr } => match next.get(raft_id) {
                Some(seat) if seat.node == *node => return Ok(false),
                Some(_) => return Err("the Raft ID belongs to another node"),
                None => {
                    next.insert(*raft_id, GroupSeat { node: *node, addr: addr.clone(), voter: false });
                }
            },
            SimulatedMembershipChange::Voter { raft_id } => {
                next.get_mut(raft_id).ok_or("not a member")?.voter = true
            }
            SimulatedMembershipChange::Move { raft_id, addr } => {
                next.get_mut(raft_id).ok_or("not a member")?.addr = addr.clone()
            }
            SimulatedMembershipChange::Remove { raft_id } => {
                if next.remove(raft_id).is_none() {
                    return Ok(false);
                }
                if !next.values().any(|seat| seat.voter) {
                    return Err("the member is the last voter");
                }
            }
        }
        if next == self.committed {
            return Ok(false);
        }
        self.pending = Some(next);
        Ok(true)
    }
}
