//! G5: services that share a path on one machine also share it in a cluster, or the deployment fails.

use super::{RunFacts, Violation, violated};
use crate::program::RunningProgram;

pub(super) fn check(facts: &RunFacts) -> Result<(), Violation> {
    let place = |program: &RunningProgram| program.resolve(program.variable("SHARED"));
    let written: Vec<_> = facts.working("db").filter_map(place).collect();
    let may_wait = facts.had_obstacle || !facts.drained.is_empty();
    // Without an obstacle, a running database must have received its part of the deployment.
    let has_writer = !written.is_empty() || !may_wait && facts.working("db").next().is_some();
    for reader in facts.working("reader").filter(|_| has_writer) {
        if place(reader).is_some_and(|read| !written.contains(&read)) {
            return violated("G5: a service does not see the files of another one", reader);
        }
    }
    Ok(())
}
