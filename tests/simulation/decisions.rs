//! Tests of the leader's decisions about node states and roles, in virtual time and with faults.
//!
//! A small number of seeds runs by default. `SWARM_SIM_SEEDS` runs more, and `SWARM_SIM_SEED` repeats one.

use std::collections::BTreeSet;
use std::time::Duration;

use harness::sample;
use model::limits::STOPPED_NODE_WAIT;
use model::object::{NodeRole, NodeState};
use model::wire::session::GoodbyeReason;

use crate::decide::nodes::NodeSimulation;
use crate::decide::roles::RoleSimulation;
use crate::invariants::silent_is_down_soon::{MEDIAN, WORST};
use crate::simulator::table::DurationSummary;
use crate::simulator::world::MANAGERS;
use crate::simulator::{ms, seconds, seeds};

/// Repeatedly crashes `at_once` nodes. Returns the times from each crash until the leader marked the node down.
fn measure_detection(cluster: &mut NodeSimulation, crashes: usize, at_once: usize) -> DurationSummary {
    let count = cluster.world.nodes.len();
    let mut took = Vec::new();
    for _ in 0..crashes {
        let wait = ms(cluster.random_below(1_000) as u64);
        cluster.run(wait);
        let leader = cluster.leader().expect("the cluster has a leader");
        let mut crashed = BTreeSet::new();
        while crashed.len() < at_once {
            crashed.insert(cluster.random_below(count));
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
            took.push(at.since(cluster.world.nodes[*index].ended_at));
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
            cluster.world.network.loss_percent = 1.0;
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
            let version = cluster.store.snapshot().version;
            cluster.run(seconds(130)); // two full passes of the leader
            assert_eq!(cluster.store.snapshot().version, version, "{:?}", cluster.state_changes);
            assert_eq!(cluster.would_write(), []);
        }
    });
}

#[test]
fn new_leader_changes_no_other_node_state() {
    seeds(sample::rounds(1, 2), |seed| {
        for count in [3, 5, 50, sample::rounds(100, 300)] {
            let mut cluster = NodeSimulation::ready(seed, count);
            cluster.world.network.loss_percent = 1.0;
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
        let version = cluster.store.snapshot().version;
        cluster.transfer_leadership();
        cluster.run(seconds(70)); // includes a full pass of the leader
        assert_eq!(cluster.store.snapshot().version, version, "{:?}", cluster.state_changes);
    });
}

#[test]
fn restarted_daemon_is_never_marked_down() {
    seeds(5, |seed| {
        for count in [4, 20] {
            for (away, leader_changes) in [(1, false), (8, false), (6, true)] {
                let mut cluster = NodeSimulation::ready(seed, count);
                cluster.world.network.loss_percent = 1.0;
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
            let left_at = cluster.world.now;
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
            let (leader, cut) = (cluster.leader().expect("the cluster has a leader"), count - 1);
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

#[test]
fn node_states_are_correct_after_random_faults() {
    seeds(sample::rounds(2, 4), |seed| {
        for (count, faults) in [(5, 120), (20, 60), (60, 20)] {
            let mut cluster = NodeSimulation::ready(seed, count);
            cluster.world.network.loss_percent = 1.0;
            cluster.silence_bound = WORST + seconds(1); // extra time for stalls and lost messages
            cluster.self_doubt_bound = seconds(15);
            cluster.stall_at_random(seconds(3), ms(300));
            let mut cuts = Vec::new();
            for _ in 0..faults {
                random_fault(&mut cluster, &mut cuts);
                let wait = ms(cluster.random_below(3_000) as u64);
                cluster.run(wait);
            }
            cuts.into_iter().for_each(|(one, other)| cluster.heal_link(one, other));
            cluster.run(seconds(9)); // the longest pause of a node ends within this time
            let gone: Vec<usize> = (0..count).filter(|index| !cluster.runs(*index)).collect();
            gone.into_iter().for_each(|index| cluster.restart(index));
            let took = cluster.settle(seconds(10));
            let states =
                |cluster: &NodeSimulation| (0..count).map(|index| cluster.state(index)).collect::<Vec<_>>();
            assert!(took.is_some(), "{count} nodes: {:?} {}", states(&cluster), cluster.describe());
        }
    });
}

/// Causes one random fault. At most one manager is unavailable at a time.
fn random_fault(cluster: &mut NodeSimulation, cuts: &mut Vec<(usize, usize)>) {
    let count = cluster.world.nodes.len();
    let node = cluster.random_below(count);
    let well = |cluster: &NodeSimulation, index: usize| cluster.runs(index) && !cluster.is_paused(index);
    let spared = node < MANAGERS && (0..MANAGERS).any(|index| index != node && !well(cluster, index));
    match cluster.random_below(10) {
        0 if !spared && cluster.runs(node) => cluster.crash(node),
        1 if !spared && well(cluster, node) => {
            let length = ms(500 + cluster.random_below(7_500) as u64);
            cluster.pause(node, length);
        }
        2 if !spared && well(cluster, node) => {
            let parting =
                if cluster.random_below(2) == 0 { GoodbyeReason::Stops } else { GoodbyeReason::Leaves };
            cluster.stop(node, parting);
        }
        3 => {
            if let Some(leader) = cluster.leader().filter(|leader| *leader != node && node >= MANAGERS) {
                cluster.cut_link(leader, node);
                cuts.push((leader, node));
            }
        }
        4 => cuts.pop().into_iter().for_each(|(one, other)| cluster.heal_link(one, other)),
        5 => cluster.transfer_leadership(),
        6 => {
            let minutes = cluster.random_below(240) as i64 - 120;
            cluster.skew[node % MANAGERS] = minutes * 60_000_000_000;
        }
        7 => cluster.break_session(node),
        8 => cluster.edit(node),
        _ if !cluster.runs(node) => cluster.restart(node),
        _ => {}
    }
}

#[test]
fn requested_roles_are_applied() {
    println!("managers, workers   time until a requested role is applied");
    seeds(1, |seed| {
        for (managers, workers) in [(1, 2), (3, 4), (5, 2)] {
            let mut took = Vec::new();
            let mut roles = RoleSimulation::new(seed, managers, workers);
            for _ in 0..20 {
                let machine = roles.random_below(managers + workers);
                let role = if roles.random_below(2) == 0 { NodeRole::Manager } else { NodeRole::Worker };
                roles.request_role(machine, role);
                let done = roles.run_until(seconds(10), |roles| roles.unfulfilled().is_empty());
                took.push(done.unwrap_or_else(|| panic!("after 10 s: {:?}", roles.unfulfilled())));
            }
            let took = DurationSummary::new(took);
            println!("{managers:>8}, {workers:>7}   {}", took.line());
            assert!(took.worst() <= seconds(4), "{:?}", took.worst());
        }
    });
}

#[test]
fn raft_group_survives_random_role_changes() {
    seeds(sample::rounds(10, 30), |seed| {
        for (managers, workers) in [(1, 3), (3, 3), (5, 3)] {
            let mut roles = RoleSimulation::new(seed, managers, workers);
            roles.refused_percent = 10.0;
            roles.late_percent = 15.0;
            let mut happened = [0; 8];
            for _ in 0..150 {
                happened[random_role_event(&mut roles)] += 1;
                let wait = roles.random_below(2_500) as u64;
                roles.run(ms(wait));
            }
            roles.refused_percent = 0.0;
            roles.late_percent = 0.0;
            let gone = |roles: &RoleSimulation| {
                (0..roles.machines.len()).find(|machine| !roles.machines[*machine].up)
            };
            while let Some(machine) = gone(&roles) {
                roles.restart(machine, false);
            }
            // A membership change can complete after its step has timed out. Only the next full pass of the leader
            // notices this.
            let took = roles.run_until(seconds(120), |roles| roles.unfulfilled().is_empty());
            assert!(took.is_some(), "{managers}, {workers}: {:#?}", roles.unfulfilled());
            let done = roles.steps.0 - roles.steps.1;
            assert!(done >= 10, "too few steps for a meaningful test: {:?} {happened:?}", roles.steps);
        }
    });
}

/// Performs a random operation or fault and returns its kind, or 0 if it had no effect.
fn random_role_event(roles: &mut RoleSimulation) -> usize {
    let machine = roles.random_below(roles.machines.len());
    let kind = roles.random_below(12);
    let came_of_it = match kind {
        0..=2 => roles.request_role(machine, NodeRole::Manager),
        3..=5 => roles.request_role(machine, NodeRole::Worker),
        6 if roles.machines[machine].up => {
            roles.crash(machine);
            true
        }
        7 | 8 => {
            let gone = (0..roles.machines.len()).find(|machine| !roles.machines[*machine].up);
            gone.into_iter().for_each(|machine| roles.restart(machine, kind == 8));
            gone.is_some()
        }
        9 if roles.is_leader(machine) => {
            roles.lose_leader();
            true
        }
        10 if roles.machines.len() < 14 => {
            roles.join(if machine < 4 { NodeRole::Manager } else { NodeRole::Worker });
            true
        }
        11 => roles.remove(machine),
        _ => false,
    };
    match kind {
        _ if !came_of_it => 0,
        0..=2 => 1,
        3..=5 => 2,
        _ => kind.min(9) - 3,
    }
}
