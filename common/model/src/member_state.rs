//! The state of a node according to gossip.

/// State of a member. A member that is down or has left can only return with a higher generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    Alive,
    /// The member has not responded to another node. It counts as active until the suspicion time is over, and can
    /// refute the suspicion until then.
    Suspect,
    /// The member has failed: it did not refute a suspicion in time. If its leave message arrives later, the state
    /// changes to `Left`.
    Down,
    /// The member has left the cluster, or has stopped cleanly.
    Left,
}

impl MemberState {
    pub fn is_active(self) -> bool {
        match self {
            MemberState::Alive | MemberState::Suspect => true,
            MemberState::Down | MemberState::Left => false,
        }
    }
}
