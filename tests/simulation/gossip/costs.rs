//! Budgets for the work that gossip causes in a large cluster: while it is idle, after failures, and under overload.

use gossip::GossipEvent;

use super::LEADER;
use super::cluster::{GossipWorld, MANAGERS};
use crate::world::{ms, seconds, seeds};

const NODES: usize = 100;

fn cluster_with_leader(seed: u64) -> GossipWorld {
    let mut world = GossipWorld::converged(seed, NODES);
    world.connections.leader = Some(LEADER);
    world.with_membership(LEADER, |membership, now| membership.lead(now, 1));
    world.run(seconds(30));
    world.log.clear();
    world
}

/// Returns the number of unanswered handshakes per second, a few seconds after a failure.
fn attempts_per_second(world: &mut GossipWorld) -> u64 {
    const SECONDS: u64 = 10;
    world.run(seconds(5));
    world.connections.unanswered_handshakes = 0;
    world.run(seconds(SECONDS));
    world.connections.unanswered_handshakes / SECONDS
}

#[test]
fn idle_cluster_sends_little_and_makes_no_handshakes() {
    const SECONDS: u64 = 60;
    seeds(1, |seed| {
        let mut world = cluster_with_leader(seed);
        world.connections.handshakes = 0;
        world.connections.wire_bytes = 0;
        world.run(seconds(SECONDS));
        let bytes = world.connections.wire_bytes / SECONDS / NODES as u64;
        let connections =
            (MANAGERS..NODES).map(|node| world.connections.count(node, world.now)).max().unwrap();
        println!("{NODES} idle nodes: {bytes} bytes per second and node, at most {connections} connections");
        assert_eq!(world.connections.handshakes, 0);
        // Most seeds have about 15 connections. The highest number in 100 seeds was 23.
        assert!(bytes <= 1_200 && connections <= 25, "{bytes} bytes, {connections} connections");
    });
}

#[test]
fn many_failed_nodes_cause_few_attempts_to_connect() {
    seeds(1, |seed| {
        let mut world = cluster_with_leader(seed);
        (NODES - 10..NODES).for_each(|index| world.crash(index));
        let attempts = attempts_per_second(&mut world);
        assert!((1..=12).contains(&attempts), "{attempts} attempts per second");
    });
}

#[test]
fn node_that_is_cut_off_makes_few_attempts_to_connect() {
    seeds(1, |seed| {
        let mut world = cluster_with_leader(seed);
        world.network.cut([NODES - 1]);
        // The other nodes make about eight of the attempts.
        let attempts = attempts_per_second(&mut world);
        println!("{attempts} attempts per second");
        assert!(attempts <= 19, "{attempts} attempts per second");
    });
}

#[test]
fn slow_leader_is_not_suspected_but_a_crashed_one_is_detected() {
    seeds(1, |seed| {
        let mut world = cluster_with_leader(seed);
        for _ in 0..10 {
            world.pause(LEADER, ms(1_200));
            world.run(seconds(2));
        }
        let is_doubt = |event| matches!(event, GossipEvent::Suspected(_) | GossipEvent::Down(_));
        assert_eq!(world.log.iter().filter(|report| is_doubt(report.event)).count(), 0);

        world.crash(LEADER);
        assert!(world.settle(ms(3_500)).is_some());
    });
}
