//! The limited resources of the traffic process, and how often each of them has dropped something.
//!
//! `common/design/traffic.md` lists their sizes and the share of one client.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TrafficLimit {
    Sockets,
    HttpConnections,
    HttpRequests,
    PasswordChecks,
    UdpFlows,
    UdpQueue,
    DnsQueries,
    NodeHandshakes,
}

/// Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct DropCounts(Arc<Mutex<BTreeMap<TrafficLimit, u64>>>);

impl TrafficLimit {
    /// Returns the name for metrics and problems.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sockets => "sockets",
            Self::HttpConnections => "http-connections",
            Self::HttpRequests => "http-requests",
            Self::PasswordChecks => "password-checks",
            Self::UdpFlows => "udp-flows",
            Self::UdpQueue => "udp-queue",
            Self::DnsQueries => "dns-queries",
            Self::NodeHandshakes => "node-handshakes",
        }
    }
}

impl DropCounts {
    pub fn add(&self, limit: TrafficLimit) {
        *self.0.lock().expect("no holder panics").entry(limit).or_default() += 1;
    }

    /// Counts a drop if `permit` is `None`, and returns `permit`.
    pub fn count_refusal<T>(&self, limit: TrafficLimit, permit: Option<T>) -> Option<T> {
        if permit.is_none() {
            self.add(limit);
        }
        permit
    }

    pub fn read(&self) -> BTreeMap<TrafficLimit, u64> {
        self.0.lock().expect("no holder panics").clone()
    }
}
