//! G11: a scheduled job starts at most once for each time.
//!
//! A task does not know its scheduled time, and can start late. The check therefore counts the starts and the times.

use super::{RunFacts, Violation, violated};
use crate::application::JOB_PERIOD;
use crate::machines::CLOCK_JUMP;

#[derive(Default)]
pub struct JobStarts {
    /// The number of the period in which each run has started, with `true` if nothing can have delayed the run.
    starts: Vec<(u64, bool)>,
}

impl JobStarts {
    pub(super) fn started(&mut self, facts: &RunFacts) -> Result<(), Violation> {
        let period = facts.now.as_secs() / JOB_PERIOD.as_secs();
        let early_runs = if facts.had_wrong_clock { CLOCK_JUMP.as_secs() / JOB_PERIOD.as_secs() } else { 0 };
        for (&(earlier, is_punctual), later_runs) in self.starts.iter().rev().zip(1..) {
            let times = period - earlier + early_runs;
            if is_punctual && later_runs > times {
                return violated(
                    "G11: a job has started too often",
                    format!("{later_runs} further runs for {times} times"),
                );
            }
        }
        self.starts.push((period, facts.is_steady() && !facts.had_wrong_clock && facts.drained.is_empty()));
        Ok(())
    }
}
