//! Simulates gossip between many nodes in one thread and in virtual time. The seed determines the complete run, so a
//! failure can be reproduced.
//!
//! - `world`: the nodes and the queue of events. `network`: delay and loss of datagrams.
//! - `seeds`: selects the seeds to run. `SWARM_SIM_SEEDS=200` runs the first 200, `SWARM_SIM_SEEDS=200..400` a part of
//!   them, and `SWARM_SIM_SEED=17` a single one.
//! - `control`: helpers for the simulations that run the control loop of the leader.
//! - `table`: summarizes measured durations.

pub mod control;
pub mod durations;
pub mod events;

use std::time::Duration;

/// Runs `check` for the first `usual` seeds, or for the seeds selected by the environment. Prints the seed if a check
/// fails.
pub fn seeds(usual: usize, check: impl Fn(u64)) {
    let number = |text: &str| text.parse::<u64>().unwrap_or_else(|_| panic!("invalid seed {text:?}"));
    let seeds = match (std::env::var("SWARM_SIM_SEED"), std::env::var("SWARM_SIM_SEEDS")) {
        (Ok(seed), _) => number(&seed)..number(&seed) + 1,
        (_, Ok(seeds)) => match seeds.split_once("..") {
            Some((first, end)) => number(first)..number(end),
            None => 1..number(&seeds) + 1,
        },
        _ => 1..usual as u64 + 1,
    };
    for seed in seeds {
        let _named = SeedPrinter(seed);
        check(seed);
    }
}

/// Prints the seed if it is dropped while the check panics.
struct SeedPrinter(u64);

impl Drop for SeedPrinter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with seed {0}; reproduce with SWARM_SIM_SEED={0}", self.0);
        }
    }
}

pub const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

pub const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
