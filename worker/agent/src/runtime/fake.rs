//! Runtime that simulates tasks, for tests and for measurements with many tasks.
//!
//! Environment variables of a task control its behaviour: `FAKE_PREPARE_MS`, `FAKE_START_MS`, `FAKE_RUN_MS`,
//! `FAKE_EXIT`, `FAKE_STOP_MS`, `FAKE_REJECT`, `FAKE_START_FAIL`, `FAKE_HEALTHY_AFTER_MS`, `FAKE_UNHEALTHY_AFTER_MS`,
//! `FAKE_READY_AFTER_MS`, `FAKE_LOG_MS`.
//!
//! The simulated engine outlives the agent, like a real one. To simulate a restart of the agent, pass the same engine
//! to the new agent. A running task needs neither a timer nor a thread: its state is calculated when it is queried.

mod logs;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use model::limits::STOP_GRACE_DEFAULT;
use model::object::TaskId;
use model::object::ports::PortConfig;
use model::object::service::RuntimeKind;
use model::object::task::ContainerStatus;
use model::time::{Clock, Monotonic, Timestamp};
use model::wire::logs::LogLine;
use tokio::sync::Notify;
use traffic::task_port::TaskAddresses;

use self::logs::FakeLogReader;
use super::{
    CommandResult, LogOptions, ObservedTask, ProgressCallback, RunError, TaskExit, TaskFile, TaskHealth,
    TaskRuntime, TaskSetup,
};

/// Lowest port number that is assigned to tasks with a dynamic host port.
const PORT_FIRST: u16 = 30_000;

/// Handle to a simulated engine. Clones share the engine.
#[derive(Clone)]
pub struct FakeRuntime {
    engine: Arc<FakeEngine>,
}

struct FakeEngine {
    clock: Arc<dyn Clock>,
    state: Mutex<FakeEngineState>,
}

#[derive(Default)]
struct FakeEngineState {
    /// `true` while the simulated engine is unavailable.
    is_away: bool,
    tasks: BTreeMap<TaskId, FakeTask>,
    /// Number of completed steps of each kind, over all tasks since the engine started.
    counts: FakeEngineStats,
    busy: usize,
    ports_given: u16,
    /// Addresses that every task reports. Empty by default, because no task listens on a port.
    addresses: TaskAddresses,
}

/// Statistics of a simulated engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FakeEngineStats {
    pub prepared: u64,
    pub started: u64,
    pub stopped: u64,
    pub removed: u64,
    /// Highest number of tasks that were prepared or started at the same time.
    pub busy_max: usize,
}

struct FakeTask {
    plan: FakeTaskPlan,
    phase: FakeTaskPhase,
    container: ContainerStatus,
    ports: Vec<PortConfig>,
    /// Current secrets and configs of the task.
    files: Vec<TaskFile>,
    /// Signals that the task received when its secrets or configs were refreshed.
    signals: Vec<String>,
    /// Notified when a call changes the task, such as a stop. Changes that only depend on the time are calculated
    /// instead.
    changed: Arc<Notify>,
}

#[derive(Clone)]
enum FakeTaskPhase {
    Preparing {
        since: Monotonic,
    },
    Prepared,
    Started(FakeTaskStart),
    /// A call such as `stop` ended the task. If a task ends by itself, its end is calculated from `Started`.
    Ended {
        started: FakeTaskStart,
        after: Duration,
        code: i64,
        reason: String,
    },
}

#[derive(Clone, Copy)]
struct FakeTaskStart {
    at: Monotonic,
    wall: Timestamp,
}

/// Simulated behaviour of a task, as set by its environment variables.
#[derive(Clone, Debug, Default)]
struct FakeTaskPlan {
    name: String,
    prepare: Duration,
    start: Duration,
    run: Option<Duration>,
    exit: i64,
    stop: Duration,
    grace: Duration,
    reject: Option<String>,
    start_fail: Option<String>,
    healthy_after: Option<Duration>,
    unhealthy_after: Option<Duration>,
    ready_after: Duration,
    log_period: Option<Duration>,
}

impl FakeTaskPlan {
    fn of(setup: &TaskSetup) -> Self {
        let container = &setup.spec.container;
        let text = |name: &str| {
            let value = |entry: &String| Some(entry.strip_prefix(name)?.strip_prefix('=')?.to_string());
            container.env.iter().rev().find_map(value)
        };
        let time = |name| Some(Duration::from_millis(text(name)?.parse().ok()?));
        Self {
            name: setup.name.clone(),
            prepare: time("FAKE_PREPARE_MS").unwrap_or_default(),
            start: time("FAKE_START_MS").unwrap_or_default(),
            run: time("FAKE_RUN_MS"),
            exit: text("FAKE_EXIT").and_then(|code| code.parse().ok()).unwrap_or_default(),
            stop: time("FAKE_STOP_MS").unwrap_or_default(),
            grace: container.stop_grace_period.unwrap_or(STOP_GRACE_DEFAULT),
            reject: text("FAKE_REJECT"),
            start_fail: text("FAKE_START_FAIL"),
            healthy_after: time("FAKE_HEALTHY_AFTER_MS"),
            unhealthy_after: time("FAKE_UNHEALTHY_AFTER_MS"),
            ready_after: time("FAKE_READY_AFTER_MS").unwrap_or_default(),
            log_period: time("FAKE_LOG_MS").map(|period| period.max(Duration::from_millis(1))),
        }
    }

    /// Returns the planned health of a task that has been running for `ran`.
    fn health(&self, ran: Duration) -> TaskHealth {
        match (self.unhealthy_after, self.healthy_after) {
            (Some(after), _) if ran >= after => TaskHealth::Unhealthy { reason: "simulated failure".into() },
            (_, Some(after)) if ran < after => TaskHealth::Starting,
            (None, None) => TaskHealth::Unchecked,
            (Some(_), _) | (_, Some(_)) => TaskHealth::Healthy,
        }
    }

    /// Returns the time after the start of the task at which its observed state changes next, if any.
    fn next_change(&self, ran: Duration) -> Option<Duration> {
        let times = [self.run, self.healthy_after, self.unhealthy_after];
        times.into_iter().flatten().filter(|after| *after > ran).min()
    }
}

impl FakeTask {
    fn seen(&self, now: Monotonic) -> ObservedTask {
        let ended = |code, reason: &str| {
            let container = ContainerStatus { exit_code: Some(code), pid: 0, ..self.container.clone() };
            ObservedTask::Ended(TaskExit { container, code, reason: reason.into() })
        };
        match &self.phase {
            FakeTaskPhase::Preparing { .. } => ObservedTask::Absent,
            FakeTaskPhase::Prepared => ObservedTask::Prepared,
            FakeTaskPhase::Started(started) => {
                let ran = now.since(started.at);
                match self.plan.run {
                    Some(run) if ran >= run => ended(self.plan.exit, ""),
                    _ => ObservedTask::Running {
                        container: self.container.clone(),
                        ports: self.ports.clone(),
                        health: self.plan.health(ran),
                    },
                }
            }
            FakeTaskPhase::Ended { code, reason, .. } => ended(*code, reason),
        }
    }

    /// Ends the task now, if it is running.
    fn end(&mut self, now: Monotonic, code: i64, reason: &str) {
        if let (FakeTaskPhase::Started(started), ObservedTask::Running { .. }) =
            (self.phase.clone(), self.seen(now))
        {
            let after = now.since(started.at);
            self.phase = FakeTaskPhase::Ended { started, after, code, reason: reason.into() };
            self.changed.notify_waiters();
        }
    }

    /// Returns when the task started and, if it has ended, how long it ran and its exit code. Returns `None` if the
    /// task never started.
    fn life(&self, now: Monotonic) -> Option<(FakeTaskStart, Option<(Duration, i64)>)> {
        match &self.phase {
            FakeTaskPhase::Preparing { .. } | FakeTaskPhase::Prepared => None,
            FakeTaskPhase::Started(started) => {
                let over = self.plan.run.filter(|run| now.since(started.at) >= *run);
                Some((*started, over.map(|run| (run, self.plan.exit))))
            }
            FakeTaskPhase::Ended { started, after, code, .. } => Some((*started, Some((*after, *code)))),
        }
    }
}

impl FakeRuntime {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { engine: Arc::new(FakeEngine { clock, state: Mutex::default() }) }
    }

    /// Sets the addresses that all tasks report, so that tests can listen on the tasks' ports.
    pub fn set_addresses(&self, addresses: TaskAddresses) {
        self.state().addresses = addresses;
    }

    /// Makes the simulated engine unavailable or available again. Its tasks continue to run.
    pub fn set_away(&self, is_away: bool) {
        let mut state = self.state();
        state.is_away = is_away;
        state.tasks.values().for_each(|task| task.changed.notify_waiters());
    }

    /// Ends a task now, as if it had exited by itself.
    pub fn end(&self, task: TaskId, code: i64) {
        let now = self.now();
        if let Some(task) = self.state().tasks.get_mut(&task) {
            task.end(now, code, "");
        }
    }

    /// Removes a task without the agent's knowledge, as if another program had removed its container.
    pub fn remove_externally(&self, task: TaskId) {
        if let Some(task) = self.state().tasks.remove(&task) {
            task.changed.notify_waiters();
        }
    }

    pub fn counts(&self) -> FakeEngineStats {
        self.state().counts
    }

    /// Returns the current secrets and configs of a task, and the signals that it received after refreshes.
    pub fn files(&self, task: TaskId) -> (Vec<TaskFile>, Vec<String>) {
        let state = self.state();
        state.tasks.get(&task).map(|task| (task.files.clone(), task.signals.clone())).unwrap_or_default()
    }

    /// Returns the number of running tasks.
    pub fn running(&self) -> usize {
        let now = self.now();
        let is_running = |task: &&FakeTask| matches!(task.seen(now), ObservedTask::Running { .. });
        self.state().tasks.values().filter(is_running).count()
    }

    fn state(&self) -> MutexGuard<'_, FakeEngineState> {
        self.engine.state.lock().expect("no holder panics")
    }

    /// Locks the state, or returns an error if the simulated engine is unavailable.
    fn available_state(&self) -> Result<MutexGuard<'_, FakeEngineState>, RunError> {
        let state = self.state();
        if state.is_away {
            Err(RunError::Temporary("the fake engine is unavailable".into()))
        } else {
            Ok(state)
        }
    }

    fn now(&self) -> Monotonic {
        self.engine.clock.monotonic()
    }

    async fn sleep(&self, duration: Duration) {
        if !duration.is_zero() {
            tokio::time::sleep(duration).await;
        }
    }

    fn seen(&self, task: TaskId) -> Result<ObservedTask, RunError> {
        let now = self.now();
        Ok(self.available_state()?.tasks.get(&task).map_or(ObservedTask::Absent, |task| task.seen(now)))
    }

    async fn wait_for_change(&self, task: TaskId, before: &ObservedTask) -> Result<ObservedTask, RunError> {
        loop {
            let now = self.now();
            let (changed, next) = {
                let state = self.available_state()?;
                let Some(task) = state.tasks.get(&task) else { return Ok(ObservedTask::Absent) };
                let seen = task.seen(now);
                if seen != *before {
                    return Ok(seen);
                }
                let next = match &task.phase {
                    FakeTaskPhase::Started(started) => {
                        let ran = now.since(started.at);
                        task.plan.next_change(ran).map(|after| after.saturating_sub(ran))
                    }
                    FakeTaskPhase::Preparing { .. }
                    | FakeTaskPhase::Prepared
                    | FakeTaskPhase::Ended { .. } => None,
                };
                // Register for notifications while the state is still locked, so that no change is missed.
                (task.changed.clone().notified_owned(), next)
            };
            match next {
                None => changed.await,
                Some(next) => drop(tokio::time::timeout(next, changed).await),
            }
        }
    }
}

/// Counts a task as being prepared or started until this guard is dropped.
struct ActiveStepGuard<'a>(&'a FakeRuntime);

impl<'a> ActiveStepGuard<'a> {
    fn new(runtime: &'a FakeRuntime) -> Self {
        let mut state = runtime.state();
        state.busy += 1;
        state.counts.busy_max = state.counts.busy_max.max(state.busy);
        Self(runtime)
    }
}

impl Drop for ActiveStepGuard<'_> {
    fn drop(&mut self) {
        self.0.state().busy -= 1;
    }
}

impl TaskRuntime for FakeRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Fake
    }

    fn prepare<'a>(
        &'a self,
        setup: &'a TaskSetup,
        progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            let _busy = ActiveStepGuard::new(self);
            let now = self.now();
            let wait = {
                let mut state = self.available_state()?;
                let task = state.tasks.entry(setup.task).or_insert_with(|| FakeTask {
                    plan: FakeTaskPlan::of(setup),
                    phase: FakeTaskPhase::Preparing { since: now },
                    container: ContainerStatus {
                        id: format!("fake-{}", setup.task),
                        pid: 1,
                        exit_code: None,
                    },
                    ports: Vec::new(),
                    files: setup.files.clone(),
                    signals: Vec::new(),
                    changed: Arc::default(),
                });
                match task.phase {
                    FakeTaskPhase::Preparing { since } => task.plan.prepare.saturating_sub(now.since(since)),
                    FakeTaskPhase::Prepared | FakeTaskPhase::Started(_) | FakeTaskPhase::Ended { .. } => {
                        return Ok(());
                    }
                }
            };
            if !wait.is_zero() {
                progress(format!("pretending to pull for {} ms", wait.as_millis()));
            }
            self.sleep(wait).await;
            let mut state = self.available_state()?;
            let Some(task) = state.tasks.get_mut(&setup.task) else {
                return Err(RunError::Temporary("the task was removed while it was being prepared".into()));
            };
            if let Some(reason) = &task.plan.reject {
                let reason = reason.clone();
                state.tasks.remove(&setup.task);
                return Err(RunError::Fatal(reason.into()));
            }
            task.phase = FakeTaskPhase::Prepared;
            state.counts.prepared += 1;
            Ok(())
        })
    }

    fn start<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            let _busy = ActiveStepGuard::new(self);
            let plan = self.available_state()?.tasks.get(&setup.task).map(|task| task.plan.clone());
            let Some(plan) = plan else { return Err(RunError::Fatal("no such task".into())) };
            self.sleep(plan.start).await;
            if let Some(reason) = plan.start_fail {
                return Err(RunError::Fatal(reason.into()));
            }
            let started = FakeTaskStart { at: self.now(), wall: self.engine.clock.now() };
            let mut state = self.available_state()?;
            let first_port = state.ports_given;
            let Some(task) = state.tasks.get_mut(&setup.task) else {
                return Err(RunError::Fatal("no such task".into()));
            };
            if !matches!(task.phase, FakeTaskPhase::Prepared) {
                return Ok(()); // the task was started before
            }
            task.phase = FakeTaskPhase::Started(started);
            task.ports = assign_ports(&setup.ports, first_port);
            task.changed.notify_waiters();
            state.ports_given = first_port.wrapping_add(setup.ports.len() as u16) % 10_000;
            state.counts.started += 1;
            Ok(())
        })
    }

    fn look(&self, task: TaskId) -> BoxFuture<'_, Result<ObservedTask, RunError>> {
        Box::pin(async move { self.seen(task) })
    }

    fn wait_until_changed<'a>(
        &'a self,
        task: TaskId,
        before: &'a ObservedTask,
    ) -> BoxFuture<'a, Result<ObservedTask, RunError>> {
        Box::pin(self.wait_for_change(task, before))
    }

    fn stop<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            let now = self.now();
            let plan = match self.available_state()?.tasks.get(&setup.task) {
                Some(task) if matches!(task.seen(now), ObservedTask::Running { .. }) => task.plan.clone(),
                Some(_) | None => return Ok(()),
            };
            self.sleep(plan.stop.min(plan.grace)).await;
            let code = if plan.stop > plan.grace { 137 } else { 143 };
            let now = self.now();
            let mut state = self.available_state()?;
            if let Some(task) = state.tasks.get_mut(&setup.task) {
                task.end(now, code, "");
            }
            state.counts.stopped += 1;
            Ok(())
        })
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>> {
        Box::pin(async move {
            let mut state = self.available_state()?;
            if let Some(task) = state.tasks.remove(&task) {
                task.changed.notify_waiters();
                state.counts.removed += 1;
            }
            Ok(())
        })
    }

    fn refresh_files<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            let mut state = self.available_state()?;
            let Some(task) = state.tasks.get_mut(&setup.task) else { return Ok(()) };
            for (old, new) in task.files.iter_mut().zip(&setup.files) {
                if let Some(signal) = new.refresh.as_ref().filter(|_| old.data != new.data) {
                    task.signals.push(signal.clone());
                    *old = new.clone();
                }
            }
            Ok(())
        })
    }

    fn delete_files(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>> {
        Box::pin(async move {
            if let Some(task) = self.available_state()?.tasks.get_mut(&task) {
                task.files.clear();
            }
            Ok(())
        })
    }

    fn existing_tasks(&self) -> BoxFuture<'_, Result<Vec<TaskId>, RunError>> {
        Box::pin(async move { Ok(self.available_state()?.tasks.keys().copied().collect()) })
    }

    fn exec<'a>(
        &'a self,
        task: TaskId,
        _command: &'a [String],
        _limit: Duration,
    ) -> BoxFuture<'a, Result<CommandResult, RunError>> {
        Box::pin(async move {
            let now = self.now();
            let state = self.available_state()?;
            let task = state.tasks.get(&task).ok_or(RunError::Fatal("no such task".into()))?;
            let FakeTaskPhase::Started(started) = task.phase else {
                return Err(RunError::Fatal("the task is not running".into()));
            };
            let is_ready = now.since(started.at) >= task.plan.ready_after;
            Ok(CommandResult { code: if is_ready { 0 } else { 1 }, output: String::new() })
        })
    }

    fn addresses(&self, _task: TaskId) -> BoxFuture<'_, Result<TaskAddresses, RunError>> {
        Box::pin(async move { self.available_state().map(|state| state.addresses.clone()) })
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<LogLine, RunError>>, RunError>> {
        let is_created = |task: &FakeTask| !matches!(task.phase, FakeTaskPhase::Preparing { .. });
        let has_container = self.state().tasks.get(&task).is_some_and(is_created);
        let reader = FakeLogReader::new(self.clone(), task, options);
        Box::pin(async move {
            drop(self.available_state()?);
            if !has_container {
                return Err(RunError::Fatal(format!("task {task} has no container on this node").into()));
            }
            Ok(stream::unfold(reader, FakeLogReader::next).boxed())
        })
    }
}

/// Returns the requested ports, and assigns a number to each port that has none.
fn assign_ports(ports: &[PortConfig], first: u16) -> Vec<PortConfig> {
    let number = |(index, port): (usize, &PortConfig)| PortConfig {
        published: match port.published {
            0 => PORT_FIRST + (first + index as u16 % 10_000) % 10_000,
            published => published,
        },
        ..port.clone()
    };
    ports.iter().enumerate().map(number).collect()
}
