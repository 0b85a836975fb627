//! Measures the loss of the quorum: two of three managers are killed. How long does it take until the remaining manager
//! reports it, and until the cluster has recovered after their restart?

use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use harness::cluster::{SOON, TestCluster};
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use hyper::Method;
use model::object::NodeState;
use model::time::Monotonic;

use crate::api::ApiConnection;
use crate::machine::{self, milliseconds, now};
use crate::options::BenchmarkOptions;
use crate::{ask, spare};

const TIMES: usize = 10;
const SAID_MAX: f64 = 2_000.0;
const BACK_MAX: f64 = 3_000.0;
const SPARES: usize = 8;
const NO_LEADER: &str = "The swarm does not have a leader";
const LOOK: Duration = Duration::from_millis(10);
const DEADLINE: Duration = Duration::from_secs(60);

/// Durations measured in one repetition.
struct QuorumTimes {
    write_rejected: Duration,
    read_rejected: Duration,
    write_accepted: Duration,
    recovered: Duration,
}

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let mut cluster = machine::cluster(3, 1).await?;
    let spares = spare::nodes(&cluster, 0, SPARES).await?;
    let times = options.times(TIMES);
    let mut all = Vec::new();
    for time in 0..times {
        // Alternate between keeping the leader and keeping another manager.
        let had_led = time % 2 == 0;
        let once = measure_quorum_loss(&mut cluster, had_led, &spares).await?;
        eprintln!(
            "quorum lost, {} of {times}, leader kept: {had_led}: write rejected {:.0} ms, read rejected {:.0} ms; \
             restart: write accepted {:.0} ms, recovered {:.0} ms",
            time + 1,
            milliseconds(once.write_rejected),
            milliseconds(once.read_rejected),
            milliseconds(once.write_accepted),
            milliseconds(once.recovered)
        );
        all.push(once);
    }
    let row = |what: &str, of: &dyn Fn(&QuorumTimes) -> Duration, max: f64| {
        let figures = Measurements::from_values(all.iter().map(|once| milliseconds(of(once))).collect());
        let figures = figures.context("no measured values")?;
        anyhow::Ok(MeasurementRow {
            what: what.into(),
            unit: "ms",
            figures,
            limits: vec![MeasurementLimit::at_most(Statistic::Max, max)],
        })
    };
    Ok(MeasurementTable(vec![
        row("quorum lost → error for a write", &|once| once.write_rejected, SAID_MAX)?,
        row("quorum lost → error for a read", &|once| once.read_rejected, SAID_MAX)?,
        row("daemons restarted → write accepted", &|once| once.write_accepted, BACK_MAX)?,
        row("daemons restarted → all nodes ready", &|once| once.recovered, BACK_MAX)?,
    ]))
}

async fn measure_quorum_loss(
    cluster: &mut TestCluster,
    had_led: bool,
    spares: &[String],
) -> anyhow::Result<QuorumTimes> {
    let leader = cluster.leader(SOON).await?;
    let left = if had_led { leader } else { (leader + 1) % 3 };
    let lost: Vec<usize> = (0..3).filter(|index| *index != left).collect();
    let socket = [cluster.nodes[left].socket()];
    let start = now();
    for index in &lost {
        cluster.nodes[*index].kill();
    }
    let refused = async {
        let told = ask::first_result(&socket, spares, start, |told| told.message.contains(NO_LEADER)).await?;
        anyhow::Ok(told.elapsed)
    };
    let (write_refused, read_refused) =
        tokio::try_join!(refused, read_refused(ApiConnection::new(socket[0].clone()), start))?;

    let start = now();
    for index in &lost {
        cluster.nodes[*index].spawn()?;
    }
    let written = ask::first_accepted(&socket, spares, start).await?;
    let well = wait_until_recovered(cluster, left, start).await?;
    for index in &lost {
        cluster.nodes[*index].wait_until_responding().await?;
    }
    cluster.all_ready(SOON).await?;
    Ok(QuorumTimes {
        write_rejected: write_refused,
        read_rejected: read_refused,
        write_accepted: written,
        recovered: well,
    })
}

/// Returns the time until a read is rejected. Reads that still succeed are repeated.
async fn read_refused(mut api: ApiConnection, start: Monotonic) -> anyhow::Result<Duration> {
    loop {
        let answer = api.send(Method::GET, "/nodes", Bytes::new()).await?;
        let took = now().since(start);
        if !answer.ok && answer.message().contains(NO_LEADER) {
            return Ok(took);
        }
        anyhow::ensure!(took < DEADLINE, "no such error after {took:?}: {}", answer.message());
        tokio::time::sleep(LOOK).await;
    }
}

/// Returns the time until the remaining manager can read with a quorum again and lists all nodes as ready.
async fn wait_until_recovered(
    cluster: &TestCluster,
    left: usize,
    start: Monotonic,
) -> anyhow::Result<Duration> {
    let client = cluster.client(left);
    loop {
        let nodes = client.nodes().await.unwrap_or_default();
        let took = now().since(start);
        let ready = |index: &usize| {
            nodes.iter().any(|node| node.id == cluster.id(*index) && node.status.state == NodeState::Ready)
        };
        if (0..cluster.nodes.len()).all(|index| ready(&index)) {
            return Ok(took);
        }
        anyhow::ensure!(took < DEADLINE, "not recovered after {took:?}\n{}", cluster.describe().await);
        tokio::time::sleep(LOOK).await;
    }
}
