//! G1: a change that the cluster has acknowledged is not lost.

use std::collections::BTreeSet;

use super::{ClusterReport, RunFacts, Violation, violated};

#[derive(Default)]
pub struct AcknowledgedChanges {
    /// Names of configs.
    pub notes: BTreeSet<String>,
    /// The value of the last rotation.
    pub secret: Option<String>,
}

impl AcknowledgedChanges {
    pub(super) fn check(&self, facts: &RunFacts, report: &ClusterReport) -> Result<(), Violation> {
        if let Some(note) = self.notes.difference(&report.configs).next() {
            return violated("G1: an acknowledged config is lost", note);
        }
        let Some(secret) = self.secret.as_ref().filter(|_| report.claims_success()) else { return Ok(()) };
        for program in &facts.programs {
            if let Some(found) = program.read("/run/secrets/key").filter(|found| found != secret) {
                return violated(
                    "G1: an acknowledged rotation is lost",
                    format!("{program} has {found:?}, not {secret:?}"),
                );
            }
        }
        Ok(())
    }
}
