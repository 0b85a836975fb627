//! The version of this program, and the highest feature level that it supports.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::object::FeatureLevel;

static SIMULATES_NEXT_VERSION: AtomicBool = AtomicBool::new(false);

/// Makes this process act as the next version of the program (`object::trial`). Must be called before a node starts.
/// It has no effect in a release build.
pub fn simulate_next_version() {
    SIMULATES_NEXT_VERSION.store(true, Ordering::Relaxed);
}

pub fn simulates_next_version() -> bool {
    cfg!(debug_assertions) && SIMULATES_NEXT_VERSION.load(Ordering::Relaxed)
}

pub fn level_max() -> FeatureLevel {
    if simulates_next_version() { FeatureLevel::TRIAL } else { FeatureLevel::NEWEST }
}

pub fn version() -> &'static str {
    // Tests of upgrades replace this text in a copy of the program, instead of building another version.
    static STAMP: &str = concat!("swarm-version=", env!("CARGO_PKG_VERSION"));
    if simulates_next_version() {
        concat!(env!("CARGO_PKG_VERSION"), "+next")
    } else {
        std::hint::black_box(STAMP).trim_start_matches("swarm-version=")
    }
}
