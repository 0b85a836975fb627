//! Objects and changes of users that several simulations need.

use std::net::SocketAddr;
use std::sync::Arc;

use control::topic::GossipSighting;
use model::member_state::MemberState;
use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::service::{JobStatus, UpdateState, UpdateStatus};
use model::object::{Cluster, ClusterId, NodeId, Service, ServiceSpec};
use model::time::Timestamp;
use transport::Peer;

/// Node of the leader in simulations that have only workers.
pub const LEADER: NodeId = NodeId(0);

/// Returns a cluster object without keys.
pub fn new_cluster() -> Cluster {
    let secret = || Sensitive::new(String::new());
    Cluster::new(ClusterId(1), Authority::new(String::new(), secret(), secret(), secret()))
}

/// Changes the spec of a service like a user: clears the update status, and starts a job again.
pub fn update_spec(service: &mut Service, now: Timestamp, edit: impl FnOnce(&mut ServiceSpec)) {
    let mut spec = ServiceSpec::clone(service.spec());
    edit(&mut spec);
    service.replace_spec(Arc::new(spec), now);
    service.update = None;
    service.job = service.job.map(|job| JobStatus { iteration: job.iteration + 1, last_execution: now });
}

/// Restores the previous spec of a service if there is one, like `service rollback`.
pub fn roll_back(service: &mut Service, now: Timestamp) {
    if service.previous.is_some_and(|previous| service.restore_spec(previous, now)) {
        let message = "manually requested rollback";
        service.update = Some(UpdateStatus::new(UpdateState::RollbackStarted, message, now));
    }
}

/// Returns a node with an address, for simulations in which the address has no effect.
pub fn peer(node: NodeId) -> Peer {
    Peer { node, addr: SocketAddr::from(([10, 0, 0, 1], 2377)) }
}

/// Returns a node as gossip would report it, for simulations without real gossip.
pub fn gossip_node(peer: Peer, manager: bool, is_alive: bool) -> GossipSighting {
    let state = if is_alive { MemberState::Alive } else { MemberState::Down };
    GossipSighting { state, addr: peer.addr, is_manager: manager }
}
