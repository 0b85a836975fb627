//! CA rotation: which nodes must renew their certificate for the new root CA, and when the rotation is complete.
//!
//! Pure. The progress is in the store: the rotation in the cluster object, and the certificate and the trusted root CAs
//! in each node's description. A new leader therefore continues where the previous leader stopped.
//!
//! ```text
//! all nodes trust both root CAs ──▶ a few nodes at a time renew their certificate ──▶ only the new root CA is left
//! ```
//!
//! The rotation waits only for nodes that are not down. A node that returns later can still connect: for a limited
//! time, managers present an intermediate certificate that links its old root CA to the new one, and the node is
//! identified by its old key.

use std::collections::BTreeSet;

use model::identity::custom_root::public_key;
use model::object::{Node, NodeId, NodeState};
use model::time::Timestamp;
use store::Tables;

/// Maximum number of nodes that renew their certificates at the same time during a CA rotation.
const ROTATED_AT_A_TIME_MAX: usize = 30;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RotationStep {
    /// Request these nodes to renew their certificate for the new root CA.
    RequestRenewal(BTreeSet<NodeId>),
    /// Make the new root CA the only one. `missing` is `true` if a node that is down has yet to renew its certificate.
    Finish { missing: bool },
    /// Delete the intermediate certificates for earlier root CAs, because they have expired or all nodes have renewed
    /// their certificate.
    DropIntermediates,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RotationDecision {
    pub step: Option<RotationStep>,
    /// Nodes that are not down and still lack the new trust roots or the new certificate, sorted by ID.
    pub waiting_for: Vec<NodeId>,
}

pub fn decide_rotation(tables: &Tables, now: Timestamp) -> RotationDecision {
    let Some(cluster) = tables.cluster() else { return RotationDecision::default() };
    let authority = &cluster.authority;
    if authority.rotation.is_none() && authority.intermediates.is_empty() {
        return RotationDecision::default();
    }
    let issuer = public_key(authority.signer().certificate_pem);
    let has_new = |node: &Node| {
        node.description.as_ref().is_some_and(|description| description.tls.issuer_public_key == issuer)
    };
    let missing = tables.nodes.iter().any(|node| !has_new(node));
    let Some(rotation) = &authority.rotation else {
        let over = authority.intermediates.iter().all(|intermediate| intermediate.until <= now);
        let step = (over || !missing).then_some(RotationStep::DropIntermediates);
        return RotationDecision { step, waiting_for: Vec::new() };
    };
    let trust = authority.trust_pem();
    let trusts = |node: &Node| {
        node.description.as_ref().is_some_and(|description| description.tls.trust_root_pem == trust)
    };
    let living = || tables.nodes.iter().filter(|node| node.status.state != NodeState::Down);
    let all = |wanted: &dyn Fn(&Node) -> bool| -> Vec<NodeId> {
        living().filter(|node| !wanted(node)).map(|node| node.id).collect()
    };
    // No node may present a certificate of the new root CA before all nodes that are not down trust this CA.
    let doubters = all(&trusts);
    if !doubters.is_empty() {
        return RotationDecision { step: None, waiting_for: doubters };
    }
    let remaining = all(&has_new);
    if remaining.is_empty() {
        let step = Some(RotationStep::Finish { missing });
        return RotationDecision { step, waiting_for: Vec::new() };
    }
    let (busy, idle): (Vec<NodeId>, Vec<NodeId>) =
        remaining.iter().copied().partition(|node| rotation.renewal_requested.contains(node));
    // Wait until at least half of the requested nodes have renewed their certificate before requesting more renewals.
    // Each request is a write to the cluster object, after which the leader checks for every node whether it must send
    // an update.
    let room = if busy.len() > ROTATED_AT_A_TIME_MAX / 2 { 0 } else { ROTATED_AT_A_TIME_MAX - busy.len() };
    let next: BTreeSet<NodeId> = idle.into_iter().take(room).collect();
    let step = (!next.is_empty()).then_some(RotationStep::RequestRenewal(next));
    RotationDecision { step, waiting_for: remaining }
}

#[cfg(test)]
mod tests;
