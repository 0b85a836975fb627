//! Measures how long a node needs to join: until the API request returns, and until the leader lists the node as ready.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use harness::cluster::{SOON, TestCluster};
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use harness::node::NodeOptions;
use model::engine_api::node::{ManagerReachability, Node};
use model::engine_api::swarm::JoinRequest;
use model::object::NodeState;
use model::time::Monotonic;

use crate::api::ApiConnection;
use crate::machine::{self, milliseconds, now};
use crate::options::BenchmarkOptions;

const TIMES: usize = 10;
const WORKER_MAX: f64 = 100.0;
const MANAGER_MAX: f64 = 300.0;
const LOOK: Duration = Duration::from_millis(2);
const DEADLINE: Duration = Duration::from_secs(60);

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let mut cluster = machine::cluster(3, 0).await?;
    let joiner = cluster.add(machine::without_engine(NodeOptions::named("joiner"))).await?;
    let mut rows = Vec::new();
    for (role, max) in [("worker", WORKER_MAX), ("manager", MANAGER_MAX)] {
        let (mut ready, mut returned) = (Vec::new(), Vec::new());
        let times = options.times(TIMES);
        for time in 1..=times {
            let (at_return, at_ready) = measure_join(&mut cluster, joiner, role).await?;
            let (at_return, at_ready) = (milliseconds(at_return), milliseconds(at_ready));
            eprintln!(
                "{role} joins, {time} of {times}: returns after {at_return:.0} ms, ready after {at_ready:.0} ms"
            );
            returned.push(at_return);
            ready.push(at_ready);
        }
        let row = |what: &str, values, limits| {
            let figures = Measurements::from_values(values).context("no measured values")?;
            anyhow::Ok(MeasurementRow {
                what: format!("{role} joins → {what}"), unit: "ms", figures, limits
            })
        };
        rows.push(row(
            "ready on the leader",
            ready,
            vec![MeasurementLimit::at_most(Statistic::Median, max)],
        )?);
        rows.push(row("request returns", returned, vec![])?);
    }
    Ok(MeasurementTable(rows))
}

/// Returns the time until the join request returns, and the time until the leader lists the node as ready. Removes the
/// node afterwards.
async fn measure_join(
    cluster: &mut TestCluster,
    joiner: usize,
    role: &str,
) -> anyhow::Result<(Duration, Duration)> {
    let leader = cluster.leader(SOON).await?;
    let tokens =
        cluster.client(leader).swarm().await?.join_tokens.context("the response contains no join tokens")?;
    let addr = cluster.nodes[joiner].addr().to_string();
    let request = JoinRequest {
        listen_addr: addr.clone(),
        advertise_addr: addr,
        remote_addrs: vec![cluster.nodes[leader].addr().to_string()],
        join_token: if role == "manager" { tokens.manager } else { tokens.worker },
        ..JoinRequest::default()
    };
    let mut api = ApiConnection::new(cluster.nodes[leader].socket());
    let before = api.nodes().await?.into_iter().map(|node| node.id).collect();
    let client = cluster.client(joiner);
    let start = now();
    let join = async {
        client.join(&request).await?;
        anyhow::Ok(now().since(start))
    };
    let (returned, (id, ready)) = tokio::try_join!(join, wait_for_new_node(&mut api, &before, role, start))?;

    client.leave(true).await?;
    let gone = cluster.client(leader);
    cluster
        .wait_until("the node is removed", SOON, async || {
            let answer = gone.delete(&format!("/nodes/{id}?force=true")).await;
            let answer = answer.map_err(|error| error.to_string())?;
            if answer.is_ok() { Ok(()) } else { Err(answer.message()) }
        })
        .await?;
    Ok((returned, ready))
}

/// Waits until the leader lists a new node as ready and, for managers, as reachable. Returns its ID and the time since
/// `start`.
async fn wait_for_new_node(
    api: &mut ApiConnection,
    before: &BTreeSet<String>,
    role: &str,
    start: Monotonic,
) -> anyhow::Result<(String, Duration)> {
    let complete = |node: &Node| {
        let manager = node
            .manager_status
            .as_ref()
            .is_some_and(|manager| manager.reachability == ManagerReachability::Reachable);
        node.status.state == NodeState::Ready && (manager || role != "manager")
    };
    loop {
        let nodes = api.nodes().await?;
        let took = now().since(start);
        if let Some(node) = nodes.into_iter().find(|node| !before.contains(&node.id) && complete(node)) {
            return Ok((node.id, took));
        }
        anyhow::ensure!(took < DEADLINE, "no new node is ready after {took:?}");
        tokio::time::sleep(LOOK).await;
    }
}
