//! Measurements of one cluster in one round of the comparison: typical commands, and failures.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::{select_all, try_join_all};
use harness::figures::LimitKind as Better;
use harness::services::{TestRuntime, TestSpec, TestTask};
use hyper::Method;
use model::time::Monotonic;
use serde_json::{Value, json};

use super::RoundResults;
use super::side::{ComparedCluster, MACHINES};
use crate::api::ApiConnection;
use crate::machine::{milliseconds, now};
use crate::options::BenchmarkOptions;

/// Replicas of the services that are created, updated and removed.
const COUNTS: [usize; 3] = [1, 10, 50];
/// Replicas of the service that loses a host.
const SPREAD_TASKS: usize = 12;
const CLIENTS: [usize; 2] = [1, 64];
/// Time limit for a single write while the cluster may have no leader.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(10);
/// Time in which the checks of new tasks end, and the length of the following measurement. It covers the slow timers.
const SETTLE_TIME: Duration = Duration::from_secs(10);
const IDLE_SECONDS: f64 = 60.0;
const DEADLINE: Duration = Duration::from_secs(120);

pub async fn prepare(side: &mut ComparedCluster, managers: usize) -> anyhow::Result<()> {
    for index in 1..managers {
        side.promote(index).await?;
    }
    side.wait_until_healthy(managers).await.map(drop)
}

pub async fn measure_cluster(
    side: &mut ComparedCluster,
    managers: usize,
    options: &BenchmarkOptions,
) -> anyhow::Result<RoundResults> {
    let mut turn = RoundResults::new();
    if managers == 1 {
        idle(side, options, "idle", &mut turn).await?;
        joined(side, &mut turn).await?;
        for count in COUNTS {
            if !options.is_short() || count < 50 {
                service(side, count, options, &mut turn).await?;
            }
        }
        killed(side, &mut turn).await?;
        worker_lost(side, &mut turn).await?;
    } else {
        leader_lost(side, &mut turn).await?;
        for clients in CLIENTS {
            writes(side, clients, options, &mut turn).await?;
        }
    }
    Ok(turn)
}

/// Restores the initial state after a failed round.
pub async fn clean_up(side: &mut ComparedCluster, managers: usize) -> anyhow::Result<()> {
    side.heal()?;
    side.wait_until_healthy(managers).await?;
    clear(side).await?;
    side.until_empty().await.map(drop)
}

fn push_duration(turn: &mut RoundResults, what: impl Into<String>, duration: Duration) {
    turn.push((what.into(), "ms", Better::AtMost, milliseconds(duration)));
}

async fn idle(
    side: &ComparedCluster,
    options: &BenchmarkOptions,
    when: &str,
    turn: &mut RoundResults,
) -> anyhow::Result<()> {
    tokio::time::sleep(options.seconds(IDLE_SECONDS).min(SETTLE_TIME)).await;
    let (before, start) = (side.usage()?, now());
    tokio::time::sleep(options.seconds(IDLE_SECONDS)).await;
    let (after, passed) = (side.usage()?, now().since(start));
    let busy = 100.0 * after.time.since(before.time).as_secs_f64() / passed.as_secs_f64();
    let each = MACHINES as f64;
    let name = |what: &str| format!("{when}, daemons and engine of a machine: {what}");
    turn.push((name("memory (PSS)"), "MiB", Better::AtMost, after.memory / each));
    turn.push((name("processor"), "% of a core", Better::AtMost, busy / each));
    Ok(())
}

async fn joined(side: &mut ComparedCluster, turn: &mut RoundResults) -> anyhow::Result<()> {
    side.remove_worker(MACHINES - 1).await?;
    push_duration(turn, "worker joins → ready", side.join(MACHINES - 1).await?);
    Ok(())
}

fn spec(replicas: usize) -> TestSpec {
    // Use the shortest monitoring period that Docker accepts, so that Docker does not wait longer than this project,
    // which uses the reported health of the tasks.
    let update = json!({ "Parallelism": 10, "Delay": 0, "Monitor": 100_000_000, "FailureAction": "pause" });
    TestRuntime::Docker.service("web", replicas as u64).update(update)
}

async fn create(side: &mut ComparedCluster, replicas: usize) -> anyhow::Result<Duration> {
    let start = now();
    side.services.create(&spec(replicas)).await?;
    Ok(side.services.until_running("web", replicas).await?.since(start))
}

async fn remove(side: &mut ComparedCluster) -> anyhow::Result<Duration> {
    let start = now();
    side.services.api.request_json(Method::DELETE, "/services/web", &Value::Null).await?;
    Ok(side.until_empty().await?.since(start))
}

async fn service(
    side: &mut ComparedCluster,
    count: usize,
    options: &BenchmarkOptions,
    turn: &mut RoundResults,
) -> anyhow::Result<()> {
    push_duration(turn, format!("service create, {count} → running"), create(side, count).await?);
    if count == COUNTS[2] {
        idle(side, options, &format!("{count} tasks"), turn).await?;
    }
    let before: BTreeSet<String> =
        side.services.tasks("web").await?.into_iter().map(|task| task.id).collect();
    let start = side.services.change("web", |spec| spec.env(&["VERSION=2"])).await?;
    let is_new = |task: &&TestTask| task.runs() && !before.contains(&task.id);
    let updated =
        side.services.until_tasks("web", |tasks| tasks.iter().filter(is_new).count() == count).await?;
    push_duration(
        turn,
        format!("service update, {count}, 10 at a time → new tasks running"),
        updated.since(start),
    );
    push_duration(turn, format!("service rm, {count} → containers removed"), remove(side).await?);
    if count > 1 {
        create(side, 1).await?;
        let start = side.services.scale("web", count).await?;
        let scaled = side.services.until_running("web", count).await?;
        push_duration(turn, format!("service scale, 1 to {count} → running"), scaled.since(start));
        remove(side).await?;
    }
    Ok(())
}

async fn killed(side: &mut ComparedCluster, turn: &mut RoundResults) -> anyhow::Result<()> {
    create(side, 1).await?;
    let victim =
        side.services.tasks("web").await?.into_iter().find(TestTask::runs).context("no running task")?;
    let start = now();
    side.kill_container(&victim.container).await?;
    let next = |task: &TestTask| task.runs() && task.id != victim.id;
    let replaced = side.services.until_tasks("web", |tasks| tasks.iter().any(next)).await?;
    push_duration(turn, "container killed → replacement running", replaced.since(start));
    remove(side).await.map(drop)
}

async fn worker_lost(side: &mut ComparedCluster, turn: &mut RoundResults) -> anyhow::Result<()> {
    create(side, SPREAD_TASKS).await?;
    let lost = side.id(MACHINES - 1).await?;
    let start = now();
    side.disconnect(MACHINES - 1)?;
    let down = side.services.until_node(&lost, "down").await?;
    push_duration(turn, "worker cut off → down", down.since(start));
    let elsewhere = |task: &&TestTask| task.runs() && task.node != lost;
    let moved = side
        .services
        .until_tasks("web", |tasks| tasks.iter().filter(elsewhere).count() == SPREAD_TASKS)
        .await?;
    push_duration(turn, "worker cut off → its tasks running on other nodes", moved.since(start));
    let healed = now();
    side.heal()?;
    side.wait_until_healthy(1).await?;
    push_duration(turn, "worker reconnected → ready", now().since(healed));
    remove(side).await.map(drop)
}

async fn leader_lost(side: &mut ComparedCluster, turn: &mut RoundResults) -> anyhow::Result<()> {
    let leader = side.wait_until_healthy(MACHINES).await?;
    let others: Vec<usize> = (0..MACHINES).filter(|index| *index != leader).collect();
    let start = now();
    side.disconnect(leader)?;
    let tries = others.iter().map(|index| Box::pin(first_write(side.socket(*index), *index, start)));
    push_duration(turn, "leader cut off → next write accepted", select_all(tries).await.0?);
    side.heal()?;
    side.connect_to(others[0]);
    side.wait_until_healthy(MACHINES).await?;
    clear(side).await
}

/// Returns the time from `start` until this manager accepts a new service. Retries after each error.
async fn first_write(socket: PathBuf, index: usize, start: Monotonic) -> anyhow::Result<Duration> {
    for turn in 0_usize.. {
        let name = format!("first-{index}-{turn}");
        let mut api = ApiConnection::new(socket.clone());
        let service = empty_service(&name);
        let made = tokio::time::timeout(
            WRITE_TIMEOUT,
            api.request_json(Method::POST, "/services/create", &service.0),
        )
        .await;
        if matches!(made, Ok(Ok(_))) {
            return Ok(now().since(start));
        }
        anyhow::ensure!(now().since(start) < DEADLINE, "no write accepted: {made:?}");
        tokio::time::sleep(PAUSE).await;
    }
    unreachable!("the loop has no end")
}

fn empty_service(name: &str) -> TestSpec {
    TestRuntime::Docker.service(name, 0)
}

async fn writes(
    side: &mut ComparedCluster,
    clients: usize,
    options: &BenchmarkOptions,
    turn: &mut RoundResults,
) -> anyhow::Result<()> {
    let leader = side.wait_until_healthy(MACHINES).await?;
    let (start, time) = (now(), options.seconds(3.0));
    let write = async |client: usize| {
        let mut api = ApiConnection::new(side.socket(leader));
        let mut made = 0_usize;
        while now().since(start) < time {
            let service = empty_service(&format!("write-{client}-{made}"));
            api.request_json(Method::POST, "/services/create", &service.0).await?;
            made += 1;
        }
        anyhow::Ok(made)
    };
    let made = try_join_all((0..clients).map(write)).await?;
    let rate = made.iter().sum::<usize>() as f64 / now().since(start).as_secs_f64();
    let what = format!("services created, 3 managers, clients: {clients}");
    turn.push((what, "/s", Better::AtLeast, rate));
    clear(side).await
}

/// Removes all services in parallel, because Docker would need minutes to remove them one after the other.
async fn clear(side: &mut ComparedCluster) -> anyhow::Result<()> {
    let services = side.services.api.request_json(Method::GET, "/services", &Value::Null).await?;
    let ids: Vec<&str> =
        services.as_array().into_iter().flatten().filter_map(|one| one["ID"].as_str()).collect();
    let remove = async |ids: &[&str]| {
        let mut api = ApiConnection::new(side.services.api.socket().to_owned());
        for id in ids {
            api.send(Method::DELETE, &format!("/services/{id}"), Bytes::new()).await?;
        }
        anyhow::Ok(())
    };
    try_join_all(ids.chunks(ids.len().div_ceil(16).max(1)).map(remove)).await.map(drop)
}
