//! Finds the ports of this node's tasks on which all connections have failed for some time.
//!
//! Not here: whether such a port is a problem (`load::symptoms` of the crate `agent`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use model::object::TaskId;
use tokio::time::Instant;

use crate::load::RefusingPort;

/// Minimum time between the first and the last failure. It exceeds the time for which the mesh repeats a single connection.
const FAILING_TIME_MIN: Duration = Duration::from_secs(20);
/// How long a failure is remembered. Some clients only try once in a minute.
const FAILURE_MEMORY: Duration = Duration::from_secs(65);
/// Maximum number of ports for each task, so that a scan of all ports needs little memory.
const TASK_PORTS_MAX: usize = 16;

#[derive(Default)]
pub struct PortRefusals {
    tasks: Mutex<FailuresByTask>,
    /// `false` if `tasks` is empty. Successful connections then need no lock.
    has_failures: AtomicBool,
}

type FailuresByTask = BTreeMap<TaskId, BTreeMap<u16, FailureSeries>>;

struct FailureSeries {
    first_at: Instant,
    last_at: Instant,
}

impl PortRefusals {
    pub fn record_failure(&self, task: TaskId, port: u16, now: Instant) {
        let mut tasks = self.lock();
        self.has_failures.store(true, Ordering::Relaxed);
        let ports = tasks.entry(task).or_default();
        ports.entry(port).or_insert(FailureSeries { first_at: now, last_at: now }).last_at = now;
        if ports.len() > TASK_PORTS_MAX {
            let shortest = ports
                .iter()
                .min_by_key(|(_, series)| (series.duration(), series.last_at))
                .map(|(port, _)| *port);
            ports.retain(|port, _| Some(*port) != shortest);
        }
    }

    pub fn record_success(&self, task: TaskId, port: u16) {
        if self.has_failures.load(Ordering::Relaxed)
            && let Some(ports) = self.lock().get_mut(&task)
        {
            ports.remove(&port);
        }
    }

    /// Returns the ports that have failed for `FAILING_TIME_MIN`, and forgets old failures.
    pub fn lasting(&self, now: Instant) -> BTreeMap<TaskId, Vec<RefusingPort>> {
        let mut tasks = self.lock();
        tasks.retain(|_, ports| {
            ports.retain(|_, series| now - series.last_at < FAILURE_MEMORY);
            !ports.is_empty()
        });
        self.has_failures.store(!tasks.is_empty(), Ordering::Relaxed);

        let mut lasting: BTreeMap<TaskId, Vec<RefusingPort>> = BTreeMap::new();
        for (task, ports) in tasks.iter() {
            for (&port, series) in ports.iter().filter(|(_, series)| series.duration() >= FAILING_TIME_MIN) {
                lasting.entry(*task).or_default().push(RefusingPort { port, age: now - series.last_at });
            }
        }
        lasting
    }

    fn lock(&self) -> MutexGuard<'_, FailuresByTask> {
        self.tasks.lock().expect("no holder panics")
    }
}

impl FailureSeries {
    fn duration(&self) -> Duration {
        self.last_at - self.first_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASK: TaskId = TaskId(1);

    #[test]
    fn port_is_listed_while_all_of_its_connections_fail() {
        #[rustfmt::skip]
        let cases = [ // seconds of the failures, second of a success, second of the question, listed
            (vec![0, 5, 10],  None,     30,  false),
            (vec![0, 30],     None,     35,  true),
            (vec![0, 30],     None,     90,  true),
            (vec![0, 30],     None,     100, false),
            (vec![0, 30],     Some(31), 35,  false),
            (vec![0, 30, 40], Some(31), 45,  false),
        ];
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (failures, success, question, expected) in cases {
            let refusals = PortRefusals::default();
            for second in 0..question {
                if failures.contains(&second) {
                    refusals.record_failure(TASK, 80, at(second));
                }
                refusals.record_success(TASK, if success == Some(second) { 80 } else { 81 });
            }
            assert_eq!(
                refusals.lasting(at(question)).contains_key(&TASK),
                expected,
                "{failures:?} {success:?}"
            );
        }
    }

    #[test]
    fn scan_of_all_ports_does_not_displace_a_failing_port() {
        let refusals = PortRefusals::default();
        let start = Instant::now();
        let later = start + FAILING_TIME_MIN;
        refusals.record_failure(TASK, 80, start);
        refusals.record_failure(TASK, 80, later);
        (1_000..2_000).for_each(|port| refusals.record_failure(TASK, port, later));
        assert_eq!(refusals.lock()[&TASK].len(), TASK_PORTS_MAX);
        assert_eq!(refusals.lasting(later)[&TASK], [RefusingPort { port: 80, age: Duration::ZERO }]);
    }
}
