//! Measures how many task states per second a leader can accept from a thousand nodes.
//!
//! Each simulated node reports the states of all its tasks, waits for the acknowledgement, and starts again. The
//! measurement runs with one and with three managers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use harness::cluster::SOON;
use harness::figures::{MeasurementRow, MeasurementTable, Measurements};
use harness::wait::wait_until;
use model::limits::FRAME_BYTES_MAX;
use model::object::service::{RuntimeKind, ServiceMode};
use model::object::{Service, ServiceId, ServiceSpec, Task, TaskId, TaskSlot, TaskState, TaskStatus};
use model::time::Clock;
use model::wire::assignment::TaskReport;
use model::wire::session::{ManagerMessage, NodeMessage};
use store::{ObjectWrite, ProposedChange};
use system::clock::SystemClock;
use system::frame::{expect_message, write_message};
use system::shutdown::BackgroundTasks;
use transport::TransportStream;

use super::played::{SimulatedLeader, duplex, node, node_id, write};
use crate::machine::now;
use crate::options::BenchmarkOptions;

const AGENTS: u64 = 1_000;
const AGENTS_SHORT: u64 = 50;
const TASKS_EACH: u64 = 10;
const SERVICE: ServiceId = ServiceId(7);

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let agents = if options.is_short() { AGENTS_SHORT } else { AGENTS };
    let mut rows = Vec::new();
    for managers in [1, 3] {
        let mut rates = Vec::new();
        let rounds = options.times(3);
        for round in 1..=rounds {
            eprintln!("reports, {managers} managers: round {round} of {rounds}");
            rates.push(measure_reports(managers, agents, options.seconds(5.0)).await?);
        }
        rows.extend(Measurements::from_values(rates).map(|figures| MeasurementRow {
            what: format!("reports of {agents} nodes written, managers: {managers}"),
            unit: "1/s",
            figures,
            limits: vec![],
        }));
    }
    Ok(MeasurementTable(rows))
}

/// Returns the number of acknowledged task states per second.
async fn measure_reports(managers: u64, agents: u64, time: Duration) -> anyhow::Result<f64> {
    let led = SimulatedLeader::start(managers).await?;
    write(&led.forward, &running_service(agents)).await?;
    let nodes = BackgroundTasks::new();
    let written = Arc::new(AtomicU64::new(0));
    for number in 0..agents {
        let (near, far) = duplex();
        let (sessions, written) = (led.sessions.clone(), written.clone());
        nodes.spawn_until_stopped(async move { sessions.serve(node_id(number), far).await });
        nodes.spawn_until_stopped(async move {
            if let Err(error) = simulate_node(number, near, &written).await {
                eprintln!("node {number}: {error:#}");
            }
        });
    }
    // Wait until every node has connected and reported once. Reports from before that do not count.
    let check = async || match written.load(Ordering::Relaxed) {
        count if count < agents * TASKS_EACH => Err(format!("{count} reports")),
        _ => Ok(()),
    };
    wait_until("all nodes have reported", SOON, check).await?;
    let (start, before) = (now(), written.load(Ordering::Relaxed));
    tokio::time::sleep(time).await;
    let rate = (written.load(Ordering::Relaxed) - before) as f64 / now().since(start).as_secs_f64();
    nodes.stop().await;
    led.stop().await;
    Ok(rate)
}

/// Simulates a node that describes itself and then repeatedly reports a new status for each of its tasks.
async fn simulate_node(number: u64, mut stream: TransportStream, written: &AtomicU64) -> anyhow::Result<()> {
    let seal = model::identity::ValueDecryptionKey::generate(&mut model::random::SystemRandom).public();
    let hello = NodeMessage::Describe { description: Box::default(), addr: "127.0.0.1:2377".into(), seal };
    write_message(&mut stream.send, &hello).await?;
    let mut last_number = 0;
    loop {
        last_number += 1;
        let report = |task: u64| TaskReport {
            task: task_id(number, task),
            status: TaskStatus { message: format!("report {last_number}").into(), ..running() },
        };
        let reports = (0..TASKS_EACH).map(report).collect();
        write_message(&mut stream.send, &NodeMessage::Reports { number: last_number, reports }).await?;
        loop {
            let message: ManagerMessage = expect_message(&mut stream.recv, FRAME_BYTES_MAX).await?;
            if matches!(message, ManagerMessage::Reported { number } if number >= last_number) {
                break;
            }
        }
        written.fetch_add(TASKS_EACH, Ordering::Relaxed);
    }
}

/// Returns changes that create the nodes, a service and its running tasks.
fn running_service(agents: u64) -> Vec<ProposedChange> {
    let mut spec = ServiceSpec { name: "reported".into(), ..ServiceSpec::default() };
    spec.task.runtime = RuntimeKind::Fake;
    spec.mode = ServiceMode::Replicated { replicas: agents * TASKS_EACH };
    let service = Service::new(SERVICE, spec, SystemClock.now());
    let number = service.current.number;
    let mut changes = vec![ProposedChange::Service(ObjectWrite::create(service))];
    for agent in 0..agents {
        changes.push(ProposedChange::Node(ObjectWrite::create(node(agent))));
        for task in 0..TASKS_EACH {
            let slot = TaskSlot::Number(1 + agent * TASKS_EACH + task);
            let id = task_id(agent, task);
            let mut task = Task::new(id, SERVICE, slot, number, TaskState::Running);
            task.node = Some(node_id(agent));
            task.status = running();
            changes.push(ProposedChange::Task(ObjectWrite::create(task)));
        }
    }
    changes
}

fn running() -> TaskStatus {
    TaskStatus { state: TaskState::Running, ready: true, ..TaskStatus::default() }
}

fn task_id(agent: u64, task: u64) -> TaskId {
    TaskId((1 + agent * TASKS_EACH + task).into())
}
