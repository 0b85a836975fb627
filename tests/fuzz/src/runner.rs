//! Runs one fuzz target under libFuzzer.
//!
//! The environment variable `SWARM_FUZZ_TARGET` selects the target to
//! run. If `SWARM_FUZZ_SEEDS` contains a folder, the program writes the target's seeds to this folder instead. Without
//! these variables, the program lists its targets.
//!
//! Seeds are valid inputs, created by the same code as in production, so they follow each change of a format.

use std::alloc::System;
use std::path::Path;
use std::sync::OnceLock;

use cap::Cap;

/// Maximum number of bytes that a target can allocate for one input. Swarm's largest message has 16 MiB.
const MEMORY_BYTES_MAX: usize = 64 << 20;

#[global_allocator]
static MEMORY: Cap<System> = Cap::new(System, usize::MAX);

static CHOSEN: OnceLock<FuzzTarget> = OnceLock::new();

/// Fuzz target: a parser for untrusted bytes. It can reject them, but it must not panic, hang or exhaust the memory.
#[derive(Clone, Copy)]
pub struct FuzzTarget {
    pub name: &'static str,
    pub run: fn(&[u8]),
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// Selects the target according to the environment variables. Exits the program if it only lists targets or writes
/// seeds.
pub fn start(targets: &[FuzzTarget]) {
    let Ok(name) = std::env::var("SWARM_FUZZ_TARGET") else {
        targets.iter().for_each(|target| println!("{}", target.name));
        std::process::exit(0);
    };
    let target = targets
        .iter()
        .find(|target| target.name == name)
        .expect("SWARM_FUZZ_TARGET must be the name of a target");
    if let Ok(folder) = std::env::var("SWARM_FUZZ_SEEDS") {
        for (number, seed) in (target.seeds)().into_iter().enumerate() {
            let file = Path::new(&folder).join(format!("seed-{number:02}"));
            std::fs::write(file, seed).expect("write the seed");
        }
        std::process::exit(0);
    }
    CHOSEN.get_or_init(|| *target);
}

/// Runs the selected target with one input.
pub fn run(data: &[u8]) {
    let target = CHOSEN.get().expect("libFuzzer calls `start` before `run`");
    // An allocation beyond this limit fails and aborts the program. libFuzzer then reports the input.
    MEMORY.set_limit(MEMORY.allocated() + MEMORY_BYTES_MAX).expect("the limit exceeds the allocated bytes");
    (target.run)(data);
    MEMORY.set_limit(usize::MAX).expect("the limit exceeds the allocated bytes");
}

/// Removes and returns the first byte, or returns zero if `data` is empty.
pub fn take_byte(data: &mut &[u8]) -> u8 {
    match data.split_first() {
        Some((first, rest)) => {
            *data = rest;
            *first
        }
        None => 0,
    }
}
