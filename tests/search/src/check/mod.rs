//! The guarantees, as checks of what users have requested and what clients have seen.
//!
//! The checks use no type and no rule of Swarm. They only read what it reports where a guarantee is about these reports,
//! or to learn that an update has ended, and how many replicas a rollback or automatic scaling has selected.
//!
//! `changes`: G1. `data`: G2 to G4. `sharing`: G5. `requests`: G6. `rollbacks`: G7. Here: G8. `jobs`: G11. `doctor`: G12.
//! `entry`: G14. `harm`: G16 and G17.

mod changes;
mod data;
pub mod doctor;
mod entry;
mod facts;
pub mod harm;
mod jobs;
mod requests;
mod rollbacks;
mod sharing;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::data::DataPermit;
use self::facts::RunFacts;
use crate::program::{Rows, RunningProgram};

/// Content of the files that only admins may read.
pub const TREASURE: &str = "only for admins";

#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{rule}: {details}")]
pub struct Violation {
    /// Fixed text such as `G2: a database starts empty`. The reduction compares it to recognize the same failure.
    pub rule: String,
    pub details: String,
}

/// What the cluster says about itself.
pub struct ClusterReport {
    pub has_problems: bool,
    /// `true` if `doctor` reports an error of a node or of the managers.
    pub blames_machines: bool,
    pub services: Vec<ReportedService>,
    pub configs: BTreeSet<String>,
}

#[derive(Default)]
pub struct ReportedService {
    pub name: String,
    /// 0 for a job.
    pub replicas: u64,
    /// The state of the last update, as in Docker's API.
    pub update: String,
    /// `doctor` mentions the service.
    pub is_named: bool,
    /// `doctor` reports an error of the service.
    pub is_blamed: bool,
}

#[derive(Default)]
pub struct GuaranteeChecks {
    pub facts: RunFacts,
    pub changes: changes::AcknowledgedChanges,
    pub data: data::WrittenData,
    pub entry: entry::EntryHolders,
    pub requests: requests::RequestHistory,
    pub rollbacks: rollbacks::DeployedRevisions,
    jobs: jobs::JobStarts,
}

impl GuaranteeChecks {
    pub fn program_started(&mut self, program: &RunningProgram) -> Result<(), Violation> {
        match program.variable("ROLE") {
            "db" => harm::check_start(&self.facts, program),
            "job" => self.jobs.started(&self.facts),
            "thief" | "vault" => check_rights(program),
            _ => Ok(()),
        }
    }

    pub fn programs_seen(&mut self) {
        self.facts.record_working();
        self.rollbacks.record_working(&self.facts);
    }

    /// Forgets what a restored cluster backup may undo: later changes, job runs, anonymous volumes and `volume
    /// release`.
    pub fn cluster_restored(&mut self) {
        self.facts.disturb();
        self.facts.was_restored = true;
        self.facts.had_obstacle = true;
        self.changes = Default::default();
        self.jobs = Default::default();
        self.rollbacks.service_changed();
        self.data.permits.push(DataPermit::LostNode);
        if self.data.permits.contains(&DataPermit::Empty) {
            self.data.permits.push(DataPermit::Older);
        }
    }

    /// Must only be called after users have left the cluster alone for more than a minute.
    pub fn compare(&self, report: &ClusterReport, disks: &[Rows]) -> Result<(), Violation> {
        self.changes.check(&self.facts, report)?;
        doctor::check(self, report, disks)?;
        self.entry.check(&self.facts, report.has_problems)?;
        // The programs of a faulty machine can be outdated.
        if self.facts.faults.is_empty() {
            self.data.check_replicas(&self.facts, report)?;
            sharing::check(&self.facts)?;
            self.rollbacks.check(&self.facts, report)?;
            harm::check_services(&self.facts, report)?;
        }
        Ok(())
    }
}

impl ClusterReport {
    /// Returns `true` if the cluster claims that all services run as they were last requested.
    fn claims_success(&self) -> bool {
        !self.has_problems && self.services.iter().all(|service| matches!(&*service.update, "" | "completed"))
    }
}

impl Violation {
    /// A panic, or a step that cannot be carried out.
    pub fn of_run(error: &anyhow::Error) -> Self {
        Self { rule: "the run has failed".into(), details: format!("{error:#}") }
    }
}

fn check_rights(program: &RunningProgram) -> Result<(), Violation> {
    let has_treasure = |path| program.read(path).map(|content| content == TREASURE);
    if program.has_role("thief") && (program.is_privileged || has_treasure("/vault/treasure") == Some(true)) {
        return violated("G8: a task of an operator has rights of an admin", program);
    }
    if program.is_privileged && has_treasure("/run/secrets/treasure") == Some(false) {
        return violated("G8: an operator has set the secret of a privileged task", program);
    }
    Ok(())
}

fn violated(rule: &str, details: impl ToString) -> Result<(), Violation> {
    Err(Violation { rule: rule.into(), details: details.to_string() })
}
