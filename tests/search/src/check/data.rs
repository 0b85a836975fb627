//! G2: a database finds the rows of its predecessor. G3: it is the only writer. G4: each row stays on some disk.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{ClusterReport, RunFacts, Violation, violated};
use crate::program::{Rows, RunningProgram};

/// Lets each replica start once without the rows of its predecessor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DataPermit {
    /// The user has recovered a copy or restored a backup, so the database may lack rows, but must not be empty.
    Older,
    Empty,
    /// A node has failed or was drained, so a database with an anonymous volume may start without its rows.
    LostNode,
}

#[derive(Default)]
pub struct WrittenData {
    pub permits: Vec<DataPermit>,
    /// All database containers, in the order in which they acknowledged their first row.
    writers: Vec<DatabaseHistory>,
    /// Which replica has used which permit: the index in `permits`, and the name from `replica`.
    used: Vec<(usize, String)>,
    /// The acknowledged rows that nobody else has destroyed, with their times.
    acknowledged: BTreeMap<u64, Duration>,
}

struct DatabaseHistory {
    program: RunningProgram,
    /// All rows, as of the last acknowledged one.
    rows: Rows,
    written_at: Duration,
}

impl WrittenData {
    /// Records that a database has acknowledged `row`, and checks G2 to G4. `rows` is its whole content after this
    /// write.
    pub fn row_written(
        &mut self,
        facts: &RunFacts,
        program: &RunningProgram,
        row: u64,
        rows: Rows,
    ) -> Result<(), Violation> {
        self.acknowledged.insert(row, facts.now);
        let Some(index) = self.writers.iter().position(|writer| writer.program.id == program.id) else {
            self.check_start(program, row, &rows)?;
            self.writers.push(DatabaseHistory { program: program.clone(), rows, written_at: facts.now });
            return Ok(());
        };
        if !self.writers[index].rows.is_subset(&rows) {
            return violated("G4: the rows of a running database were replaced", program);
        }
        for later in &self.writers[index + 1..] {
            let has_same_files = later.program.resolve("/data") == program.resolve("/data");
            let has_copy = replica(&later.program) == replica(program) && !later.rows.is_disjoint(&rows);
            if has_same_files || has_copy {
                return violated(
                    "G3: two databases write to the same data",
                    format!("{program} and {}", later.program),
                );
            }
        }
        self.writers[index].rows = rows;
        self.writers[index].written_at = facts.now;
        Ok(())
    }

    pub fn has_writer(&self) -> bool {
        !self.writers.is_empty()
    }

    pub fn check_disks(&self, disks: &[Rows]) -> Result<(), Violation> {
        match self.acknowledged.keys().filter(|row| copies(disks, **row) == 0).count() {
            0 => Ok(()),
            count => violated("G4: acknowledged rows are on no disk", format!("{count} rows")),
        }
    }

    pub fn forget_destroyed(&mut self, disks: &[Rows]) {
        self.acknowledged.retain(|row, _| copies(disks, *row) > 0);
    }

    /// Checks that a database with one replica runs slot 1. Another slot would have other data.
    pub(super) fn check_replicas(&self, facts: &RunFacts, report: &ClusterReport) -> Result<(), Violation> {
        for program in facts.working("db").filter(|program| program.variable("SLOT") != "1") {
            let is_alone = report
                .services
                .iter()
                .any(|service| service.name == program.service() && service.replicas == 1);
            if is_alone && self.writers.iter().any(|writer| writer.program.variable("SLOT") == "1") {
                return violated("G2: the only replica lacks the data of the first one", program);
            }
        }
        Ok(())
    }

    /// Returns `true` if a database has a row from before `time` that is only on one machine.
    pub(super) fn lacks_copy(&self, program: &RunningProgram, disks: &[Rows], time: Duration) -> bool {
        let own = self.writers.iter().filter(|writer| writer.program.id == program.id);
        let mut rows = own.flat_map(|writer| &writer.rows);
        rows.any(|row| self.acknowledged.get(row).is_some_and(|at| *at < time) && copies(disks, *row) < 2)
    }

    fn check_start(&mut self, program: &RunningProgram, row: u64, rows: &Rows) -> Result<(), Violation> {
        let name = replica(program);
        // A task that has continued after an interruption is older than its dropped replacement.
        let predecessor = self
            .writers
            .iter()
            .filter(|writer| replica(&writer.program) == name)
            .max_by_key(|writer| writer.written_at);
        let Some(predecessor) = predecessor.filter(|writer| !writer.rows.is_subset(rows)) else {
            return Ok(());
        };
        let is_empty = rows.iter().all(|found| [row, program.first_row()].contains(found));
        let sufficient = [
            (DataPermit::Older, !is_empty),
            (DataPermit::LostNode, program.variable("DATA") == "anonymous"),
            (DataPermit::Empty, true),
        ];
        for (permit, _) in sufficient.into_iter().filter(|(_, applies)| *applies) {
            let is_free = |index: &usize| {
                self.permits[*index] == permit && !self.used.contains(&(*index, name.clone()))
            };
            if let Some(index) = (0..self.permits.len()).find(is_free) {
                self.used.push((index, name));
                return Ok(());
            }
        }
        let missing = predecessor.rows.difference(rows).count();
        let rule =
            if is_empty { "G2: a database starts empty" } else { "G2: a database starts with other data" };
        violated(rule, format!("{program} lacks {missing} rows of {}", predecessor.program))
    }
}

/// Identifies the programs that succeed each other. As in Docker Compose, a renamed service gets new anonymous volumes.
fn replica(program: &RunningProgram) -> String {
    let owner = if program.variable("DATA") == "anonymous" { program.service() } else { "" };
    format!("{owner}.{}", program.variable("SLOT"))
}

fn copies(disks: &[Rows], row: u64) -> usize {
    disks.iter().filter(|rows| rows.contains(&row)).count()
}
