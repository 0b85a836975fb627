//! Decides whether this node answers a new handshake now. Pure.
//!
//! Handshakes may only use a part of the time, so that hundreds of nodes that reconnect at once cannot delay established
//! connections. An ignored client repeats its first packet. The managers with which this node runs Raft are never ignored.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use model::object::NodeId;
use model::rate_limit::Pace;
use model::time::Monotonic;

use crate::Peer;

/// The first step of handshakes may use one part of the time in this number. The remaining steps take about twice as long.
const TIME_SHARE: u32 = 8;
/// A burst of handshakes may use the share of this period in advance.
const BURST_PERIOD: Duration = Duration::from_secs(2);
/// Maximum pause after one handshake. A single stall of this node must not cause a long pause.
const PAUSE_MAX: Duration = Duration::from_millis(100);

pub(super) struct HandshakeAdmission {
    pace: Pace,
    raft_addresses: BTreeMap<NodeId, IpAddr>,
}

impl HandshakeAdmission {
    pub fn new() -> Self {
        Self { pace: Pace::new(BURST_PERIOD), raft_addresses: BTreeMap::new() }
    }

    pub fn admits(&self, client: IpAddr, now: Monotonic) -> bool {
        self.pace.pause(now).is_zero() || self.raft_addresses.values().any(|known| *known == client)
    }

    /// Records the first step of a handshake. Its duration includes waits for a processor, so an overloaded machine accepts
    /// fewer handshakes.
    pub fn record(&mut self, began: Monotonic, now: Monotonic) {
        self.pace.record((now.since(began) * TIME_SHARE).min(PAUSE_MAX), began);
    }

    pub fn add_raft_peer(&mut self, peer: Peer) {
        self.raft_addresses.insert(peer.node, peer.addr.ip().to_canonical());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_gets_its_share_of_the_time_and_does_not_exclude_managers() {
        let manager = Peer { node: NodeId(1), addr: "10.0.0.1:2377".parse().unwrap() };
        let mut admission = HandshakeAdmission::new();
        admission.add_raft_peer(manager);
        let at = |ms| Monotonic(Duration::from_millis(ms));
        let mut busy_ms = 0;
        for ms in 0..78_000 {
            assert!(admission.admits(manager.addr.ip(), at(ms)));
            if admission.admits([10, 0, 0, 2].into(), at(ms)) {
                admission.record(at(ms), at(ms + 1));
                busy_ms += 1;
            }
        }
        assert_eq!(busy_ms, 10_000);
    }
}
