//! Measures the memory and processor time of idle daemons.

use std::time::Duration;

use anyhow::Context;
use harness::cluster::{SOON, TestCluster};
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use model::time::Monotonic;

use crate::machine::{self, ProcessUsage, now};
use crate::options::BenchmarkOptions;

const MEMORY_MAX: f64 = 12.0;
const PROCESSOR_MAX: f64 = 0.2;
/// Maximum time to wait before measuring, so that the start of the cluster does not affect the result.
const SETTLE: Duration = Duration::from_secs(5);

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let time = options.seconds(30.0);
    // Measure a single node first: it shares the memory pages of the program with no other daemon.
    let single = machine::cluster(1, 0).await?;
    let mut rows = measure_usage(&single, time, &[("only node", vec![0])]).await?;
    drop(single);
    let cluster = machine::cluster(3, 2).await?;
    let leader = cluster.leader(SOON).await?;
    let others = (0..3).filter(|index| *index != leader).collect();
    let groups =
        [("leader of 3+2", vec![leader]), ("other manager of 3+2", others), ("worker of 3+2", vec![3, 4])];
    rows.extend(measure_usage(&cluster, time, &groups).await?);
    Ok(MeasurementTable(rows))
}

async fn measure_usage(
    cluster: &TestCluster,
    time: Duration,
    groups: &[(&str, Vec<usize>)],
) -> anyhow::Result<Vec<MeasurementRow>> {
    tokio::time::sleep(SETTLE.min(time)).await;
    let before = usages(cluster)?;
    tokio::time::sleep(time).await;
    let after = usages(cluster)?;
    let mut rows = Vec::new();
    for (name, nodes) in groups {
        let row = |what: &str, unit, of: &dyn Fn(usize) -> f64, max: Option<f64>| {
            let figures = Measurements::from_values(nodes.iter().map(|node| of(*node)).collect())
                .context("no measured values")?;
            let limits = max.map(|max| MeasurementLimit::at_most(Statistic::Max, max)).into_iter().collect();
            anyhow::Ok(MeasurementRow { what: format!("{name}, idle: {what}"), unit, figures, limits })
        };
        let processor = |node: usize| {
            let time = after[node].0.time.since(before[node].0.time);
            100.0 * time.as_secs_f64() / after[node].1.since(before[node].1).as_secs_f64()
        };
        rows.push(row("memory (PSS)", "MiB", &|node| after[node].0.memory, Some(MEMORY_MAX))?);
        rows.push(row("… of it anonymous", "MiB", &|node| after[node].0.anonymous, None)?);
        rows.push(row("processor", "% of a core", &processor, Some(PROCESSOR_MAX))?);
    }
    Ok(rows)
}

fn usages(cluster: &TestCluster) -> anyhow::Result<Vec<(ProcessUsage, Monotonic)>> {
    let usage = |node: &harness::node::TestDaemon| {
        let process = node.id().with_context(|| format!("{} is not running", node.name()))?;
        Ok((ProcessUsage::of(process)?, now()))
    };
    cluster.nodes.iter().map(usage).collect()
}
