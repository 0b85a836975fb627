//! Intervals and timeouts of failure detection for the presets `local`, `lan` and `wan`.
//!
//! Detecting a failed node takes at most one watch period (until its watcher sends a probe), three watch timeouts
//! (until the probe has failed) and the suspicion time. The simulator verifies this for `lan`.

use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use model::limits::GOSSIP_DATAGRAM_BYTES_MAX;
use model::object::cluster::LivenessPreset;

use super::packet::FORMAT_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipPreset {
    /// Interval between two probes of the watched node. Each node watches the next node in the order of IDs.
    pub watch_period: Duration,
    /// Time to wait until the watched node responds to a probe. After three probes without a response, it is suspected.
    pub watch_timeout: Duration,
    /// Interval between two probes of partners. Each node sends them in addition to the probes of its watched node.
    pub probe_period: Duration,
    /// Time to wait for a response from a partner. If there is none, this node asks other nodes to probe the partner.
    pub probe_timeout: Duration,
    /// Time in which a suspected node can refute the suspicion before it is declared down. The time is extended while
    /// this node itself has problems, such as late wake-ups.
    pub suspicion: Duration,
    /// Interval between two gossip messages while there are updates to spread.
    pub gossip_period: Duration,
    /// Number of nodes that receive each gossip message. Also the number of nodes that are asked to probe an
    /// unresponsive node.
    pub fanout: usize,
    /// Maximum interval between two attempts to contact other nodes while this node is not connected to the cluster.
    pub join_period_max: Duration,
    /// Interval between two attempts to contact nodes that are down, so that both sides of a healed partition find each
    /// other.
    pub merge_period: Duration,
    /// Maximum interval between two comparisons of the member list with that of another node.
    pub compare_period: Duration,
    /// Time after which nodes that have failed or left are removed from the member list.
    pub forget_after: Duration,
}

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

const LAN: GossipPreset = GossipPreset {
    watch_period: ms(500),
    watch_timeout: ms(80),
    probe_period: ms(1_000),
    probe_timeout: ms(300),
    suspicion: ms(600),
    gossip_period: ms(100),
    fanout: 3,
    join_period_max: ms(1_500),
    merge_period: ms(1_000),
    compare_period: ms(10_000),
    forget_after: ms(3_600_000),
};

const LOCAL: GossipPreset = GossipPreset { gossip_period: ms(50), ..LAN };

const WAN: GossipPreset = GossipPreset {
    watch_period: ms(1_000),
    watch_timeout: ms(400),
    probe_period: ms(2_000),
    probe_timeout: ms(800),
    suspicion: ms(3_000),
    gossip_period: ms(200),
    fanout: 4,
    join_period_max: ms(5_000),
    merge_period: ms(2_000),
    compare_period: ms(20_000),
    ..LAN
};

/// Minimum number of times that a node sends an update, unless very many updates are queued. The actual number grows
/// slowly with the size of the cluster, so that the update reaches every node.
const TRANSMISSIONS_MIN: u8 = 10;
/// Maximum number of times that a node sends the same gossip update about a member.
const TRANSMISSIONS_MAX: u8 = 24;
/// Number of times that a node sends an update while very many updates are queued, for example when hundreds of nodes
/// start at once. In this case, comparing member lists is cheaper than sending each update ten times.
const TRANSMISSIONS_OF_MANY: u8 = 4;
/// If at least this number of gossip updates is queued, each of them is sent only `TRANSMISSIONS_OF_MANY` times.
const NEWS_MANY: usize = 64;

impl GossipPreset {
    pub fn of(preset: LivenessPreset) -> Self {
        match preset {
            LivenessPreset::Local => LOCAL,
            LivenessPreset::Lan => LAN,
            LivenessPreset::Wan => WAN,
        }
    }

    pub(super) fn config(&self, transmissions: NonZeroU8) -> foca::Config {
        foca::Config {
            // Foca sends no probes of its own, and rejects changes of these two values.
            probe_period: LAN.probe_period,
            probe_rtt: LAN.probe_timeout,
            num_indirect_probes: non_zero(self.fanout),
            max_transmissions: transmissions,
            suspect_to_down_after: self.suspicion,
            remove_down_after: Some(self.forget_after),
            // The maximum must be the same on every node, because foca rejects larger packets.
            max_packet_size: non_zero(GOSSIP_DATAGRAM_BYTES_MAX - FORMAT_BYTES),
            notify_down_members: true,
            // `PeriodicTask` replaces these timers of foca. Unlike foca, it only sets a timer if there is something to
            // do.
            periodic_announce: None,
            periodic_announce_to_down_members: None,
            periodic_gossip: None,
        }
    }
}

/// Returns the number of times that a node sends each gossip update. `waiting` is the number of queued updates.
pub(super) fn transmissions(members: usize, waiting: usize) -> NonZeroU8 {
    // If each node sends an update `wanted` times, the probability that a node misses the update is about e^-wanted.
    let wanted = 2 * members.max(1).ilog2() as u8;
    let wanted = match waiting {
        0..NEWS_MANY => wanted.clamp(TRANSMISSIONS_MIN, TRANSMISSIONS_MAX),
        _ => TRANSMISSIONS_OF_MANY,
    };
    NonZeroU8::new(wanted).expect("the number of transmissions is at least 4")
}

fn non_zero(value: usize) -> NonZeroUsize {
    NonZeroUsize::new(value).expect("presets contain no zeros")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presets_leave_time_for_retries_and_refutations() {
        for name in [LivenessPreset::Local, LivenessPreset::Lan, LivenessPreset::Wan] {
            let preset = GossipPreset::of(name);
            assert!(preset.probe_timeout * 2 <= preset.probe_period, "{name:?}");
            assert!(preset.suspicion >= preset.watch_timeout * 6, "{name:?}");
            assert!(preset.suspicion >= preset.gossip_period * 5, "{name:?}");
        }
    }

    #[test]
    fn updates_are_sent_at_least_ten_times() {
        let sent: Vec<_> =
            [0, 1, 3, 100, 1_000, 100_000].map(|members| transmissions(members, 5).get()).into();
        assert_eq!(sent, [10, 10, 10, 12, 18, 24]);
        assert_eq!(
            transmissions(1_000, 500).get(),
            TRANSMISSIONS_OF_MANY,
            "fewer transmissions while many updates are queued"
        );
    }
}
