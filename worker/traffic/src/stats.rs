//! Statistics of the mesh on this node: connections, bytes, refused connections, and the time until a task accepts a
//! connection.
//!
//! There are two sets of statistics: for connections that arrived on this node, and for connections that other nodes
//! forwarded to tasks on this node. Each task has its own counters, which are updated once for each transferred piece
//! of data, so that counting does not slow down the connections. When the mesh no longer knows a task and its
//! connections have ended, its counters are added to the totals of its service and removed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use model::object::{ServiceId, TaskId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::load::{MeshTraffic, TaskTraffic};
use crate::table::MeshTable;

/// Maximum number of tasks for which a node counts mesh connections individually. Connections of further tasks only
/// count towards the totals of their services.
const MESH_COUNTED_TASKS_MAX: usize = 8192;
/// Maximum length of the reason why a task has not accepted a connection. Longer reasons are truncated.
const MESH_REASON_CHARS_MAX: usize = 200;

/// Upper limits of the histogram buckets for connect times, in microseconds. The last bucket, for longer times, has no
/// limit.
pub const CONNECT_TIME_BUCKETS_US: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];
const RANGES: usize = CONNECT_TIME_BUCKETS_US.len() + 1;

#[derive(Debug, Default)]
pub struct MeshStats {
    /// Connections that arrived on this node, to tasks on any node.
    pub arrived: ConnectionStats,
    /// Connections that other nodes forwarded to tasks on this node.
    pub served: ConnectionStats,
}

/// A snapshot of the connection statistics, by service.
pub type StatsByService = BTreeMap<ServiceId, ServiceStats>;

#[derive(Debug, Default)]
pub struct ConnectionStats(Mutex<CounterTable>);

#[derive(Debug, Default)]
struct CounterTable {
    services: BTreeMap<ServiceId, ServiceCounters>,
    /// Number of tasks with their own counters, in all services. At most `MESH_COUNTED_TASKS_MAX`.
    tasks: usize,
}

#[derive(Debug, Default)]
struct ServiceCounters {
    failures: u64,
    tasks: BTreeMap<TaskId, Arc<TaskCounters>>,
    /// Shared counters for tasks that have no counters of their own: removed tasks, and tasks beyond
    /// `MESH_COUNTED_TASKS_MAX`.
    others: Arc<TaskCounters>,
}

#[derive(Debug, Default)]
struct TaskCounters {
    open: AtomicU64,
    to_task: AtomicU64,
    from_task: AtomicU64,
    refused: AtomicU64,
    last_wait_us: AtomicU64,
    waited_us: AtomicU64,
    waits: [AtomicU64; RANGES],
    /// Number of connections on which the task has sent data.
    responses: AtomicU64,
    /// Sum of the response times of the connections in `responses`, in microseconds. A response time begins when the
    /// connection arrives, and ends with the first byte from the task.
    response_us: AtomicU64,
    last_reason: Mutex<String>,
}

/// Counts one connection and its bytes. The connection counts as open until this value is dropped.
#[derive(Debug)]
pub struct CountedConnection {
    counts: Arc<TaskCounters>,
    /// Time from the arrival of the connection until the task accepted it.
    waited: Duration,
    accepted: Instant,
    /// `true` after the task has sent data.
    has_response: AtomicBool,
}

/// Statistics of the connections to one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceStats {
    /// Number of connections that no task accepted.
    pub failures: u64,
    pub tasks: BTreeMap<TaskId, TaskStats>,
    /// Totals of all tasks of the service, including removed ones.
    pub sum: TaskStats,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskStats {
    pub open: u64,
    pub bytes_to_task: u64,
    pub bytes_from_task: u64,
    /// Number of connections that the task refused. The mesh then tries another task.
    pub refused: u64,
    /// Why the task refused a connection the last time.
    pub last_reason: String,
    pub connect_times: ConnectTimes,
}

/// Histogram of the time from the arrival of a connection until a task accepted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectTimes {
    pub last: Duration,
    pub sum: Duration,
    /// Number of connections in each histogram bucket.
    pub ranges: [u64; RANGES],
}

impl MeshStats {
    /// Removes the counters of tasks and services that the mesh no longer knows and that have no open connections. The
    /// counts of a removed task remain in the totals of its service.
    pub fn forget(&self, table: &MeshTable) {
        self.arrived.forget(table);
        self.served.forget(table);
    }
}

impl ConnectionStats {
    /// Records that a task accepted a connection. `waited` is the time since the connection arrived.
    pub fn opened(&self, service: ServiceId, task: TaskId, waited: Duration) -> CountedConnection {
        // The lock is held until the connection is counted, so that `forget` cannot remove the counters in between.
        let mut books = self.lock();
        let counts = books.counts(service, task);
        counts.note_wait(waited);
        CountedConnection::new(counts, waited)
    }

    /// Records that a task refused a connection. The connection can still be forwarded to another task.
    pub fn refused(&self, service: ServiceId, task: TaskId, reason: &str) {
        let mut books = self.lock();
        let counts = books.counts(service, task);
        counts.refused.fetch_add(1, Ordering::Relaxed);
        counts.set_reason(reason);
    }

    /// Records a connection that no task accepted.
    pub fn failed(&self, service: ServiceId) {
        self.lock().services.entry(service).or_default().failures += 1;
    }

    fn forget(&self, table: &MeshTable) {
        let mut books = self.lock();
        let CounterTable { services, tasks } = &mut *books;
        services.retain(|id, book| {
            let known = table.service(*id);
            book.tasks.retain(|task, counts| {
                // Read `open` before the other counters: if no connection is open, they can no longer change.
                let is_open = counts.open.load(Ordering::Acquire) > 0;
                let stays = is_open || known.is_some_and(|known| known.endpoint(*task).is_some());
                if !stays {
                    book.others.add(&counts.read());
                    *tasks -= 1;
                }
                stays
            });
            known.is_some() || !book.tasks.is_empty()
        });
    }

    pub fn read(&self) -> StatsByService {
        let books = self.lock();
        let numbers = |book: &ServiceCounters| {
            let tasks: BTreeMap<TaskId, TaskStats> =
                book.tasks.iter().map(|(task, counts)| (*task, counts.read())).collect();
            let sum = tasks.values().fold(book.others.read(), TaskStats::plus);
            ServiceStats { failures: book.failures, tasks, sum }
        };
        books.services.iter().map(|(id, book)| (*id, numbers(book))).collect()
    }

    /// Adds the counters of each task, and the number of connections that no task accepted, to `traffic`.
    pub fn add_to(&self, traffic: &mut MeshTraffic) {
        for service in self.lock().services.values() {
            traffic.failures += service.failures;
            for (task, counts) in &service.tasks {
                traffic.tasks.entry(*task).or_default().add(&counts.traffic());
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, CounterTable> {
        self.0.lock().expect("no holder panics")
    }
}

impl CounterTable {
    fn counts(&mut self, service: ServiceId, task: TaskId) -> Arc<TaskCounters> {
        let book = self.services.entry(service).or_default();
        if let Some(counts) = book.tasks.get(&task) {
            return counts.clone();
        }
        if self.tasks >= MESH_COUNTED_TASKS_MAX {
            return book.others.clone();
        }
        self.tasks += 1;
        book.tasks.entry(task).or_default().clone()
    }
}

impl TaskCounters {
    fn note_wait(&self, waited: Duration) {
        let waited = microseconds(waited);
        let range = CONNECT_TIME_BUCKETS_US.partition_point(|end| *end < waited);
        if let Some(count) = self.waits.get(range) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.last_wait_us.store(waited, Ordering::Relaxed);
        self.waited_us.fetch_add(waited, Ordering::Relaxed);
    }

    fn set_reason(&self, reason: &str) {
        let mut last = self.last_reason.lock().expect("no holder panics");
        if *last != reason {
            *last = reason.chars().take(MESH_REASON_CHARS_MAX).collect();
        }
    }

    fn read(&self) -> TaskStats {
        let number = |count: &AtomicU64| count.load(Ordering::Relaxed);
        TaskStats {
            open: number(&self.open),
            bytes_to_task: number(&self.to_task),
            bytes_from_task: number(&self.from_task),
            refused: number(&self.refused),
            last_reason: self.last_reason.lock().expect("no holder panics").clone(),
            connect_times: ConnectTimes {
                last: Duration::from_micros(number(&self.last_wait_us)),
                sum: Duration::from_micros(number(&self.waited_us)),
                ranges: self.waits.each_ref().map(number),
            },
        }
    }

    fn traffic(&self) -> TaskTraffic {
        let number = |count: &AtomicU64| count.load(Ordering::Relaxed);
        TaskTraffic {
            open: number(&self.open),
            accepted: self.waits.iter().map(number).sum(),
            refused: number(&self.refused),
            bytes_to_task: number(&self.to_task),
            bytes_from_task: number(&self.from_task),
            responses: number(&self.responses),
            response_us: number(&self.response_us),
        }
    }

    /// Adds the statistics of a removed task to `self`, the shared counters of its service, so that the service's
    /// totals do not decrease.
    fn add(&self, numbers: &TaskStats) {
        let add = |count: &AtomicU64, number: u64| {
            count.fetch_add(number, Ordering::Relaxed);
        };
        add(&self.to_task, numbers.bytes_to_task);
        add(&self.from_task, numbers.bytes_from_task);
        add(&self.refused, numbers.refused);
        add(&self.waited_us, microseconds(numbers.connect_times.sum));
        self.waits.iter().zip(numbers.connect_times.ranges).for_each(|(count, number)| add(count, number));
        self.last_wait_us.store(microseconds(numbers.connect_times.last), Ordering::Relaxed);
        if !numbers.last_reason.is_empty() {
            self.set_reason(&numbers.last_reason);
        }
    }
}

impl CountedConnection {
    fn new(counts: Arc<TaskCounters>, waited: Duration) -> Self {
        counts.open.fetch_add(1, Ordering::Relaxed);
        Self { counts, waited, accepted: Instant::now(), has_response: AtomicBool::new(false) }
    }

    /// Counts transferred bytes: from the task if `from_task` is set, and otherwise from the client.
    pub fn add(&self, from_task: bool, bytes: usize) {
        let count = if from_task { &self.counts.from_task } else { &self.counts.to_task };
        count.fetch_add(bytes as u64, Ordering::Relaxed);
        // Record the response time only for the first byte from the task. Check this with `load` first, because `swap`
        // is slower.
        if from_task
            && !self.has_response.load(Ordering::Relaxed)
            && !self.has_response.swap(true, Ordering::Relaxed)
        {
            let time = self.waited + self.accepted.elapsed();
            self.counts.response_us.fetch_add(microseconds(time), Ordering::Relaxed);
            self.counts.responses.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.counts.open.fetch_sub(1, Ordering::Release);
    }
}

impl TaskStats {
    /// Returns the total number of connections that the task accepted.
    pub fn connections(&self) -> u64 {
        self.connect_times.count()
    }

    /// Returns the sum of two sets of statistics. The reason of the last refusal is taken from `other`, if `other`
    /// contains one.
    fn plus(self, other: &Self) -> Self {
        Self {
            open: self.open + other.open,
            bytes_to_task: self.bytes_to_task + other.bytes_to_task,
            bytes_from_task: self.bytes_from_task + other.bytes_from_task,
            refused: self.refused + other.refused,
            last_reason: if other.last_reason.is_empty() {
                self.last_reason
            } else {
                other.last_reason.clone()
            },
            connect_times: self.connect_times.plus(&other.connect_times),
        }
    }
}

impl ConnectTimes {
    pub fn count(&self) -> u64 {
        self.ranges.iter().sum()
    }

    pub fn record(&mut self, time: Duration) {
        self.ranges[CONNECT_TIME_BUCKETS_US.partition_point(|end| *end < microseconds(time))] += 1;
        (self.last, self.sum) = (time, self.sum.saturating_add(time));
    }

    pub fn mean(&self) -> Duration {
        let micros = microseconds(self.sum).checked_div(self.count()).unwrap_or_default();
        Duration::from_micros(micros)
    }

    /// Estimates a quantile of the connect times from the histogram. `share` is between 0 and 1.
    pub fn quantile(&self, share: f64) -> Duration {
        let rank = share * self.count() as f64;
        let mut below = 0;
        let mut begin = 0;
        for (count, end) in self.ranges.into_iter().zip(CONNECT_TIME_BUCKETS_US) {
            if count > 0 && (below + count) as f64 >= rank {
                let part = ((rank - below as f64) / count as f64).clamp(0.0, 1.0);
                return Duration::from_micros(begin + (part * (end - begin) as f64) as u64);
            }
            below += count;
            begin = end;
        }
        // The last bucket has no upper limit, so the result is its lower limit.
        Duration::from_micros(if self.count() == 0 { 0 } else { begin })
    }

    fn plus(&self, other: &Self) -> Self {
        let mut ranges = self.ranges;
        ranges.iter_mut().zip(other.ranges).for_each(|(range, more)| *range += more);
        let last = if other.count() == 0 { self.last } else { other.last };
        Self { last, sum: self.sum + other.sum, ranges }
    }
}

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{endpoint, service, table};

    const WEB: ServiceId = ServiceId(1);
    const TASK: TaskId = TaskId(11);
    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_connection_counts_while_it_runs_and_after_it() {
        let ledger = ConnectionStats::default();
        let tally = ledger.opened(WEB, TASK, 3 * MS);
        tally.add(false, 10);
        tally.add(true, 1_000);
        ledger.refused(WEB, TASK, "the task is not ready");
        ledger.failed(WEB);
        let seen = &ledger.read()[&WEB];
        let numbers = &seen.tasks[&TASK];
        assert_eq!((numbers.open, numbers.connections(), seen.failures), (1, 1, 1));
        assert_eq!((numbers.bytes_to_task, numbers.bytes_from_task), (10, 1_000));
        assert_eq!((numbers.refused, numbers.last_reason.as_str()), (1, "the task is not ready"));
        assert_eq!((numbers.connect_times.last, numbers.connect_times.mean()), (3 * MS, 3 * MS));
        assert_eq!(&seen.sum, numbers);
        drop(tally);
        let numbers = &ledger.read()[&WEB].tasks[&TASK];
        assert_eq!((numbers.open, numbers.connections(), numbers.bytes_from_task), (0, 1, 1_000));
    }

    #[tokio::test(start_paused = true)]
    async fn time_to_first_byte_is_counted_once_per_connection() {
        let (arrived, served) = (ConnectionStats::default(), ConnectionStats::default());
        let answered = arrived.opened(WEB, TASK, 3 * MS);
        let from_other_node = served.opened(WEB, TASK, MS);
        let _silent = served.opened(WEB, TaskId(12), MS);
        answered.add(false, 10);
        tokio::time::advance(7 * MS).await;
        answered.add(true, 5);
        from_other_node.add(true, 5);
        tokio::time::advance(100 * MS).await;
        answered.add(true, 5);
        served.refused(WEB, TASK, "the task is not ready");
        arrived.failed(WEB);
        let mut traffic = MeshTraffic::default();
        arrived.add_to(&mut traffic);
        served.add_to(&mut traffic);
        let expected = TaskTraffic {
            open: 2,
            accepted: 2,
            refused: 1,
            bytes_to_task: 10,
            bytes_from_task: 15,
            responses: 2,
            response_us: 18_000,
        };
        assert_eq!((traffic.tasks[&TASK], traffic.failures), (expected, 1));
        assert_eq!(traffic.tasks[&TaskId(12)].responses, 0);
    }

    #[test]
    fn removed_task_keeps_counters_until_idle_and_stays_in_the_totals() {
        let ledger = ConnectionStats::default();
        let known = table(&[service(1, 80)], &[endpoint(11, 1, 1, false), endpoint(12, 1, 1, false)]);
        drop(ledger.opened(WEB, TaskId(12), MS));
        let tally = ledger.opened(WEB, TASK, 2 * MS);
        tally.add(true, 5);
        ledger.forget(&known);
        assert_eq!(ledger.read()[&WEB].tasks.len(), 2);

        let without = table(&[service(1, 80)], &[endpoint(12, 1, 1, false)]);
        ledger.forget(&without);
        assert_eq!(ledger.read()[&WEB].tasks.len(), 2, "a task with an open connection keeps its counters");
        tally.add(true, 5);
        let before = ledger.read()[&WEB].sum.clone();
        drop(tally);
        ledger.forget(&without);
        let seen = ledger.read()[&WEB].clone();
        assert_eq!(seen.tasks.keys().collect::<Vec<_>>(), [&TaskId(12)]);
        assert_eq!((seen.sum.bytes_from_task, seen.sum.connections(), seen.sum.open), (10, 2, 0));
        assert_eq!(seen.sum.connect_times.sum, before.connect_times.sum);
        ledger.forget(&MeshTable::default());
        assert!(ledger.read().is_empty());
        assert_eq!(ledger.lock().tasks, 0);
    }

    #[test]
    fn number_of_tasks_with_own_counters_is_limited() {
        let ledger = ConnectionStats::default();
        let tasks = MESH_COUNTED_TASKS_MAX as u128 + 5;
        for task in 0..tasks {
            drop(ledger.opened(WEB, TaskId(task), MS));
        }
        let seen = &ledger.read()[&WEB];
        assert_eq!((seen.tasks.len(), seen.sum.connections()), (MESH_COUNTED_TASKS_MAX, tasks as u64));
        ledger.refused(WEB, TASK, &"long ".repeat(1 << 10));
        assert_eq!(ledger.read()[&WEB].tasks[&TASK].last_reason.len(), MESH_REASON_CHARS_MAX);
    }

    #[test]
    fn quantiles_are_estimated_from_buckets() {
        type ConnectTimeSamples<'a> = &'a [(u64, Duration)];
        #[rustfmt::skip]
        let cases: [(ConnectTimeSamples<'_>, f64, Duration); 6] = [ // number of connections with their connect time, share, quantile
            (&[],                                0.99, Duration::ZERO),
            (&[(100, MS)],                       1.0,  MS),
            (&[(100, MS)],                       0.5,  MS * 3 / 4), // the bucket begins at half a millisecond
            (&[(98, MS), (2, 2_000 * MS)],       0.99, 1_750 * MS),
            (&[(999, MS), (1, 2_000 * MS)],      0.99, Duration::from_micros(995)),
            (&[(1, 60_000 * MS)],                0.99, 10_000 * MS),
        ];
        for (given, share, expected) in cases {
            let counts = TaskCounters::default();
            for (count, waited) in given {
                (0..*count).for_each(|_| counts.note_wait(*waited));
            }
            assert_eq!(counts.read().connect_times.quantile(share), expected, "{given:?}");
        }
    }
}
