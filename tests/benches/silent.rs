//! Measures failure detection: the time until the leader marks a failed worker down, and the number of false alarms.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use harness::cluster::{SOON, TestCluster};
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use model::object::NodeState;
use serde_json::json;

use crate::api::ApiConnection;
use crate::machine::{self, BusyThreads, milliseconds, now};
use crate::options::BenchmarkOptions;

const TIMES: usize = 20;
const MINUTES: f64 = 3.0;
const WORKERS: usize = 2;
const MEDIAN_MAX: f64 = 1_500.0;
const WORST_MAX: f64 = 3_000.0;
/// Interval between two requests for the state of a failed node.
const LOOK: Duration = Duration::from_millis(5);
/// Interval between two requests while counting false alarms. It is longer, because false alarms last longer.
const WATCH: Duration = Duration::from_millis(20);
const DEADLINE: Duration = Duration::from_secs(60);

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let mut rows = Vec::new();
    for managers in [1, 3] {
        let mut cluster = machine::cluster(managers, WORKERS).await?;
        let name = format!("{managers}+{WORKERS}");
        rows.push(
            times(&mut cluster, managers, false, &format!("{name} idle: worker cut off"), options).await?,
        );
        rows.push(
            times(&mut cluster, managers, true, &format!("{name} idle: worker killed"), options).await?,
        );
        let busy = BusyThreads::start(options.busy_threads);
        rows.push(
            times(&mut cluster, managers, false, &format!("{name} busy: worker cut off"), options).await?,
        );
        rows.extend(count_false_alarms(&cluster, managers, &name, options.minutes(MINUTES)).await?);
        drop(busy);
    }
    Ok(MeasurementTable(rows))
}

async fn times(
    cluster: &mut TestCluster,
    managers: usize,
    kill: bool,
    what: &str,
    options: &BenchmarkOptions,
) -> anyhow::Result<MeasurementRow> {
    let count = options.times(TIMES);
    let mut values = Vec::new();
    for time in 0..count {
        let took = milliseconds(measure_detection(cluster, managers + time % WORKERS, kill).await?);
        eprintln!("{what}, {} of {count}: {took:.0} ms", time + 1);
        values.push(took);
    }
    let figures = Measurements::from_values(values).context("there is a time")?;
    Ok(MeasurementRow { what: format!("{what} → down"), unit: "ms", figures, limits: limits() })
}

/// Returns the limits for the time until the leader detects a failed node, in milliseconds.
pub fn limits() -> Vec<MeasurementLimit> {
    vec![
        MeasurementLimit::at_most(Statistic::Median, MEDIAN_MAX),
        MeasurementLimit::at_most(Statistic::Max, WORST_MAX),
    ]
}

async fn measure_detection(cluster: &mut TestCluster, worker: usize, kill: bool) -> anyhow::Result<Duration> {
    let leader = cluster.leader(SOON).await?;
    let mut api = ApiConnection::new(cluster.nodes[leader].socket());
    let id = cluster.id(worker).to_owned();
    api.node(&id).await?; // establishes the connection before the measurement
    let start = now();
    if kill {
        cluster.nodes[worker].kill();
    } else {
        cluster.client(worker).post("/swarm/x/lab/cut", &json!({})).await?.ok()?;
    }
    let took = loop {
        let state = api.node(&id).await?.status.state;
        let took = now().since(start);
        if state == NodeState::Down {
            break took;
        }
        anyhow::ensure!(took < DEADLINE, "{state} after {took:?}\n{}", cluster.describe().await);
        tokio::time::sleep(LOOK).await;
    };
    if kill {
        cluster.nodes[worker].launch().await?;
    } else {
        cluster.client(worker).post("/swarm/x/lab/heal", &json!({})).await?.ok()?;
    }
    cluster.all_ready(SOON).await?;
    Ok(took)
}

/// Watches a cluster without failures, and counts nodes that change from ready to another state, and unnecessary
/// elections.
async fn count_false_alarms(
    cluster: &TestCluster,
    managers: usize,
    name: &str,
    duration: Duration,
) -> anyhow::Result<Vec<MeasurementRow>> {
    let mut api = ApiConnection::new(cluster.nodes[0].socket());
    let mut states: BTreeMap<String, NodeState> = BTreeMap::new();
    let term = cluster.client(0).raft().await?.term;
    let mut alarms = 0;
    let start = now();
    while now().since(start) < duration {
        for node in api.nodes().await? {
            let state = node.status.state;
            let before = states.insert(node.id.clone(), state);
            if before == Some(NodeState::Ready) && state != NodeState::Ready {
                alarms += 1;
                eprintln!(
                    "{name}: {} is {state} after {:.1?}: {}",
                    node.id,
                    now().since(start),
                    node.status.message
                );
            }
        }
        tokio::time::sleep(WATCH).await;
    }
    let terms = cluster.client(0).raft().await?.term - term;
    let what = |what: &str| format!("{name} busy: {what} in {:.1} min", duration.as_secs_f64() / 60.0);
    let none = vec![MeasurementLimit::at_most(Statistic::Max, 0.0)];
    let row = |what, count: u64| MeasurementRow {
        what,
        unit: "times",
        figures: Measurements::single(count as f64),
        limits: none.clone(),
    };
    let mut rows = vec![row(what("false alarms"), alarms)];
    if managers > 1 {
        rows.push(row(what("unnecessary elections"), terms));
    }
    Ok(rows)
}
