//! The progress of taking nodes out of the cluster on purpose: for a reboot, or to replace their machine.
//!
//! Not here: the rules (`maintenance` of the crate `control`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{MaintenanceId, NodeAvailability, NodeId, NodeRole, ObjectMeta, ServiceId};
use crate::time::Timestamp;

/// The store keeps the newest maintenance for each kind of action. At most one of them is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    pub id: MaintenanceId,
    pub meta: ObjectMeta,
    pub action: MaintenanceAction,
    pub nodes: Vec<NodeId>,
    /// Number of `nodes` that are done. The following fields concern the next node.
    pub done: usize,
    pub phase: MaintenancePhase,
    /// The availability that the node had before it was drained.
    pub availability: NodeAvailability,
    /// The services whose tasks cannot leave the node, and therefore pause while it reboots.
    pub pausing: BTreeSet<ServiceId>,
    /// What the current phase waits for, or why it has failed.
    pub obstacle: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MaintenanceAction {
    /// `swarm node reboot`, with the boot ID that each machine had at the start. A machine with another ID has rebooted.
    Reboot(BTreeMap<NodeId, String>),
    /// A program of the admin replaces one node that has reached the maximum age.
    Replace(NodeReplacement),
}

/// Describes a node as it was before its drain, because the admin's program demotes and removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReplacement {
    /// The hostname, or the ID if the hostname is ambiguous or has a special meaning in a shell.
    pub name: String,
    pub address: String,
    pub role: NodeRole,
    pub started_at: Timestamp,
}

/// ```text
/// Checking ──▶ Draining ──▶ Stopping ──▶ Acting ──▶ Recovering ──▶ Checking for the next node, or Finished
///                                         ▲ ▼
///                                     ActionFailed
/// ```
///
/// Each of these phases can also lead to `Cancelled` or `Failed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MaintenancePhase {
    /// Waits until the cluster can do without the node.
    Checking,
    /// Tasks move to other nodes, and clients learn that they must use other nodes.
    Draining,
    /// Tasks that cannot move are stopped.
    Stopping,
    /// The node has the order to reboot, or the program that replaces it may have started.
    Acting,
    /// The action is repeated after a pause. The node stays drained, because the state of its machine is unknown.
    ActionFailed {
        at: Timestamp,
    },
    /// Waits until the node or its successor works.
    Recovering,
    Finished,
    Cancelled,
    Failed {
        at: Timestamp,
    },
}

/// What a node reports about the boot of its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootReport {
    /// Identifies the current boot of the machine, and changes with each reboot.
    pub id: String,
    /// Why the node could not carry out its current order to reboot.
    pub failure: Option<String>,
}

impl Maintenance {
    pub fn new(id: MaintenanceId, action: MaintenanceAction, nodes: Vec<NodeId>) -> Self {
        Self {
            id,
            meta: ObjectMeta::default(),
            action,
            nodes,
            done: 0,
            phase: MaintenancePhase::Checking,
            availability: NodeAvailability::Active,
            pausing: BTreeSet::new(),
            obstacle: String::new(),
        }
    }

    pub fn is_reboot(&self) -> bool {
        matches!(self.action, MaintenanceAction::Reboot(_))
    }

    pub fn replacement(&self) -> Option<&NodeReplacement> {
        match &self.action {
            MaintenanceAction::Reboot(_) => None,
            MaintenanceAction::Replace(replacement) => Some(replacement),
        }
    }

    /// Returns the node whose turn it is, or `None` if the maintenance has ended.
    pub fn current(&self) -> Option<NodeId> {
        use MaintenancePhase::*;
        match self.phase {
            Checking | Draining | Stopping | Acting | ActionFailed { .. } | Recovering => {
                self.nodes.get(self.done).copied()
            }
            Finished | Cancelled | Failed { .. } => None,
        }
    }

    pub fn concerns(&self, node: NodeId) -> bool {
        self.current() == Some(node)
    }

    /// Returns the recorded boot ID of a node, if the node must reboot now.
    pub fn order_for(&self, node: NodeId) -> Option<String> {
        let MaintenanceAction::Reboot(boots) = &self.action else { return None };
        boots.get(&node).filter(|_| self.concerns(node) && self.phase == MaintenancePhase::Acting).cloned()
    }

    /// Returns `true` if the tasks of a service continue to run on a node although it is drained.
    pub fn keeps(&self, node: NodeId, service: ServiceId) -> bool {
        self.phase == MaintenancePhase::Draining && self.concerns(node) && self.pausing.contains(&service)
    }
}
