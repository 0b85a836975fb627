//! Test fixture: the agent of one node with the fake runtime, and the managers that assign tasks to it, in virtual
//! time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::identity::DataKey;
use model::object::lifecycle::{RestartCondition, RestartPolicy};
use model::object::service::RuntimeKind;
use model::object::{NodeId, ServiceId, TaskId, TaskSlot, TaskSpec, TaskState, TaskStatus};
use model::random::SeededRandom;
use model::time::{Clock, Monotonic, Timestamp};
use model::wire::assignment::{
    AssignedPayload, AssignedSpec, AssignedTask, AssignmentUpdate, PayloadKey, digest,
};
use system::shutdown::BackgroundTasks;
use tokio::time::Instant;

use crate::agent::{Agent, AgentHandle, AgentSettings};
use crate::runtime::TaskRuntime;
use crate::runtime::fake::FakeRuntime;

/// A clock that follows tokio's virtual time, both for timestamps and for durations.
pub struct TestClock(Instant);

impl Default for TestClock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        Timestamp(1_800_000_000_000_000_000).plus(self.0.elapsed())
    }

    fn monotonic(&self) -> Monotonic {
        Monotonic(self.0.elapsed())
    }
}

/// The agent of one node, and the state that the managers want it to have.
pub struct AgentFixture {
    pub folder: tempfile::TempDir,
    pub clock: Arc<TestClock>,
    pub engine: FakeRuntime,
    pub agent: AgentHandle,
    /// Task spec of the only service. The managers assign tasks with this spec.
    pub spec: TaskSpec,
    pub assigned_tasks: BTreeMap<TaskId, AssignedTask>,
    pub payloads: BTreeMap<PayloadKey, AssignedPayload>,
    pub number: u64,
}

impl AgentFixture {
    /// Starts a node. `env` contains instructions for the fake runtime, such as `FAKE_RUN_MS=1000`, and becomes the
    /// environment of each task.
    pub fn new(env: &[&str]) -> Self {
        let mut spec = TaskSpec { runtime: RuntimeKind::Fake, ..TaskSpec::default() };
        // No leader acknowledges the reports, so the node would restart ended tasks.
        spec.restart =
            Some(RestartPolicy { condition: Some(RestartCondition::None), ..RestartPolicy::default() });
        spec.container.env = env.iter().map(|entry| entry.to_string()).collect();
        let folder = tempfile::tempdir().unwrap();
        let clock = Arc::new(TestClock::default());
        let engine = FakeRuntime::new(clock.clone());
        let agent = start_agent(&folder, &engine, clock.clone());
        agent.session_opened();
        Self {
            folder,
            clock,
            engine,
            agent,
            spec,
            assigned_tasks: BTreeMap::new(),
            payloads: BTreeMap::new(),
            number: 0,
        }
    }

    /// Sets the desired state of a task. The agent learns about it with the next update. The tasks 1 and 101 have the
    /// same slot.
    pub fn set_desired(&mut self, id: u128, desired: TaskState) {
        let task = AssignedTask {
            id: TaskId(id),
            service: ServiceId(1),
            slot: TaskSlot::Number(id as u64 % 100),
            spec: 1,
            desired,
            granted: None,
            job_iteration: None,
            group: None,
            sandbox: None,
            data: Vec::new(),
        };
        self.assigned_tasks.insert(task.id, task);
    }

    pub fn update(
        &mut self,
        applies_to: u64,
        tasks: Vec<AssignedTask>,
        removed: Vec<TaskId>,
    ) -> AssignmentUpdate {
        self.number = applies_to + 1;
        AssignmentUpdate {
            applies_to,
            results_in: self.number,
            more: false,
            specs: vec![AssignedSpec {
                service: ServiceId(1),
                number: 1,
                service_name: "web".into(),
                service_labels: Default::default(),
                task: Arc::new(self.spec.clone()),
                ports: Vec::new(),
                networks: Vec::new(),
            }],
            tasks,
            removed,
            payloads: if applies_to == 0 { self.payloads.values().cloned().collect() } else { Vec::new() },
            digest: digest(self.assigned_tasks.values(), self.payloads.keys().copied()),
            ..AssignmentUpdate::default()
        }
    }

    /// Sends a complete set of assignments to the agent.
    pub fn assign_all(&mut self) {
        let update = self.update(0, self.assigned_tasks.values().cloned().collect(), Vec::new());
        self.agent.update(update).unwrap();
    }

    /// Sets the desired state of a task and sends the change to the agent.
    pub fn assign(&mut self, id: u128, desired: TaskState) {
        self.set_desired(id, desired);
        if self.number == 0 {
            return self.assign_all();
        }
        let task = self.assigned_tasks[&TaskId(id)].clone();
        let update = self.update(self.number, vec![task], Vec::new());
        self.agent.update(update).unwrap();
    }

    /// Sends one version of a payload to the agent, and removes another version.
    pub fn update_payloads(&mut self, payload: Option<AssignedPayload>, gone: Option<PayloadKey>) {
        gone.iter().for_each(|key| drop(self.payloads.remove(key)));
        self.payloads.extend(payload.iter().map(|one| ((one.id, one.version), one.clone())));
        let mut update = self.update(self.number, Vec::new(), Vec::new());
        update.payloads = payload.into_iter().collect();
        update.payloads_removed = gone.into_iter().collect();
        self.agent.update(update).unwrap();
    }

    pub fn unassign(&mut self, id: u128) {
        self.assigned_tasks.remove(&TaskId(id));
        let update = self.update(self.number, Vec::new(), vec![TaskId(id)]);
        self.agent.update(update).unwrap();
    }

    /// Waits until `reached` returns `true` for the status of a task. `what` describes this condition in the panic
    /// message.
    pub async fn wait_until(
        &self,
        id: u128,
        what: &str,
        reached: impl Fn(&TaskStatus) -> bool,
    ) -> TaskStatus {
        let mut status = self.agent.watch(TaskId(id)).expect("the task is known");
        let found = tokio::time::timeout(Duration::from_secs(600), status.wait_for(|status| reached(status)));
        match found.await {
            Ok(status) => status.expect("the task stays known").clone(),
            Err(_) => panic!("timed out: {what}: {:?}", self.agent.watch(TaskId(id)).unwrap().borrow()),
        }
    }

    pub async fn wait_for_state(&self, id: u128, state: TaskState) -> TaskStatus {
        self.wait_until(id, &state.to_string(), |status| status.state == state).await
    }

    /// Like `wait_for_state`, but also works if the agent replaces its entry of the task in the meantime.
    pub async fn wait_for_state_of_any_entry(&self, id: u128, state: TaskState) -> TaskStatus {
        for _ in 0..6_000 {
            if let Some(status) = self.agent.watch(TaskId(id))
                && status.borrow().state == state
            {
                return status.borrow().clone();
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("timed out waiting for state {state}");
    }

    pub async fn wait_for_known_tasks(&self, tasks: usize) {
        for _ in 0..6_000 {
            if self.agent.known_tasks() == tasks {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("the agent still knows {} tasks instead of {tasks}", self.agent.known_tasks());
    }

    /// Restarts the agent, as after a restart of the daemon. The tasks in the fake runtime are not affected.
    pub async fn restart(&mut self) {
        self.agent.stop().await;
        self.agent = start_agent(&self.folder, &self.engine, self.clock.clone());
        self.number = 0;
    }

    /// Collects and acknowledges all task reports until the agent has sent none for a minute.
    pub async fn collect_reports(&self) -> Vec<(u128, TaskState)> {
        let mut received = Vec::new();
        while tokio::time::timeout(Duration::from_secs(60), self.agent.wait_for_reports()).await.is_ok() {
            let Some((number, reports)) = self.agent.take_reports() else { continue };
            received.extend(reports.into_iter().map(|report| (report.task.0, report.status.state)));
            self.agent.acknowledge_reports(number);
        }
        received
    }
}

pub fn start_agent(folder: &tempfile::TempDir, engine: &FakeRuntime, clock: Arc<TestClock>) -> AgentHandle {
    let runtime: Arc<dyn TaskRuntime> = Arc::new(engine.clone());
    Agent::start(AgentSettings {
        node: NodeId(9),
        hostname: "n1".into(),
        folder: folder.path().join("agent"),
        local_key: DataKey::generate(&mut SeededRandom::new(1, "local key")),
        runtimes: BTreeMap::from([(RuntimeKind::Fake, runtime)]),
        random: Box::new(SeededRandom::new(1, "agent")),
        clock,
        tasks: BackgroundTasks::new(),
    })
    .unwrap()
}
