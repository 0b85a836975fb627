//! Tests of gossip with crashes, packet loss, partitions and stalls, in virtual time.
//!
//! A small number of seeds runs by default, and `SWARM_SIM_SEEDS` runs more. Durations are virtual and therefore the
//! same on any machine. The limits in the tests are higher than the measured values, but never higher than the
//! guaranteed ones.

pub mod cluster;
mod costs;

use std::collections::BTreeSet;

use gossip::{GossipEvent, RemovedNode};
use harness::sample;
use model::member_state::MemberState;
use model::time::{Monotonic, Timestamp};

use self::cluster::network::SimulatedNetwork;
use self::cluster::{GossipWorld, MANAGERS};
use crate::world::durations::DurationSummary;
use crate::world::{ms, seconds, seeds};

/// Index of the manager for which the detection time is measured.
const LEADER: usize = 0;

/// Repeatedly crashes `at_once` nodes. Returns the times until the leader and until the last node detected each crash.
fn measure_detection(
    mut world: GossipWorld,
    crashes: usize,
    at_once: usize,
) -> (DurationSummary, DurationSummary) {
    let count = world.nodes.len();
    let mut leader_knew = Vec::new();
    let mut all_knew = Vec::new();
    world.with_membership(LEADER, |membership, now| membership.lead(now, 1));
    world.run(seconds(3));
    for _ in 0..crashes {
        world.log.clear();
        let wait = ms(world.random_below(1_000) as u64);
        world.run(wait);
        let mut crashed = BTreeSet::new();
        while crashed.len() < at_once {
            crashed.insert(1 + world.random_below(count - 1));
        }
        crashed.iter().for_each(|index| world.crash(*index));
        let took = world.settle(seconds(20));
        assert!(took.is_some(), "all {count} nodes must detect the crash within 20 s");
        for index in &crashed {
            let node = world.nodes[*index].id;
            let silent_since = world.nodes[*index].ended_at;
            let knew = |by| {
                world.first_reported(
                    by,
                    |event| matches!(event, GossipEvent::Down(member) if member.id.node == node),
                )
            };
            let knew: Vec<Monotonic> = world.running().filter_map(knew).collect();
            leader_knew.push(knew[0].since(silent_since));
            all_knew.push(knew.iter().max().expect("some nodes are running").since(silent_since));
        }
        assert_eq!(world.false_alarms().len(), 0);
        crashed.iter().for_each(|index| world.restart(*index));
        let back = world.settle(seconds(10));
        assert!(back.is_some(), "restarted nodes must be active within 10 s");
    }
    (DurationSummary::new(leader_knew), DurationSummary::new(all_knew))
}

#[test]
fn silent_node_is_detected() {
    println!("nodes   detected by leader: median, 90 %, worst  detected by all: median, 90 %, worst");
    // With fewer than 40 crashed nodes, the median detection time of some seeds exceeds the limit by chance.
    #[rustfmt::skip]
    let cases = [ // nodes, crashes, simultaneous crashes
        (3, 60, 1),
        (5, 60, 1),
        (50, 40, 1),
        (200, 14, 3),
    ];
    seeds(1, |seed| {
        for (count, crashes, at_once) in cases {
            let (leader, all) = measure_detection(GossipWorld::converged(seed, count), crashes, at_once);
            println!("{count:>5}   {}   {}", leader.line(), all.line());
            assert!(leader.median() <= ms(1_250), "median of {count}: {:?}", leader.median());
            assert!(leader.worst() <= ms(1_700), "worst of {count}: {:?}", leader.worst());
            assert!(all.worst() <= ms(2_000), "all of {count}: {:?}", all.worst());
        }
    });
}

#[test]
fn large_cluster_converges_and_detects_failures() {
    let count = sample::rounds(250, 1_000);
    seeds(1, |seed| {
        let mut world = GossipWorld::with_nodes(seed, count);
        let took = world.settle(seconds(30)).expect("all nodes must know each other within 30 s");
        let SimulatedNetwork { sent, sent_bytes, .. } = world.network;
        println!(
            "{count} nodes found each other in {took:?} with {sent} datagrams, {} MiB",
            sent_bytes >> 20
        );
        assert!(world.false_alarms().is_empty());
        let (leader, all) = measure_detection(world, 3, 8);
        println!("{count} nodes: leader {}, all {}", leader.line(), all.line());
        assert!(leader.median() <= ms(1_250), "median {:?}", leader.median());
        assert!(leader.worst() <= ms(1_700), "worst {:?}", leader.worst());
        assert!(all.worst() <= ms(2_500), "all {:?}", all.worst());
    });
}

#[test]
fn simultaneous_failures_are_detected() {
    seeds(sample::rounds(2, 5), |seed| {
        for (count, crashed) in [(5, 2), (20, 12), (50, 30), (200, 60)] {
            let mut world = GossipWorld::converged(seed, count);
            (count - crashed..count).for_each(|index| world.crash(index));
            let took = world.settle(seconds(20));
            println!("{crashed} of {count} crashed: detected by all in {took:?}");
            assert!(took.is_some_and(|took| took <= ms(3_500)), "{crashed} of {count}: {took:?}");
            assert_eq!(world.false_alarms().len(), 0);
        }
    });
}

#[test]
fn running_node_is_never_declared_dead() {
    seeds(1, |seed| {
        for (count, minutes) in [(3, 20), (5, 20), (20, 10), (100, sample::rounds(1, 3) as u32)] {
            let mut world = GossipWorld::converged(seed, count);
            world.network.loss_percent = 1.0;
            world.stall_at_random(seconds(2), ms(400));
            world.run(seconds(60) * minutes);
            let alarms = world.false_alarms();
            assert!(alarms.is_empty(), "{count} nodes: {} false alarms, first {:?}", alarms.len(), alarms[0]);
            assert!(world.settle(seconds(10)).is_some());
        }
    });
}

#[test]
fn pausing_all_nodes_causes_no_false_alarm() {
    seeds(3, |seed| {
        let mut world = GossipWorld::converged(seed, 5);
        world.network.loss_percent = 1.0;
        world.stall_at_random(seconds(1), ms(500));
        for _ in 0..200 {
            let wait = world.random_below(5_000);
            let stop = world.random_below(3_000);
            world.run(ms(wait as u64));
            (0..5).for_each(|index| world.pause(index, ms(stop as u64)));
            world.run(ms(stop as u64));
        }
        let alarms = world.false_alarms();
        assert!(alarms.is_empty(), "{} false alarms, first {:?}", alarms.len(), alarms[0]);
    });
}

#[test]
fn heavy_packet_loss_causes_no_false_alarm() {
    seeds(1, |seed| {
        for count in [3, 20] {
            let mut world = GossipWorld::converged(seed, count);
            world.network.loss_percent = 5.0;
            world.run(seconds(sample::rounds(400, 1_200) as u64));
            let alarms = world.false_alarms().len();
            println!("{count} nodes, 5 % loss: {alarms} false alarms");
            assert_eq!(alarms, 0);
        }
    });
}

#[test]
fn packet_loss_barely_delays_failure_detection() {
    seeds(1, |seed| {
        let mut world = GossipWorld::converged(seed, 5);
        world.network.loss_percent = 5.0;
        let mut took = Vec::new();
        for _ in 0..20 {
            let wait = ms(world.random_below(1_000) as u64);
            world.run(wait);
            world.crash(4);
            took.push(world.settle(seconds(10)).expect("the crash must be detected"));
            world.restart(4);
            world.settle(seconds(10)).expect("the node must return");
        }
        let took = DurationSummary::new(took);
        println!("5 nodes, 5 % loss: detected by all {}", took.line());
        assert!(took.worst() <= ms(2_300), "{:?}", took.worst());
    });
}

#[test]
fn partitions_merge_after_healing() {
    // Nodes forget members that are down for an hour. A small cluster is sufficient to test this.
    let long = sample::rounds(300, 5_000) as u64;
    seeds(sample::rounds(1, 2), |seed| {
        for (count, cut, length) in [(3, 1, 10), (5, 2, 60), (5, 1, 3_700), (50, 25, 120), (50, 1, long)] {
            let mut world = GossipWorld::converged(seed, count);
            world.network.cut(count - cut..count);
            world.run(seconds(length));
            for index in world.running() {
                let side = |index: usize| index >= count - cut;
                let seen = world.membership(index).members().filter(|member| member.state.is_active());
                assert!(seen.into_iter().all(|member| side(world.index_of(member.id.node)) == side(index)));
            }
            world.network.heal();
            let took = world.settle(seconds(20));
            println!("{cut} of {count} cut off for {length} s: merged in {took:?}");
            assert!(took.is_some_and(|took| took <= ms(4_500)), "{cut} of {count} for {length} s: {took:?}");
        }
    });
}

#[test]
fn return_of_an_isolated_node_makes_no_other_node_rejoin() {
    seeds(2, |seed| {
        for length in [4, 30] {
            let mut world = GossipWorld::converged(seed, 50);
            let generations =
                |world: &GossipWorld| Vec::from_iter(world.nodes[..49].iter().map(|node| node.generation));
            let before = generations(&world);
            world.network.cut([49]);
            world.run(seconds(length));
            world.network.heal();
            world.settle(seconds(5)).expect("the node must return");
            assert_eq!(generations(&world), before, "after {length} s");
        }
    });
}

#[test]
fn leaving_node_is_not_declared_dead() {
    seeds(3, |seed| {
        for count in [2, 3, 50] {
            let mut world = GossipWorld::converged(seed, count);
            // Until the updates about the start have spread, packets have no room for a leave message.
            world.run(seconds(2));
            world.network.loss_percent = 1.0;
            let leaving = count - 1;
            let node = world.nodes[leaving].id;
            world.with_membership(leaving, |membership, now| membership.leave(now));
            world.run(ms(300));
            assert!(world.membership(leaving).has_left());
            world.crash(leaving);
            world.run(seconds(3));
            for index in 0..leaving {
                let seen = world.membership(index).member(node).expect("the node is still known");
                assert_eq!(seen.state, MemberState::Left, "{count} nodes, seen by {index}");
            }
            let deaths = world.log.iter().filter(|noticed| matches!(noticed.event, GossipEvent::Down(_)));
            assert_eq!(deaths.count(), 0, "{count} nodes");
            world.restart(leaving);
            assert!(world.settle(seconds(5)).is_some(), "a node that has left can return");
        }
    });
}

#[test]
fn restarted_node_is_active_quickly() {
    seeds(3, |seed| {
        for (count, away) in [(2, 100), (3, 100), (3, 5_000), (50, 100), (50, 5_000)] {
            let mut world = GossipWorld::converged(seed, count);
            let node = count - 1;
            world.crash(node);
            world.run(ms(away));
            world.restart(node);
            let took = world.settle(seconds(10));
            assert!(took.is_some_and(|took| took <= ms(2_000)), "{count} nodes, away {away} ms: {took:?}");
            assert_eq!(world.false_alarms().len(), 0, "{count} nodes, away {away} ms");
        }
    });
}

#[test]
fn outdated_generation_is_corrected() {
    seeds(3, |seed| {
        let mut world = GossipWorld::converged(seed, 5);
        world.crash(4);
        world.run(seconds(3));
        world.nodes[4].generation = 7;
        world.start(4);
        let took = world.settle(seconds(5));
        assert!(took.is_some(), "generations are {:?}", world.nodes[4].generation);
        assert!(world.nodes[4].generation > 1_000);
    });
}

#[test]
fn node_can_change_address_and_role() {
    seeds(3, |seed| {
        for count in [2, 5, 50] {
            let mut world = GossipWorld::converged(seed, count);
            let addr = "10.9.9.9:2377".parse().unwrap();
            world.move_to(1, addr);
            world.with_membership(1, |membership, now| membership.change(now, false, addr));
            let took = world.settle(seconds(10));
            assert!(took.is_some_and(|took| took <= ms(2_500)), "{count} nodes: {took:?}");
            assert_eq!(world.false_alarms().len(), 0);
            let changed = |event: &GossipEvent| matches!(event, GossipEvent::Changed { member, before } if member.id.addr == addr && before.manager);
            assert!(world.first_reported(LEADER, changed).is_some());

            // Also change the address while the node is down.
            let addr = "10.9.9.8:2377".parse().unwrap();
            world.crash(1);
            world.move_to(1, addr);
            world.restart(1);
            let took = world.settle(seconds(10));
            assert!(took.is_some_and(|took| took <= ms(2_500)), "{count} nodes, restarted: {took:?}");
        }
    });
}

#[test]
fn node_that_receives_nothing_accuses_no_others() {
    seeds(5, |seed| {
        let mut world = GossipWorld::converged(seed, 20);
        world.network.deaf.insert(7);
        world.run(ms(2_500));
        let deaf = world.nodes[7].id;
        let victims = world.log.iter().filter_map(|noticed| match noticed.event {
            GossipEvent::Down(member) if member.id.node != deaf && noticed.by != 7 => Some(member),
            _ => None,
        });
        assert_eq!(victims.count(), 0, "only the node that receives nothing can be declared dead");
        world.network.deaf.clear();
        assert!(world.settle(seconds(10)).is_some());
    });
}

#[test]
fn resumed_node_accuses_no_others() {
    seeds(5, |seed| {
        for count in [3, 20] {
            let mut world = GossipWorld::converged(seed, count);
            let frozen = world.nodes[2].id;
            world.pause(2, seconds(20));
            world.run(seconds(20));
            let took = world.settle(seconds(5));
            assert!(took.is_some_and(|took| took <= ms(2_000)), "{count} nodes: {took:?}");
            let accused = world.false_alarms().into_iter().filter(|noticed| match noticed.event {
                GossipEvent::Down(member) => member.id.node != frozen,
                _ => false,
            });
            assert_eq!(accused.count(), 0, "{count} nodes");
        }
    });
}

#[test]
fn leader_and_denied_nodes_are_known_to_all() {
    // A node that misses the first announcement learns the leader about a second later.
    #[rustfmt::skip]
    let cases = [ // nodes, lost packets in per cent, limit
        (50,                       0.0, ms(250)),
        (3,                        1.0, ms(1_500)),
        (50,                       1.0, ms(1_500)),
        (sample::rounds(150, 300), 1.0, ms(1_500)),
    ];
    seeds(sample::rounds(1, 2), |seed| {
        for (count, loss_percent, limit) in cases {
            let mut world = GossipWorld::converged(seed, count);
            world.network.loss_percent = loss_percent;
            let hinted = |world: &GossipWorld, node: usize| {
                let hint = world.membership(node).leader();
                hint.is_some_and(|hint| hint.node == world.nodes[1].id && hint.term == 5)
            };
            world.with_membership(0, |membership, now| membership.lead(now, 4));
            world.run(seconds(1));
            world.with_membership(0, |membership, _| membership.stop_leading());
            world.with_membership(1, |membership, now| membership.lead(now, 5));
            let took = world.run_until(seconds(5), |world| world.running().all(|index| hinted(world, index)));
            println!("{count} nodes: leader known to all in {took:?}");
            assert!(took.is_some_and(|took| took <= limit), "{count} nodes: {took:?}");

            let refused = count - 1;
            let denied = RemovedNode { node: world.nodes[refused].id, until: Timestamp(1) };
            world.with_membership(LEADER, |membership, now| membership.deny(now, denied));
            let knows = |world: &GossipWorld, by: usize| {
                world.first_reported(by, |event| *event == GossipEvent::Denied(denied)).is_some()
            };
            let took = world.run_until(seconds(5), |world| (0..refused).all(|index| knows(world, index)));
            assert!(took.is_some_and(|took| took <= ms(2_500)), "{count} nodes: {took:?}");
            world.run(seconds(5));
            for index in 0..refused {
                assert_eq!(world.membership(index).member(denied.node), None, "seen by {index}");
            }

            let late = world.add(false);
            world.start(late);
            let knows_all = |world: &GossipWorld| hinted(world, late) && knows(world, late);
            let took = world.run_until(seconds(40), knows_all);
            assert!(
                took.is_some(),
                "{count} nodes: a node that joins later must learn the leader and the denied node"
            );
        }
    });
}

#[test]
fn denials_from_workers_are_ignored() {
    seeds(1, |seed| {
        let mut world = GossipWorld::converged(seed, 6);
        let victim = world.nodes[0].id;
        world.with_membership(MANAGERS, |membership, now| {
            membership.deny(now, RemovedNode { node: victim, until: Timestamp(1) })
        });
        world.run(seconds(30));
        let believers = world
            .log
            .iter()
            .filter(|noticed| noticed.by != MANAGERS && matches!(noticed.event, GossipEvent::Denied(_)));
        assert_eq!(believers.count(), 0);
    });
}

#[test]
fn dead_nodes_are_forgotten_after_an_hour() {
    seeds(1, |seed| {
        let mut world = GossipWorld::converged(seed, 5);
        let ghost = world.nodes[4].id;
        world.crash(4);
        world.run(seconds(3_000));
        assert!(world.membership(0).member(ghost).is_some());
        world.run(seconds(700));
        for index in world.running() {
            assert_eq!(world.membership(index).member(ghost), None);
        }
        world.restart(4);
        assert!(world.settle(seconds(5)).is_some());
    });
}

#[test]
fn broken_links_cause_no_false_alarm() {
    seeds(2, |seed| {
        let mut world = GossipWorld::converged(seed, 30);
        world.network.cut_links.extend((0..30).map(|node| (node, (node + 15) % 30)));
        world.run(seconds(60));
        assert_eq!(world.false_alarms().len(), 0);
    });
}
