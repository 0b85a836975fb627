//! The checks of the table of pairs. G3: no task starts next to a foreign writer. G16: suspicion stops nothing. G17: services
//! come back. G12: `doctor` names exactly the services that do not work.

use super::doctor::REPORT_TIME;
use super::facts::RunFacts;
use super::{ClusterReport, Violation, violated};
use crate::program::RunningProgram;

pub(super) fn check_start(facts: &RunFacts, database: &RunningProgram) -> Result<(), Violation> {
    if facts.working("foreign").any(|other| other.resolve("/data") == database.resolve("/data")) {
        return violated("G3: a database starts next to a foreign writer", database);
    }
    Ok(())
}

/// Compares the programs with those before a short interruption of the node `cut`.
pub fn check_survivors(facts: &RunFacts, before: &[RunningProgram], cut: usize) -> Result<(), Violation> {
    let is_only_manager = facts.managers == 1 && cut == 0;
    let can_move = |program: &RunningProgram| {
        let is_affected =
            before.iter().any(|other| other.node == cut && other.service() == program.service());
        is_affected && !is_only_manager && program.variable("DATA").is_empty()
    };
    let must_stay =
        before.iter().filter(|program| !facts.had_obstacle && !program.has_role("job") && !can_move(program));
    let mut ended = must_stay.filter(|program| facts.programs.iter().all(|other| other.id != program.id));
    ended.next().map_or(Ok(()), |program| violated("G16: a short interruption has stopped a task", program))
}

/// Must only be called without faults.
pub(super) fn check_services(facts: &RunFacts, report: &ClusterReport) -> Result<(), Violation> {
    let has_reason = facts.had_obstacle || !facts.drained.is_empty();
    for service in report.services.iter().filter(|service| service.replicas > 0) {
        let may_wait = has_reason || facts.optional_services.contains(&service.name);
        let is_down = facts.downtime(&service.name) > REPORT_TIME;
        if is_down && !may_wait {
            return violated("G17: a service stays down without a reason", &service.name);
        }
        // A service that waits for another one is only reported after some minutes.
        if is_down && !service.is_named && !report.services.iter().any(|other| other.is_blamed) {
            return violated("G12: `doctor` does not name a service that is down", &service.name);
        }
        let tasks = facts.programs.iter().filter(|program| program.service() == service.name).count() as u64;
        if service.is_blamed
            && !may_wait
            && tasks >= service.replicas
            && matches!(&*service.update, "" | "completed")
        {
            return violated("G12: `doctor` reports an error of a service that works", &service.name);
        }
    }
    Ok(())
}
