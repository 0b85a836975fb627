//! G7: after a rollback, a stack runs exactly one earlier revision that has worked, or it pauses and says why.

use std::collections::BTreeSet;

use super::{ClusterReport, RunFacts, Violation, violated};
use crate::application::ServiceVersions;
use crate::program::RunningProgram;

#[derive(Default)]
pub struct DeployedRevisions {
    /// Each file that a user has tried to deploy, with `true` after it has worked.
    files: Vec<(ServiceVersions, bool)>,
    /// The files that had worked before the last command.
    candidates: Vec<ServiceVersions>,
    /// The services and versions that run now, and that ran before the last command.
    running: BTreeSet<(String, String)>,
    ran_before: BTreeSet<(String, String)>,
    last: LastStackCommand,
}

#[derive(Default, PartialEq)]
enum LastStackCommand {
    Deploy,
    Rollback,
    /// A user has changed single services, so the stack may differ from all files.
    #[default]
    Other,
}

impl DeployedRevisions {
    pub fn deployed(&mut self, versions: ServiceVersions) {
        self.files.push((versions, false));
        self.begin(LastStackCommand::Deploy);
    }

    pub fn rolled_back(&mut self) {
        self.begin(LastStackCommand::Rollback);
    }

    pub fn service_changed(&mut self) {
        self.last = LastStackCommand::Other;
    }

    /// A file has worked as soon as no other versions of its services run.
    pub(super) fn record_working(&mut self, facts: &RunFacts) {
        self.running = servers(facts).map(service_and_version).collect();
        for (versions, has_worked) in &mut self.files {
            let reachable = || servers(facts).filter(|program| !facts.faults.contains_key(&program.node));
            *has_worked |= reachable().all(|program| belongs_to(program, versions));
        }
    }

    pub(super) fn check(&self, facts: &RunFacts, report: &ClusterReport) -> Result<(), Violation> {
        let has_update =
            |states: &[&str]| report.services.iter().any(|service| states.contains(&&*service.update));
        let is_unfinished = has_update(&["updating", "paused", "rollback_started", "rollback_paused"]);
        let has_rolled_back = match self.last {
            LastStackCommand::Rollback => !(is_unfinished && report.has_problems),
            LastStackCommand::Deploy => has_update(&["rollback_completed"]) && !is_unfinished,
            LastStackCommand::Other => false,
        };
        let runs = |versions: &ServiceVersions| servers(facts).all(|program| belongs_to(program, versions));
        // A service that the deployment has not changed keeps the state of an earlier rollback.
        let is_deployed =
            self.last == LastStackCommand::Deploy && self.files.last().is_some_and(|(last, _)| runs(last));
        if has_rolled_back
            && !is_deployed
            && !self.candidates.iter().any(runs)
            && !self.keeps_earlier_canary(facts)
        {
            let programs: Vec<String> = servers(facts).map(ToString::to_string).collect();
            return violated("G7: the stack runs no revision that has worked", programs.join(", "));
        }
        Ok(())
    }

    /// Returns `true` if the stack runs an earlier file whose canary has already waited before the rollback.
    fn keeps_earlier_canary(&self, facts: &RunFacts) -> bool {
        let is_old = |program: &RunningProgram| self.ran_before.contains(&service_and_version(program));
        self.files.iter().rev().skip(1).any(|(versions, _)| {
            let has_canary = |old: &RunningProgram| {
                servers(facts)
                    .any(|new| new.service() == old.service() && belongs_to(new, versions) && is_old(new))
            };
            let others: Vec<_> = servers(facts).filter(|program| !belongs_to(program, versions)).collect();
            !others.is_empty() && others.into_iter().all(|old| is_old(old) && has_canary(old))
        })
    }

    fn begin(&mut self, command: LastStackCommand) {
        self.last = command;
        self.ran_before.clone_from(&self.running);
        let worked = self.files.iter().filter(|(_, has_worked)| *has_worked);
        self.candidates = worked.map(|(versions, _)| versions.clone()).collect();
    }
}

/// Returns all programs except jobs, whose running tasks a rollback does not replace.
fn servers(facts: &RunFacts) -> impl Iterator<Item = &RunningProgram> {
    facts.programs.iter().filter(|program| !program.has_role("job"))
}

/// Returns `true` if the program has the version in this Compose file, or if the file does not contain its service.
fn belongs_to(program: &RunningProgram, versions: &ServiceVersions) -> bool {
    versions.get(program.service()).is_none_or(|version| version == program.variable("VERSION"))
}

fn service_and_version(program: &RunningProgram) -> (String, String) {
    (program.service().into(), program.variable("VERSION").into())
}
