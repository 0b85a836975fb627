//! Measures creating and listing a large number of tasks. Their service matches no node, so none of the tasks runs.

use anyhow::Context;
use bytes::Bytes;
use harness::cluster::SOON;
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use harness::services::{TestRuntime, filters};
use hyper::Method;
use model::time::Monotonic;
use serde_json::{Value, json};

use super::scene::{BenchmarkCluster, duration_row};
use crate::api::ApiConnection;
use crate::machine::{ProcessUsage, milliseconds, now};
use crate::options::BenchmarkOptions;

const TASKS: usize = 50_000;
const TASKS_SHORT: usize = 2_000;
const CREATED_MAX: f64 = 500.0;
const LISTED_MAX: f64 = 200.0;
const KIB_PER_TASK_MAX: f64 = 1.0;
const LISTS: usize = 5;
/// Number of tasks of a small service.
const FEW: u64 = 100;

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let count = if options.is_short() { TASKS_SHORT } else { TASKS };
    let mut rows = Vec::new();
    for managers in [1, 3] {
        let (mut created, mut listed, mut memory, mut after_lists) = (vec![], vec![], vec![], vec![]);
        for _ in 0..options.times(3) {
            let mut scene = BenchmarkCluster::new(TestRuntime::Fake, managers, 0).await?;
            let leader = leader_process(&scene).await?;
            let before = ProcessUsage::of(leader)?.memory;
            let start = now();
            let done = create_unplaceable_service(&mut scene, "big", count as u64).await?;
            // The tasks are created by several proposals. The task with the highest slot is not necessarily created
            // last.
            let whole = format!("/tasks?consistency=local&{}", filters(json!({ "service": ["big"] })));
            let complete = |tasks: &Value| tasks.as_array().is_some_and(|tasks| tasks.len() == count);
            let memory_then = ProcessUsage::of(leader)?.memory;
            let looked = now();
            let (first, mut looks) = (done, 0);
            let found = scene
                .services
                .until(&whole, async |tasks: &Value| {
                    looks += 1;
                    if complete(tasks) { Ok(()) } else { Err("some tasks are missing".into()) }
                })
                .await?;
            let took = if looks == 1 { first.since(start) } else { found.since(start) };
            let listed_first = milliseconds(found.since(looked));
            created.push(took);
            eprintln!(
                "objects, managers: {managers}: {count} created in {:.0} ms, listed in {listed_first:.0} ms",
                milliseconds(took)
            );
            memory.push(1024.0 * (memory_then - before) / count as f64);
            let socket = scene.cluster.nodes[scene.cluster.leader(SOON).await?].socket();
            let mut api = ApiConnection::new(socket);
            for _ in 0..options.times(LISTS) {
                let start = now();
                let answer = api.send(Method::GET, "/tasks", Bytes::new()).await?;
                listed.push(now().since(start));
                let tasks: Vec<Value> = serde_json::from_slice(&answer.body)?;
                anyhow::ensure!(tasks.len() == count, "the list contains {} tasks", tasks.len());
            }
            after_lists.push(1024.0 * (ProcessUsage::of(leader)?.memory - before) / count as f64);
        }
        let most = |max| vec![MeasurementLimit::at_most(Statistic::Median, max)];
        let memory_row = |what: &str, values, limits| {
            let figures = Measurements::from_values(values).context("no measured values")?;
            anyhow::Ok(MeasurementRow {
                what: format!("managers: {managers}, {what}"),
                unit: "KiB",
                figures,
                limits,
            })
        };
        let what = |what: &str| format!("managers: {managers}, {count} tasks {what}");
        rows.push(duration_row(what("created"), &created, unless_short(options, most(CREATED_MAX)))?);
        rows.push(duration_row(what("listed"), &listed, unless_short(options, most(LISTED_MAX)))?);
        let limits = unless_short(options, most(KIB_PER_TASK_MAX));
        rows.push(memory_row("the leader's memory per task", memory, limits)?);
        rows.push(memory_row("… after the lists", after_lists, vec![])?);
    }
    Ok(MeasurementTable(rows))
}

/// Creates a service that matches no node, and returns the time at which its last task exists.
async fn create_unplaceable_service(
    scene: &mut BenchmarkCluster,
    name: &str,
    tasks: u64,
) -> anyhow::Result<Monotonic> {
    let spec = scene.runtime.service(name, tasks);
    let nowhere = json!(["node.labels.no == such"]);
    scene.services.create(&spec.with("TaskTemplate.Placement.Constraints", nowhere)).await?;
    // Only request the last task, from the leader's local state. A list of all tasks would take too long and distort
    // the measurement, and a linearizable read would wait until all pending writes are complete.
    let last = filters(json!({ "service": [name], "name": [format!("{name}.{tasks}")] }));
    let is_there = async |tasks: &Value| if tasks[0].is_object() { Ok(()) } else { Err("missing".into()) };
    scene.services.until(&format!("/tasks?consistency=local&{last}"), is_there).await
}

/// Measures how long lists take in a cluster with a very large number of tasks.
pub async fn lists(options: &BenchmarkOptions) -> anyhow::Result<Vec<MeasurementRow>> {
    let (services, each) = if options.is_short() { (2, 1_000) } else { (10, 100_000) };
    let mut scene = BenchmarkCluster::new(TestRuntime::Fake, 1, 0).await?;
    for (name, replicas) in
        (0..services).map(|number| (format!("big-{number}"), each)).chain([("few".into(), FEW)])
    {
        create_unplaceable_service(&mut scene, &name, replicas).await?;
    }
    let mut api = ApiConnection::new(scene.cluster.nodes[0].socket());
    let mut rows = Vec::new();
    let few = format!("/tasks?{}", filters(json!({ "service": ["few"] })));
    for (what, path) in
        [("one small service's tasks", few.as_str()), ("services", "/services"), ("all tasks", "/tasks")]
    {
        let mut took = Vec::new();
        for _ in 0..options.times(LISTS) {
            let start = now();
            let answer = api.send(Method::GET, path, Bytes::new()).await?;
            took.push(now().since(start));
            anyhow::ensure!(answer.ok, "{path}: {}", answer.message());
        }
        rows.push(duration_row(format!("{} tasks: list {what}", services * each), &took, vec![])?);
    }
    Ok(rows)
}

/// Returns the limits for a complete run. With few tasks, other costs dominate, so the limits do not apply.
fn unless_short(options: &BenchmarkOptions, limits: Vec<MeasurementLimit>) -> Vec<MeasurementLimit> {
    if options.is_short() { vec![] } else { limits }
}

async fn leader_process(scene: &BenchmarkCluster) -> anyhow::Result<u32> {
    let leader = scene.cluster.leader(SOON).await?;
    scene.cluster.nodes[leader].id().context("the leader is not running")
}
