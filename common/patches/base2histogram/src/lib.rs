//! Empty replacement for the crate `base2histogram`, which openraft uses. It has the same API, but records nothing.
//!
//! The original crate creates lookup tables that use 27 MB of a manager's 32 MB of memory. openraft only returns its
//! histograms with its feature `runtime-stats`, which is disabled here, so no information is lost.
//!
//! `[patch.crates-io]` in the `Cargo.toml` of the workspace selects this crate. Delete this crate as soon as openraft
//! uses a version of `base2histogram` that only creates the tables it needs.

use std::fmt;
use std::marker::PhantomData;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    pub fn new() -> Self {
        Self(PhantomData)
    }

    pub fn record(&mut self, _value: u64) {}

    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[not counted]")
    }
}

/// Replaces the chart type of `base2histogram`. Displays a fixed text instead of a chart.
pub struct AsciiChart;

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[not counted]")
    }
}

impl AsciiChart {
    pub fn new() -> Self {
        Self
    }

    #[must_use]
    pub fn add<T>(self, _name: &str, _histogram: Histogram<T>) -> Self {
        self
    }
}

impl Default for AsciiChart {
    fn default() -> Self {
        Self::new()
    }
}
