//! Invariant: the Raft group always has voters, the leader never removes itself, and no voter is removed if the
//! remaining voters have no quorum. Otherwise, the cluster state would still exist, but nobody could change it any
//! more.

use control::roles::steps::RoleStep;

use crate::roles::group::{GroupSeats, SimulatedGroup};

/// Checks the group after every event.
pub fn check(group: &SimulatedGroup) {
    let votes = |seats: &GroupSeats| seats.values().any(|seat| seat.voter);
    assert!(votes(&group.committed), "the group has no voters: {group:?}");
    assert!(
        group.pending.as_ref().is_none_or(votes),
        "the pending change results in a group without voters: {group:?}"
    );
}

/// Checks a step that a leader has decided on. `reachable` returns whether a member responds to the leader.
pub fn check_step(step: &RoleStep, group: &SimulatedGroup, reachable: &dyn Fn(u64) -> bool) {
    let seats = group.seats();
    match step {
        RoleStep::Remove { raft_id } => {
            assert_ne!(Some(*raft_id), group.leader, "the leader must not remove itself");
            if seats.get(raft_id).is_none_or(|seat| !seat.voter) {
                return;
            }
            let left = || seats.iter().filter(|(other, seat)| seat.voter && *other != raft_id);
            let answer = left().filter(|(other, _)| reachable(**other)).count();
            assert!(
                answer > left().count() / 2,
                "without {raft_id}, only {answer} of {} voters are reachable",
                left().count()
            );
        }
        RoleStep::TransferLeadership { to } => {
            assert!(seats.get(to).is_some_and(|seat| seat.voter), "the new leader {to} must be a voter");
            assert_ne!(Some(*to), group.leader, "the leader must not transfer the leadership to itself");
        }
        RoleStep::AddLearner { .. }
        | RoleStep::AddVoter { .. }
        | RoleStep::UpdateAddress { .. }
        | RoleStep::Admit { .. }
        | RoleStep::Dismiss { .. } => {}
    }
}
