//! Measures a rolling update of all tasks of a service, with one and with ten tasks at a time.
//!
//! With containers, each measurement alternates with the bare Docker Engine, which replaces the same number of
//! containers with the same concurrency.

use std::time::Duration;

use harness::figures::{MeasurementLimit, MeasurementTable};
use harness::services::TestRuntime;
use serde_json::{Value, json};

use super::engine::PARALLEL;
use super::scene::{BenchmarkCluster, duration_row, median, runtime_name};
use crate::machine::milliseconds;
use crate::options::BenchmarkOptions;

const TASKS: usize = 50;
const TASKS_SHORT: usize = 2;
/// Monitoring period for each new task. It is very short, so that the measurement only contains the replacement.
const MONITOR_NANOSECONDS: u64 = 1_000_000;
const SHARE_OF_ENGINE: f64 = 1.1;

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let count = if options.is_short() { TASKS_SHORT } else { TASKS };
    let mut rows = Vec::new();
    for runtime in [TestRuntime::Fake, TestRuntime::Process, TestRuntime::Docker] {
        let mut scene = BenchmarkCluster::new(runtime, 1, 0).await?;
        scene.services.create(&scene.runtime.service("web", count as u64).env(&["VERSION=0"])).await?;
        scene.services.until_running("web", count).await?;
        let mut version = 0;
        for parallel in [1, 10] {
            let (mut ours, mut bare) = (Vec::new(), Vec::new());
            for _ in 0..options.times(3) {
                if let Some(engine) = &scene.engine {
                    let (ids, _) = engine.run(count, PARALLEL).await?;
                    let (ids, took) = engine.replace(ids, parallel).await?;
                    bare.push(took);
                    engine.remove(&ids).await?;
                }
                version += 1;
                ours.push(update(&mut scene, version, parallel).await?);
            }
            let limits =
                median(&bare).map(|engine| MeasurementLimit::multiple_of(SHARE_OF_ENGINE, "engine", engine));
            let what = format!("{}: update of {count}, {parallel} at a time", runtime_name(runtime));
            rows.push(duration_row(what.clone(), &ours, limits.into_iter().collect())?);
            if !bare.is_empty() {
                rows.push(duration_row(format!("{what}: bare engine"), &bare, vec![])?);
            }
        }
        scene.clear("web").await?;
    }
    Ok(MeasurementTable(rows))
}

async fn update(scene: &mut BenchmarkCluster, version: u64, parallel: usize) -> anyhow::Result<Duration> {
    let config = json!({ "Parallelism": parallel, "Delay": 0, "Monitor": MONITOR_NANOSECONDS });
    let variable = format!("VERSION={version}");
    let start = scene.services.change("web", |spec| spec.env(&[&variable]).update(config.clone())).await?;
    let done = scene
        .services
        .until("/services/web", async |service: &Value| {
            let newest = service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] == json!([variable]);
            match &service["UpdateStatus"]["State"] {
                Value::String(state) if newest && state == "completed" => Ok(()),
                state => Err(format!("{state}, {}", service["UpdateStatus"]["Message"])),
            }
        })
        .await?;
    let took = done.since(start);
    let tasks = scene.services.tasks("web").await?;
    let stale = tasks.iter().filter(|task| task.is_alive() && task.env != [variable.as_str()]).count();
    anyhow::ensure!(stale == 0, "{stale} tasks were not updated");
    eprintln!("{}: update {parallel} at a time: {:.0} ms", scene.name(), milliseconds(took));
    Ok(took)
}
