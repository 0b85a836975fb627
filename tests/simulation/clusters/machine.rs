//! Simulated machine: the real agent in a separate tokio runtime with paused time, a fake container runtime, and a
//! folder.
//!
//! With its own tokio runtime, a machine can be stopped at any point, and machines cannot race with each other: the
//! effects of one step are only visible to other machines in the next step.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use agent::agent::{Agent, AgentHandle, AgentSettings};
use agent::runtime::fake::FakeRuntime;
use agent::runtime::{ObservedTask, TaskRuntime as _};
use model::identity::DataKey;
use model::object::service::RuntimeKind;
use model::object::{NodeId, TaskId};
use model::random::SeededRandom;
use model::time::{Clock, Monotonic, Timestamp};
use system::shutdown::BackgroundTasks;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::invariants::payloads_stay_close::NodePayloads;

/// Folder in memory for the files of the agent, because the simulation does not test real disks.
const MEMORY: &str = "/dev/shm";

/// Virtual clock. It advances with the tokio runtime of the agent, and stops while the agent is not running.
struct MachineClock {
    epoch: Timestamp,
    now: Mutex<(Duration, Option<Instant>)>,
}

impl MachineClock {
    fn elapsed(&self) -> Duration {
        let (at, anchor) = *self.now.lock().expect("lock holders do not panic");
        at + anchor.map_or(Duration::ZERO, |anchor| anchor.elapsed())
    }

    fn set(&self, at: Duration, anchor: Option<Instant>) {
        *self.now.lock().expect("lock holders do not panic") = (at, anchor);
    }
}

impl Clock for MachineClock {
    fn now(&self) -> Timestamp {
        self.epoch.plus(self.elapsed())
    }

    fn monotonic(&self) -> Monotonic {
        Monotonic(self.elapsed())
    }
}

pub struct SimulatedMachine {
    pub id: NodeId,
    pub engine: FakeRuntime,
    clock: Arc<MachineClock>,
    folder: TempDir,
    seed: u64,
    starts: u64,
    daemon: Option<SimulatedDaemon>,
}

/// Running daemon, from its start to its end.
struct SimulatedDaemon {
    runtime: Runtime,
    agent: AgentHandle,
    began_at: Duration,
    anchor: Instant,
}

impl SimulatedMachine {
    /// Creates a machine and starts its daemon. `epoch` is the initial time of its clock, which can differ from that of
    /// other machines.
    pub fn new(id: NodeId, seed: u64, epoch: Timestamp) -> Self {
        let clock = Arc::new(MachineClock { epoch, now: Mutex::new((Duration::ZERO, None)) });
        let engine = FakeRuntime::new(clock.clone());
        let place = std::path::Path::new(MEMORY);
        let folder = if place.is_dir() { tempfile::tempdir_in(place) } else { tempfile::tempdir() };
        let folder = folder.expect("create a temporary folder");
        let mut machine = Self { id, engine, clock, folder, seed, starts: 0, daemon: None };
        machine.start(Duration::ZERO);
        machine
    }

    pub fn is_up(&self) -> bool {
        self.daemon.is_some()
    }

    pub fn start(&mut self, now: Duration) {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("create a runtime");
        let guard = runtime.enter();
        let anchor = Instant::now();
        self.clock.set(now, Some(anchor));
        self.starts += 1;
        let engine: Arc<dyn agent::runtime::TaskRuntime> = Arc::new(self.engine.clone());
        let name = format!("{} {}", self.id.0, self.starts);
        let agent = Agent::start(AgentSettings {
            node: self.id,
            hostname: format!("n{}", self.id.0),
            folder: self.folder.path().join("agent"),
            local_key: DataKey::generate(&mut SeededRandom::new(self.seed, "local key")),
            runtimes: BTreeMap::from([(RuntimeKind::Fake, engine)]),
            random: Box::new(SeededRandom::new(self.seed, &name)),
            clock: self.clock.clone(),
            tasks: BackgroundTasks::new(),
        });
        let agent = agent.expect("start the agent");
        drop(guard);
        self.daemon = Some(SimulatedDaemon { runtime, agent, began_at: now, anchor });
    }

    /// Kills the daemon at any point of its work. Its tasks continue to run.
    pub fn kill_daemon(&mut self, now: Duration) {
        self.daemon = None;
        self.clock.set(now, None);
    }

    /// Simulates a power failure: all tasks end, and the last bytes of the agent's journal are lost.
    pub fn crash(&mut self, now: Duration, torn_bytes: u64) {
        self.present().into_iter().for_each(|task| self.end(task, 137));
        self.kill_daemon(now);
        let path = self.folder.path().join("agent").join(agent::task::disk::TASK_JOURNAL_FILE);
        if let Ok(file) = std::fs::OpenOptions::new().write(true).open(path) {
            let length = file.metadata().map_or(0, |metadata| metadata.len());
            let _ = file.set_len(length.saturating_sub(torn_bytes)); // fails if the journal does not exist yet
        }
    }

    /// Deletes the files of the daemon, like a replaced disk. The daemon must not be running.
    pub fn lose_disk(&mut self) {
        let _ = std::fs::remove_dir_all(self.folder.path().join("agent")); // fails if the folder does not exist yet
    }

    /// Runs the daemon until `now`.
    pub fn advance(&mut self, now: Duration) {
        if let Some(life) = &self.daemon {
            let until = life.anchor + (now - life.began_at);
            life.runtime.block_on(async { tokio::time::sleep_until(until).await });
        } else {
            self.clock.set(now, None);
        }
    }

    /// Calls a function with the agent, or returns `None` if the daemon is not running.
    pub fn with_agent<T>(&self, speak: impl FnOnce(&AgentHandle) -> T) -> Option<T> {
        let life = self.daemon.as_ref()?;
        let _guard = life.runtime.enter();
        Some(speak(&life.agent))
    }

    pub fn end(&self, task: TaskId, code: i64) {
        let _guard = self.daemon.as_ref().map(|life| life.runtime.enter());
        self.engine.end(task, code);
    }

    /// Returns the payloads and files of the node, or `None` if the daemon is not running.
    pub fn holding(&self) -> Option<NodePayloads> {
        let payloads = self.with_agent(|agent| agent.payloads().into_iter().collect())?;
        let content = |task: TaskId| {
            let (files, _) = self.engine.files(task);
            files.iter().map(|file| file.data.reveal().to_vec()).collect()
        };
        let files = self.present().into_iter().map(|task| (task, content(task))).collect();
        Some(NodePayloads { node: self.id, payloads, files })
    }

    pub fn running(&self) -> usize {
        let _guard = self.daemon.as_ref().map(|life| life.runtime.enter());
        self.engine.running()
    }

    /// Returns the tasks that exist in the container runtime. A cancelled pull does not count: the runtime remembers
    /// its progress until the next complete set of assignments.
    pub fn present(&self) -> Vec<TaskId> {
        let Some(life) = &self.daemon else { return Vec::new() };
        life.runtime.block_on(async {
            let mut present = self.engine.existing_tasks().await.unwrap_or_default();
            let mut seen = Vec::new();
            for task in &present {
                seen.push(!matches!(self.engine.look(*task).await, Ok(ObservedTask::Absent)));
            }
            let mut seen = seen.into_iter();
            present.retain(|_| seen.next().unwrap_or_default());
            present
        })
    }
}
