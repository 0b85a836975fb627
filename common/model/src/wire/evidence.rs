//! What a node has observed about its tasks, its HTTP requests and its paths to other nodes. Each load report contains it.
//!
//! Not here: which observations are problems (`evidence` of the crate `control`).

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::object::{NodeId, TaskId};

/// Maximum number of broken paths that a node follows and reports. The node probes further paths only in turn.
pub const BROKEN_PATHS_MAX: usize = 4;
/// Clients are counted in this number of groups, by a hash of their address. This limits the size of the counters.
pub const CLIENT_GROUPS: u8 = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEvidence {
    /// The node has examined the tasks whose load it reports, and lists those that cannot work.
    pub symptoms: BTreeMap<TaskId, TaskSymptom>,
    pub refusals: BTreeMap<TaskId, PortRefusal>,
    /// The HTTP requests since the last report, by `HttpRoute::key`.
    pub routes: BTreeMap<u64, RequestsByClient>,
    pub broken_paths: BTreeMap<NodeId, PathFault>,
}

/// Why a task cannot work although its runtime considers it running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskSymptom {
    /// The control group of the task is frozen, as after `docker pause`.
    Paused,
    /// The first process of the task has ended, or a signal has stopped it.
    NoProcess,
    /// The task has listened on this port, but no longer does.
    PortClosed(u16),
    /// The task has not listened on this port yet.
    PortUnopened(u16),
    /// The reports of its node do not contain the task. Only the leader sets this symptom.
    Unconfirmed,
}

/// A TCP port of a task on which all connections have failed for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortRefusal {
    pub kind: RefusalKind,
    pub port: u16,
}

/// What the sockets of the task show about a refusal, the least severe case first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RefusalKind {
    /// The task has never listened on the port, and has served clients on another port.
    StrayClient,
    /// The task has never listened on the port. It listens on another port, which no client has used.
    WrongPort,
    /// The task has never listened on the port, and listens on no other port.
    NoPorts,
    /// The task has listened on the port.
    LostPort,
}

/// Why a probe from one node to another has failed, the least severe reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PathFault {
    NoTcp,
    NoUdp,
    /// A TCP connection opens, but its data does not arrive.
    LargePacketsLost,
    Unreachable,
}

/// The response of a manager to a new node, after the manager has probed the address that this node advertises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WayBack {
    pub fault: Option<PathFault>,
    /// The source address of the new node's packets. Behind NAT, this is the address of the router.
    pub seen_from: IpAddr,
}

/// The key is the group of the client, and is less than `CLIENT_GROUPS`.
pub type RequestsByClient = BTreeMap<u8, RequestCount>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestCount {
    pub good: u32,
    /// Responses with a status of 500 or more, and requests whose clients have given up.
    pub failed: u32,
}

impl RequestCount {
    pub fn plus(self, other: &Self) -> Self {
        Self { good: self.good.saturating_add(other.good), failed: self.failed.saturating_add(other.failed) }
    }
}

impl PathFault {
    /// Says what an admin must check. `port` is the port of the daemon on the node that was probed.
    pub fn advice(self, port: u16) -> String {
        match self {
            Self::NoTcp => format!("Traffic takes a slower path. Permit TCP port {port} between all nodes."),
            Self::NoUdp => format!(
                "Images, volumes and logs cannot be transferred. Permit UDP port {port} between all nodes."
            ),
            Self::LargePacketsLost => {
                "Connections open, but large packets are lost. Let the VPN or the router between the nodes forward \
                packets of 1,280 bytes."
                    .into()
            }
            Self::Unreachable => format!(
                "Connections to its tasks fail. Permit TCP and UDP port {port} between all nodes. A node behind NAT must \
                 join with `--advertise-addr` and its public address, and its router must forward this port."
            ),
        }
    }
}
