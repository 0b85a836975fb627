//! What is true at the moment: the running programs, and the faults that the conditions of the guarantees mention.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::machines::{MachineFault, NODES};
use crate::program::RunningProgram;

/// Time in which the cluster must adapt to the start or the end of a fault.
const ADAPTATION_TIME: Duration = Duration::from_secs(75);

#[derive(Default)]
pub struct RunFacts {
    pub now: Duration,
    /// Number of managers. They are the nodes with the lowest indexes.
    pub managers: usize,
    /// Machines that are not part of the cluster.
    pub absent: BTreeSet<usize>,
    pub programs: Vec<RunningProgram>,
    pub faults: BTreeMap<usize, MachineFault>,
    pub drained: BTreeSet<usize>,
    pub was_restored: bool,
    pub had_wrong_clock: bool,
    /// `true` after anything that is a lasting reason for a task to wait, such as deleted data or a bad version.
    pub had_obstacle: bool,
    /// Services that may find no node, because of a low priority or a required affinity rule.
    pub optional_services: BTreeSet<String>,
    disturbed_until: Duration,
    /// The last time at which each service had a working program.
    worked_at: BTreeMap<String, Duration>,
}

impl RunFacts {
    pub fn begin_fault(&mut self, node: usize, fault: MachineFault) {
        self.faults.insert(node, fault);
        self.had_wrong_clock |= matches!(fault, MachineFault::ClockAhead | MachineFault::ClockBehind);
        self.disturb();
    }

    pub fn disturb(&mut self) {
        self.disturbed_until = self.now + ADAPTATION_TIME;
    }

    /// Returns `true` if the cluster has had the time and the means to adapt to its faults.
    pub fn is_steady(&self) -> bool {
        let is_erratic = |fault: &MachineFault| {
            matches!(fault, MachineFault::Slow | MachineFault::KillDaemon | MachineFault::BrokenPath)
        };
        self.now >= self.disturbed_until && self.has_quorum() && !self.faults.values().any(is_erratic)
    }

    pub fn healthy_nodes(&self) -> impl Iterator<Item = usize> {
        (0..NODES).filter(|node| !self.faults.contains_key(node) && !self.absent.contains(node))
    }

    pub fn has_quorum(&self) -> bool {
        self.healthy_nodes().filter(|node| *node < self.managers).count() > self.managers / 2
    }

    /// Returns the manager that an admin would use.
    pub fn manager(&self) -> usize {
        self.healthy_nodes().find(|node| *node < self.managers).unwrap_or_default()
    }

    pub fn working(&self, role: &str) -> impl Iterator<Item = &RunningProgram> {
        self.programs.iter().filter(move |program| program.has_role(role) && program.works())
    }

    /// Returns how long a service has had no working program.
    pub fn downtime(&self, service: &str) -> Duration {
        self.now - self.worked_at.get(service).copied().unwrap_or_default()
    }

    pub(super) fn record_working(&mut self) {
        for program in self.programs.iter().filter(|program| program.works()) {
            self.worked_at.insert(program.service().into(), self.now);
        }
    }
}
