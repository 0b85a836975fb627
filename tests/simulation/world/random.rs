//! Selects the seeds to run, and makes random choices.
//!
//! `SWARM_SIM_SEEDS=200` runs the first 200 seeds, `SWARM_SIM_SEEDS=200..400` a range, and `SWARM_SIM_SEED=17` one seed.

use model::random::{Random, SeededRandom};

pub trait RandomChoices: Random {
    fn below(&mut self, limit: usize) -> usize {
        (self.next_u64() % limit as u64) as usize
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    /// Returns `true` in one of `cases` calls, and never if `cases` is 0.
    fn one_in(&mut self, cases: u64) -> bool {
        cases > 0 && self.next_u64().is_multiple_of(cases)
    }
}

impl RandomChoices for SeededRandom {}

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
