//! Helpers for running the leader's real control loop in a simulation.

use std::net::SocketAddr;

use control::ControlTopic;
use control::machine::ControlMachine;
use control::topic::{ControlDecision, ControlView, GossipSighting};
use model::member_state::MemberState;
use model::object::NodeId;
use model::random::Random;
use store::Tables;
use transport::Peer;

/// Maximum number of decisions at the same point in time. More decisions mean that they cause each other endlessly.
pub const DECISIONS_PER_MOMENT_MAX: usize = 200;

/// Makes the next decision that is due, in the current pass or in a new one.
pub fn next_decision(
    control: &mut ControlMachine,
    view: &ControlView<'_>,
    random: &mut dyn Random,
) -> Option<(ControlDecision, Tables)> {
    let topic = next_topic(control, view)?;
    Some(control.decide(topic, view, random))
}

/// Returns the topic of the next decision that is due. Reads only the store and the time of `view`.
pub fn next_topic(control: &mut ControlMachine, view: &ControlView<'_>) -> Option<ControlTopic> {
    let mut next = || control.next_topic(view.store, view.now, view.wall);
    next().or_else(next)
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
