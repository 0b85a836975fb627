//! Switches the timers of openraft on and off.
//!
//! Openraft reads the lease of the leader only at its start, but a large cluster needs a longer lease. This module
//! therefore disables elections until the longer lease has expired.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::time::{Clock, Monotonic};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use store::ClusterStore;

use super::timing::RaftTiming;
use super::types::OpenRaft;

/// The last time at which this member accepted a message from the leader.
pub struct LeaderContact {
    clock: Arc<dyn Clock>,
    at: Mutex<Option<Monotonic>>,
}

impl LeaderContact {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, at: Mutex::new(None) }
    }

    pub fn note(&self) {
        *self.at.lock().expect("no holder panics") = Some(self.clock.monotonic());
    }

    /// Returns the time since the last message from the leader.
    fn elapsed(&self) -> Option<Duration> {
        let at = *self.at.lock().expect("no holder panics");
        at.map(|at| self.clock.monotonic().since(at))
    }
}

/// Returns how long the lease of the leader still lasts, or `None` if this member may start an election.
fn remaining_lease(silence: Option<Duration>, timing: RaftTiming) -> Option<Duration> {
    timing.election_max.checked_sub(silence?).filter(|rest| !rest.is_zero())
}

/// Controls the timers until openraft stops.
pub async fn run(raft: &OpenRaft, timing: RaftTiming, leader_contact: &LeaderContact, store: &ClusterStore) {
    let mut metrics = raft.server_metrics();
    let timers = raft.runtime_config();
    loop {
        let (leads, members) = {
            let now = metrics.borrow_and_update();
            (now.state == ServerState::Leader, now.membership_config.nodes().count())
        };
        let timing = timing.for_nodes(store.snapshot().nodes.len());
        let lease = if leads { None } else { remaining_lease(leader_contact.elapsed(), timing) };
        // Each of these calls wakes openraft, even if it changes nothing.
        if timers.is_elect_enabled() != lease.is_none() {
            timers.elect(lease.is_none());
        }
        // A single member has nobody to send heartbeats to.
        if timers.is_tick_enabled() != (members > 1) {
            timers.tick(members > 1);
        }
        let changed = metrics.changed();
        let ended = if leads {
            changed.await.is_err()
        } else {
            let next_check = lease.unwrap_or(timing.election_max);
            tokio::time::timeout(next_check, changed).await.is_ok_and(|changed| changed.is_err())
        };
        if ended {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::cluster::LivenessPreset;

    #[test]
    fn elections_wait_for_the_lease_which_is_longer_in_a_large_cluster() {
        #[rustfmt::skip]
        let cases = [ // nodes, milliseconds since the last message from the leader, an election can start
            (16,     None,        true),
            (16,     Some(0),     false),
            (16,     Some(449),   false),
            (16,     Some(450),   true),
            (200,    Some(3_000), false),
            (10_000, Some(4_450), true),
        ];
        for (nodes, silence, can_elect) in cases {
            let timing = RaftTiming::of(LivenessPreset::Lan).for_nodes(nodes);
            let lease = remaining_lease(silence.map(Duration::from_millis), timing);
            assert_eq!(lease.is_none(), can_elect, "{nodes} nodes, {silence:?} ms");
        }
    }
}
