//! Simulated network: determines the delay or the loss of each datagram.

use std::collections::BTreeSet;
use std::time::Duration;

use model::random::{Random, SeededRandom};

/// Network between all nodes. Tests can change it at any time.
pub struct SimulatedNetwork {
    pub delay: Duration,
    /// Maximum random delay of a datagram, in addition to `delay`.
    pub jitter: Duration,
    /// Percentage of lost datagrams.
    pub loss_percent: f64,
    /// Partition of each node. Datagrams between different partitions are lost.
    partitions: Vec<u8>,
    /// Nodes that receive nothing, although their own datagrams arrive at other nodes.
    pub deaf: BTreeSet<usize>,
    /// Links on which all datagrams are lost, from the first to the second node.
    pub cut_links: BTreeSet<(usize, usize)>,
    random: SeededRandom,
    pub sent: u64,
    pub sent_bytes: u64,
}

impl SimulatedNetwork {
    pub fn new(seed: u64) -> Self {
        Self {
            delay: Duration::from_micros(200),
            jitter: Duration::from_micros(800),
            loss_percent: 0.0,
            partitions: Vec::new(),
            deaf: BTreeSet::new(),
            cut_links: BTreeSet::new(),
            random: SeededRandom::new(seed, "network"),
            sent: 0,
            sent_bytes: 0,
        }
    }

    /// Moves these nodes to a new partition.
    pub fn cut(&mut self, nodes: impl IntoIterator<Item = usize>) {
        let side = self.partitions.iter().max().map_or(1, |side| side + 1);
        for node in nodes {
            if self.partitions.len() <= node {
                self.partitions.resize(node + 1, 0);
            }
            self.partitions[node] = side;
        }
    }

    pub fn heal(&mut self) {
        self.partitions.clear();
    }

    pub fn connects(&self, from: usize, to: usize) -> bool {
        let side = |node: usize| self.partitions.get(node).copied().unwrap_or(0);
        side(from) == side(to) && !self.deaf.contains(&to) && !self.cut_links.contains(&(from, to))
    }

    /// Returns the delay of a datagram, or `None` if it is lost.
    pub fn transmit(&mut self, from: usize, to: usize, bytes: usize) -> Option<Duration> {
        self.sent += 1;
        self.sent_bytes += bytes as u64;
        let lost = self.random.fraction() * 100.0 < self.loss_percent;
        let late = self.jitter.mul_f64(self.random.fraction());
        (!lost && self.connects(from, to)).then(|| self.delay + late)
    }
}
