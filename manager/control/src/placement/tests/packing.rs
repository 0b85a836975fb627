//! How many nodes bin packing needs.

use model::policy::placement::STRATEGY_LABEL;
use model::random::{Random, SeededRandom};

use super::*;

/// Places 1,000 tasks that each need up to a quarter of the CPUs and of the memory of a node. Returns the number of used
/// nodes, and the lower bound.
fn used_nodes(strategy: &str) -> (u64, u64) {
    let (mut world, mut random) = (PlacementWorld::with_nodes(200), SeededRandom::new(1, "packing"));
    let (mut all_cpus, mut all_memory) = (0, 0);
    for service in 1..=1000 {
        let (cpus, memory) = (1 + random.next_u64() % 100, 1 + random.next_u64() % 256);
        all_cpus += cpus;
        all_memory += memory;
        world.service(service, |spec| {
            spec.labels.insert(STRATEGY_LABEL.into(), strategy.into());
            spec.task.resources.reservations.nano_cpus = cpus as i64 * CPU / 100;
            spec.task.resources.reservations.memory_bytes = memory as i64 * MIB;
        });
        world.task(service, 1);
        assert_eq!(world.place().assigned.len(), 1);
    }
    let used = world.counts().into_iter().filter(|tasks| *tasks > 0).count();
    (used as u64, all_cpus.div_ceil(400).max(all_memory.div_ceil(1024)))
}

#[test]
fn packing_needs_at_most_a_tenth_more_nodes_than_the_lower_bound() {
    let ((packed, bound), (spread, _)) = (used_nodes("binpack"), used_nodes("spread"));
    println!("lower bound: {bound} nodes, packed: {packed}, spread: {spread}");
    assert!(packed * 10 <= bound * 11 && packed < spread);
}
