//! Translates the reports of gossip for the control loop. Pure.

use control::topic::{ControlEvent, GossipSighting};
use gossip::{GossipEvent, GossipNode, GossipUpdate};

pub fn sighting(node: GossipNode) -> GossipSighting {
    GossipSighting { state: node.state, addr: node.id.addr, is_manager: node.id.manager }
}

/// Returns `None` for an update on which no decision depends.
pub fn event(update: GossipUpdate) -> Option<ControlEvent> {
    let GossipUpdate::Event(event) = update else { return Some(ControlEvent::GossipMissed) };
    match event {
        GossipEvent::Up(member)
        | GossipEvent::Rejoined(member)
        | GossipEvent::Changed { member, .. }
        | GossipEvent::Suspected(member)
        | GossipEvent::Down(member)
        | GossipEvent::Left(member) => Some(ControlEvent::GossipChanged(member.id.node)),
        GossipEvent::Forgotten(node) => Some(ControlEvent::GossipChanged(node)),
        GossipEvent::LeaderHint(_) | GossipEvent::Denied(_) | GossipEvent::GenerationChanged { .. } => None,
    }
}
