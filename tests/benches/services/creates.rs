//! Measures how many services can be created per second through the API of three managers, compared with a minimal log
//! on the same disk.
//!
//! The services have no tasks, so only the write path is measured. Each round measures everything once, so that the
//! conditions on the machine are the same for all values. The services stay, so the processor time of the rounds shows
//! whether the cost grows with their number.

use std::path::Path;

use anyhow::Context;
use harness::cluster::{SOON, TestCluster};
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use harness::run;
use harness::services::{TestRuntime, TestSpec};
use hyper::Method;
use serde_json::json;

use crate::api::ApiConnection;
use crate::disk::BareLog;
use crate::machine::{self, ProcessUsage, ProcessorTime, milliseconds};
use crate::options::BenchmarkOptions;
use crate::writes::{WriteClient, rate};

const MANY: usize = 64;
/// Minimum creations per second with 1 and with many clients: a multiple of what Docker reaches on such a machine.
const DOCKER_ONE: f64 = 372.0 * 3.0;
const DOCKER_MANY: f64 = 462.0 * 20.0;
/// Minimum throughput of three managers, relative to a minimal log on the same disk.
const SHARE_OF_LOG: f64 = 0.3;

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let (rounds, time) = (options.times(5), options.seconds(2.0));
    let folder = run::folder();
    let log = BareLog::create(&folder)?;
    let cluster = machine::cluster(3, 0).await?;
    let leader = cluster.leader(SOON).await?;
    let socket = cluster.nodes[leader].socket();

    let mut columns: [Vec<f64>; 5] = Default::default();
    for round in 1..=rounds {
        eprintln!("creates: round {round} of {rounds}");
        let rates = [
            rate(vec![log.clone()], time).await?,
            rate(vec![log.clone(); MANY], time).await?,
            rate(creators(&socket, 1, round), time).await?,
        ];
        let before = processor_time(&cluster)?;
        let many = rate(creators(&socket, MANY, round), time).await?;
        let each = milliseconds(processor_time(&cluster)?.since(before)) / (many * time.as_secs_f64());
        eprintln!("  {each:.2} ms of processor time for each service");
        columns
            .iter_mut()
            .zip(rates.into_iter().chain([many, each]))
            .for_each(|(column, value)| column.push(value));
    }
    drop(cluster);
    std::fs::remove_dir_all(folder)?;

    let figures =
        columns.map(|column| Measurements::from_values(column).expect("there is at least one round"));
    let (log_one, log_many) = (figures[0].median(), figures[1].median());
    let limits = |docker, log| {
        vec![
            MeasurementLimit::at_least(Statistic::Median, docker),
            MeasurementLimit::share_of(SHARE_OF_LOG, "bare log", log),
        ]
    };
    let lines = [
        ("bare group-commit log, 1 client", "1/s", vec![]),
        ("bare group-commit log, 64 clients", "1/s", vec![]),
        ("service create, 3 managers, 1 client", "1/s", limits(DOCKER_ONE, log_one)),
        ("service create, 3 managers, 64 clients", "1/s", limits(DOCKER_MANY, log_many)),
        ("… processor time of all managers for one service", "ms", vec![]),
    ];
    let rows = lines.into_iter().zip(figures);
    let rows = rows.map(|((what, unit, limits), figures)| MeasurementRow {
        what: what.into(),
        unit,
        figures,
        limits,
    });
    Ok(MeasurementTable(rows.collect()))
}

fn processor_time(cluster: &TestCluster) -> anyhow::Result<ProcessorTime> {
    let mut sum = ProcessorTime::default();
    for node in &cluster.nodes {
        sum += ProcessUsage::of(node.id().context("a manager has ended")?)?.time;
    }
    Ok(sum)
}

/// API client that creates one service after the other.
struct ServiceCreator {
    api: ApiConnection,
    name_prefix: String,
    spec: TestSpec,
}

fn creators(socket: &Path, count: usize, round: usize) -> Vec<ServiceCreator> {
    let creator = |number| ServiceCreator {
        api: ApiConnection::new(socket.into()),
        name_prefix: format!("s{round}-{count}-{number}"),
        spec: TestRuntime::Docker.service("", 0),
    };
    (0..count).map(creator).collect()
}

impl WriteClient for ServiceCreator {
    async fn write(&mut self, value: u64) -> anyhow::Result<()> {
        let spec = self.spec.clone().with("Name", json!(format!("{}-{value}", self.name_prefix)));
        self.api.request_json(Method::POST, "/services/create", &spec.0).await.map(drop)
    }
}
