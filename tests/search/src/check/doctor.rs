//! G12: if a service does not work, or its data is not protected as requested, `doctor` says so within a minute.

use std::time::Duration;

use super::{ClusterReport, GuaranteeChecks, Violation, violated};
use crate::machines::{MachineFault, hostname};
use crate::program::Rows;

pub const REPORT_TIME: Duration = Duration::from_secs(60);

pub(super) fn check(
    checks: &GuaranteeChecks,
    report: &ClusterReport,
    disks: &[Rows],
) -> Result<(), Violation> {
    let GuaranteeChecks { facts, requests, data, .. } = checks;
    let names_cause = report.blames_machines || report.services.iter().any(|service| service.is_blamed);
    for service in report.services.iter().filter(|service| !service.is_named && !names_cause) {
        if service.replicas > 0 && facts.downtime(&service.name) > REPORT_TIME {
            return violated("G12: `doctor` does not name a service without a working task", &service.name);
        }
        let is_silent =
            facts.now - requests.answered_at > REPORT_TIME && requests.failed_at > requests.answered_at;
        if service.name.ends_with("_web") && is_silent {
            return violated("G12: `doctor` does not name a service whose requests all fail", &service.name);
        }
    }
    if report.has_problems {
        return Ok(());
    }
    if let Some((node, _)) = facts.faults.iter().find(|(_, fault)| **fault == MachineFault::BrokenPath) {
        return violated("G12: no problem is reported, but a path to a node is broken", hostname(*node));
    }
    for database in facts.working("db") {
        let Ok(interval) = humantime::parse_duration(database.variable("COPY")) else { continue };
        if data.lacks_copy(database, disks, facts.now - interval - REPORT_TIME) {
            return violated("G12: no problem is reported, but rows have no standby copy", database);
        }
    }
    Ok(())
}
