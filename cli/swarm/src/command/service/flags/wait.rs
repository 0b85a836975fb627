//! Options of the commands that wait until a service converges.

use std::time::Duration;

use super::health::non_negative_duration;
use crate::parse::duration::Nanoseconds;
use crate::parse::number::boolean;

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Waiting")]
pub struct WaitFlags {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub detach: Option<bool>,

    /// Wait for the service to converge (default)
    #[arg(long, conflicts_with = "detach")]
    pub wait: bool,

    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,

    /// Stop waiting after this time, with exit code 3 (ms|s|m|h) [default: until the service converges or cannot converge]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub timeout: Option<Nanoseconds>,
}

impl WaitFlags {
    pub fn waits(&self) -> bool {
        self.detach != Some(true)
    }

    pub fn timeout(&self) -> Option<Duration> {
        self.timeout.map(|Nanoseconds(time)| Duration::from_nanos(time.unsigned_abs()))
    }
}
