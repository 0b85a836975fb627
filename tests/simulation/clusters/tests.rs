//! Random tests of whole clusters: real decisions, store, dispatch and agents, with crashes, partitions, and delayed,
//! lost and duplicate messages. The tests check the invariants after every event, and that the cluster recovers after
//! the faults have ended.
//!
//! A small number of seeds runs by default. `SWARM_SIM_SEEDS=1000` runs more, `SWARM_SIM_SEED=17` repeats one, and
//! `SWARM_SIM_TRACE=500` prints more events before a failure. Without optimizations, a seed takes about a quarter of a
//! second on one core, so a thousand seeds take minutes.

use harness::sample;

use super::planted;
use super::story::run_story;
use crate::world::{PlantedBug, no_bug, seeds};

/// Number of seeds of which at least one must reveal a planted bug.
const PLANTED_SEEDS: u64 = 100;

#[test]
fn services_recover_from_random_faults() {
    seeds(sample::rounds(15, 60), |seed| {
        if let Err(failure) = run_story(seed, no_bug) {
            panic!("{failure}");
        }
    });
}

#[test]
fn runs_with_the_same_seed_are_identical() {
    let run = |seed| run_story(seed, no_bug).unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    for seed in sample::sample_of([2, 11, 14], 1) {
        let one = run(seed);
        let other = run(seed);
        if let Some((one, other)) = one.iter().zip(&other).find(|(one, other)| one != other) {
            panic!("seed {seed}: first run\n{one}\nsecond run\n{other}");
        }
        assert_eq!(one.len(), other.len(), "seed {seed}");
        assert_ne!(one, run(seed + 1), "another seed must result in another run");
    }
}

#[test]
fn invariants_detect_planted_bugs() {
    // Few seeds reveal some of the bugs. To save time, the search starts with a seed that has revealed the bug before.
    #[rustfmt::skip]
    let cases: [(PlantedBug, u64, &str); 5] = [ // planted bug, first seed, part of the expected message
        (planted::tasks_come_twice, 1,  "tasks should run in slot"),
        (planted::all_at_once,      2,  "are out of service"),
        (planted::all_on_one_node,  1,  "exceed its resources"),
        (planted::tasks_go_back,    1,  "a task cannot change from running to preparing"),
        (planted::no_successors,    19, "the wrong number of tasks"),
    ];
    for (tamper, first, expected) in cases {
        let failures = (first..first + PLANTED_SEEDS).filter_map(|seed| run_story(seed, tamper).err());
        let last_lines = failures.filter_map(|failure| Some(failure.split("ms: ").last()?.to_string()));
        assert!(
            last_lines.into_iter().any(|line| line.contains(expected)),
            "no seed resulted in the message: {expected}"
        );
    }
}
