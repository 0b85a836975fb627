//! Selects the saved logs that a node deletes. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::{ServiceId, TaskId};
use model::time::Timestamp;

const AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Sizes are measured before compression, so this also limits the memory of a reader.
const SERVICE_BYTES_MAX: u64 = 32 << 20;
const NODE_BYTES_MAX: u64 = 256 << 20;
/// Smaller logs count as this size, which limits the files to 512 for a service and 4,096 for the node.
const COUNTED_BYTES_MIN: u64 = 64 << 10;

/// Describes the saved log of one task. Older logs are ordered first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SavedLog {
    pub saved_at: Timestamp,
    pub first_line_at: Timestamp,
    pub service: ServiceId,
    pub task: TaskId,
    pub spec: u64,
    pub slot: u64,
    pub bytes: u64,
}

impl SavedLog {
    pub fn file_name(&self) -> String {
        let Self { saved_at, first_line_at, service, task, spec, slot, bytes } = self;
        format!("{}-{}-{service}-{task}-{spec}-{slot}-{bytes}", saved_at.0, first_line_at.0)
    }

    pub fn from_file_name(name: &str) -> Option<Self> {
        let mut parts = name.splitn(7, '-');
        Some(Self {
            saved_at: Timestamp(parts.next()?.parse().ok()?),
            first_line_at: Timestamp(parts.next()?.parse().ok()?),
            service: parts.next()?.parse().ok()?,
            task: parts.next()?.parse().ok()?,
            spec: parts.next()?.parse().ok()?,
            slot: parts.next()?.parse().ok()?,
            bytes: parts.next()?.parse().ok()?,
        })
    }

    fn counted_bytes(&self) -> u64 {
        self.bytes.max(COUNTED_BYTES_MIN)
    }
}

/// Removes the logs that exceed a limit from `logs`, and returns them.
pub fn take_excess(logs: &mut Vec<SavedLog>, now: Timestamp) -> Vec<SavedLog> {
    logs.sort();
    let mut excess = Vec::from_iter(logs.extract_if(.., |log| now.since(log.saved_at) > AGE_MAX));
    while let Some(next) = next_to_delete(logs) {
        logs.retain(|log| *log != next);
        excess.push(next);
    }
    excess
}

/// Picks the oldest log of the largest service. A version that uses more than half of the service's space, as in a
/// crash loop, only displaces its own logs. Its first log stays, because that often shows the cause.
fn next_to_delete(logs: &[SavedLog]) -> Option<SavedLog> {
    let (service, bytes) = largest_group(logs.iter(), |log| log.service)?;
    if bytes <= SERVICE_BYTES_MAX && logs.iter().map(SavedLog::counted_bytes).sum::<u64>() <= NODE_BYTES_MAX {
        return None;
    }
    let mut of_service = logs.iter().filter(|log| log.service == service);
    let (spec, spec_bytes) = largest_group(of_service.clone(), |log| log.spec)?;
    let of_large_version = of_service.clone().filter(|log| log.spec == spec && spec_bytes > bytes / 2).nth(1);
    of_large_version.or(of_service.next()).copied()
}

fn largest_group<'a, K: Ord>(
    logs: impl Iterator<Item = &'a SavedLog>,
    key: impl Fn(&SavedLog) -> K,
) -> Option<(K, u64)> {
    let mut sizes = BTreeMap::new();
    for log in logs {
        *sizes.entry(key(log)).or_default() += log.counted_bytes();
    }
    sizes.into_iter().max_by_key(|(_, bytes)| *bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(at: u64, service: u64, spec: u64, bytes: u64) -> SavedLog {
        let saved_at = Timestamp(at);
        let service = ServiceId(service.into());
        SavedLog { saved_at, first_line_at: saved_at, service, task: TaskId(at.into()), spec, slot: 1, bytes }
    }

    #[test]
    fn crash_loop_keeps_the_previous_version_and_its_own_first_and_last_log() {
        let mut logs = Vec::from_iter((1..=20).map(|at| log(at, 1, at, 2 << 20)));
        for at in 21..=1_000 {
            logs.push(log(at, 1, 21, 10));
            take_excess(&mut logs, Timestamp(at));
        }
        let is_kept = |task| logs.iter().any(|log| log.task == TaskId(task));
        assert_eq!([1, 20, 21, 22, 1_000].map(is_kept), [false, true, true, false, true]);
        assert!(logs.len() <= 512);
    }

    #[test]
    fn full_node_deletes_logs_of_the_largest_services() {
        let quiet = log(0, 99, 1, 10);
        let mut logs = Vec::from_iter((1..=300).map(|at| log(at, at % 10, 1, 1 << 20)).chain([quiet]));
        take_excess(&mut logs, Timestamp(300));
        assert_eq!((logs[0], logs.len()), (quiet, 256));
    }

    #[test]
    fn logs_expire_after_a_week() {
        let mut logs = vec![log(1, 1, 1, 10), log(2, 1, 1, 10)];
        assert_eq!(take_excess(&mut logs, Timestamp(2).plus(AGE_MAX)), [log(1, 1, 1, 10)]);
    }
}
