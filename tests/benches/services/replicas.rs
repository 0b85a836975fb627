//! Measures how long it takes to create a service until all tasks are running, and to scale it up and down.
//!
//! With containers, each measurement alternates with the bare Docker Engine, which creates the same number of
//! containers with the same concurrency.

use std::time::Duration;

use harness::commands::run_swarm;
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Statistic};
use harness::services::{TestRuntime, TestTask};

use super::engine::PARALLEL;
use super::scene::{BenchmarkCluster, duration_row, median, runtime_name};
use crate::machine::{milliseconds, now};
use crate::options::BenchmarkOptions;

/// Maximum time in milliseconds for a service with one task, in addition to the time that its runtime needs.
const ABOVE_MAX: f64 = 50.0;
const PROCESSES_MAX: f64 = 1_000.0;
const FAKES_MAX: f64 = 100.0;
/// Number of tasks to which the limits above apply.
const HUNDRED: usize = 100;
/// Repetitions for a service with one task. It is created quickly, so more repetitions make the median more reliable.
const ONES: usize = 5;
/// Command that creates a service with a health check.
const CHECKED: [&str; 10] = [
    "service",
    "create",
    "--runtime",
    "process",
    "--name",
    "web",
    "--health-cmd",
    "true",
    "/bin/sleep",
    "1000",
];

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let mut rows = Vec::new();
    for runtime in [TestRuntime::Fake, TestRuntime::Process, TestRuntime::Docker] {
        let (counts, many): (&[usize], usize) =
            if options.is_short() { (&[1, 2], 3) } else { (&[1, 10, HUNDRED], 150) };
        let mut scene = BenchmarkCluster::new(runtime, 1, 0).await?;
        let mut created: Vec<DurationPair> = counts.iter().map(|_| DurationPair::default()).collect();
        let (mut up, mut down) = (DurationPair::default(), DurationPair::default());
        let rounds = options.times(3);
        for round in 1..=rounds {
            eprintln!("replicas, {}: round {round} of {rounds}", runtime_name(runtime));
            for (count, pair) in counts.iter().zip(&mut created) {
                for _ in 0..if *count == 1 && !options.is_short() { ONES } else { 1 } {
                    pair.engine.extend(measure_engine(&scene, *count).await?.map(|(up, _)| up));
                    pair.ours.push(create(&mut scene, *count).await?);
                }
            }
            if let Some((engine_up, engine_down)) = measure_engine(&scene, many).await? {
                up.engine.push(engine_up);
                down.engine.push(engine_down);
            }
            let (ours_up, ours_down) = up_and_down(&mut scene, many).await?;
            up.ours.push(ours_up);
            down.ours.push(ours_down);
        }
        for (count, pair) in counts.iter().zip(created) {
            let limits = limits(runtime, *count, median(&pair.engine));
            rows.extend(pair.rows(&format!("{}: create {count} → running", runtime_name(runtime)), limits)?);
        }
        if runtime == TestRuntime::Process {
            let mut returned = Vec::new();
            for _ in 0..rounds * ONES {
                returned.push(measure_command(&mut scene).await?);
            }
            let what = "process: create 1 with a health check → command returns";
            rows.push(duration_row(what.into(), &returned, vec![])?);
        }
        let all = |pair: &DurationPair| {
            let engine = median(&pair.engine);
            engine.map(|engine| MeasurementLimit::multiple_of(1.0, "engine", engine)).into_iter().collect()
        };
        let limits = [all(&up), all(&down)];
        for ((pair, what), limits) in
            [(up, format!("0 → {many}")), (down, format!("{many} → 0"))].into_iter().zip(limits)
        {
            rows.extend(pair.rows(&format!("{}: scale {what}", runtime_name(runtime)), limits)?);
        }
    }
    Ok(MeasurementTable(rows))
}

/// Durations of the same operation with a cluster and with the bare Docker Engine.
#[derive(Default)]
struct DurationPair {
    ours: Vec<Duration>,
    engine: Vec<Duration>,
}

impl DurationPair {
    fn rows(self, what: &str, limits: Vec<MeasurementLimit>) -> anyhow::Result<Vec<MeasurementRow>> {
        let mut rows = vec![duration_row(what.into(), &self.ours, limits)?];
        if !self.engine.is_empty() {
            rows.push(duration_row(
                format!("{what}: bare engine, {PARALLEL} at a time"),
                &self.engine,
                vec![],
            )?);
        }
        Ok(rows)
    }
}

fn limits(runtime: TestRuntime, count: usize, engine: Option<f64>) -> Vec<MeasurementLimit> {
    match (runtime, count, engine) {
        (_, 1, Some(engine)) => {
            vec![MeasurementLimit::multiple_of(1.0, "(engine + 50 ms)", engine + ABOVE_MAX)]
        }
        (_, 1, None) => vec![MeasurementLimit::at_most(Statistic::Median, ABOVE_MAX)],
        (_, _, Some(engine)) => vec![MeasurementLimit::multiple_of(1.0, "engine", engine)],
        (TestRuntime::Process, HUNDRED, None) => {
            vec![MeasurementLimit::at_most(Statistic::Median, PROCESSES_MAX)]
        }
        (TestRuntime::Fake, HUNDRED, None) => vec![MeasurementLimit::at_most(Statistic::Median, FAKES_MAX)],
        (_, _, None) => vec![],
    }
}

/// Returns the time that the Docker Engine needs to start this number of containers, and to remove them.
async fn measure_engine(
    scene: &BenchmarkCluster,
    count: usize,
) -> anyhow::Result<Option<(Duration, Duration)>> {
    let Some(engine) = &scene.engine else { return Ok(None) };
    let (ids, up) = engine.run(count, PARALLEL).await?;
    let down = engine.remove(&ids).await?;
    Ok(Some((up, down)))
}

async fn create(scene: &mut BenchmarkCluster, count: usize) -> anyhow::Result<Duration> {
    let spec = scene.runtime.service("web", count as u64);
    let start = now();
    scene.services.create(&spec).await?;
    let took = scene.services.until_running("web", count).await?.since(start);
    eprintln!("{}: create {count}: {:.0} ms", scene.name(), milliseconds(took));
    scene.clear("web").await?;
    Ok(took)
}

/// Measures `service create` on the command line. The command returns when the task is healthy.
async fn measure_command(scene: &mut BenchmarkCluster) -> anyhow::Result<Duration> {
    let start = now();
    let output = run_swarm(&scene.cluster.nodes[0], &CHECKED, "").await?;
    let took = now().since(start);
    anyhow::ensure!(output.code == Some(0), "{CHECKED:?}: {}", output.stderr);
    scene.clear("web").await?;
    Ok(took)
}

/// Returns the time to scale a service from zero to `count` running tasks, and the time to scale it back until no
/// container remains.
async fn up_and_down(scene: &mut BenchmarkCluster, count: usize) -> anyhow::Result<(Duration, Duration)> {
    let spec = scene.runtime.service("web", 0);
    scene.services.create(&spec).await?;
    let start = scene.services.scale("web", count).await?;
    let up = scene.services.until_running("web", count).await?.since(start);
    let start = scene.services.scale("web", 0).await?;
    let mut ended = scene.services.until_running("web", 0).await?;
    ended =
        ended.max(scene.services.until_tasks("web", |tasks| !tasks.iter().any(TestTask::is_alive)).await?);
    if let Some(engine) = &scene.engine {
        ended = ended.max(engine.until_empty().await?);
    }
    scene.clear("web").await?;
    Ok((up, ended.since(start)))
}
