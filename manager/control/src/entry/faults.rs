//! Finds out why clients may not reach the cluster through its entry.

use std::net::IpAddr;

use model::object::entry::{EntryAddressState, EntryCall};
use model::object::node::NodeProblemKind;
use model::object::{Cluster, Node, NodeState};
use model::policy::access::ENTRY_TARGET_LABEL;
use model::time::Timestamp;
use store::Tables;

use super::{blocked_port, state_on};

/// Returns each fault with its start time. A move also causes a fault for a short time.
pub fn find(tables: &Tables) -> Vec<(String, Timestamp)> {
    let Some(cluster) = tables.cluster().filter(|cluster| cluster.entry.is_configured()) else {
        return Vec::new();
    };
    let entry = &cluster.entry;
    let ready = || tables.nodes.iter().filter(|node| node.status.state == NodeState::Ready);
    let mut faults = Vec::new();
    if let Some(holder) = entry.holder.and_then(|id| tables.nodes.get(id)) {
        faults.extend(entry.addresses.iter().filter_map(|address| address_fault(holder, address)));
        if entry.program.is_some() && holder.spec.labels.policy().entry_target.is_none() {
            faults.push(format!(
                "The entry program is not called, because no working node has the label {ENTRY_TARGET_LABEL}"
            ));
        }
    }
    let mut faults: Vec<_> = faults.into_iter().map(|fault| (fault, entry.changed_at)).collect();
    if let EntryCall::Failed { since, reason } = &entry.call {
        faults.push((format!("The call of the entry program has failed: {reason}"), *since));
    }
    faults.extend(ready().filter_map(|node| port_fault(cluster, node)));
    faults
}

fn address_fault(holder: &Node, address: &IpAddr) -> Option<String> {
    let reason = match state_on(holder, address)? {
        EntryAddressState::Standby | EntryAddressState::Held => return None,
        EntryAddressState::InUse => "another machine uses it",
        EntryAddressState::Configured => "the node has it already, and Swarm has not added it",
        EntryAddressState::NoSubnet => "it is in no subnet of the node",
        EntryAddressState::Failed(reason) => reason.as_str(),
    };
    Some(format!("The entry address {address} does not work on node {}: {reason}", holder.hostname_or_id()))
}

/// A firewall and a failed traffic process are problems of their own.
fn port_fault(cluster: &Cluster, node: &Node) -> Option<(String, Timestamp)> {
    let problem =
        blocked_port(cluster, node).filter(|problem| matches!(problem.kind, NodeProblemKind::Port(..)))?;
    let since = node.status.problems_since.get(&problem.kind).copied().unwrap_or_default();
    Some((format!("Node {} cannot be the entry: {}", node.hostname_or_id(), problem.text), since))
}
