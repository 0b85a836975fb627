//! Malicious datagrams: they cause no panic, no wrong state, and no unlimited growth.

use foca::{Header, Member as Update, State};
use proptest::prelude::*;

use super::*;
use crate::facts::ListedMember;
use crate::identity::{GENERATION_MAX, GENERATION_RELAYED_MAX};

const ME: u128 = 1;

fn id(node: u128) -> GossipIdentity {
    GossipIdentity::new(NodeId(node), SocketAddr::from(([10, 0, 0, node as u8], 2377)), 5, false)
}

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

fn membership() -> GossipMembership {
    let start = GossipOptions { me: id(ME), preset: LivenessPreset::Lan, contacts: Vec::new(), seed: 1 };
    GossipMembership::new(start, at(0))
}

fn packet(
    src: u128,
    message: Message<GossipIdentity>,
    updates: &[Update<GossipIdentity>],
    facts: &[Fact],
) -> Bytes {
    let header = Header { src: id(src), src_incarnation: 0, dst: id(ME), message };
    let facts: Vec<_> = facts.iter().map(|fact| fact.encode()).collect();
    packet::compose(&header, updates, &facts).0
}

fn hear(membership: &mut GossipMembership, from: u128, datagram: &[u8]) {
    membership.datagram(at(1), NodeId(from), NodeRole::Worker, datagram);
}

fn hear_manager(membership: &mut GossipMembership, from: u128, datagram: &[u8]) {
    membership.datagram(at(1), NodeId(from), NodeRole::Manager, datagram);
}

fn sends(membership: &mut GossipMembership) -> usize {
    std::iter::from_fn(|| membership.next_send()).count()
}

#[test]
fn datagrams_with_a_false_sender_are_dropped() {
    let mut membership = membership();
    hear(&mut membership, 3, &packet(2, Message::Announce, &[], &[]));
    hear(&mut membership, ME, &packet(ME, Message::Announce, &[], &[]));
    assert_eq!((membership.counters().wrong_sender, membership.members().count()), (2, 0));
    assert_eq!(sends(&mut membership), 0);
    hear(&mut membership, 2, &packet(2, Message::Announce, &[], &[]));
    assert_eq!(membership.members().count(), 1);
}

#[test]
fn datagrams_of_removed_nodes_are_dropped() {
    let mut membership = membership();
    hear(&mut membership, 2, &packet(2, Message::Announce, &[], &[]));
    membership.deny(at(2), RemovedNode { node: NodeId(2), until: model::time::Timestamp(9) });
    assert_eq!(membership.members().count(), 0);
    hear(&mut membership, 2, &packet(2, Message::Announce, &[], &[]));
    let alive = Update::new(GossipIdentity { generation: 9, ..id(2) }, 0, State::Alive);
    hear(&mut membership, 3, &packet(3, Message::Gossip, &[alive], &[]));
    let members: Vec<_> = membership.members().map(|member| member.id.node).collect();
    assert_eq!((membership.counters().from_denied, members), (1, vec![NodeId(3)]));
}

#[test]
fn the_list_of_members_is_bounded() {
    let mut membership = membership();
    let mut next = 100;
    for _ in 0..GOSSIP_MEMBERS_MAX / 18 + 100 {
        let members: Vec<_> = (next..next + 18)
            .map(|node| ListedMember { id: id(node), incarnation: 0, active: true })
            .collect();
        next += 18;
        hear(&mut membership, 2, &packet(2, Message::Broadcast, &[], &[Fact::Members(members)]));
    }
    for node in next..next + 100 {
        hear(&mut membership, node, &packet(node, Message::Announce, &[], &[]));
        let update = Update::new(id(node + 1_000), 0, State::Alive);
        hear(&mut membership, 2, &packet(2, Message::Gossip, &[update], &[]));
    }
    let known = membership.members().count();
    // The 100 nodes that announced themselves have a certificate, and are admitted in addition.
    assert!(known <= GOSSIP_MEMBERS_MAX + 100, "{known}");
    assert!(membership.counters().member_limit_exceeded > 0);
    assert!((next..next + 100).all(|node| membership.member(NodeId(node)).is_some()));
}

#[test]
fn a_worker_cannot_name_the_leader_or_remove_a_node() {
    let mut membership = membership();
    let hint = LeaderHint { term: u64::MAX - 1, node: NodeId(2), addr: id(2).addr };
    let removal = RemovedNode { node: NodeId(3), until: model::time::Timestamp(9) };
    let facts = [Fact::Leader { hint, sequence: 1 }, Fact::Denied(removal)];
    let datagram = packet(2, Message::Gossip, &[], &facts);
    hear(&mut membership, 2, &packet(2, Message::Announce, &[], &[]));
    hear(&mut membership, 2, &datagram);
    assert_eq!((membership.leader(), membership.denied().len()), (None, 0));
    hear_manager(&mut membership, 2, &datagram);
    assert_eq!((membership.leader(), membership.denied().len()), (Some(hint), 1));
}

#[test]
fn worker_cannot_exclude_a_node_by_false_reports() {
    let mut membership = membership();
    hear(&mut membership, 3, &packet(3, Message::Announce, &[], &[]));
    let is_active = |membership: &GossipMembership| {
        membership.member(NodeId(3)).is_some_and(|member| member.state.is_active())
    };
    let goodbye = |generation| Fact::Left { node: NodeId(3), generation };
    hear(&mut membership, 2, &packet(2, Message::Gossip, &[], &[goodbye(1 << 40)]));
    assert!(is_active(&membership), "a leave message for an unknown generation is ignored");
    hear(&mut membership, 2, &packet(2, Message::Gossip, &[], &[goodbye(5)]));
    assert!(!is_active(&membership), "workers forward leave messages, so this one may be true");
    // Node 3 is alive, and refutes the report with its next generation.
    let life = |generation| GossipIdentity { generation, ..id(3) };
    let announce = |generation| {
        let header =
            Header { src: life(generation), src_incarnation: 0, dst: id(ME), message: Message::Announce };
        packet::compose(&header, &[], &[]).0
    };
    hear(&mut membership, 3, &announce(6));
    assert!(is_active(&membership));

    let invented = Update::new(life(GENERATION_MAX), 0, State::Alive);
    hear(&mut membership, 2, &packet(2, Message::Gossip, std::slice::from_ref(&invented), &[]));
    let known = membership.member(NodeId(3)).unwrap().id.generation;
    assert_eq!(known, GENERATION_RELAYED_MAX);
    hear(&mut membership, 3, &announce(known + 1));
    hear(&mut membership, 2, &packet(2, Message::Gossip, std::slice::from_ref(&invented), &[]));
    assert_eq!(
        membership.member(NodeId(3)).unwrap().id.generation,
        known + 1,
        "the generation of the node itself has priority"
    );
}

#[test]
fn a_node_refutes_false_reports_about_itself() {
    let mut membership = membership();
    hear(&mut membership, 2, &packet(2, Message::Announce, &[], &[]));
    let tell =
        |membership: &mut GossipMembership, message, updates: &[Update<GossipIdentity>], facts: &[Fact]| {
            let header = Header { src: id(2), src_incarnation: 0, dst: *membership.me(), message };
            let facts: Vec<_> = facts.iter().map(|fact| fact.encode()).collect();
            hear(membership, 2, &packet::compose(&header, updates, &facts).0);
        };
    let failed = Update::new(id(ME), 0, State::Down);
    tell(&mut membership, Message::Gossip, &[failed], &[]);
    assert_eq!(membership.me().generation, id(ME).generation + 1);
    // A worker reports a false generation of this node. Nodes that accept it tell this node that it is known with that
    // generation.
    for (generation, expected) in [(105, 106), (GENERATION_MAX - 1, 106)] {
        let outlived = Fact::NewerGeneration { node: NodeId(ME), generation };
        tell(&mut membership, Message::Broadcast, &[], &[outlived]);
        assert_eq!(*membership.me(), GossipIdentity { generation: expected, ..id(ME) });
    }
}

#[test]
fn node_that_has_left_ignores_datagrams() {
    let mut membership = membership();
    hear(&mut membership, 2, &packet(2, Message::Announce, &[], &[]));
    membership.leave(at(2));
    assert!(sends(&mut membership) > 0);
    hear(&mut membership, 2, &packet(2, Message::TurnUndead, &[], &[]));
    hear(&mut membership, 2, &packet(2, Message::Announce, &[], &[]));
    membership.lead(at(3), 1);
    membership.meet(at(3), [id(3).peer()]);
    assert_eq!(sends(&mut membership), 0);
    while let Some(deadline) = membership.deadline() {
        membership.tick(deadline);
    }
    assert!(membership.has_left());
    sends(&mut membership);
    hear(&mut membership, 2, &packet(2, Message::TurnUndead, &[], &[]));
    assert_eq!((sends(&mut membership), membership.deadline(), membership.me().generation), (0, None, 5));
}

#[test]
fn node_without_contacts_sets_no_timers() {
    let mut membership = membership();
    let deadline = membership.deadline().expect("the node tries once to find others");
    membership.tick(deadline);
    assert_eq!((membership.deadline(), sends(&mut membership)), (None, 0));
}

fn fact() -> impl Strategy<Value = Fact> {
    let node = || (0u128..6).prop_map(NodeId);
    let hint = (any::<u64>(), node(), any::<SocketAddr>());
    prop_oneof![
        (hint, any::<u64>()).prop_map(|((term, node, addr), sequence)| Fact::Leader {
            hint: LeaderHint { term, node, addr },
            sequence
        }),
        (node(), any::<u64>()).prop_map(|(node, generation)| Fact::Left { node, generation }),
        (node(), any::<u64>()).prop_map(|(node, generation)| Fact::NewerGeneration { node, generation }),
        (node(), any::<u16>(), any::<bool>()).prop_map(|(node, incarnation, active)| Fact::Members(vec![
            ListedMember { id: id(node.0), incarnation, active }
        ])),
    ]
}

fn update() -> impl Strategy<Value = Update<GossipIdentity>> {
    let state = prop::sample::select(vec![State::Alive, State::Suspect, State::Down]);
    (0u128..6, 0u64..8, any::<u16>(), state).prop_map(|(node, generation, incarnation, state)| {
        Update::new(GossipIdentity { generation, ..id(node) }, incarnation, state)
    })
}

fn message() -> impl Strategy<Value = Message<GossipIdentity>> {
    let target = 0u128..6;
    (target, any::<u8>(), 0..10u8).prop_map(|(target, probe_number, kind)| match kind {
        0 => Message::Ping(probe_number),
        1 => Message::Ack(probe_number),
        2 => Message::PingReq { target: id(target), probe_number },
        3 => Message::IndirectPing { origin: id(target), probe_number },
        4 => Message::IndirectAck { target: id(target), probe_number },
        5 => Message::ForwardedAck { origin: id(target), probe_number },
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::TurnUndead,
        _ => Message::Gossip,
    })
}

proptest! {
    /// Valid messages with false content, and the same messages with one modified byte. They cause no panic, and no
    /// timer remains overdue.
    #[test]
    fn datagrams_never_cause_a_panic(
        datagrams in prop::collection::vec(
            (2u128..6, message(), prop::collection::vec(update(), 0..4), prop::collection::vec(fact(), 0..3), any::<Option<(prop::sample::Index, u8)>>()),
            1..40,
        ),
    ) {
        let mut membership = membership();
        for (step, (src, message, updates, facts, bent)) in datagrams.into_iter().enumerate() {
            let mut datagram = packet(src, message, &updates, &facts).to_vec();
            if let Some((place, byte)) = bent {
                let place = place.index(datagram.len());
                datagram[place] ^= byte;
            }
            let now = at(step as u64 * 70);
            membership.datagram(now, NodeId(src), NodeRole::Worker, &datagram);
            membership.tick(now);
            sends(&mut membership);
            prop_assert_eq!(membership.me().node, NodeId(ME));
            prop_assert!(membership.members().all(|member| member.id.node != NodeId(ME)));
            prop_assert!(membership.deadline().is_none_or(|deadline| deadline > now));
        }
        prop_assert_eq!(membership.counters().foca_misuse, 0);
    }
}
