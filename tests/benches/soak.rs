//! Runs a cluster under constant change: services, secrets and connections are repeatedly created and removed. At the
//! end, no daemon may use considerably more resources than after the first quarter of the time.
//!
//! `measure` runs this section only on request, because it takes an hour by default.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements, Statistic};
use harness::services::TestRuntime;
use hyper::Method;
use model::time::Monotonic;
use serde_json::{Value, json};

use crate::api::ApiConnection;
use crate::machine::{ProcessUsage, now};
use crate::options::BenchmarkOptions;
use crate::services::scene::BenchmarkCluster;

const MINUTES: f64 = 60.0;
const MANAGERS: usize = 3;
const WORKERS: usize = 2;
const REPLICAS: usize = 10;
/// Permitted growth of a daemon's resource usage during the test: a factor, plus a number of MiB or files. The
/// allocator keeps some freed memory, and the size of journals varies.
const GROWTH_FACTOR_MAX: f64 = 1.1;
const MEMORY_GROWTH_MAX: f64 = 2.0;
const FILES_GROWTH_MAX: f64 = 8.0;

/// Resource usage of a daemon at one point in time: anonymous memory in MiB, number of open files, and number of
/// sockets among them.
type DaemonSample = [f64; 3];

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let mut scene = BenchmarkCluster::new(TestRuntime::Process, MANAGERS, WORKERS).await?;
    let time = options.minutes(MINUTES);
    let start = now();
    let mut looks: Vec<(Duration, Vec<DaemonSample>)> = Vec::new();
    let mut rounds = 0_u64;
    while looks.len() < 8 || now().since(start) < time {
        round(&mut scene, rounds).await.with_context(|| format!("round {rounds}"))?;
        rounds += 1;
        looks.push((
            now().since(start),
            scene.cluster.nodes.iter().map(sample_daemon).collect::<anyhow::Result<_>>()?,
        ));
    }
    eprintln!("{rounds} rounds in {:.1?}", now().since(start));
    rows(&scene, &looks, start)
}

async fn round(scene: &mut BenchmarkCluster, number: u64) -> anyhow::Result<()> {
    let (name, secret) = (format!("churn-{number}"), format!("secret-{number}"));
    let body = json!({ "Name": secret, "Data": "Y2h1cm4=" });
    let made = scene.services.api.request_json(Method::POST, "/secrets/create", &body).await?;
    let file = json!([{
        "SecretID": made["ID"], "SecretName": secret,
        "File": { "Name": "churn", "UID": "0", "GID": "0", "Mode": 0o400 },
    }]);
    let spec = scene.runtime.service(&name, 1).with("TaskTemplate.ContainerSpec.Secrets", file);
    scene.services.create(&spec).await?;
    scene.services.until_running(&name, 1).await?;
    scene.services.scale(&name, REPLICAS).await?;
    scene.services.until_running(&name, REPLICAS).await?;
    scene.services.change(&name, |spec| spec.env(&["VERSION=2"])).await?;
    let is_new = |task: &&harness::services::TestTask| task.runs() && task.env == ["VERSION=2"];
    scene.services.until_tasks(&name, |tasks| tasks.iter().filter(is_new).count() == REPLICAS).await?;
    // Also open a new API connection to every node, like short-lived clients.
    let sockets: Vec<PathBuf> = scene.cluster.nodes.iter().map(|node| node.socket()).collect();
    for socket in sockets {
        ApiConnection::new(socket).request_json(Method::GET, "/info", &Value::Null).await?;
    }
    scene.services.clear(&name).await?;
    let path = format!("/secrets/{secret}");
    scene.services.api.request_json(Method::DELETE, &path, &Value::Null).await.map(drop)
}

fn sample_daemon(node: &harness::node::TestDaemon) -> anyhow::Result<DaemonSample> {
    let process = node.id().with_context(|| format!("{} is not running", node.name()))?;
    let files = std::fs::read_dir(format!("/proc/{process}/fd"))?.flatten();
    let targets: Vec<PathBuf> = files.filter_map(|file| std::fs::read_link(file.path()).ok()).collect();
    let sockets = targets.iter().filter(|target| target.to_string_lossy().starts_with("socket:")).count();
    Ok([ProcessUsage::of(process)?.anonymous, targets.len() as f64, sockets as f64])
}

/// Compares the second eighth of the time with the last quarter. By the second eighth, a daemon has allocated
/// everything that it permanently needs.
fn rows(
    scene: &BenchmarkCluster,
    looks: &[(Duration, Vec<DaemonSample>)],
    start: Monotonic,
) -> anyhow::Result<MeasurementTable> {
    let whole = now().since(start);
    let median = |from: f64, to: f64, node: usize, what: usize| {
        let of = looks.iter().filter(|(at, _)| *at >= whole.mul_f64(from) && *at <= whole.mul_f64(to));
        Measurements::from_values(of.map(|(_, nodes)| nodes[node][what]).collect())
            .context("no samples in this part of the time")
    };
    let mut rows = Vec::new();
    for (node, name) in scene.cluster.nodes.iter().map(|node| node.name().to_owned()).enumerate() {
        let kinds = [
            ("anonymous memory", "MiB", MEMORY_GROWTH_MAX),
            ("open files", "files", FILES_GROWTH_MAX),
            ("sockets", "sockets", FILES_GROWTH_MAX),
        ];
        for (what, (kind, unit, slack)) in kinds.into_iter().enumerate() {
            let early = median(0.125, 0.25, node, what).or_else(|_| median(0.0, 0.5, node, what))?.median();
            let late = median(0.75, 1.0, node, what)?;
            let limits =
                vec![MeasurementLimit::at_most(Statistic::Median, early * GROWTH_FACTOR_MAX + slack)];
            let what = format!("{name}: {kind}, {early:.1} at the beginning, now");
            rows.push(MeasurementRow { what, unit, figures: late, limits });
        }
    }
    Ok(MeasurementTable(rows))
}
