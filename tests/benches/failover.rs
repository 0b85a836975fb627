//! Measures how long the cluster accepts no writes after the leader fails.
//!
//! A new client starts every few milliseconds, beginning immediately before the leader is killed or disconnected. The
//! result is the time until the first write is accepted. In addition, the benchmark measures how long the first clients
//! have to wait if they retry until they succeed.

use std::time::Duration;

use anyhow::Context;
use harness::cluster::{SOON, TestCluster};
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use serde_json::json;
use system::shutdown::BackgroundTasks;

use crate::machine::{self, milliseconds};
use crate::options::BenchmarkOptions;
use crate::{ask, spare};

const TIMES: usize = 20;
const MEDIAN_MAX: f64 = 1_000.0;
const WORST_MAX: f64 = 2_000.0;
const SPARES: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaderFault {
    Killed,
    CutOff,
}

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let mut cluster = machine::cluster(3, 0).await?;
    let spares = spare::nodes(&cluster, 0, SPARES).await?;
    let mut rows = Vec::new();
    for (fault, name) in [(LeaderFault::Killed, "killed"), (LeaderFault::CutOff, "cut off")] {
        let (mut accepted, mut patient) = (Vec::new(), Vec::new());
        let times = options.times(TIMES);
        for time in 1..=times {
            let (first, waited) = measure_failover(&mut cluster, fault, &spares).await?;
            let (first, waited) =
                (milliseconds(first), waited.into_iter().map(milliseconds).collect::<Vec<_>>());
            eprintln!("leader {name}, {time} of {times}: {first:.0} ms; first clients: {waited:.0?} ms");
            accepted.push(first);
            patient.extend(waited);
        }
        let limits = vec![
            MeasurementLimit::at_most(Statistic::Median, MEDIAN_MAX),
            MeasurementLimit::at_most(Statistic::Max, WORST_MAX),
        ];
        let row = |what: String, values, limits| {
            let figures = Measurements::from_values(values).context("no measured values")?;
            anyhow::Ok(MeasurementRow { what, unit: "ms", figures, limits })
        };
        rows.push(row(format!("leader {name} → next write accepted"), accepted, limits)?);
        rows.push(row(format!("leader {name} → write of the first clients accepted"), patient, vec![])?);
    }
    Ok(MeasurementTable(rows))
}

/// Returns the time until the first write is accepted, and the times until the writes of the first clients are
/// accepted.
async fn measure_failover(
    cluster: &mut TestCluster,
    fault: LeaderFault,
    spares: &[String],
) -> anyhow::Result<(Duration, Vec<Duration>)> {
    let leader = cluster.leader(SOON).await?;
    let survivors: Vec<_> = (0..cluster.nodes.len())
        .filter(|index| *index != leader)
        .map(|index| cluster.nodes[index].socket())
        .collect();
    let tasks = BackgroundTasks::new();
    let start = machine::now();
    match fault {
        LeaderFault::Killed => cluster.nodes[leader].kill(),
        LeaderFault::CutOff => {
            cluster.client(leader).post("/swarm/x/lab/cut", &json!({})).await?.ok().map(drop)?
        }
    }
    let patient: Vec<_> = survivors
        .iter()
        .zip(spares)
        .map(|(socket, node)| tasks.spawn(ask::until_accepted(socket.clone(), node.clone(), start)))
        .collect();
    let first = ask::first_accepted(&survivors, &spares[survivors.len()..], start).await?;
    let mut waited = Vec::new();
    for client in patient {
        waited.push(client.await??);
    }
    match fault {
        LeaderFault::Killed => cluster.nodes[leader].launch().await?,
        LeaderFault::CutOff => {
            cluster.client(leader).post("/swarm/x/lab/heal", &json!({})).await?.ok().map(drop)?
        }
    }
    cluster.all_ready(SOON).await?;
    Ok((first, waited))
}
