//! The state of a node according to gossip.

use serde::{Deserialize, Serialize};

use crate::object::words::words;

/// State of a member. A member that is down or has left can only return with a higher generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    #[default]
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

words!(
    MemberState,
    "gossip state",
    "alive, suspect, down or left",
    Alive = "alive",
    Suspect = "suspect",
    Down = "down",
    Left = "left"
);

impl MemberState {
    pub fn is_active(self) -> bool {
        match self {
            MemberState::Alive | MemberState::Suspect => true,
            MemberState::Down | MemberState::Left => false,
        }
    }
}
