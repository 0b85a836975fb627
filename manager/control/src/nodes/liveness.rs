//! Decides whether a node is ready, unknown, disconnected or down.
//!
//! Pure. Combines two independent signals: the node's session with the leader, and gossip. If both are silent, the node
//! is down immediately. A single silent signal is never sufficient, because each can fail for reasons of its own:
//! gossip if packets are lost, a session if one link or one process is slow. An idle node sends nothing over its
//! session, so the leader probes it over the session if gossip suspects a failure.
//!
//! A node that announces its shutdown is down immediately if it leaves the cluster. If only its daemon stops, the node
//! has `STOPPED_NODE_WAIT` to return. As long as the traffic process of a node responds, its tasks remain reachable, so
//! the node has `DAEMONLESS_NODE_WAIT` to return, even after a crash of its daemon.
//!
//! Not here: what happens to the tasks of a lost node.

use std::time::Duration;

use model::limits::{DAEMONLESS_NODE_WAIT, STOPPED_NODE_WAIT};
use model::member_state::MemberState;
use model::object::{LivenessPreset, Node, NodeState, NodeStateReason};
use model::time::Monotonic;

/// What the leader currently knows about one node, from two independent sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeSignals {
    /// Activity on the node's session with the leader, or `None` if the node has no session.
    pub session: Option<SessionActivity>,
    pub gossip: GossipState,
    /// `true` if the node's traffic process responds. The leader only checks this while gossip doubts the node.
    pub has_traffic: bool,
    /// `true` if the cause of a silence may be the network of the leader (`self_doubt`).
    pub is_leader_in_doubt: bool,
}

/// Activity on the session between a node and the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionActivity {
    /// Time at which the leader received the node's last message.
    pub last_message: Monotonic,
    /// Time at which the leader sent the probe that the node has not answered yet, or `None` without such a probe.
    pub unanswered_probe: Option<Monotonic>,
}

impl SessionActivity {
    /// Returns the activity of a session whose last message arrived at `last_message`, without a pending probe.
    pub fn active_at(last_message: Monotonic) -> Self {
        Self { last_message, unanswered_probe: None }
    }

    /// Returns `true` if the node has not answered a probe in time.
    pub fn is_silent(&self, patience: &LivenessTimeouts, now: Monotonic) -> bool {
        self.unanswered_probe.is_some_and(|sent_at| now >= sent_at.plus(patience.probe_timeout))
    }
}

/// State of one node according to gossip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GossipState {
    /// Gossip has no information about the node.
    #[default]
    Unknown,
    Alive,
    Suspect,
    Dead,
    /// The node announced that its daemon stops, and it may return.
    Stopped,
    /// The node announced that it leaves the cluster.
    Left,
}

/// Timeouts for the detection of failed nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessTimeouts {
    /// Time without a message after which the leader probes a node, even if gossip reports that the node is alive.
    pub probe_after: Duration,
    /// Time in which a node must answer a probe. After that, its session counts as lost.
    pub probe_timeout: Duration,
    /// Time after a change of leader during which the leader ignores gossip reports about failed nodes.
    pub gossip_grace: Duration,
    /// Time after a change of leader in which nodes must open a session with the new leader.
    pub reconnect: Duration,
    /// Time after which a node without a session is down, even if gossip reports that the node is alive.
    pub unknown: Duration,
    /// Time in which a node must return after an orderly shutdown of its daemon. After that, the node is down.
    pub stopped: Duration,
}

impl LivenessTimeouts {
    pub const fn of(preset: LivenessPreset) -> Self {
        let ms = Duration::from_millis;
        // The probe timeout equals the time that gossip gives a suspected node to refute the suspicion. The results of
        // both checks are therefore available at the same time.
        let (quiet, answer, settle, reconnect) = match preset {
            LivenessPreset::Local => (ms(3_000), ms(600), ms(700), ms(2_000)),
            LivenessPreset::Lan => (ms(3_000), ms(600), ms(1_000), ms(3_000)),
            LivenessPreset::Wan => (ms(10_000), ms(3_000), ms(4_000), ms(10_000)),
        };
        Self {
            probe_after: quiet,
            probe_timeout: answer,
            gossip_grace: settle,
            reconnect,
            unknown: ms(15_000),
            stopped: STOPPED_NODE_WAIT,
        }
    }

    /// Returns the time in which other nodes must answer, to show that the network of the leader works.
    pub fn witness_timeout(&self) -> Duration {
        self.probe_timeout / 3
    }
}

/// The state that a node should have now, and when to check the node again if no event arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivenessVerdict {
    pub state: NodeState,
    pub reason: NodeStateReason,
    pub look_again_at: Option<Monotonic>,
    /// The leader must probe the node over its session.
    pub probe: bool,
}

impl LivenessVerdict {
    fn new(state: NodeState, reason: NodeStateReason, look_again_at: Option<Monotonic>) -> Self {
        Self { state, reason, look_again_at, probe: false }
    }
}

/// Determines the state of one node. `leading_since` is the time at which this manager became the leader. `lost_since`
/// is the time at which this leader noticed that the node's session is closed or silent.
pub fn assess_node(
    node: &Node,
    signals: NodeSignals,
    leading_since: Monotonic,
    lost_since: Option<Monotonic>,
    patience: &LivenessTimeouts,
    now: Monotonic,
) -> LivenessVerdict {
    if let Some(line) = signals.session.filter(|line| !line.is_silent(patience, now)) {
        let quiet_at = line.last_message.plus(patience.probe_after);
        let (must_probe, at) = match line.unanswered_probe {
            Some(sent_at) => (false, sent_at.plus(patience.probe_timeout)),
            None if signals.gossip != GossipState::Alive || now >= quiet_at => {
                (true, now.plus(patience.probe_timeout))
            }
            None => (false, quiet_at),
        };
        return LivenessVerdict {
            probe: must_probe,
            ..LivenessVerdict::new(NodeState::Ready, NodeStateReason::None, Some(at))
        };
    }
    let lost_at = lost_since.unwrap_or(now).max(leading_since);
    let daemonless_until = lost_at.plus(DAEMONLESS_NODE_WAIT);
    let mut verdict = if is_without_daemon(node, signals) && now < daemonless_until {
        LivenessVerdict::new(NodeState::Disconnected, NodeStateReason::NoDaemon, Some(daemonless_until))
    } else {
        assess_silent_node(node, signals.gossip, leading_since, lost_since, patience, now)
    };
    let is_guess = signals.is_leader_in_doubt
        && verdict.reason == NodeStateReason::Silent
        && node.status.state != NodeState::Down;
    if is_guess && now < lost_at.plus(patience.unknown) {
        verdict = LivenessVerdict::new(
            NodeState::Unknown,
            NodeStateReason::MostAreSilent,
            Some(now.plus(patience.witness_timeout())),
        );
    }
    if signals.session.is_some() {
        // The node can still answer late, for example if its process was paused. An answer does not trigger a check of
        // the node, so schedule the next check soon.
        let soon = now.plus(patience.probe_timeout / 4);
        verdict.look_again_at = Some(verdict.look_again_at.map_or(soon, |at| at.min(soon)));
    }
    verdict
}

/// Returns `true` if only the daemon of a node without a session is missing, or has just started again.
fn is_without_daemon(node: &Node, signals: NodeSignals) -> bool {
    let is_missing = match signals.gossip {
        GossipState::Dead | GossipState::Stopped => node.status.state != NodeState::Down,
        GossipState::Unknown | GossipState::Alive | GossipState::Suspect => {
            node.status.state == NodeState::Disconnected
        }
        GossipState::Left => false,
    };
    is_missing && signals.has_traffic
}

/// Determines the state of a node that has no session or does not answer over its session.
fn assess_silent_node(
    node: &Node,
    gossip: GossipState,
    leading_since: Monotonic,
    lost_since: Option<Monotonic>,
    patience: &LivenessTimeouts,
    now: Monotonic,
) -> LivenessVerdict {
    // Gossip reports about failed nodes count only from this time on. Before, even a healthy node may not have had the
    // chance to contact the new leader.
    let gossip_counts_from = leading_since.plus(patience.gossip_grace);
    let down = |reason| LivenessVerdict::new(NodeState::Down, reason, None);
    match gossip {
        // The report may be outdated, because the node may have restarted since. Keep the stored state until this
        // leader has received newer information.
        GossipState::Stopped | GossipState::Left | GossipState::Dead if now < gossip_counts_from => {
            LivenessVerdict::new(node.status.state, unchanged_reason(node), Some(gossip_counts_from))
        }
        GossipState::Left => down(NodeStateReason::Left),
        GossipState::Dead => down(NodeStateReason::Silent),
        GossipState::Stopped if node.status.state == NodeState::Down => down(unchanged_reason(node)),
        GossipState::Stopped => {
            let until = lost_since.unwrap_or(now).max(leading_since).plus(patience.stopped);
            if now < until {
                LivenessVerdict::new(NodeState::Disconnected, NodeStateReason::Stopping, Some(until))
            } else {
                down(NodeStateReason::Stopped)
            }
        }
        GossipState::Unknown | GossipState::Alive | GossipState::Suspect => {
            let lost_at = lost_since.unwrap_or(now).max(leading_since);
            let reconnect_until = leading_since.plus(patience.reconnect);
            let unknown_until = lost_at.plus(patience.unknown).max(reconnect_until);
            match (node.status.state, now < reconnect_until, now < unknown_until) {
                // After a change of leader, nodes need time to connect to the new leader. Keep the stored state during
                // this time.
                (state, true, _) => {
                    LivenessVerdict::new(state, unchanged_reason(node), Some(reconnect_until))
                }
                (NodeState::Down, false, _) | (_, false, false) => down(NodeStateReason::NoSession),
                // The daemon was stopped in an orderly way. Either it is running again and connects to this leader, or
                // gossip has not delivered the shutdown announcement to this leader yet.
                (state @ NodeState::Disconnected, false, true) => {
                    LivenessVerdict::new(state, unchanged_reason(node), Some(unknown_until))
                }
                (NodeState::Ready | NodeState::Unknown, false, true) => LivenessVerdict::new(
                    NodeState::Unknown,
                    NodeStateReason::SessionLost,
                    Some(unknown_until),
                ),
            }
        }
    }
}

/// Returns why a node has failed according to gossip, or `None` if the node may be alive or
/// restarting. Used while the cluster has no leader that could record the state of the node.
pub fn lost_without_leader(gossip: MemberState, silent_for: Duration) -> Option<NodeStateReason> {
    match gossip {
        MemberState::Alive | MemberState::Suspect => None,
        MemberState::Down => Some(NodeStateReason::Silent),
        MemberState::Left => (silent_for >= STOPPED_NODE_WAIT).then_some(NodeStateReason::Stopped),
    }
}

/// Returns the reason for a node that keeps its state. If possible, this is the stored reason, so that no write is necessary.
fn unchanged_reason(node: &Node) -> NodeStateReason {
    use NodeStateReason::{Connecting, RejectedCopy, Restored, Silent};
    let is_observed =
        !matches!(node.status.reason, NodeStateReason::None | Connecting | Restored | RejectedCopy(_));
    match node.status.state {
        NodeState::Ready => NodeStateReason::None,
        _ if is_observed => node.status.reason.clone(),
        NodeState::Down => Silent,
        NodeState::Unknown | NodeState::Disconnected => Connecting,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::{NodeAvailability, NodeId, NodeRole};
    use proptest::prelude::*;

    #[test]
    fn failed_nodes_are_known_without_a_leader() {
        #[rustfmt::skip]
        let cases = [ // state in gossip, seconds, expected reason
            (MemberState::Alive,   60, None),
            (MemberState::Suspect, 60, None),
            (MemberState::Down,    0,  Some(NodeStateReason::Silent)),
            (MemberState::Left,    9,  None), // may be restarting
            (MemberState::Left,    10, Some(NodeStateReason::Stopped)),
        ];
        for (gossip, seconds, reason) in cases {
            assert_eq!(
                lost_without_leader(gossip, Duration::from_secs(seconds)),
                reason,
                "{gossip:?} {seconds}"
            );
        }
    }

    const PATIENCE: LivenessTimeouts = LivenessTimeouts {
        probe_after: Duration::from_secs(10),
        probe_timeout: Duration::from_millis(1000),
        gossip_grace: Duration::from_millis(1000),
        reconnect: Duration::from_millis(2000),
        unknown: Duration::from_secs(10),
        stopped: Duration::from_secs(5),
    };

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    /// Returns a session without any message since the leader sent a probe at `ms`.
    fn asked(ms: u64) -> SessionActivity {
        SessionActivity { last_message: at(ms - 100), unanswered_probe: Some(at(ms)) }
    }

    fn node(state: NodeState) -> Node {
        let mut node = Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active);
        node.status.state = state;
        node
    }

    #[test]
    fn single_silent_signal_never_marks_a_node_down() {
        use GossipState::{Alive, Dead, Left, Stopped, Suspect};
        use NodeState::*;
        #[rustfmt::skip]
        let cases = [
            // stored state, time of the unanswered probe, gossip, leader since, session lost since, now, expected state
            (Unknown, Some(99_900), Alive,  0,      None,          100_000, Ready),
            (Down,    Some(99_900), Dead,   0,      None,          100_000, Ready),   // its session is active
            (Ready,   Some(99_900), Dead,   0,      None,          100_000, Ready),   // gossip is wrong
            (Ready,   Some(98_000), Dead,   0,      Some(99_000),  100_000, Down),    // both signals are silent
            (Ready,   None,         Dead,   0,      Some(99_999),  100_000, Down),
            (Ready,   None,         Left,   0,      Some(99_999),  100_000, Down),
            (Ready,   None,         Alive,  0,      Some(99_999),  100_000, Unknown), // only the session is lost
            (Ready,   None,         Suspect, 0,     Some(99_999),  100_000, Unknown),
            (Unknown, None,         Alive,  0,      Some(89_000),  100_000, Down),    // the timeout has expired
            (Down,    None,         Alive,  0,      Some(99_000),  100_000, Down),    // only a session makes it ready
            (Ready,   None,         Alive,  99_000, Some(99_000),  100_000, Ready),   // a new leader waits for sessions
            (Ready,   None,         GossipState::Unknown, 99_000, Some(99_000),  100_000, Ready),
            (Ready,   None,         Dead,   99_000, Some(99_000),  100_000, Down),
            (Ready,   None,         Dead,   99_001, Some(99_001),  100_000, Ready),   // it may have just restarted
            (Ready,   None,         Left,   99_001, Some(99_001),  100_000, Ready),
            (Ready,   None,         Stopped, 0,     None,          100_000, Disconnected), // it may return soon
            (Unknown, None,         Stopped, 0,     Some(95_001),  100_000, Disconnected),
            (Disconnected, None,    Stopped, 0,     Some(95_000),  100_000, Down),    // it did not return in time
            (Disconnected, None,    Stopped, 99_000, Some(10_000), 100_000, Disconnected), // the stored state stays
            (Down,    None,         Stopped, 0,     Some(99_999),  100_000, Down),    // no session, so it stays down
            (Disconnected, None,    Dead,   0,      Some(99_999),  100_000, Down),    // its machine has failed, too
            (Disconnected, Some(99_900), Alive, 0,  None,          100_000, Ready),
            (Disconnected, None,    Alive,  0,      Some(99_000),  100_000, Disconnected), // it is reconnecting
            (Disconnected, None,    Alive,  0,      Some(89_000),  100_000, Down),
            (Down,    None,         Dead,   99_001, Some(99_001),  100_000, Down),
            (Unknown, None,         GossipState::Unknown, 0,      Some(0),       100_000, Down),    // the node never had a session
        ];
        for (before, session, gossip, leading, lost, now, after) in cases {
            let signals = NodeSignals { session: session.map(asked), gossip, ..NodeSignals::default() };
            let verdict = assess_node(&node(before), signals, at(leading), lost.map(at), &PATIENCE, at(now));
            assert_eq!(verdict.state, after, "{before:?} {session:?} {gossip:?} {leading} {lost:?}");
        }
    }

    #[test]
    fn node_without_a_daemon_keeps_its_tasks_while_its_traffic_process_responds() {
        use GossipState::{Alive, Dead, Left, Stopped};
        use NodeState::{Disconnected, Down, Ready, Unknown};
        #[rustfmt::skip]
        let cases = [ // state, gossip, traffic process responds, session lost at, state at 100,000 ms
            (Ready,        Dead,    true,  99_000, Disconnected),
            (Ready,        Dead,    false, 99_000, Down),
            (Disconnected, Dead,    true,  70_001, Disconnected),
            (Disconnected, Dead,    true,  70_000, Down),
            (Disconnected, Stopped, true,  70_001, Disconnected),
            (Disconnected, Stopped, false, 70_001, Down),
            (Disconnected, Alive,   true,  75_000, Disconnected), // the daemon has started again
            (Ready,        Alive,   true,  99_000, Unknown),
            (Ready,        Left,    true,  99_000, Down),
            (Down,         Dead,    true,  99_000, Down),
        ];
        for (before, gossip, has_traffic, lost, after) in cases {
            let signals = NodeSignals { session: None, gossip, has_traffic, is_leader_in_doubt: false };
            let verdict = assess_node(&node(before), signals, at(0), Some(at(lost)), &PATIENCE, at(100_000));
            assert_eq!(verdict.state, after, "{before:?} {gossip:?} {has_traffic} {lost}");
        }
    }

    #[test]
    fn a_session_that_is_silent_is_looked_at_again_soon() {
        #[rustfmt::skip]
        let cases = [ // stored state, time of the unanswered probe, gossip, expected state, time of the next check
            (NodeState::Ready,   Some(90_000), GossipState::Dead,  NodeState::Down,    Some(100_250)), // it may be paused
            (NodeState::Down,    Some(90_000), GossipState::Alive, NodeState::Down,    Some(100_250)), // gossip was faster
            (NodeState::Ready,   Some(90_000), GossipState::Alive, NodeState::Unknown, Some(100_250)),
            (NodeState::Ready,   None,         GossipState::Dead,  NodeState::Down,    None), // a session triggers a check
            (NodeState::Unknown, None,         GossipState::Alive, NodeState::Unknown, Some(109_000)),
            (NodeState::Ready,   None,         GossipState::Stopped, NodeState::Disconnected, Some(104_000)),
        ];
        for (before, session, gossip, after, again) in cases {
            let signals = NodeSignals { session: session.map(asked), gossip, ..NodeSignals::default() };
            let verdict =
                assess_node(&node(before), signals, at(0), Some(at(99_000)), &PATIENCE, at(100_000));
            assert_eq!(
                (verdict.state, verdict.look_again_at),
                (after, again.map(at)),
                "{before:?} {signals:?}"
            );
        }
    }

    #[test]
    fn doubtful_node_is_probed_once() {
        #[rustfmt::skip]
        let cases = [ // last message, pending probe, gossip, expected: send a probe, next check
            (95_000, None,         GossipState::Alive,   false, 105_000),
            (90_000, None,         GossipState::Alive,   true,  101_000), // no message for a long time
            (99_999, None,         GossipState::Suspect, true,  101_000),
            (99_999, None,         GossipState::Dead,    true,  101_000),
            (99_999, None,         GossipState::Unknown,  true,  101_000),
            (90_000, Some(99_500), GossipState::Suspect, false, 100_500),
            (90_000, Some(99_500), GossipState::Alive,   false, 100_500),
        ];
        for (heard_at, asked_at, gossip, ask, again) in cases {
            let session =
                Some(SessionActivity { last_message: at(heard_at), unanswered_probe: asked_at.map(at) });
            let verdict = assess_node(
                &node(NodeState::Ready),
                NodeSignals { session, gossip, ..NodeSignals::default() },
                at(0),
                None,
                &PATIENCE,
                at(100_000),
            );
            let expected = LivenessVerdict {
                probe: ask,
                ..LivenessVerdict::new(NodeState::Ready, NodeStateReason::None, Some(at(again)))
            };
            assert_eq!(verdict, expected, "{heard_at} {asked_at:?} {gossip:?}");
        }
    }

    #[test]
    fn a_new_leader_keeps_what_the_last_one_wrote() {
        for (state, reason, kept) in [
            (NodeState::Ready, NodeStateReason::None, NodeStateReason::None),
            (NodeState::Down, NodeStateReason::Stopped, NodeStateReason::Stopped),
            (NodeState::Down, NodeStateReason::Left, NodeStateReason::Left),
            (NodeState::Disconnected, NodeStateReason::Stopping, NodeStateReason::Stopping),
            (NodeState::Down, NodeStateReason::NoSession, NodeStateReason::NoSession),
            (NodeState::Unknown, NodeStateReason::SessionLost, NodeStateReason::SessionLost),
            (NodeState::Unknown, NodeStateReason::None, NodeStateReason::Connecting),
        ] {
            let mut node = node(state);
            node.status.reason = reason;
            for gossip in [
                GossipState::Unknown,
                GossipState::Alive,
                GossipState::Dead,
                GossipState::Stopped,
                GossipState::Left,
            ] {
                let signals = NodeSignals { session: None, gossip, ..NodeSignals::default() };
                let verdict =
                    assess_node(&node, signals, at(10_000), Some(at(10_000)), &PATIENCE, at(10_001));
                assert_eq!((verdict.state, verdict.reason), (state, kept.clone()), "{gossip:?}");
            }
        }
    }

    proptest! {
        /// The state of a node does not change before `look_again_at` unless an event arrives, so no earlier check is
        /// necessary.
        #[test]
        fn state_is_valid_until_the_next_check(
            state in prop::sample::select(vec![NodeState::Unknown, NodeState::Down, NodeState::Ready, NodeState::Disconnected]),
            session in prop::option::of((0u64..20_000, prop::option::of(0u64..20_000))),
            gossip in prop::sample::select(vec![GossipState::Unknown, GossipState::Alive, GossipState::Suspect, GossipState::Dead, GossipState::Stopped, GossipState::Left]),
            leading in 0u64..20_000,
            lost in prop::option::of(0u64..20_000),
            now in 20_000u64..40_000,
            later in 0u64..40_000,
        ) {
            let session = session.map(|(received, asked)| SessionActivity { last_message: at(received), unanswered_probe: asked.map(at) });
            let signals = NodeSignals { session, gossip, ..NodeSignals::default() };
            let lost = Some(at(lost.unwrap_or(now)));
            let verdict = assess_node(&node(state), signals, at(leading), lost, &PATIENCE, at(now));
            let settled = node(verdict.state);
            let end = verdict.look_again_at.unwrap_or(at(u64::MAX / 4_000_000));
            prop_assert!(end > at(now));
            let moment = at(now + later);
            if moment < end {
                let again = assess_node(&settled, signals, at(leading), lost, &PATIENCE, moment);
                prop_assert_eq!(again.state, verdict.state);
            }
        }
    }
}
