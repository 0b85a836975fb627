//! The progress of `swarm node reboot`, which restarts machines one after the other.
//!
//! Not here: the rules (`maintenance::reboot` of the manager).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{NodeAvailability, NodeId, ServiceId};
use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterReboot {
    /// The nodes in their order, each with its boot ID at the start. A machine whose ID has changed is not rebooted again.
    pub nodes: Vec<(NodeId, String)>,
    /// Number of the nodes that are done. The following fields concern the next one.
    pub done: usize,
    pub phase: RebootPhase,
    /// The availability before the drain.
    pub availability: NodeAvailability,
    /// The services whose tasks cannot leave the node, and therefore pause during its reboot.
    pub pausing: BTreeSet<ServiceId>,
    /// What the phase waits for, or why the reboot has failed.
    pub obstacle: String,
}

/// ```text
/// Waiting ──▶ Draining ──▶ Stopping ──▶ Rebooting ──▶ Recovering ──▶ Waiting for the next node, or Finished
/// ```
///
/// Each of these phases can also lead to `Cancelled` or `Failed`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebootPhase {
    /// The cluster must be healthy.
    #[default]
    Waiting,
    /// The tasks move, except for those that pause.
    Draining,
    /// The tasks that pause are stopped.
    Stopping,
    /// The node has the order to reboot.
    Rebooting,
    /// The node is back, and the cluster must become healthy again.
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
    /// Changes with each boot.
    pub id: String,
    /// Why the node could not carry out its current order to reboot.
    pub failure: Option<String>,
}

impl ClusterReboot {
    /// Returns the node whose turn it is, and its boot ID. Returns `None` after the end.
    pub fn current(&self) -> Option<(NodeId, &str)> {
        use RebootPhase::*;
        match self.phase {
            Waiting | Draining | Stopping | Rebooting | Recovering => {
                self.nodes.get(self.done).map(|(node, boot)| (*node, boot.as_str()))
            }
            Finished | Cancelled | Failed { .. } => None,
        }
    }

    pub fn concerns(&self, node: NodeId) -> bool {
        self.current().is_some_and(|(current, _)| current == node)
    }

    /// Returns the recorded boot ID of the node, if the node must reboot now.
    pub fn order_for(&self, node: NodeId) -> Option<String> {
        let order = self.current().filter(|_| self.concerns(node) && self.phase == RebootPhase::Rebooting);
        order.map(|(_, boot)| boot.into())
    }

    /// Returns `true` if the tasks of the service continue to run on the node although it is drained.
    pub fn keeps(&self, node: NodeId, service: ServiceId) -> bool {
        self.phase == RebootPhase::Draining && self.concerns(node) && self.pausing.contains(&service)
    }
}
