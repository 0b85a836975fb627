//! Clients that write while the cluster may have no leader.

use std::path::PathBuf;
use std::time::Duration;

use model::time::Monotonic;
use system::shutdown::BackgroundTasks;
use tokio::sync::mpsc;

use crate::api::ApiConnection;
use crate::machine::now;

/// Interval between the starts of two clients.
const PERIOD: Duration = Duration::from_millis(10);
/// Time after which a measurement fails.
const DEADLINE: Duration = Duration::from_secs(60);
/// Capacity for results. It exceeds the number of clients that start before `DEADLINE`.
const ANSWERS_MAX: usize = 8_192;

/// Result of the write of one client.
pub struct WriteResult {
    pub ok: bool,
    pub message: String,
    pub elapsed: Duration,
}

/// Returns the time from `start` until the first write is accepted. A new client starts every `PERIOD`, and each client
/// writes through another manager.
pub async fn first_accepted(
    managers: &[PathBuf],
    nodes: &[String],
    start: Monotonic,
) -> anyhow::Result<Duration> {
    Ok(first_result(managers, nodes, start, |told| told.ok).await?.elapsed)
}

/// Returns the first result that meets a condition. New clients start as in `first_accepted`.
pub async fn first_result(
    managers: &[PathBuf],
    nodes: &[String],
    start: Monotonic,
    is_it: impl Fn(&WriteResult) -> bool,
) -> anyhow::Result<WriteResult> {
    let tasks = BackgroundTasks::new();
    let (answers, mut told) = mpsc::channel(ANSWERS_MAX);
    let mut period = tokio::time::interval(PERIOD);
    let mut last = String::from("none");
    for turn in 0_usize.. {
        tokio::select! {
            biased;
            Some(told) = told.recv() => {
                if is_it(&told) {
                    tasks.token().cancel();
                    return Ok(told);
                }
                last = told.message;
            }
            _ = period.tick() => {
                anyhow::ensure!(now().since(start) < DEADLINE, "no matching result within {DEADLINE:?}; last result: {last}");
                let (socket, node) = (managers[turn % managers.len()].clone(), nodes[turn % nodes.len()].clone());
                let answers = answers.clone();
                tasks.spawn_until_stopped(async move {
                    let answer = write(&mut ApiConnection::new(socket), &node).await;
                    let (ok, message) = answer.unwrap_or_else(|error| (false, format!("{error:#}")));
                    let _ = answers.send(WriteResult { ok, message, elapsed: now().since(start) }).await;
                });
            }
        }
    }
    unreachable!("the loop has no end")
}

/// Returns the time from `start` until the write of a single client is accepted. The client retries after each error.
pub async fn until_accepted(manager: PathBuf, node: String, start: Monotonic) -> anyhow::Result<Duration> {
    let mut api = ApiConnection::new(manager);
    loop {
        match write(&mut api, &node).await {
            Ok((true, _)) => return Ok(now().since(start)),
            _ if now().since(start) > DEADLINE => anyhow::bail!("write not accepted within {DEADLINE:?}"),
            _ => tokio::time::sleep(PERIOD).await,
        }
    }
}

/// Sets a label of a node, based on the version that this manager has. Returns whether the write was accepted, and the
/// error message.
async fn write(api: &mut ApiConnection, node: &str) -> anyhow::Result<(bool, String)> {
    let node = api.node(node).await?;
    let value = node.version.index;
    let answer = api.set_label(node, value).await?;
    Ok((answer.ok, answer.message()))
}
