//! Lists the processes of a task, and measures their processor time and memory, with the numbers of the kernel in
//! `/proc`.
//!
//! Control groups are not sufficient for this: tasks without limits have none.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use model::time::Timestamp;
use nix::unistd::{SysconfVar, Uid, User, sysconf};
use system::process_tasks::{TaskProcess, TaskUsage};

use super::cgroup::TaskCgroup;
use crate::describe;
use crate::machine::procfs;

/// Names of the file that contains the memory limit of a control group, in version 2 and version 1.
const MEMORY_LIMITS: [&str; 2] = ["memory.max", "memory.limit_in_bytes"];

/// Returns all processes of a task. `helpers` are the helper processes from which they descend: the supervisor of the
/// task, and one helper for each command of a client. The result does not contain the helpers.
pub fn processes(helpers: &[i32], now: Timestamp) -> Vec<TaskProcess> {
    let booted = now.0.saturating_sub(nanoseconds(uptime().unwrap_or_default()));
    members(helpers).into_iter().filter_map(|pid| process(pid, booted)).collect()
}

fn process(pid: i32, booted: u64) -> Option<TaskProcess> {
    let times = ProcessTimes::of(pid)?;
    let user = fs::metadata(format!("/proc/{pid}")).ok()?.uid();
    let name = User::from_uid(Uid::from_raw(user)).ok().flatten();
    Some(TaskProcess {
        pid,
        parent: times.parent,
        user: name.map_or_else(|| user.to_string(), |user| user.name),
        started: Timestamp(booted.saturating_add(nanoseconds(ticks(times.started)))),
        processor_time: ticks(times.own),
        terminal: terminal_name(times.terminal),
        command: command_line(pid)?,
    })
}

/// Measures the processor time and memory of a task's processes. `helpers` are the helper processes from which they
/// descend. `groups` contain the task's memory limit. Without a limit, the result contains the memory of the machine
/// instead.
pub fn measure(helpers: &[i32], groups: &[TaskCgroup]) -> TaskUsage {
    let members = members(helpers);
    // The kernel adds the processor time of an exited process to its parent. If this parent is a helper, the time would
    // be missing from the sum over `members`, so include the exited children of the helpers.
    let of_helpers = helpers.iter().filter_map(|pid| Some(ProcessTimes::of(*pid)?.children));
    let of_members =
        members.iter().filter_map(|pid| ProcessTimes::of(*pid)).map(|times| times.own + times.children);
    let page_bytes = sysconf(SysconfVar::PAGE_SIZE).ok().flatten().and_then(|size| u64::try_from(size).ok());
    let pages: u64 = members.iter().filter_map(|pid| own_pages(*pid)).sum();
    let (machine, processors) = machine_ticks(&fs::read_to_string("/proc/stat").unwrap_or_default());
    let limit = groups.iter().flat_map(|group| &group.settings).find_map(|setting| {
        MEMORY_LIMITS.contains(&setting.file.as_str()).then(|| setting.value.parse().ok())?
    });
    TaskUsage {
        processor_time: ticks(of_helpers.chain(of_members).sum()),
        machine_time: ticks(machine),
        processors,
        memory_bytes: pages.saturating_mul(page_bytes.unwrap_or(4096)),
        memory_limit_bytes: limit
            .unwrap_or_else(|| u64::try_from(describe::memory_bytes()).unwrap_or_default()),
        processes: members.len() as u64,
    }
}

fn members(helpers: &[i32]) -> Vec<i32> {
    let all = procfs::all();
    helpers.iter().flat_map(|helper| procfs::descendants(*helper, &all)).collect()
}

/// Times of a process in clock ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProcessTimes {
    parent: i32,
    /// Device number of the process's terminal. Zero if the process has no terminal.
    terminal: u32,
    /// Processor time of the process itself.
    own: u64,
    /// Processor time of the process's children that have exited.
    children: u64,
    started: u64,
}

impl ProcessTimes {
    fn of(pid: i32) -> Option<Self> {
        Self::parse(&fs::read(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let fields = procfs::stat_fields(bytes)?;
        let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
        Some(Self {
            parent: fields.get(1)?.parse().ok()?,
            terminal: fields.get(4)?.parse::<i32>().ok()?.cast_unsigned(),
            own: number(11)?.saturating_add(number(12)?),
            children: number(13)?.saturating_add(number(14)?),
            started: number(19)?,
        })
    }
}

/// Returns the name of a terminal, such as `pts/0`, as `ps` shows it.
fn terminal_name(device: u32) -> Option<String> {
    let major = device >> 8 & 0xfff;
    let minor = device & 0xff | device >> 12 & 0xf_ff00;
    match major {
        0 => None,
        4 => Some(format!("tty{minor}")),
        136..=143 => Some(format!("pts/{}", (major - 136) * 256 + minor)),
        _ => Some(format!("{major}:{minor}")),
    }
}

/// Returns the program and the arguments of a process, or its name in brackets if its command line is empty, as for a
/// kernel thread.
fn command_line(pid: i32) -> Option<String> {
    let words = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let text = String::from_utf8_lossy(&words).trim_end_matches('\0').replace('\0', " ");
    if !text.is_empty() {
        return Some(text);
    }
    Some(format!("[{}]", fs::read_to_string(format!("/proc/{pid}/comm")).ok()?.trim_end()))
}

/// Returns the number of memory pages that a process does not share with files or other processes.
fn own_pages(pid: i32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?;
    let mut fields = text.split_ascii_whitespace().skip(1).map(|field| field.parse::<u64>().ok());
    let resident = fields.next()??;
    let shared = fields.next()??;
    Some(resident.saturating_sub(shared))
}

/// Returns the clock ticks that have passed on all processors of the machine together, and the number of processors.
fn machine_ticks(stat: &str) -> (u64, u32) {
    let times = stat.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
    // The first 8 fields already include the guest times in the remaining fields.
    let total = times.split_ascii_whitespace().take(8).filter_map(|field| field.parse::<u64>().ok()).sum();
    let is_processor = |line: &&str| {
        line.strip_prefix("cpu").is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
    };
    (total, u32::try_from(stat.lines().filter(is_processor).count()).unwrap_or(u32::MAX))
}

fn uptime() -> Option<Duration> {
    let text = fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(text.split_ascii_whitespace().next()?.parse().ok()?).ok()
}

fn ticks(count: u64) -> Duration {
    let per_second = sysconf(SysconfVar::CLK_TCK).ok().flatten().and_then(|ticks| u64::try_from(ticks).ok());
    let per_second = per_second.unwrap_or(100).max(1);
    Duration::from_millis(count.saturating_mul(1_000) / per_second)
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_times_include_children_that_have_exited() {
        let line = b"12 (a) b) S 7 12 11 34817 -1 0 1 2 3 4 5 6 7 8 20 0 1 0 4242 99";
        let expected = ProcessTimes { parent: 7, terminal: 34817, own: 11, children: 15, started: 4242 };
        assert_eq!(ProcessTimes::parse(line), Some(expected));
        assert_eq!(ProcessTimes::parse(b"12 (a) S 7 12"), None);
    }

    #[test]
    fn terminals_have_the_names_of_ps() {
        let cases = [
            (0, None),
            (34817, Some("pts/1")),
            (35077, Some("pts/261")),
            (1025, Some("tty1")),
            (1281, Some("5:1")),
        ];
        for (device, expected) in cases {
            assert_eq!(terminal_name(device).as_deref(), expected, "{device}");
        }
    }

    #[test]
    fn machine_time_is_the_sum_of_all_processors() {
        let stat = "cpu  1 2 3 4 5 6 7 8 100 100\ncpu0 1 1 1 1\ncpu1 1 1 1 1\nintr 5\n";
        assert_eq!(machine_ticks(stat), (36, 2));
        assert_eq!(machine_ticks("garbage"), (0, 0));
    }

    #[test]
    fn this_process_is_measured() {
        let parent = nix::unistd::getppid().as_raw();
        let usage = measure(&[parent], &[]);
        assert!(
            usage.processes >= 1 && usage.memory_bytes > 0 && usage.memory_limit_bytes > usage.memory_bytes
        );
        let own = i32::try_from(std::process::id()).expect("a process ID");
        let listed = processes(&[parent], Timestamp(u64::MAX / 2));
        assert!(listed.iter().any(|process| process.pid == own && !process.command.is_empty()));
    }
}
