//! Checks the gates of rollouts, for as long as this manager is the leader.
//!
//! Not here: the decisions (`rollout` of the state).

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_state::rollout::{PathCheck, QueryCheck, RolloutWatch, path_checks, query_checks, record_query};
use common::object::ServiceId;
use common::time::Clock;
use futures_util::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::api::{ClusterControl, connect_to_task};
use crate::load::LeaderLoad;
use crate::prometheus;

/// Pause between two checks. It is shorter than `LOAD_REPORT_PAUSE_MIN`, so that each report of a node is counted.
const CHECK_PAUSE: Duration = Duration::from_secs(2);
/// Maximum number of writes, and of requests for paths, at the same time. Further ones wait.
const PARALLEL_MAX: usize = 32;
/// A request for a path has failed if its response has not begun after this time.
const PATH_TIME_MAX: Duration = Duration::from_secs(5);

/// The requests for paths since the last decision, and whether they have succeeded.
type PathResults = Mutex<Vec<(PathCheck, bool)>>;
/// The results of queries since the last decision, for the old and the new tasks.
type QueryResults = Mutex<Vec<(ServiceId, Option<(f64, f64)>)>>;

/// Runs until it is dropped. A slow task delays no decision.
pub async fn watch_rollouts(control: Arc<dyn ClusterControl>, clock: Arc<dyn Clock>, load: LeaderLoad) {
    let (results, queries) = (PathResults::default(), QueryResults::default());
    let decisions = decide(&control, &clock, &load, &results, &queries);
    tokio::join!(decisions, check_paths(&control, &results), check_queries(&control, &queries));
}

async fn decide(
    control: &Arc<dyn ClusterControl>,
    clock: &Arc<dyn Clock>,
    load: &LeaderLoad,
    results: &PathResults,
    queries: &QueryResults,
) {
    let (mut watch, mut term, mut checked_at) = (RolloutWatch::default(), None, clock.monotonic());
    loop {
        sleep(CHECK_PAUSE).await;
        let paths = std::mem::take(&mut *results.lock().expect("no holder panics"));
        let queried = std::mem::take(&mut *queries.lock().expect("no holder panics"));
        let Some((tables, lead)) = control.tables_if_leader() else { continue };
        if term.replace(lead) != Some(lead) {
            watch = RolloutWatch::default();
        }
        let mut traffic = load.rollout_traffic(&tables, checked_at);
        checked_at = clock.monotonic();
        paths.iter().for_each(|(check, is_good)| check.record(*is_good, &mut traffic));
        queried.into_iter().for_each(|(service, results)| record_query(service, results, &mut traffic));
        let changes = watch.decide(&tables, &traffic, checked_at, control.now());
        // After a failed write, the next check makes the same decision.
        let write = |change| {
            let control = control.clone();
            async move { drop(control.propose_in_term(lead, vec![change]).await) }
        };
        stream::iter(changes).for_each_concurrent(PARALLEL_MAX, write).await;
    }
}

async fn check_paths(control: &Arc<dyn ClusterControl>, results: &PathResults) {
    for round in 0..usize::MAX {
        sleep(CHECK_PAUSE).await;
        let checks =
            control.tables_if_leader().map(|(tables, _)| path_checks(&tables, round)).unwrap_or_default();
        let ask = |check: PathCheck| {
            let control = control.clone();
            async move {
                let status = timeout(PATH_TIME_MAX, request_status(&*control, &check)).await;
                (check, matches!(status, Ok(Some(200..400))))
            }
        };
        let done: Vec<(PathCheck, bool)> =
            stream::iter(checks).map(ask).buffer_unordered(PARALLEL_MAX).collect().await;
        results.lock().expect("no holder panics").extend(done);
    }
}

async fn check_queries(control: &Arc<dyn ClusterControl>, results: &QueryResults) {
    loop {
        sleep(CHECK_PAUSE).await;
        let found = control
            .tables_if_leader()
            .map(|(tables, _)| (prometheus::server(&tables), query_checks(&tables)));
        let Some((server, checks)) = found else { continue };
        let ask = |QueryCheck { service, new, old }| {
            let server = server.clone();
            async move {
                // Without old tasks to compare with, only the limit applies.
                let old =
                    if let Some(old) = old { prometheus::query(server.clone(), &old).await } else { Ok(0.0) };
                let both = prometheus::query(server, &new).await.and_then(|new| Ok((old?, new)));
                (
                    service,
                    both.inspect_err(
                        |error| warn!(service.id = %service, error, "query of a rollout failed"),
                    )
                    .ok(),
                )
            }
        };
        let done: Vec<_> = stream::iter(checks).map(ask).buffer_unordered(PARALLEL_MAX).collect().await;
        results.lock().expect("no holder panics").extend(done);
    }
}

/// Returns the status of the task's response, or `None` if there is no valid response.
async fn request_status(control: &dyn ClusterControl, check: &PathCheck) -> Option<u16> {
    let client = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0);
    let mut stream = connect_to_task(control, &check.task, check.port, client).await.ok()?;
    let request = format!("GET {} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n", check.path);
    stream.send.write_all(request.as_bytes()).await.ok()?;
    stream.send.flush().await.ok()?;
    let mut start = [0_u8; "HTTP/1.1 200".len()];
    stream.recv.read_exact(&mut start).await.ok()?;
    std::str::from_utf8(&start).ok()?.strip_prefix("HTTP/1.")?.get(2..)?.parse().ok()
}
