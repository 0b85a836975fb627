//! Selects the managers that this node contacts when it does not know the leader, and how often.

use std::time::Duration;

use gossip::GossipNode;
use model::object::NodeId;
use model::random::Random;
use transport::Peer;

/// To find the leader, a node first contacts the managers that the leader reported earlier. If none of them is the
/// leader, it also contacts other nodes that claim to be managers in gossip, but at most this number, because such
/// claims can be false.
const CLAIMED_MANAGERS_TRIED_MAX: usize = 3;
/// Number of nodes whose attempts to connect cannot overload a manager.
const HARMLESS_NODES_MAX: usize = 10;
/// Each further node extends the pause between two attempts by this time.
const RETRY_PAUSE_PER_NODE: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Returns the pause after a failed attempt to reach `manager`. If gossip reports the manager as failed, all nodes try to
/// reach it. The manager may only be overloaded, and their handshakes would keep it so.
pub fn retry_pause(manager: NodeId, members: &[GossipNode]) -> Duration {
    let active = || members.iter().filter(|member| member.state.is_active());
    if active().any(|member| member.id.node == manager) {
        return Duration::ZERO;
    }
    (RETRY_PAUSE_PER_NODE * active().skip(HARMLESS_NODES_MAX).count() as u32).min(RETRY_PAUSE_MAX)
}

/// Returns the addresses of managers to try, the most reliable first.
///
/// `known` contains the managers that the leader has reported. Gossip may know a newer address for them. If all of them
/// were replaced while this node was stopped, the node must find other managers: members that claim to be managers in
/// gossip. These claims can be false, so only a few random members are tried, and the transport checks the certificate
/// of each.
pub fn managers_to_try(known: &[Peer], members: &[GossipNode], random: &mut dyn Random) -> Vec<Peer> {
    let member = |peer: &Peer| members.iter().find(|member| member.id.node == peer.node);
    let is_active = |peer: &Peer| member(peer).is_some_and(|member| member.state.is_active());
    let (active, silent): (Vec<Peer>, Vec<Peer>) = known.iter().partition(|peer| is_active(peer));
    let mut peers: Vec<Peer> = active.iter().filter_map(member).map(|member| member.id.peer()).collect();
    let moved = active.into_iter().filter(|peer| !peers.contains(peer)).collect::<Vec<_>>();
    peers.extend(silent);
    peers.extend(moved);
    let is_new = |member: &&GossipNode| known.iter().all(|peer| peer.node != member.id.node);
    let mut claimed: Vec<Peer> = members
        .iter()
        .filter(|member| member.id.manager && member.state.is_active())
        .filter(is_new)
        .map(|member| member.id.peer())
        .collect();
    for _ in 0..CLAIMED_MANAGERS_TRIED_MAX.min(claimed.len()) {
        let index = random.next_u64() as usize % claimed.len();
        peers.push(claimed.swap_remove(index));
    }
    peers
}

#[cfg(test)]
mod tests {
    use super::*;
    use gossip::GossipIdentity;
    use model::member_state::MemberState;
    use model::random::SeededRandom;
    use model::time::Monotonic;

    fn peer(node: u8, host: u8) -> Peer {
        Peer { node: NodeId(node.into()), addr: ([10, 0, 0, host], 2377).into() }
    }

    fn member(node: u8, host: u8, manager: bool, state: MemberState) -> GossipNode {
        let Peer { node, addr } = peer(node, host);
        GossipNode { id: GossipIdentity::new(node, addr, 1, manager), state, since: Monotonic::default() }
    }

    #[test]
    fn known_managers_come_before_members_that_claim_to_be_managers() {
        use MemberState::{Alive, Down};
        let known = [peer(1, 1), peer(2, 2), peer(3, 3)];
        let mut members =
            vec![member(1, 1, true, Down), member(2, 22, true, Alive), member(9, 9, false, Alive)];
        members.extend((100..200).map(|node| member(node, node, true, Alive)));
        let peers = managers_to_try(&known, &members, &mut SeededRandom::new(1, "managers"));
        // Node 2 has moved according to gossip, which may be wrong: its earlier address is tried, too.
        assert_eq!(peers[..4], [peer(2, 22), peer(1, 1), peer(3, 3), peer(2, 2)]);
        assert_eq!(peers.len(), 4 + CLAIMED_MANAGERS_TRIED_MAX);
        assert!(peers[4..].iter().all(|peer| peer.node.0 >= 100));
        assert_eq!(managers_to_try(&[], &members[..3], &mut SeededRandom::new(1, "managers")), [peer(2, 22)]);
    }

    #[test]
    fn only_large_clusters_pause_after_a_failed_manager() {
        use MemberState::{Alive, Down};
        for (workers, state, seconds) in [(10, Down, 0), (110, Alive, 0), (110, Down, 5), (250, Down, 10)] {
            let mut members = vec![member(0, 0, true, state)];
            members.extend((1..=workers).map(|node| member(node, node, false, Alive)));
            assert_eq!(retry_pause(NodeId(0), &members), Duration::from_secs(seconds), "{workers} {state:?}");
        }
    }
}
