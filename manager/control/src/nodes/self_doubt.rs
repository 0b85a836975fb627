//! A leader that loses most nodes at once first suspects its own network, and declares no node down for a limited time.
//!
//! Pure. Gossip notices lost nodes one by one. As soon as one node is in doubt, the leader therefore probes others as
//! witnesses. Their answers arrive long before the verdict about the first node, so a real loss is detected without a delay.

use model::object::NodeId;
use model::time::Monotonic;

use super::liveness::{LivenessTimeouts, SessionActivity};

/// Node IDs are random, so the first nodes are a fair sample.
const WITNESSES_MAX: usize = 32;

#[derive(Debug, Default)]
pub struct SelfDoubt {
    /// The last time at which most witnesses were silent.
    isolated_at: Option<Monotonic>,
}

impl SelfDoubt {
    /// Checks the sessions of the other nodes that should respond. Returns the nodes to probe.
    pub fn observe(
        &mut self,
        sessions: impl Iterator<Item = (NodeId, Option<SessionActivity>)>,
        patience: &LivenessTimeouts,
        now: Monotonic,
    ) -> Vec<NodeId> {
        let is_old = |at: Monotonic| now.since(at) >= patience.witness_timeout();
        let witnesses: Vec<_> = sessions.take(WITNESSES_MAX).collect();
        let silent = witnesses.iter().filter(|(_, session)| {
            session.is_none_or(|session| session.unanswered_probe.is_some_and(is_old))
        });
        if 2 * silent.count() > witnesses.len() {
            self.isolated_at = Some(now);
        }
        let needs_probe =
            |session: SessionActivity| session.unanswered_probe.is_none() && is_old(session.last_message);
        witnesses
            .into_iter()
            .filter(|(_, session)| session.is_some_and(needs_probe))
            .map(|(node, _)| node)
            .collect()
    }

    /// Returns `true` if silence is no evidence. After an interruption, the nodes do not return at the same moment.
    pub fn is_active(&self, patience: &LivenessTimeouts, now: Monotonic) -> bool {
        self.isolated_at.is_some_and(|at| now.since(at) < 2 * patience.reconnect)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn leader_suspects_itself_if_most_other_nodes_are_silent() {
        let patience = LivenessTimeouts::of(Default::default());
        let at = |milliseconds| Monotonic(Duration::from_millis(milliseconds));
        let probed = |time| Some(SessionActivity { last_message: at(0), unanswered_probe: Some(at(time)) });
        let [idle, fresh] = [0, 990].map(|time| Some(SessionActivity::active_at(at(time))));
        #[rustfmt::skip]
        let cases = [ // sessions after one second, suspects itself, number of probes
            (vec![probed(400), fresh],       false, 0),
            (vec![probed(400), idle, idle],  false, 2),
            (vec![probed(400), probed(990)], false, 0),
            (vec![probed(400), probed(500)], true,  0),
            (vec![None, None, idle],         true,  1),
            (vec![None],                     true,  0),
            (vec![],                         false, 0),
        ];
        for (sessions, expected, probes) in cases {
            let mut doubt = SelfDoubt::default();
            let probed = doubt.observe((1..).map(NodeId).zip(sessions.clone()), &patience, at(1_000));
            assert_eq!(
                (doubt.is_active(&patience, at(3_000)), probed.len()),
                (expected, probes),
                "{sessions:?}"
            );
            assert!(!doubt.is_active(&patience, at(10_000)));
        }
    }
}
