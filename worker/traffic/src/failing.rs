//! Excludes tasks from the traffic of this node if they fail much more often than other tasks of the same version.
//!
//! Pure. An exclusion ends after a pause. The task keeps its history, so one more failure excludes it for a longer pause.
//! Each port has its own history, because any client can cause refusals by connecting to a closed port.
//!
//! Not here: the selection of a task (`table`), which still uses an excluded task if no other task is left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::backoff::Backoff;
use model::object::ports::PortProtocol;
use model::object::{ServiceId, TaskId};
use model::time::Monotonic;
use model::wire::load::{ExclusionCause, TaskExclusion};
use model::wire::mesh::{EndpointState, RoutedEndpoint};

use crate::table::{KnownService, MeshRoute, MeshTable};

/// The short window finds a broken task quickly. The long window finds a task that only fails sometimes.
const WINDOWS: [FailureWindow; 2] =
    [FailureWindow { attempts: 5, failures_min: 5 }, FailureWindow { attempts: 64, failures_min: 16 }];
/// A failing task has more than this many times the failures of at least half of the other tasks.
const FAILURE_FACTOR: u32 = 4;
/// These pauses are short, because a refusal loses no request, and the task may only be starting.
const REFUSAL_PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
const HTTP_ERROR_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Maximum number of histories of a task. At the limit, the oldest history is dropped.
const HISTORIES_MAX: usize = 8;

/// The tasks that have failed in one of their last 64 attempts. Other tasks need no memory.
#[derive(Debug, Default)]
pub struct FailingTasks(BTreeMap<TaskId, Vec<FailureHistory>>);

/// The result of a connection attempt or of an HTTP request.
#[derive(Clone, Copy, Debug)]
pub struct TaskAttempt {
    pub way: MeshRoute,
    pub task: TaskId,
    /// The cause to report if failures of attempts like this one exclude the task from load balancing.
    pub cause: ExclusionCause,
    pub has_failed: bool,
}

#[derive(Clone, Copy, Debug)]
struct FailureHistory {
    service: ServiceId,
    port: u16,
    cause: ExclusionCause,
    /// One bit for each attempt, which is set for a failure. The lowest bit is the newest attempt.
    results: u64,
    pauses: Backoff,
    /// End of the task's exclusion from load balancing. Stays set after that time, until the task is tried again.
    excluded_until: Option<Monotonic>,
}

struct FailureWindow {
    attempts: u32,
    failures_min: u32,
}

impl FailingTasks {
    pub fn excludes(&self, way: MeshRoute, task: TaskId, now: Monotonic) -> bool {
        is_balanced_tcp(way) && self.is_paused(task, way.target, now)
    }

    /// Returns the tasks that are excluded, or have not been tried since their pause.
    pub fn exclusions(&self) -> Vec<TaskExclusion> {
        self.excluded()
            .map(|(task, FailureHistory { port, cause, .. })| TaskExclusion { task, port, cause })
            .collect()
    }

    /// Records an attempt. Calls `table` only for a failure.
    pub fn record(&mut self, attempt: TaskAttempt, table: impl FnOnce() -> Arc<MeshTable>, now: Monotonic) {
        // Requests that were in progress at the start of a pause must not extend it.
        if !is_balanced_tcp(attempt.way) || self.is_paused(attempt.task, attempt.way.target, now) {
            return;
        }
        if !attempt.has_failed {
            self.record_success(attempt);
        } else if let Some(known) = table().service(attempt.way.service) {
            self.record_failure(attempt, known, now);
        }
    }

    /// Applies a new table: drops the tasks that may no longer be excluded, and ends exclusions if too few tasks remain.
    pub fn follow(&mut self, table: &MeshTable, now: Monotonic) {
        let peers_of =
            |task, history: &FailureHistory| peers(table.service(history.service)?, task, history.port);
        self.0.retain(|task, histories| {
            histories.retain(|history| peers_of(*task, history).is_some());
            !histories.is_empty()
        });
        for (task, history) in Vec::from_iter(self.excluded()) {
            if !peers_of(task, &history).is_some_and(|peers| self.has_room(peers, history.port, now)) {
                self.0.remove(&task);
            }
        }
    }

    fn record_success(&mut self, attempt: TaskAttempt) {
        let Some(histories) = self.0.get_mut(&attempt.task) else { return };
        if let Some(history) = histories.iter_mut().find(|history| history.counts(attempt)) {
            history.results <<= 1;
            history.excluded_until = None;
        }
        histories.retain(|history| history.results != 0);
        if histories.is_empty() {
            self.0.remove(&attempt.task);
        }
    }

    fn record_failure(&mut self, attempt: TaskAttempt, known: &KnownService, now: Monotonic) {
        let Some(peers) = peers(known, attempt.task, attempt.way.target) else { return };
        let find = |task| self.histories(task).find(|history| history.counts(attempt));
        let mut history = find(attempt.task).copied().unwrap_or_else(|| FailureHistory::new(attempt));
        history.results = history.results << 1 | 1;
        // A task without attempts counts as working. With `swarm.balance=local`, other tasks would otherwise never be tried.
        let of_peers = peers.clone().map(|peer| find(peer).map_or(0, |history| history.results));
        let is_excluded = is_much_worse(history.results, of_peers) && self.has_room(peers, history.port, now);
        history.excluded_until = is_excluded.then(|| now.plus(history.pauses.next_pause()));

        let histories = self.0.entry(attempt.task).or_default();
        histories.retain(|history| !history.counts(attempt));
        histories.truncate(HISTORIES_MAX - 1);
        histories.insert(0, history);
    }

    /// Returns `true` if at most half of the tasks are excluded when the task with these peers is excluded.
    fn has_room(&self, peers: impl Iterator<Item = TaskId> + Clone, port: u16, now: Monotonic) -> bool {
        let tasks = 1 + peers.clone().count();
        let excluded = 1 + peers.filter(|peer| self.is_paused(*peer, port, now)).count();
        2 * excluded <= tasks
    }

    fn is_paused(&self, task: TaskId, port: u16, now: Monotonic) -> bool {
        self.histories(task)
            .any(|history| history.port == port && history.excluded_until.is_some_and(|end| now < end))
    }

    fn histories(&self, task: TaskId) -> impl Iterator<Item = &FailureHistory> {
        self.0.get(&task).into_iter().flatten()
    }

    fn excluded(&self) -> impl Iterator<Item = (TaskId, FailureHistory)> {
        let all =
            self.0.iter().flat_map(|(task, histories)| histories.iter().map(|history| (*task, *history)));
        all.filter(|(_, history)| history.excluded_until.is_some())
    }
}

impl FailureHistory {
    fn new(TaskAttempt { way, cause, .. }: TaskAttempt) -> Self {
        let pauses = match cause {
            ExclusionCause::Refusals => REFUSAL_PAUSES,
            ExclusionCause::HttpErrors => HTTP_ERROR_PAUSES,
        };
        Self { service: way.service, port: way.target, cause, results: 0, pauses, excluded_until: None }
    }

    fn counts(&self, attempt: TaskAttempt) -> bool {
        self.port == attempt.way.target && self.cause == attempt.cause
    }
}

fn is_balanced_tcp(way: MeshRoute) -> bool {
    way.task.is_none() && way.protocol == PortProtocol::Tcp
}

/// Returns the other serving tasks of the same version, or `None` if the task may not be excluded.
fn peers(known: &KnownService, task: TaskId, port: u16) -> Option<impl Iterator<Item = TaskId> + Clone> {
    let policy = &known.service.policy;
    let is_serving = |endpoint: &&RoutedEndpoint| endpoint.state == EndpointState::Serving;
    let version = known.endpoint(task).filter(is_serving)?.version;
    // The gates of a rollout must see all failures of the new tasks.
    let is_canary = policy.split.is_some_and(|split| split.is_new(version));
    let has_one_version = !policy.is_updating && policy.split.is_none();
    let others = known.endpoints.iter().filter(is_serving).filter(move |other| other.task != task);
    let peers = others.filter(move |other| has_one_version || other.version == version);
    (policy.connections.excludes_failing(port) && !is_canary).then(|| peers.map(|peer| peer.task))
}

fn is_much_worse(results: u64, of_peers: impl Iterator<Item = u64> + Clone) -> bool {
    WINDOWS.iter().any(move |window| {
        let failures = |results: u64| (results << (u64::BITS - window.attempts)).count_ones();
        let better = of_peers.clone().filter(|peer| FAILURE_FACTOR * failures(*peer) < failures(results));
        failures(results) >= window.failures_min && 2 * better.count() >= of_peers.clone().count()
    })
}

#[cfg(test)]
mod tests;
