//! Heartbeat interval and election timeouts.

use std::time::Duration;

use model::limits::leader_patience;
use model::object::cluster::LivenessPreset;

/// Heartbeat interval and election timeouts of the Raft group.
///
/// The lease of a leader lasts for `election_max` after its last message. When it has expired, a follower waits for a
/// random time between `election_min` and `election_max`, and then starts an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
}

impl RaftTiming {
    pub fn of(preset: LivenessPreset) -> Self {
        let (heartbeat, election_min, election_max) = match preset {
            LivenessPreset::Local => (50, 150, 300),
            // Heartbeats are most of the work of an idle manager, so this preset sends few. An election starts at the
            // earliest 700 ms (450 + 250) after the last heartbeat, when three more heartbeats were missed.
            LivenessPreset::Lan => (200, 250, 450),
            LivenessPreset::Wan => (500, 1_500, 3_000),
        };
        Self {
            heartbeat: Duration::from_millis(heartbeat),
            election_min: Duration::from_millis(election_min),
            election_max: Duration::from_millis(election_max),
        }
    }

    /// Extends the lease of the leader in a large cluster. Openraft keeps the shorter lease, so a member grants its vote
    /// earlier than it starts an election itself.
    pub(crate) fn for_nodes(self, nodes: usize) -> Self {
        Self { election_max: self.election_max + leader_patience(nodes), ..self }
    }
}
