//! The node states are correct after random faults of nodes, connections, leaders and clocks.

use harness::sample;
use model::wire::session::GoodbyeReason;

use super::NodeSimulation;
use crate::gossip::cluster::MANAGERS;
use crate::invariants::silent_is_down_soon::WORST;
use crate::world::{RandomChoices, ms, seconds, seeds};

#[test]
fn node_states_are_correct_after_random_faults() {
    seeds(sample::rounds(2, 4), |seed| {
        for (count, faults) in [(5, 120), (20, 60), (60, 20)] {
            let mut cluster = NodeSimulation::ready(seed, count);
            cluster.gossip.network.loss_percent = 1.0;
            cluster.silence_bound = WORST + seconds(1); // extra time for stalls and lost messages
            cluster.self_doubt_bound = seconds(15);
            cluster.stall_at_random(seconds(3), ms(300));
            let mut cuts = Vec::new();
            for _ in 0..faults {
                random_fault(&mut cluster, &mut cuts);
                let wait = ms(cluster.world.random.below(3_000) as u64);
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
    let count = cluster.gossip.nodes.len();
    let node = cluster.world.random.below(count);
    let well = |cluster: &NodeSimulation, index: usize| cluster.runs(index) && !cluster.is_paused(index);
    let spared = node < MANAGERS && (0..MANAGERS).any(|index| index != node && !well(cluster, index));
    match cluster.world.random.below(10) {
        0 if !spared && cluster.runs(node) => cluster.crash(node),
        1 if !spared && well(cluster, node) => {
            let length = ms(500 + cluster.world.random.below(7_500) as u64);
            cluster.pause(node, length);
        }
        2 if !spared && well(cluster, node) => {
            let parting =
                if cluster.world.random.below(2) == 0 { GoodbyeReason::Stops } else { GoodbyeReason::Leaves };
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
            let minutes = cluster.world.random.below(240) as i64 - 120;
            cluster.world.skew_ns.insert(cluster.id(node % MANAGERS), minutes * 60_000_000_000);
        }
        7 => cluster.break_session(node),
        8 => cluster.edit(node),
        _ if !cluster.runs(node) => cluster.restart(node),
        _ => {}
    }
}
