//! Measures the cost of a cluster for its leader, with a hundred to ten thousand nodes and a hundred tasks on each
//! node.
//!
//! The nodes are simulated (`played`) in the same process, so processor time and memory include the leader and the
//! nodes. Each size has its own rows, which show values that do not grow linearly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use harness::figures::{MeasurementRow, MeasurementTable, Measurements};
use harness::wait::wait_until;
use model::identity::ValueDecryptionKey;
use model::limits::FRAME_BYTES_MAX;
use model::object::lifecycle::UpdateConfig;
use model::object::service::{RuntimeKind, ServiceMode, UpdateState};
use model::object::{
    Node, NodeId, NodeState, Service, ServiceId, ServiceSpec, TaskId, TaskState, TaskStatus,
};
use model::random::SystemRandom;
use model::time::Clock;
use model::wire::assignment::{AssignedTask, TaskReport};
use model::wire::session::{ManagerMessage, NodeMessage};
use server::dispatch::Sessions;
use store::{ObjectWrite, ProposedChange};
use system::clock::SystemClock;
use system::frame::{expect_message, write_message};
use system::shutdown::BackgroundTasks;
use tokio::sync::{mpsc, watch};
use transport::TransportStream;

use super::objects;
use super::played::{SimulatedLeader, duplex, node, node_id, write};
use crate::group::NodeWriter;
use crate::machine::{ProcessUsage, milliseconds, now};
use crate::options::BenchmarkOptions;

const SIZES: [u64; 3] = [100, 1_000, 10_000];
const SIZES_SHORT: [u64; 1] = [50];
const TASKS_EACH: u64 = 100;
const SERVICES: u64 = 10;
const LOOK: Duration = Duration::from_millis(5);
const DEADLINE: Duration = Duration::from_secs(900);
const MIB: f64 = (1 << 20) as f64;

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let sizes = if options.is_short() { &SIZES_SHORT[..] } else { &SIZES };
    let mut rows = Vec::new();
    for nodes in sizes {
        let mut cluster = ScaledCluster::start(*nodes).await?;
        for (what, unit, value) in cluster.measure(options).await? {
            eprintln!("{nodes} nodes: {what}: {value:.1} {unit}");
            let what = format!("{nodes} nodes, {} tasks: {what}", nodes * TASKS_EACH);
            rows.push(MeasurementRow { what, unit, figures: Measurements::single(value), limits: vec![] });
        }
        cluster.stop().await;
    }
    rows.extend(objects::lists(options).await?);
    Ok(MeasurementTable(rows))
}

struct ScaledCluster {
    simulated_leader: SimulatedLeader,
    leader: watch::Sender<Sessions>,
    nodes: u64,
    /// Background tasks that simulate the nodes which run until the end.
    steady: BackgroundTasks,
    /// Background tasks that simulate the nodes which fail during the measurement.
    failing: BackgroundTasks,
    tally: Arc<NodeCounters>,
}

/// Counters for all nodes, according to messages that the leader has acknowledged.
#[derive(Default)]
struct NodeCounters {
    running: AtomicI64,
    /// Number of sessions that the leader has accepted.
    sessions_accepted: AtomicU64,
    /// Number of complete sets of assignments that nodes have received.
    full_assignments: AtomicU64,
}

impl ScaledCluster {
    async fn start(nodes: u64) -> anyhow::Result<Self> {
        let led = SimulatedLeader::start(1).await?;
        let all: Vec<ProposedChange> =
            (0..nodes).map(|number| ProposedChange::Node(ObjectWrite::create(node(number)))).collect();
        write(&led.forward, &all).await?;
        let (leader, _) = watch::channel(led.sessions.clone());
        let (steady, doomed, tally) =
            (BackgroundTasks::new(), BackgroundTasks::new(), Arc::<NodeCounters>::default());
        for number in 0..nodes {
            let tasks = if will_fail(number) { &doomed } else { &steady };
            tasks.spawn_until_stopped(simulate_node(node_id(number), leader.subscribe(), tally.clone()));
        }
        let cluster = Self { simulated_leader: led, leader, nodes, steady, failing: doomed, tally };
        cluster
            .until("all nodes are connected", |tally| {
                tally.sessions_accepted.load(Ordering::Relaxed) >= nodes
            })
            .await?;
        Ok(cluster)
    }

    async fn stop(self) {
        self.steady.stop().await;
        self.failing.stop().await;
        self.simulated_leader.stop().await;
    }

    async fn until(&self, what: &str, is_so: impl Fn(&NodeCounters) -> bool) -> anyhow::Result<()> {
        let start = now();
        while !is_so(&self.tally) {
            anyhow::ensure!(now().since(start) < DEADLINE, "{what}: not within {DEADLINE:?}");
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    async fn wait_until_all_running(&self) -> anyhow::Result<()> {
        let tasks = (self.nodes * TASKS_EACH + 1) as i64; // plus one task of the small service
        self.until("all tasks are running", |tally| tally.running.load(Ordering::Relaxed) == tasks).await
    }

    async fn measure(
        &mut self,
        options: &BenchmarkOptions,
    ) -> anyhow::Result<Vec<(&'static str, &'static str, f64)>> {
        let mut rows = Vec::new();
        let tasks = self.nodes * TASKS_EACH;
        let forward = self.simulated_leader.forward.clone();

        let start = now();
        let made: Vec<ProposedChange> = (0..SERVICES)
            .map(|number| ProposedChange::Service(ObjectWrite::create(service(number, tasks / SERVICES))))
            .collect();
        write(&forward, &made).await?;
        let small = self.measure_small_service().await?;
        self.wait_until_all_running().await?;
        let placed = now().since(start);
        rows.push(("service create → all tasks running", "ms", milliseconds(placed)));
        rows.push(("small service create at the same time → running", "ms", milliseconds(small)));
        rows.push(("service create, time per task", "µs", placed.as_secs_f64() * 1e6 / tasks as f64));

        let usage = || ProcessUsage::of(std::process::id());
        let (before, start) = (usage()?, now());
        tokio::time::sleep(options.seconds(5.0)).await;
        let (after, passed) = (usage()?, now().since(start));
        let busy = after.time.since(before.time).as_secs_f64() / passed.as_secs_f64();
        rows.push(("processor while nothing changes", "% of a core", 100.0 * busy));
        rows.push(("memory", "MiB", after.anonymous));

        let mut writer = NodeWriter::new(forward.raft.clone()).await?;
        let (start, from) = (now(), forward.store.snapshot().version.0);
        forward.raft.snapshot_now().await?;
        let mut longest = Duration::ZERO;
        for value in 0.. {
            let began = now();
            writer.update(value).await?;
            longest = longest.max(now().since(began));
            if forward.raft.status().snapshot.is_some_and(|last| last >= from) {
                break;
            }
        }
        rows.push(("snapshot", "ms", milliseconds(now().since(start))));
        rows.push(("longest write during the snapshot", "ms", milliseconds(longest)));
        rows.push(("log on disk after that", "MiB", forward.raft.log_bytes() as f64 / MIB));
        rows.push(("snapshot on disk", "MiB", forward.raft.snapshot_bytes() as f64 / MIB));

        let start = now();
        let told = self.tally.full_assignments.load(Ordering::Relaxed);
        self.simulated_leader.replace_leader().await;
        self.leader.send_replace(self.simulated_leader.sessions.clone());
        self.until("all nodes updated", |tally| {
            tally.full_assignments.load(Ordering::Relaxed) >= told + self.nodes
        })
        .await?;
        rows.push(("new leader → all nodes have their assignments", "ms", milliseconds(now().since(start))));

        let start = now();
        self.update(ServiceId(1)).await?;
        let updated = now().since(start);
        rows.push(("rolling update of a tenth of the tasks, 1 % at a time", "ms", milliseconds(updated)));

        let start = now();
        self.failing.stop().await;
        let nodes = forward.store.snapshot().nodes;
        let down = (0..self.nodes).filter(|number| will_fail(*number)).filter_map(|number| {
            let mut node = Node::clone(nodes.get(node_id(number))?);
            node.status.state = NodeState::Down;
            Some(ProposedChange::Node(ObjectWrite::update(node)))
        });
        write(&forward, &down.collect::<Vec<_>>()).await?;
        self.wait_until_all_running().await?;
        rows.push((
            "a tenth of the nodes lost → all tasks running on other nodes",
            "ms",
            milliseconds(now().since(start)),
        ));
        Ok(rows)
    }

    /// Returns the time to start a service with one task while large services are starting.
    async fn measure_small_service(&self) -> anyhow::Result<Duration> {
        self.until("some tasks are running", |tally| tally.running.load(Ordering::Relaxed) > 0).await?;
        let (small, start) = (service(SERVICES, 1), now());
        let id = small.id;
        write(&self.simulated_leader.forward, &[ProposedChange::Service(ObjectWrite::create(small))]).await?;
        let runs = || {
            let tables = self.simulated_leader.forward.store.snapshot();
            tables.tasks_of_service(id).any(|task| task.status.state == TaskState::Running)
        };
        self.until("the task of the small service is running", |_| runs()).await?;
        Ok(now().since(start))
    }

    async fn update(&self, id: ServiceId) -> anyhow::Result<()> {
        let store = &self.simulated_leader.forward.store;
        let mut service =
            store.snapshot().services.get(id).map(|service| Service::clone(service)).context("no service")?;
        let mut spec = (**service.spec()).clone();
        spec.task.force_update += 1;
        service.replace_spec(Arc::new(spec), SystemClock.now());
        write(&self.simulated_leader.forward, &[ProposedChange::Service(ObjectWrite::update(service))])
            .await?;
        wait_until("the update is complete", DEADLINE, async || {
            let state =
                store.snapshot().services.get(id).and_then(|service| Some(service.update.as_ref()?.state));
            if state == Some(UpdateState::Completed) { Ok(()) } else { Err(format!("{state:?}")) }
        })
        .await
    }
}

/// Returns `true` for the tenth of the nodes that fail during the measurement.
fn will_fail(number: u64) -> bool {
    number % 10 == 3
}

fn service(number: u64, replicas: u64) -> Service {
    let mut spec = ServiceSpec { name: format!("scaled-{number}"), ..ServiceSpec::default() };
    spec.task.runtime = RuntimeKind::Fake;
    spec.mode = ServiceMode::Replicated { replicas };
    spec.update = Some(UpdateConfig {
        parallelism: (replicas / 100).max(1),
        monitor: Some(Duration::ZERO),
        ..UpdateConfig::default()
    });
    Service::new(ServiceId((1 + number).into()), spec, SystemClock.now())
}

/// Simulates a node. It opens a new session whenever the leader changes, and receives its assignments again.
async fn simulate_node(id: NodeId, mut leader: watch::Receiver<Sessions>, tally: Arc<NodeCounters>) {
    let mut had = SimulatedNodeTasks { tasks: BTreeMap::new(), running: 0, tally };
    loop {
        let sessions = leader.borrow_and_update().clone();
        let (near, far) = duplex();
        tokio::select! {
            () = sessions.serve(id, far) => {}
            ended = run_session(near, &mut had) => if let Err(error) = ended {
                eprintln!("node {id}: {error:#}");
            },
        }
        if leader.changed().await.is_err() {
            return;
        }
    }
}

/// Tasks of a simulated node. Dropping this value subtracts them from the number of running tasks.
struct SimulatedNodeTasks {
    tasks: BTreeMap<TaskId, TaskState>,
    running: i64,
    tally: Arc<NodeCounters>,
}

impl Drop for SimulatedNodeTasks {
    fn drop(&mut self) {
        self.tally.running.fetch_sub(self.running, Ordering::Relaxed);
    }
}

async fn run_session(stream: TransportStream, had: &mut SimulatedNodeTasks) -> anyhow::Result<()> {
    let TransportStream { mut send, mut recv } = stream;
    let seal = ValueDecryptionKey::generate(&mut SystemRandom).public();
    let hello = NodeMessage::Describe { description: Box::default(), addr: "127.0.0.1:2377".into(), seal };
    write_message(&mut send, &hello).await?;
    // Read messages in a separate future, because cancelling a read would lose a part of the message.
    let (sender, mut messages) = mpsc::channel::<ManagerMessage>(16);
    let reading = async {
        loop {
            sender.send(expect_message(&mut recv, FRAME_BYTES_MAX).await?).await?;
        }
    };
    let talking = async {
        let (mut new, mut last_number, mut under_way) = (Vec::new(), 0, None);
        loop {
            tokio::select! {
                message = messages.recv() => match message {
                    Some(ManagerMessage::Welcome) => {
                        had.tally.sessions_accepted.fetch_add(1, Ordering::Relaxed);
                    }
                    Some(ManagerMessage::Assignments(update)) => {
                        if update.applies_to == 0 && !update.more {
                            had.tally.full_assignments.fetch_add(1, Ordering::Relaxed);
                        }
                        new.extend(update.tasks.iter().filter_map(|task| had.apply_assignment(task)));
                        had.tasks.retain(|task, _| !update.removed.contains(task));
                    }
                    Some(ManagerMessage::Reported { number }) if number >= last_number => {
                        let more: i64 = under_way.take().unwrap_or_default();
                        had.running += more;
                        had.tally.running.fetch_add(more, Ordering::Relaxed);
                    }
                    Some(ManagerMessage::Ping) => write_message(&mut send, &NodeMessage::Pong).await?,
                    Some(_) => {}
                    None => return anyhow::Ok(()),
                },
            }
            if under_way.is_none() && !new.is_empty() {
                last_number += 1;
                let reports: Vec<TaskReport> = std::mem::take(&mut new);
                let runs = |report: &TaskReport| match report.status.state {
                    TaskState::Ready => 0,
                    TaskState::Running => 1,
                    _ => -1,
                };
                under_way = Some(reports.iter().map(runs).sum());
                write_message(&mut send, &NodeMessage::Reports { number: last_number, reports }).await?;
            }
        }
    };
    tokio::select! {
        ended = reading => ended,
        ended = talking => ended,
    }
}

impl SimulatedNodeTasks {
    /// Moves a task to its desired state immediately. Returns a report if the state has changed.
    fn apply_assignment(&mut self, task: &AssignedTask) -> Option<TaskReport> {
        let wanted = match task.desired {
            TaskState::Ready => TaskState::Ready,
            desired if desired > TaskState::Running => TaskState::Shutdown,
            _ => TaskState::Running,
        };
        if self.tasks.insert(task.id, wanted) == Some(wanted) {
            return None;
        }
        let status =
            TaskStatus { state: wanted, ready: wanted == TaskState::Running, ..TaskStatus::default() };
        Some(TaskReport { task: task.id, status })
    }
}
