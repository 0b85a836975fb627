//! The entry of the cluster: addresses that stay reachable when a machine fails, and the node that has them.
//!
//! Not here: which node is selected (`entry` of the manager), and how it takes the addresses (`entry` of the worker).

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::NodeId;
use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterEntry {
    /// Unused addresses in the subnet of the nodes. The holder adds them to its interface.
    pub addresses: Vec<IpAddr>,
    /// Path of the program on the managers that directs clients to the nodes, for example with DNS records.
    pub program: Option<String>,
    pub holder: Option<NodeId>,
    /// When the settings or the holder last changed.
    pub changed_at: Timestamp,
    pub call: EntryCall,
}

impl ClusterEntry {
    /// Returns `true` if an admin has set an address or a program.
    pub fn is_configured(&self) -> bool {
        !self.addresses.is_empty() || self.program.is_some()
    }

    pub fn assignment(&self) -> EntryAssignment {
        EntryAssignment { addresses: self.addresses.clone(), holder: self.holder }
    }
}

/// The result of the last call of the program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryCall {
    #[default]
    NotCalled,
    /// The program that publishes the cluster's entry nodes has succeeded with the given arguments.
    Published(Vec<String>),
    Failed {
        since: Timestamp,
        reason: String,
    },
}

/// What the leader sends to each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryAssignment {
    pub addresses: Vec<IpAddr>,
    pub holder: Option<NodeId>,
}

/// What a node reports about each entry address.
pub type EntryReport = BTreeMap<IpAddr, EntryAddressState>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryAddressState {
    /// The node could take the address.
    Standby,
    Held,
    /// Another machine responds at the address. This is normal until the previous holder has released it.
    InUse,
    /// The node has the address, but Swarm has not added it.
    Configured,
    /// The address is in no subnet of the node.
    NoSubnet,
    Failed(String),
}
