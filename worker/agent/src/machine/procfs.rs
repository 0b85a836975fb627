//! Reads information about processes from `/proc`, and closes inherited files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Identifies a process. The start time distinguishes it from later processes with the same process ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessIdentity {
    pub pid: i32,
    /// Start time of the process, in clock ticks since the machine started.
    pub started: u64,
}

impl ProcessIdentity {
    /// Returns the identity of the process that currently has this ID, or `None` if there is no such process.
    pub fn of(pid: i32) -> Option<Self> {
        Some(Self { pid, started: ProcessStat::of(pid)?.started })
    }

    /// Returns `true` if the process exists and has not exited. A zombie process counts as exited.
    pub fn is_alive(self) -> bool {
        ProcessStat::of(self.pid).is_some_and(|stat| stat.started == self.started && !stat.ended)
    }
}

/// Closes all files that this process has inherited, except standard input, output and error, and the files that the
/// service manager passes to this process. Must be called before the process opens any file.
///
/// The program that starts the daemon, such as a shell or a CI job, can have files open that only root may access. They
/// would stay open in the daemon and in every program that the daemon starts, including tasks of other users.
pub fn close_inherited_files() {
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open: Vec<i32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    // systemd passes its files with the numbers from 3.
    let variable = |name| std::env::var(name).ok().and_then(|value| value.parse::<u32>().ok());
    let is_for_us = variable("LISTEN_PID") == Some(std::process::id());
    let passed = variable("LISTEN_FDS").filter(|_| is_for_us).and_then(|count| i32::try_from(count).ok());
    let last_kept = passed.unwrap_or_default().saturating_add(2);
    for file in open.into_iter().filter(|file| *file > last_kept) {
        let _ = nix::unistd::close(file); // fails for the list itself, which is already closed
    }
}

/// Returns the boot ID of the machine, which changes with each restart.
pub fn boot() -> String {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessStat {
    pub parent: i32,
    pub session: i32,
    pub started: u64,
    /// `true` if the process is a zombie: it has exited, but its parent has not read the exit code.
    pub ended: bool,
    /// Processor time of the process itself, in clock ticks.
    pub cpu_ticks: u64,
    /// Processor time of the process's descendants that have exited and were reaped, in clock ticks.
    pub children_cpu_ticks: u64,
}

impl ProcessStat {
    pub fn of(pid: i32) -> Option<Self> {
        Self::parse(&std::fs::read(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let fields = stat_fields(bytes)?;
        let ticks =
            |index: usize| fields.get(index).and_then(|ticks| ticks.parse::<u64>().ok()).unwrap_or_default();
        Some(Self {
            ended: matches!(*fields.first()?, "Z" | "X"),
            parent: fields.get(1)?.parse().ok()?,
            session: fields.get(3)?.parse().ok()?,
            started: fields.get(19)?.parse().ok()?,
            cpu_ticks: ticks(11).saturating_add(ticks(12)),
            children_cpu_ticks: ticks(13).saturating_add(ticks(14)),
        })
    }
}

/// Splits the content of `/proc/PID/stat` into its fields, starting with the state: `pid (name) state parent group
/// session …`. The name can contain any character, so the last `)` ends it.
pub fn stat_fields(bytes: &[u8]) -> Option<Vec<&str>> {
    let name_end = bytes.iter().rposition(|byte| *byte == b')')?;
    let rest = std::str::from_utf8(&bytes[name_end + 1..]).ok()?;
    Some(rest.split_ascii_whitespace().take(20).collect())
}

/// Returns all processes that are visible to this process.
pub fn all() -> Vec<(i32, ProcessStat)> {
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    pids.filter_map(|pid| Some((pid, ProcessStat::of(pid)?))).collect()
}

/// Returns the children of `root`, then their children, and so on.
pub fn descendants(root: i32, all: &[(i32, ProcessStat)]) -> Vec<i32> {
    ProcessTree::new(all).take_descendants(root)
}

/// Maps the ID of each process to the IDs of its children.
pub struct ProcessTree(BTreeMap<i32, Vec<i32>>);

impl ProcessTree {
    pub fn new(all: &[(i32, ProcessStat)]) -> Self {
        let mut children: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for (pid, stat) in all {
            children.entry(stat.parent).or_default().push(*pid);
        }
        Self(children)
    }

    /// Removes the descendants of `root` from the tree and returns them: its children, then their children, and so on.
    pub fn take_descendants(&mut self, root: i32) -> Vec<i32> {
        let mut found = self.0.remove(&root).unwrap_or_default();
        let mut next = 0;
        while let Some(parent) = found.get(next) {
            found.extend(self.0.remove(parent).unwrap_or_default());
            next += 1;
        }
        found.retain(|pid| *pid != root);
        found
    }
}

/// Returns `true` if the initial environment of the process contains `variable`, given as `NAME=value`. Child processes
/// inherit it.
pub fn has_variable(pid: i32, variable: &str) -> bool {
    std::fs::read(format!("/proc/{pid}/environ")).is_ok_and(|environment| {
        environment.split(|byte| *byte == 0).any(|entry| entry == variable.as_bytes())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stat(parent: i32) -> ProcessStat {
        let (cpu_ticks, children_cpu_ticks) = (0, 0);
        ProcessStat { parent, session: 1, started: 1, ended: false, cpu_ticks, children_cpu_ticks }
    }

    #[test]
    fn process_name_cannot_fake_other_fields() {
        let line = b"12 (evil) Z 1 1 (x) S 7 12 11 0 -1 0 1 2 3 4 7 8 9 10 20 0 1 0 4242 99";
        let expected = ProcessStat {
            parent: 7,
            session: 11,
            started: 4242,
            ended: false,
            cpu_ticks: 7 + 8,
            children_cpu_ticks: 9 + 10,
        };
        assert_eq!(ProcessStat::parse(line), Some(expected));
        for odd in [&b""[..], b"12", b"12 (a", b"12 (a)", b"12 (a) S 7", b"12 (a) S x 12 11 0 -1"] {
            assert_eq!(ProcessStat::parse(odd), None, "{odd:?}");
        }
    }

    #[test]
    fn reused_process_id_is_detected() {
        let own = ProcessIdentity::of(std::process::id() as i32).unwrap();
        assert!(own.is_alive());
        assert!(!ProcessIdentity { started: own.started + 1, ..own }.is_alive());
        assert!(!boot().is_empty());
    }

    #[test]
    fn descendants_are_listed_after_their_parents() {
        let all = [(2, stat(1)), (9, stat(3)), (3, stat(2)), (4, stat(1)), (5, stat(9))];
        assert_eq!(descendants(2, &all), [3, 9, 5]);
        assert!(descendants(5, &all).is_empty());
        // The list is not a snapshot of a single moment, so a reused process ID can make the parents form a cycle.
        assert_eq!(descendants(2, &[(2, stat(3)), (3, stat(2))]), [3]);
        assert_eq!(descendants(2, &[(3, stat(2)), (4, stat(5)), (5, stat(4))]), [3]);
    }
}
