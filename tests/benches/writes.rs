//! Measures the number of writes per second, compared with synced writes to the disk and with a minimal log.
//!
//! Each round measures everything once, so that the conditions on the machine are the same for all values.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use harness::cluster::SOON;
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use harness::run;
use raft::RaftHandle;
use system::shutdown::BackgroundTasks;

use crate::api::{ApiConnection, CONFLICT};
use crate::disk::{self, BareLog};
use crate::group::{NodeWriter, RaftGroup};
use crate::machine::{self, now};
use crate::options::BenchmarkOptions;
use crate::spare;

const MANY: usize = 64;
/// Minimum writes per second with 1 and with 64 clients: a multiple of what Docker reaches on such a machine.
const DOCKER_ONE: f64 = 372.0 * 3.0;
const DOCKER_MANY: f64 = 462.0 * 20.0;
/// Minimum throughput of three managers, relative to a minimal log on the same disk.
const SHARE_OF_LOG: f64 = 0.3;

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let (rounds, time) = (options.times(5), options.seconds(2.0));
    let folder = run::folder();
    let log = BareLog::create(&folder)?;
    let (one, three) = (RaftGroup::start(1).await?, RaftGroup::start(3).await?);
    let cluster = machine::cluster(3, 0).await?;
    let leader = cluster.leader(SOON).await?;
    let spares = spare::nodes(&cluster, leader, MANY).await?;
    let socket = cluster.nodes[leader].socket();

    let mut columns: [Vec<f64>; 9] = Default::default();
    for round in 1..=rounds {
        eprintln!("writes: round {round} of {rounds}");
        let (alone, leads) = (one.leader().await?, three.leader().await?);
        let rates = [
            disk::syncs_per_second(time).await?,
            rate(vec![log.clone()], time).await?,
            rate(vec![log.clone(); MANY], time).await?,
            rate(writers(&alone, 1).await?, time).await?,
            rate(writers(&alone, MANY).await?, time).await?,
            rate(writers(&leads, 1).await?, time).await?,
            rate(writers(&leads, MANY).await?, time).await?,
            rate(labellers(&socket, &spares[..1]), time).await?,
            rate(labellers(&socket, &spares), time).await?,
        ];
        columns.iter_mut().zip(rates).for_each(|(column, rate)| column.push(rate));
    }
    one.stop().await;
    three.stop().await;
    drop(cluster);
    std::fs::remove_dir_all(folder)?;

    let figures =
        columns.map(|column| Measurements::from_values(column).expect("there is at least one round"));
    let (log_one, log_many) = (figures[1].median(), figures[2].median());
    let share = |of| MeasurementLimit::share_of(SHARE_OF_LOG, "bare log", of);
    let docker = |wanted| MeasurementLimit::at_least(Statistic::Median, wanted);
    let lines: [(&str, Vec<MeasurementLimit>); 9] = [
        ("disk: append 4 KiB and fdatasync", vec![]),
        ("bare group-commit log, 1 client", vec![]),
        ("bare group-commit log, 64 clients", vec![]),
        ("raft of 1 manager, 1 client", vec![]),
        ("raft of 1 manager, 64 clients", vec![]),
        ("raft of 3 managers, 1 client", vec![share(log_one)]),
        ("raft of 3 managers, 64 clients", vec![share(log_many)]),
        ("API of 3 managers, 1 client", vec![docker(DOCKER_ONE), share(log_one)]),
        ("API of 3 managers, 64 clients", vec![docker(DOCKER_MANY), share(log_many)]),
    ];
    let rows = lines.into_iter().zip(figures);
    Ok(MeasurementTable(
        rows.map(|((what, limits), figures)| MeasurementRow {
            what: what.into(),
            unit: "1/s",
            figures,
            limits,
        })
        .collect(),
    ))
}

async fn writers(raft: &RaftHandle, count: usize) -> anyhow::Result<Vec<NodeWriter>> {
    try_join_all((0..count).map(|_| NodeWriter::new(raft.clone()))).await
}

/// Client that performs one write after the other.
pub trait WriteClient: Send + 'static {
    fn write(&mut self, value: u64) -> impl Future<Output = anyhow::Result<()>> + Send;
}

impl WriteClient for BareLog {
    async fn write(&mut self, _value: u64) -> anyhow::Result<()> {
        self.append().await
    }
}

impl WriteClient for NodeWriter {
    async fn write(&mut self, value: u64) -> anyhow::Result<()> {
        self.update(value).await
    }
}

/// API client that repeatedly changes a label of its own node.
struct LabelWriter {
    api: ApiConnection,
    node: String,
}

fn labellers(socket: &Path, nodes: &[String]) -> Vec<LabelWriter> {
    let client = |node: &String| LabelWriter { api: ApiConnection::new(socket.into()), node: node.clone() };
    nodes.iter().map(client).collect()
}

impl WriteClient for LabelWriter {
    /// Reads the node from the leader and writes it back with a changed label, as API clients usually do.
    async fn write(&mut self, value: u64) -> anyhow::Result<()> {
        loop {
            let node = self.api.node(&self.node).await?;
            let answer = self.api.set_label(node, value).await?;
            if answer.ok {
                return Ok(());
            }
            // A conflict is possible, because the leader marks a node that never connects down, once.
            anyhow::ensure!(answer.message().contains(CONFLICT), "{}", answer.message());
        }
    }
}

/// Returns the total number of writes per second of all clients.
pub async fn rate<C: WriteClient>(clients: Vec<C>, time: Duration) -> anyhow::Result<f64> {
    let tasks = BackgroundTasks::new();
    let values = Arc::new(AtomicU64::new(1));
    let start = now();
    let mut counts = Vec::new();
    for mut client in clients {
        let values = values.clone();
        counts.push(tasks.spawn(async move {
            let mut count = 0_u64;
            while now().since(start) < time {
                client.write(values.fetch_add(1, Ordering::Relaxed)).await?;
                count += 1;
            }
            anyhow::Ok(count)
        }));
    }
    let mut sum = 0;
    for count in counts {
        sum += count.await??;
    }
    Ok(sum as f64 / now().since(start).as_secs_f64())
}
