//! Processor time and memory of process tasks without their own control group: the sum over the processes of the task.

use std::collections::BTreeMap;
use std::fs;

use crate::machine::procfs::{self, ProcessStat, ProcessTree};

/// Microseconds per clock tick in `/proc`. Linux uses 100 ticks per second for this interface on all platforms that the
/// program supports.
pub const TICK_US: u64 = 10_000;

/// All processes of this machine at one point in time.
pub struct ProcessSnapshot {
    stats: BTreeMap<i32, ProcessStat>,
    tree: ProcessTree,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    pub cpu_us: Option<u64>,
    pub memory_bytes: Option<u64>,
}

impl ProcessSnapshot {
    pub fn take() -> Self {
        let all = procfs::all();
        Self { tree: ProcessTree::new(&all), stats: all.into_iter().collect() }
    }

    /// Returns the usage of the task whose first process is `first`. Must be called at most once per task, because it
    /// removes the processes of the task from the snapshot.
    ///
    /// All processes of a task descend from its supervisor, which is the parent of the first process. The kernel adds
    /// the processor time of exited processes to the supervisor.
    pub fn usage(&mut self, first: i32) -> ProcessUsage {
        let supervisor = self.stats.get(&first).map(|stat| stat.parent).filter(|parent| *parent > 1);
        let Some(supervisor) = supervisor else { return ProcessUsage::default() };
        let processes = self.tree.take_descendants(supervisor);
        let exited = self.stats.get(&supervisor).map_or(0, |stat| stat.children_cpu_ticks);
        let ticks = processes.iter().filter_map(|pid| self.stats.get(pid)).fold(exited, |sum, stat| {
            sum.saturating_add(stat.cpu_ticks).saturating_add(stat.children_cpu_ticks)
        });
        let memory = processes
            .iter()
            .filter_map(|pid| ProcessMemory::parse(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?));
        ProcessUsage {
            cpu_us: Some(ticks.saturating_mul(TICK_US)),
            memory_bytes: memory.reduce(ProcessMemory::plus).map(ProcessMemory::total_bytes),
        }
    }
}

/// Memory of one or several processes, without the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProcessMemory {
    private_kib: u64,
    /// Memory that processes of the task typically share with each other, such as the buffers of a database. For
    /// several processes, this is the largest value and not the sum.
    shared_kib: u64,
}

impl ProcessMemory {
    /// Parses the text of `/proc/<pid>/status`. Returns `None` for a process without memory, such as a zombie.
    fn parse(status: &str) -> Option<Self> {
        let field = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name))?;
            value.trim().strip_suffix("kB")?.trim().parse().ok()
        };
        Some(Self { private_kib: field("RssAnon:")?, shared_kib: field("RssShmem:")? })
    }

    fn plus(self, other: Self) -> Self {
        Self {
            private_kib: self.private_kib.saturating_add(other.private_kib),
            shared_kib: self.shared_kib.max(other.shared_kib),
        }
    }

    fn total_bytes(self) -> u64 {
        self.private_kib.saturating_add(self.shared_kib).saturating_mul(1024)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_memory_of_several_processes_counts_once() {
        let postgres = "Name:\tpostgres\nVmRSS:\t   30000 kB\nRssAnon:\t    2000 kB\nRssFile:\t   18000 kB\nRssShmem:\t   10000 kB\nVmData:\t 1 kB\n";
        let one = ProcessMemory::parse(postgres).unwrap();
        assert_eq!(one, ProcessMemory { private_kib: 2_000, shared_kib: 10_000 });
        assert_eq!(one.plus(one).total_bytes(), 14_000 * 1024);
        for odd in [
            "",
            "Name:\tzombie\nState:\tZ (zombie)\n",
            "RssAnon: 5\nRssShmem: 5 kB\n",
            "RssAnon: -1 kB\nRssShmem: 5 kB",
        ] {
            assert_eq!(ProcessMemory::parse(odd), None, "{odd}");
        }
    }
}
