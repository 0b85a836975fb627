//! Tests of the leader's decisions about node states, in virtual time and with faults.
//!
//! A small number of seeds runs by default. `SWARM_SIM_SEEDS` runs more, and `SWARM_SIM_SEED` repeats one.

use std::collections::BTreeSet;
use std::time::Duration;

use harness::sample;
use model::limits::STOPPED_NODE_WAIT;
use model::object::NodeState;
use model::wire::session::GoodbyeReason;

use super::NodeSimulation;
use crate::invariants::silent_is_down_soon::{MEDIAN, WORST};
use crate::world::durations::DurationSummary;
use crate::world::{RandomChoices, ms, seconds, seeds};

/// Repeatedly crashes `at_once` nodes. Returns the times from each crash until the leader marked the node down.
fn measure_detection(cluster: &mut NodeSimulation, crashes: usize, at_once: usize) -> DurationSummary {
    let count = cluster.gossip.nodes.len();
    let mut took = Vec::new();
    for _ in 0..crashes {
        let wait = ms(cluster.world.random.below(1_000) as u64);
        cluster.run(wait);
        let leader = cluster.leader().expect("the cluster has a leader");
        let mut crashed = BTreeSet::new();
        while crashed.len() < at_once {
            crashed.insert(cluster.world.random.below(count));
            crashed.remove(&leader);
        }
        cluster.state_changes.clear();
        crashed.iter().for_each(|index| cluster.crash(*index));
        assert!(cluster.settle(seconds(10)).is_some(), "exactly the nodes {crashed:?} must be down");
        for index in &crashed {
            let down = cluster
                .state_changes
                .iter()
                .find(|moved| moved.node == *index && moved.to == NodeState::Down);
            let at = down.expect("the node was marked down").at;
            took.push(at.since(cluster.gossip.nodes[*index].ended_at));
        }
        let others = cluster.state_changes.iter().filter(|moved| !crashed.contains(&moved.node));
        assert_eq!(others.count(), 0, "other nodes must keep their state");
        crashed.iter().for_each(|index| cluster.restart(*index));
        assert!(cluster.settle(seconds(10)).is_some(), "restarted nodes must be ready again");
    }
    DurationSummary::new(took)
}

#[test]
fn silent_node_is_marked_down_in_time() {
    println!("nodes   crash -> marked down: median, 90 %, worst");
    #[rustfmt::skip]
    let cases = [ // nodes, crashes, simultaneous crashes
        (3, 40, 1),
        (5, 40, 1),
        (50, 20, 1),
        (300, 5, 5),
        (1_000, 2, 20),
    ];
    let cases = if sample::is_full() { &cases[..] } else { &cases[..4] };
    seeds(1, |seed| {
        for &(count, crashes, at_once) in cases {
            let crashes = sample::rounds(usize::div_ceil(crashes, 3), crashes);
            let took = measure_detection(&mut NodeSimulation::ready(seed, count), crashes, at_once);
            println!("{count:>5}   {}", took.line());
            assert!(took.median() <= MEDIAN, "median of {count} nodes: {:?}", took.median());
            assert!(took.worst() <= WORST, "worst of {count} nodes: {:?}", took.worst());
        }
    });
}

#[test]
fn running_node_is_never_marked_down() {
    seeds(1, |seed| {
        for (count, minutes) in
            [(3, 10), (20, sample::rounds(5, 10) as u32), (100, sample::rounds(1, 2) as u32)]
        {
            let mut cluster = NodeSimulation::ready(seed, count);
            cluster.gossip.network.loss_percent = 1.0;
            cluster.stall_at_random(seconds(2), ms(400));
            cluster.run(seconds(60) * minutes);
            let down: Vec<_> =
                cluster.state_changes.iter().filter(|moved| moved.to == NodeState::Down).collect();
            assert!(down.is_empty(), "{count} nodes: {down:?}");
            println!(
                "{count} nodes, {minutes} min, 1 % loss, stalls: {} other state changes",
                cluster.state_changes.len()
            );
        }
    });
}

#[test]
fn unchanged_cluster_causes_no_writes() {
    seeds(3, |seed| {
        for count in [3, 30] {
            let mut cluster = NodeSimulation::ready(seed, count);
            let version = cluster.world.store.snapshot().version;
            cluster.run(seconds(130)); // two full passes of the leader
            assert_eq!(cluster.world.store.snapshot().version, version, "{:?}", cluster.state_changes);
            assert_eq!(cluster.would_write(), []);
        }
    });
}

#[test]
fn new_leader_changes_no_other_node_state() {
    seeds(sample::rounds(1, 2), |seed| {
        for count in [3, 5, 50, sample::rounds(100, 300)] {
            let mut cluster = NodeSimulation::ready(seed, count);
            cluster.gossip.network.loss_percent = 1.0;
            for round in 0..6 {
                let leader = cluster.leader().expect("the cluster has a leader");
                cluster.state_changes.clear();
                match round % 3 {
                    0 => cluster.transfer_leadership(),
                    1 => cluster.pause(leader, seconds(2)),
                    _ => cluster.crash(leader),
                }
                cluster.run(seconds(8));
                let others: Vec<_> =
                    cluster.state_changes.iter().filter(|moved| moved.node != leader).collect();
                assert!(others.is_empty(), "{count} nodes, round {round}: {others:?}");
                if !cluster.runs(leader) {
                    assert_eq!(cluster.state(leader), NodeState::Down);
                    cluster.restart(leader);
                }
                assert!(cluster.settle(seconds(10)).is_some(), "{count} nodes, round {round}");
            }
        }
    });
}

#[test]
fn new_leader_repeats_no_writes() {
    seeds(3, |seed| {
        let mut cluster = NodeSimulation::ready(seed, 12);
        cluster.crash(10);
        cluster.stop(11, GoodbyeReason::Stops);
        cluster.stop(9, GoodbyeReason::Leaves);
        assert!(cluster.settle(seconds(15)).is_some());
        cluster.run(seconds(20));
        let version = cluster.world.store.snapshot().version;
        cluster.transfer_leadership();
        cluster.run(seconds(70)); // includes a full pass of the leader
        assert_eq!(cluster.world.store.snapshot().version, version, "{:?}", cluster.state_changes);
    });
}

#[test]
fn restarted_daemon_is_never_marked_down() {
    seeds(5, |seed| {
        for count in [4, 20] {
            for (away, leader_changes) in [(1, false), (8, false), (6, true)] {
                let mut cluster = NodeSimulation::ready(seed, count);
                cluster.gossip.network.loss_percent = 1.0;
                let node = count - 1;
                cluster.stop(node, GoodbyeReason::Stops);
                cluster.run(seconds(1));
                if leader_changes {
                    cluster.transfer_leadership();
                }
                cluster.run(seconds(away));
                cluster.restart(node);
                assert!(cluster.settle(seconds(5)).is_some(), "{count} nodes, away {away} s");
                cluster.run(seconds(20));
                let moves: Vec<_> =
                    cluster.state_changes.drain(..).map(|moved| (moved.node, moved.to)).collect();
                let there_and_back = [(node, NodeState::Disconnected), (node, NodeState::Ready)];
                assert_eq!(moves, there_and_back, "{count} nodes, away {away} s");
            }
        }
    });
}

#[test]
fn leaving_node_is_marked_down_immediately_and_stopped_node_after_a_delay() {
    seeds(5, |seed| {
        for (parting, from, to) in [
            (GoodbyeReason::Leaves, ms(0), WORST),
            (GoodbyeReason::Stops, STOPPED_NODE_WAIT, STOPPED_NODE_WAIT + WORST),
        ] {
            let mut cluster = NodeSimulation::ready(seed, 12);
            let left_at = cluster.world.now();
            cluster.stop(11, parting);
            cluster.run(seconds(20));
            let down = cluster
                .state_changes
                .iter()
                .find(|moved| moved.to == NodeState::Down)
                .expect("the node was marked down");
            let took = down.at.since(left_at);
            assert!(down.node == 11 && took >= from && took <= to, "{parting:?}: {took:?}");
        }
    });
}

#[test]
fn node_unreachable_only_for_the_leader_is_unknown_before_down() {
    seeds(5, |seed| {
        for count in [4, 20] {
            let mut cluster = NodeSimulation::ready(seed, count);
            let leader = cluster.leader().expect("the cluster has a leader");
            let cut = count - 1;
            cluster.cut_link(leader, cut);
            let states = |cluster: &mut NodeSimulation, until: u64| {
                cluster.run(seconds(until));
                let moves: Vec<NodeState> = cluster.state_changes.drain(..).map(|moved| moved.to).collect();
                moves
            };
            assert_eq!(states(&mut cluster, 4), [NodeState::Unknown]);
            assert_eq!(states(&mut cluster, 11), []);
            assert_eq!(states(&mut cluster, 4), [NodeState::Down]);
            cluster.heal_link(leader, cut);
            assert!(
                cluster.settle(seconds(5)).is_some(),
                "the node must be ready after the link is repaired"
            );
        }
    });
}

/// A scheduled check would also correct the state, but only several seconds later.
#[test]
fn closed_session_conflict_and_gossip_cause_an_immediate_check() {
    seeds(3, |seed| {
        for has_conflict in [false, true] {
            let mut cluster = NodeSimulation::ready(seed, 6);
            let leader = cluster.leader().expect("the cluster has a leader");
            cluster.cut_link(leader, 5);
            cluster.break_session(5);
            cluster.run(Duration::from_micros(500)); // the leader has decided, and a write takes at least 1 ms
            if has_conflict {
                cluster.edit(5);
            }
            cluster.run(ms(50));
            assert_eq!(cluster.state(5), NodeState::Unknown, "conflict: {has_conflict}");
            cluster.crash(5);
            assert!(
                cluster.settle(WORST).is_some(),
                "the node must be down as soon as gossip reports its failure"
            );
        }
    });
}

#[test]
fn returning_node_is_ready_quickly() {
    seeds(5, |seed| {
        for away in [4, 5, 8, 14] {
            let mut cluster = NodeSimulation::ready(seed, 6);
            let leader = cluster.leader().expect("the cluster has a leader");
            cluster.pause(4, seconds(away));
            cluster.cut_link(leader, 5);
            cluster.run(seconds(away));
            cluster.heal_link(leader, 5);
            cluster.run(ms(1)); // this event also ends the pause of node 4
            assert_ne!(cluster.state(4), NodeState::Ready);
            assert_ne!(cluster.state(5), NodeState::Ready);
            let took = cluster.settle(seconds(60));
            assert!(took.is_some_and(|took| took <= seconds(3)), "away for {away} s: {took:?}");
        }
    });
}
