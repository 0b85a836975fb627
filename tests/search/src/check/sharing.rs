//! G5: services that share a path on one machine also share it in a cluster, or the deployment fails.

use super::doctor::REPORT_TIME;
use super::{ClusterReport, RunFacts, Violation, violated};
use crate::program::RunningProgram;

pub(super) fn check(facts: &RunFacts, report: &ClusterReport) -> Result<(), Violation> {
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
    // A service that never starts would otherwise pass all checks.
    let wanted = report.services.iter().filter(|service| service.replicas > 0 && !may_wait);
    let mut wanted = wanted.filter(|service| !facts.optional_services.contains(&service.name));
    match wanted.find(|service| facts.downtime(&service.name) > REPORT_TIME) {
        Some(service) => violated("G5: an accepted service does not start", &service.name),
        None => Ok(()),
    }
}
