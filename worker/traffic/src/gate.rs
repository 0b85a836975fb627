//! Counts the open connections of each task on this node, and rejects new ones once the task is about to stop. The task
//! gets its stop signal when no connection needs it any more, or the time is up. The gate never closes a connection.
//!
//! A connection must pass the gate before the task is dialed. When the gate closes, every later connection is therefore
//! rejected, and every earlier one is counted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use model::limits::STOP_GRACE_DEFAULT;
use model::object::TaskId;
use tokio::sync::watch;
use tokio::time::Instant;

/// A connection is *quiet* if the task was the last to send data, and nothing was sent for 1/`MESH_QUIET_SHARE` of the
/// time that is left until the stop signal.
const MESH_QUIET_SHARE: u32 = 8;
/// Minimum idle time of a quiet connection.
const MESH_QUIET_MIN: Duration = Duration::from_millis(20);
/// How long connections can delay the stop signal if no other task serves. All new clients wait meanwhile, and a single
/// event stream would otherwise use a long grace period completely.
const UNSERVED_DRAIN_TIME_MAX: Duration = STOP_GRACE_DEFAULT;

/// The gates of the tasks on this node. A gate counts the open connections to its task, and rejects new ones once the
/// task is about to stop. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct TaskGates(Arc<Mutex<BTreeMap<TaskId, watch::Sender<TaskGate>>>>);

#[derive(Clone, Copy, Debug, Default)]
struct TaskGate {
    /// Number of open connections to the task.
    open: usize,
    /// Set when the task is about to stop and accepts no new connections.
    drain: Option<TaskDrain>,
}

#[derive(Clone, Copy, Debug)]
pub struct TaskDrain {
    /// Time of the stop signal, even if connections are still open.
    pub ends: Instant,
    /// `true` if another task serves the clients. Otherwise, clients wait for the successor, so quiet connections do not
    /// delay the stop signal.
    pub has_substitute: bool,
}

/// Permission for one connection to a task. The connection counts as open until this value is dropped.
#[derive(Debug)]
pub struct GatePass {
    gates: TaskGates,
    task: TaskId,
    gate: watch::Receiver<TaskGate>,
}

impl TaskGates {
    /// Registers a new connection to the task. Returns `None` if the task is about to stop and accepts no more
    /// connections.
    pub fn enter(&self, task: TaskId) -> Option<GatePass> {
        let mut gates = self.lock();
        let gate = gates.entry(task).or_default();
        if gate.borrow().drain.is_some() {
            return None;
        }
        // Each open connection waits for the gate to close. A notification would wake all of them.
        gate.send_if_modified(|gate| {
            gate.open += 1;
            false
        });
        Some(GatePass { gates: self.clone(), task, gate: gate.subscribe() })
    }

    /// Rejects new connections to the task from now on. Open connections have `time` to finish. If the gate is already
    /// closed, its deadline does not change.
    pub fn close(&self, task: TaskId, time: Duration, has_substitute: bool) {
        let time = if has_substitute { time } else { time.min(UNSERVED_DRAIN_TIME_MAX) };
        let drain = TaskDrain { ends: Instant::now() + time, has_substitute };
        self.lock()
            .entry(task)
            .or_default()
            .send_if_modified(|gate| gate.drain.replace(gate.drain.unwrap_or(drain)).is_none());
    }

    /// Rejects new connections to the task, and waits until all passes are dropped or the time is up. Returns the
    /// number of remaining passes.
    pub async fn drain(&self, task: TaskId, time: Duration, has_substitute: bool) -> usize {
        self.close(task, time, has_substitute);
        let Some(mut gate) = self.lock().get(&task).map(watch::Sender::subscribe) else { return 0 };
        let ends = gate.borrow().drain.map_or_else(Instant::now, |drain| drain.ends);
        let empty = gate.wait_for(|gate| gate.open == 0);
        match tokio::time::timeout_at(ends, empty).await {
            Ok(_) => 0,
            Err(_) => self.open(task),
        }
    }

    /// Deletes the closed gate of a task that has ended. An open gate is deleted with its last connection, which can
    /// still have a response to deliver.
    pub fn forget(&self, task: TaskId) {
        let mut gates = self.lock();
        if gates.get(&task).is_some_and(|gate| gate.borrow().drain.is_some()) {
            gates.remove(&task);
        }
    }

    /// Returns the number of open connections to a task.
    pub fn open(&self, task: TaskId) -> usize {
        self.lock().get(&task).map_or(0, |gate| gate.borrow().open)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, watch::Sender<TaskGate>>> {
        self.0.lock().expect("no holder panics")
    }
}

impl GatePass {
    /// Waits until the task is about to stop.
    pub async fn closed(&self) -> TaskDrain {
        let mut gate = self.gate.clone();
        match gate.wait_for(|gate| gate.drain.is_some()).await.map(|gate| gate.drain) {
            Ok(Some(drain)) => drain,
            Ok(None) | Err(_) => TaskDrain { ends: Instant::now(), has_substitute: false }, // the task no longer exists
        }
    }
}

impl Drop for GatePass {
    fn drop(&mut self) {
        let mut gates = self.gates.lock();
        let Some(gate) = gates.get(&self.task) else { return };
        gate.send_if_modified(|gate| {
            gate.open = gate.open.saturating_sub(1);
            gate.open == 0
        });
        let left = *gate.borrow();
        // A closed gate must stay, because a new gate would accept connections again.
        if left.open == 0 && left.drain.is_none() {
            gates.remove(&self.task);
        }
    }
}

/// Returns how long a connection must be idle to count as quiet. `left` is the time until the stop signal.
pub fn quiet_time(left: Duration) -> Duration {
    (left / MESH_QUIET_SHARE).max(MESH_QUIET_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASK: TaskId = TaskId(1);
    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn closed_gate_rejects_new_connections_and_waits_for_open_ones() {
        let gates = TaskGates::default();
        let (first, second) = (gates.enter(TASK).unwrap(), gates.enter(TASK).unwrap());
        assert_eq!(gates.open(TASK), 2);
        drop(second);
        gates.close(TASK, 10 * SECOND, true);
        assert!(gates.enter(TASK).is_none());
        assert!(gates.enter(TaskId(2)).is_some(), "other tasks still accept connections");
        let started = Instant::now();
        let leave = async {
            let ends = first.closed().await.ends;
            assert_eq!(ends - started, 10 * SECOND);
            tokio::time::sleep(3 * SECOND).await;
            drop(first);
        };
        let (open, ()) = tokio::join!(gates.drain(TASK, 99 * SECOND, true), leave);
        assert_eq!((open, started.elapsed()), (0, 3 * SECOND));
        assert!(gates.enter(TASK).is_none(), "the gate stays closed");
        gates.forget(TASK);
        assert!(gates.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn drain_ends_at_the_deadline() {
        let gates = TaskGates::default();
        let _stays = gates.enter(TASK).unwrap();
        let started = Instant::now();
        assert_eq!(gates.drain(TASK, 2 * SECOND, true).await, 1);
        assert_eq!(started.elapsed(), 2 * SECOND);
        // A task without connections can stop immediately.
        assert_eq!(gates.drain(TaskId(2), SECOND, true).await, 0);
        assert_eq!(started.elapsed(), 2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn long_grace_period_only_applies_to_the_drain_if_another_task_serves() {
        for (has_substitute, seconds) in [(true, 90), (false, 10)] {
            let gates = TaskGates::default();
            let _stream = gates.enter(TASK).unwrap();
            let started = Instant::now();
            gates.drain(TASK, 90 * SECOND, has_substitute).await;
            assert_eq!(started.elapsed(), seconds * SECOND);
        }
    }

    #[test]
    fn new_and_ending_connections_wake_no_other_connection() {
        let gates = TaskGates::default();
        let open = gates.enter(TASK).unwrap();
        drop(gates.enter(TASK).unwrap());
        assert!(!open.gate.has_changed().unwrap());
    }

    #[test]
    fn quiet_time_becomes_shorter_towards_the_deadline() {
        assert_eq!(quiet_time(8 * SECOND), SECOND);
        assert_eq!(quiet_time(Duration::ZERO), MESH_QUIET_MIN);
    }
}
