//! Sends the heartbeats of a leader, and controls the election timer of openraft.
//!
//! The timer of openraft wakes the processor five times per heartbeat interval. To save energy on idle machines, it
//! only runs while this member may have to start an election. A leader gets its heartbeats from this module instead.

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

/// What this member does for heartbeats and elections, until its role changes or the next check is due.
#[derive(Debug, PartialEq, Eq)]
enum TimerAction {
    /// This leader is the only member, so it sends no heartbeats.
    Wait,
    Heartbeat,
    /// This member follows a leader whose lease expires after this duration. No election can start before.
    WaitForLease(Duration),
    /// The lease of the leader has expired, so the timer of openraft runs and can start an election.
    RunElectionTimer,
}

fn timer_action(leads: bool, members: usize, silence: Option<Duration>, timing: RaftTiming) -> TimerAction {
    match (leads, silence) {
        (true, _) if members == 1 => TimerAction::Wait,
        (true, _) => TimerAction::Heartbeat,
        (false, Some(silence)) if silence < timing.election_max => {
            TimerAction::WaitForLease(timing.election_max - silence)
        }
        (false, _) => TimerAction::RunElectionTimer,
    }
}

/// Sends heartbeats and controls the election timer until openraft stops.
pub async fn run(raft: &OpenRaft, timing: RaftTiming, leader_contact: &LeaderContact, store: &ClusterStore) {
    let mut metrics = raft.server_metrics();
    loop {
        let (leads, members) = {
            let now = metrics.borrow_and_update();
            (now.state == ServerState::Leader, now.membership_config.nodes().count())
        };
        let timing = timing.for_nodes(store.snapshot().nodes.len());
        let beat = timer_action(leads, members, leader_contact.elapsed(), timing);
        raft.runtime_config().tick(beat == TimerAction::RunElectionTimer);
        let rest = match beat {
            TimerAction::Wait => None,
            TimerAction::Heartbeat => {
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
                Some(timing.heartbeat)
            }
            TimerAction::WaitForLease(rest) => Some(rest),
            TimerAction::RunElectionTimer => Some(timing.election_max),
        };
        let changed = metrics.changed();
        let ended = match rest {
            None => changed.await.is_err(),
            Some(rest) => tokio::time::timeout(rest, changed).await.is_ok_and(|changed| changed.is_err()),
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
    fn only_the_leader_of_a_large_cluster_can_be_silent_for_seconds() {
        for (nodes, silence_ms, is_replaced) in [(16, 450, true), (200, 3_000, false), (10_000, 4_450, true)]
        {
            let timing = RaftTiming::of(LivenessPreset::Lan).for_nodes(nodes);
            let action = timer_action(false, 3, Some(Duration::from_millis(silence_ms)), timing);
            assert_eq!(action == TimerAction::RunElectionTimer, is_replaced, "{nodes} nodes");
        }
    }

    #[test]
    fn election_timer_runs_only_after_the_leader_lease_has_expired() {
        let timing = RaftTiming::of(LivenessPreset::Lan);
        let ms = Duration::from_millis;
        #[rustfmt::skip]
        let cases = [ // is leader, members, time since the last message from the leader, action
            (true,  1, None,          TimerAction::Wait),
            (true,  3, Some(ms(900)), TimerAction::Heartbeat),
            (false, 3, Some(ms(0)),   TimerAction::WaitForLease(ms(450))),
            (false, 3, Some(ms(449)), TimerAction::WaitForLease(ms(1))),
            (false, 3, Some(ms(450)), TimerAction::RunElectionTimer),
            (false, 3, None,          TimerAction::RunElectionTimer),
            (false, 1, None,          TimerAction::RunElectionTimer),
        ];
        for (leads, members, silence, expected) in cases {
            assert_eq!(
                timer_action(leads, members, silence, timing),
                expected,
                "{leads} {members} {silence:?}"
            );
        }
    }
}
