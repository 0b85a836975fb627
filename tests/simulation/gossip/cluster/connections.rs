//! The QUIC connections that simulated gossip needs: a datagram waits for a handshake unless its nodes are connected.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use model::limits::CONNECTION_IDLE_TIME_MAX;
use model::time::Monotonic;

/// Processor time of a handshake on each of its nodes. A node computes one handshake after the other.
const HANDSHAKE_TIME: Duration = Duration::from_millis(1);
/// One round trip for TLS, and one for the confirmation.
const HANDSHAKE_ROUND_TRIPS: u32 = 2;
/// Time after which an unanswered handshake fails, and the next datagram starts another one.
const ATTEMPT_TIME: Duration = Duration::from_millis(1_300);
/// Bytes that both nodes send for a new connection, including the search for the size of packets.
const HANDSHAKE_BYTES: u64 = 20_000;
/// Bytes that Ethernet, IP, UDP and QUIC add to a datagram, including its share of the acknowledgements.
const DATAGRAM_OVERHEAD_BYTES: u64 = 110;

#[derive(Default)]
pub struct SimulatedConnections {
    /// The period in which each connection is open, by its nodes in ascending order.
    open: BTreeMap<[usize; 2], Range<Monotonic>>,
    busy_until: BTreeMap<usize, Monotonic>,
    /// Index of the leader. Its connections never become idle, because each node has a session with it.
    pub leader: Option<usize>,
    /// The time at which each node has last started to connect to a node that did not respond.
    attempts: BTreeMap<[usize; 2], Monotonic>,
    pub handshakes: u64,
    pub unanswered_handshakes: u64,
    pub wire_bytes: u64,
}

impl SimulatedConnections {
    /// Returns the time at which a datagram leaves its sender.
    pub fn send(
        &mut self,
        mut nodes: [usize; 2],
        bytes: usize,
        round_trip: Duration,
        now: Monotonic,
    ) -> Monotonic {
        nodes.sort();
        self.wire_bytes += bytes as u64 + DATAGRAM_OVERHEAD_BYTES;
        let has_session = self.leader.is_some_and(|leader| nodes.contains(&leader));
        let leaves_at = match self.open.get(&nodes).filter(|period| has_session || now < period.end) {
            Some(period) => period.start.max(now),
            None => self.compute_handshake(nodes, now).plus(round_trip * HANDSHAKE_ROUND_TRIPS),
        };
        self.open.insert(nodes, leaves_at..leaves_at.plus(CONNECTION_IDLE_TIME_MAX));
        leaves_at
    }

    /// Records a datagram from the first node that cannot reach the second one.
    pub fn send_in_vain(&mut self, nodes: [usize; 2], now: Monotonic) {
        if self.attempts.get(&nodes).is_none_or(|began| now.since(*began) >= ATTEMPT_TIME) {
            self.attempts.insert(nodes, now);
            self.unanswered_handshakes += 1;
        }
    }

    pub fn close_all(&mut self, node: usize) {
        self.open.retain(|nodes, _| !nodes.contains(&node));
    }

    pub fn count(&self, node: usize, now: Monotonic) -> usize {
        self.open.iter().filter(|(nodes, period)| nodes.contains(&node) && now < period.end).count()
    }

    fn compute_handshake(&mut self, nodes: [usize; 2], now: Monotonic) -> Monotonic {
        self.handshakes += 1;
        self.wire_bytes += HANDSHAKE_BYTES;
        let [one, other] = nodes.map(|node| {
            let until = self.busy_until.entry(node).or_default();
            *until = now.max(*until).plus(HANDSHAKE_TIME);
            *until
        });
        one.max(other)
    }
}
