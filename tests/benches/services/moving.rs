//! Measures how fast tasks are replaced after a task was killed, or after its node was drained or lost.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use harness::cluster::SOON;
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Statistic};
use harness::services::{TestRuntime, TestTask};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::engine::PARALLEL;
use super::scene::{BenchmarkCluster, duration_row, median, runtime_name};
use crate::machine::{milliseconds, now};
use crate::options::BenchmarkOptions;

/// Maximum time in milliseconds for replacing a task, in addition to the time that its runtime needs.
const ABOVE_MAX: f64 = 50.0;
/// Maximum time in milliseconds from marking a node down until its tasks run on other nodes.
const ELSEWHERE_MAX: f64 = 1_000.0;
/// Maximum time in milliseconds for a drain: 70 % of what Docker needs for twelve tasks on such a machine.
const DRAIN_MAX: f64 = 2_200.0 * 0.7;
/// Number of tasks on a node that is drained or lost.
const TASKS_PER_NODE: usize = 12;
const WORKERS: usize = 2;
const TIMES: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum WorkerFault {
    Killed,
    CutOff,
}

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let mut rows = Vec::new();
    for runtime in [TestRuntime::Process, TestRuntime::Docker] {
        rows.push(killed(runtime, options).await?);
    }
    for runtime in [TestRuntime::Fake, TestRuntime::Process] {
        rows.extend(lost(runtime, options).await?);
    }
    for runtime in [TestRuntime::Fake, TestRuntime::Process, TestRuntime::Docker] {
        rows.push(drained(runtime, options).await?);
    }
    Ok(MeasurementTable(rows))
}

/// Kills the process or container of a task without informing the node, and measures the time until a replacement is
/// running.
async fn killed(runtime: TestRuntime, options: &BenchmarkOptions) -> anyhow::Result<MeasurementRow> {
    let mut scene = BenchmarkCluster::new(runtime, 1, 0).await?;
    let (mut times, mut alone) = (Vec::new(), Vec::new());
    for _ in 0..options.times(TIMES) {
        // Create a new service each time, because the restart delay grows for a service whose tasks fail repeatedly.
        scene.services.create(&runtime.service("web", 1)).await?;
        scene.services.until_running("web", 1).await?;
        if let Some(engine) = &scene.engine {
            let (mut ids, _) = engine.run(1, 1).await?;
            let start = now();
            engine.kill(&ids[0]).await?;
            ids.extend(engine.run(1, 1).await?.0);
            alone.push(now().since(start));
            engine.remove(&ids).await?;
        }
        let victim =
            scene.services.tasks("web").await?.into_iter().find(TestTask::runs).context("no running task")?;
        let start = now();
        match &scene.engine {
            Some(engine) => engine.kill(&victim.container).await?,
            None => kill(Pid::from_raw(i32::try_from(victim.pid)?), Signal::SIGKILL)?,
        }
        let next = |task: &TestTask| task.runs() && task.id != victim.id;
        times.push(scene.services.until_tasks("web", |tasks| tasks.iter().any(next)).await?.since(start));
        scene.clear("web").await?;
    }
    let limit = match median(&alone) {
        Some(alone) => {
            MeasurementLimit::multiple_of(1.0, "(kill and start by the engine + 50 ms)", alone + ABOVE_MAX)
        }
        None => MeasurementLimit::at_most(Statistic::Median, ABOVE_MAX),
    };
    duration_row(format!("{}: task killed → replacement running", runtime_name(runtime)), &times, vec![limit])
}

/// Measures the time until the tasks of a failed worker run on other nodes. The daemon is killed, or disconnected from
/// all other nodes.
async fn lost(runtime: TestRuntime, options: &BenchmarkOptions) -> anyhow::Result<Vec<MeasurementRow>> {
    let mut scene = BenchmarkCluster::new(runtime, 1, WORKERS).await?;
    scene.services.create(&scene.on_workers("web", TASKS_PER_NODE as u64)).await?;
    scene.services.until_running("web", TASKS_PER_NODE).await?;
    let mut rows = Vec::new();
    for (fault, what) in [(WorkerFault::Killed, "killed"), (WorkerFault::CutOff, "cut off")] {
        let (mut elsewhere, mut in_all) = (Vec::new(), Vec::new());
        for _ in 0..options.times(TIMES) {
            let (down, ran) = measure_node_loss(&mut scene, fault).await?;
            let (down_ms, ran_ms) = (milliseconds(down), milliseconds(ran));
            eprintln!(
                "{}: worker {what}: down {down_ms:.0} ms, tasks on other nodes {ran_ms:.0} ms",
                scene.name()
            );
            elsewhere.push(ran.saturating_sub(down));
            in_all.push(ran);
        }
        let what = format!("{}: worker {what}", runtime_name(runtime));
        let limit = MeasurementLimit::at_most(Statistic::Median, ELSEWHERE_MAX);
        rows.push(duration_row(
            format!("{what}: down → its tasks running on other nodes"),
            &elsewhere,
            vec![limit],
        )?);
        rows.push(duration_row(format!("{what} → its tasks running on other nodes"), &in_all, vec![])?);
    }
    scene.clear("web").await?;
    Ok(rows)
}

/// Disables the node with the most tasks. Returns the time until it is marked down, and the time until all tasks run on
/// other nodes.
async fn measure_node_loss(
    scene: &mut BenchmarkCluster,
    fault: WorkerFault,
) -> anyhow::Result<(Duration, Duration)> {
    let id = fullest(&scene.services.tasks("web").await?)?;
    let victim = scene.cluster.index_of(&id).context("the node is not in this cluster")?;
    let start = now();
    match fault {
        WorkerFault::Killed => scene.cluster.nodes[victim].kill(),
        WorkerFault::CutOff => {
            scene.cluster.client(victim).post("/swarm/x/lab/cut", &json!({})).await?.ok().map(drop)?;
        }
    }
    let down = scene.services.until_node(&id, "down").await?.since(start);
    let ran = scene
        .services
        .until_tasks("web", |tasks| {
            tasks.iter().filter(|task| task.runs() && task.node != id).count() == TASKS_PER_NODE
        })
        .await?
        .since(start);
    match fault {
        WorkerFault::Killed => scene.cluster.nodes[victim].launch().await?,
        WorkerFault::CutOff => {
            scene.cluster.client(victim).post("/swarm/x/lab/heal", &json!({})).await?.ok().map(drop)?;
        }
    }
    scene.cluster.all_ready(SOON).await?;
    scene
        .services
        .until_tasks("web", |tasks| tasks.iter().filter(|task| task.is_alive()).count() == TASKS_PER_NODE)
        .await?;
    Ok((down, ran))
}

/// Returns the ID of the node with the most running tasks.
fn fullest(tasks: &[TestTask]) -> anyhow::Result<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    tasks.iter().filter(|task| task.runs()).for_each(|task| *counts.entry(&task.node).or_default() += 1);
    let fullest = counts.into_iter().max_by_key(|(_, count)| *count);
    Ok(fullest.context("no running task")?.0.to_owned())
}

/// Measures how long it takes to drain one of two nodes with twelve tasks each.
async fn drained(runtime: TestRuntime, options: &BenchmarkOptions) -> anyhow::Result<MeasurementRow> {
    let mut scene = BenchmarkCluster::new(runtime, 1, WORKERS).await?;
    let each = if options.is_short() && scene.engine.is_some() { TASKS_PER_NODE / 6 } else { TASKS_PER_NODE };
    let (mut times, mut replacements) = (Vec::new(), Vec::new());
    for _ in 0..options.times(TIMES / 2) {
        if let Some(engine) = &scene.engine {
            let (ids, _) = engine.run(each, PARALLEL).await?;
            let (ids, took) = engine.replace(ids, PARALLEL).await?;
            replacements.push(took);
            engine.remove(&ids).await?;
        }
        scene.services.create(&scene.on_workers("web", (WORKERS * each) as u64)).await?;
        scene.services.until_running("web", WORKERS * each).await?;
        let id = fullest(&scene.services.tasks("web").await?)?;
        let start = now();
        scene.availability(&id, "drain").await?;
        let ran = scene
            .services
            .until_tasks("web", |tasks| {
                tasks.iter().filter(|task| task.runs() && task.node != id).count() == WORKERS * each
            })
            .await?;
        times.push(ran.since(start));
        scene.availability(&id, "active").await?;
        scene.clear("web").await?;
    }
    let mut limits = vec![MeasurementLimit::at_most(Statistic::Median, DRAIN_MAX)];
    limits.extend(median(&replacements).map(|engine| MeasurementLimit::multiple_of(1.1, "engine", engine)));
    duration_row(
        format!("{}: node of {each} drained → tasks running on other nodes", runtime_name(runtime)),
        &times,
        limits,
    )
}
