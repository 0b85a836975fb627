//! Measures published ports: the cost of the routing mesh compared with a direct connection to the task and with
//! Docker's published ports.
//!
//! The same clients in the same process connect to the same server program through each path, one after the other.
//! Clients, server and two nodes share the processors of this machine, so every additional step is fully visible in the
//! result.

use std::net::{IpAddr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::try_join_all;
use harness::cluster::{SOON, TestCluster};
use harness::figures::{MeasurementLimit, MeasurementRow, MeasurementTable, Measurements};
use harness::run;
use harness::services::{IMAGE, TEST_LABEL, TestRuntime};
use serde_json::json;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::machine::{self, ProcessUsage, milliseconds, now};
use crate::options::BenchmarkOptions;

const PEER: &str = env!("CARGO_BIN_EXE_bench-peer");
const TARGET: u16 = 28_800;
const PUBLISHED: u16 = 28_801;
/// Number of concurrent clients that request small pages.
const CLIENTS: usize = 32;
/// Number of concurrent streams in the measurement with several streams.
const STREAMS: usize = 4;
const LONG_PAGE_BYTES: usize = 32 << 20;
/// Minimum throughput of a port published on another node, relative to a direct connection.
const SHARE_MIN: f64 = 0.5;
/// Number of idle connections in the memory measurement. `--short` uses fewer.
const OPEN: usize = 10_000;
const OPEN_SHORT: usize = 200;
/// Number of connections that are opened concurrently.
const OPENING: usize = 100;

/// Network path to a server, with its measurements.
struct MeasuredPath {
    name: &'static str,
    addr: SocketAddr,
    requests: Vec<f64>,
    /// Median duration of a request in each round, in milliseconds.
    median_ms: Vec<f64>,
    /// 99th percentile of the duration of a request in each round, in milliseconds.
    percentile_99_ms: Vec<f64>,
    connections: Vec<f64>,
    stream: Vec<f64>,
    streams: Vec<f64>,
}

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let cluster = machine::cluster(1, 1).await?;
    let task = start_server(&cluster).await?;
    let door = |index: usize| SocketAddr::new(cluster.nodes[index].addr().ip(), PUBLISHED);
    let way = |name, addr| MeasuredPath {
        name,
        addr,
        requests: Vec::new(),
        median_ms: Vec::new(),
        percentile_99_ms: Vec::new(),
        connections: Vec::new(),
        stream: Vec::new(),
        streams: Vec::new(),
    };
    let mut ways =
        vec![way("direct", task), way("through its own node", door(1)), way("through another node", door(0))];
    let container = ServerContainer::start()?;
    ways.push(way("container, direct", container.direct));
    ways.push(way("Docker's proxy", container.proxy));
    ways.push(way("Docker's iptables", container.rules));
    for way in &ways {
        let reaches = async || page(way.addr).await.map_err(|error| format!("{}: {error:#}", way.name));
        cluster.wait_until("the server responds", SOON, reaches).await?;
    }
    let time = options.seconds(4.0);
    for _ in 0..options.times(3) {
        for way in &mut ways {
            way.measure(time).await.with_context(|| way.name)?;
        }
    }
    let mut rows = rows(&ways)?;
    rows.extend(open_connections(&cluster, door(0), options.is_short()).await?);
    Ok(MeasurementTable(rows))
}

/// Starts a task on the worker and returns the task's own address.
async fn start_server(cluster: &TestCluster) -> anyhow::Result<SocketAddr> {
    let spec = TestRuntime::Process
        .service("web", 1)
        .with("TaskTemplate.ContainerSpec.Command", json!([PEER, "serve", TARGET.to_string()]))
        .with("TaskTemplate.ContainerSpec.ReadyCheck", json!({ "Tcp": { "Port": TARGET } }))
        .with("TaskTemplate.Placement", json!({ "Constraints": ["node.role==worker"] }))
        .with("EndpointSpec", json!({ "Ports": [{ "TargetPort": TARGET, "PublishedPort": PUBLISHED }] }));
    cluster.client(0).create_service(&spec).await?;
    let task = cluster.wait_for_running("web", 1, SOON).await?.remove(0);
    let environment = std::fs::read_to_string(format!("/proc/{}/environ", task.pid))?;
    let address = environment.split('\0').find_map(|entry| entry.strip_prefix("SWARM_TASK_ADDRESS="));
    Ok(SocketAddr::new(address.context("the task has no address")?.parse()?, TARGET))
}

/// The same server in a container of this machine's Docker Engine, with a published port.
struct ServerContainer {
    id: String,
    direct: SocketAddr,
    proxy: SocketAddr,
    rules: SocketAddr,
}

impl ServerContainer {
    /// Starts the container.
    fn start() -> anyhow::Result<Self> {
        TestRuntime::Docker.prepare();
        let (label, port) = (format!("{TEST_LABEL}={}", run::label()), TARGET.to_string());
        // Mount the host's files, so that the program finds the libraries with which it was built.
        let id = docker(&[
            "run",
            "--detach",
            "--label",
            &label,
            "--volume",
            "/:/host:ro",
            "--publish",
            &port,
            IMAGE,
            "chroot",
            "/host",
            PEER,
            "serve",
            &port,
        ])?;
        let look = |format: &str| docker(&["inspect", "--format", format, &id]);
        let own: IpAddr = look("{{.NetworkSettings.IPAddress}}")?.parse()?;
        let gateway: IpAddr = look("{{.NetworkSettings.Gateway}}")?.parse()?;
        let shown = docker(&["port", &id, &port])?;
        let published = shown
            .lines()
            .next()
            .and_then(|line| line.rsplit(':').next())
            .context("the engine returned no port")?;
        let published = published.parse()?;
        Ok(Self {
            id,
            direct: SocketAddr::new(own, TARGET),
            // The engine's iptables rules do not apply to loopback addresses, so Docker's proxy forwards these
            // connections.
            proxy: SocketAddr::from(([127, 0, 0, 1], published)),
            rules: SocketAddr::new(gateway, published),
        })
    }
}

impl Drop for ServerContainer {
    fn drop(&mut self) {
        let _ = docker(&["rm", "--force", &self.id]); // the guard of this test run also removes it
    }
}

fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("docker").args(arguments).output().context("run the docker command")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "docker {arguments:?}: {}", errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().into())
}

impl MeasuredPath {
    async fn measure(&mut self, time: Duration) -> anyhow::Result<()> {
        let start = now();
        let mut took = run_clients(CLIENTS, || measure_requests(self.addr, time)).await?.concat();
        self.requests.push(took.len() as f64 / now().since(start).as_secs_f64());
        took.sort_unstable();
        let at = |share: f64| took.get((took.len() as f64 * share) as usize).map(|took| milliseconds(*took));
        self.median_ms.extend(at(0.5));
        self.percentile_99_ms.extend(at(0.99));

        let start = now();
        let opened: usize =
            run_clients(CLIENTS, || count_connections(self.addr, time / 2)).await?.into_iter().sum();
        self.connections.push(opened as f64 / now().since(start).as_secs_f64());

        for (count, figures) in [(1, &mut self.stream), (STREAMS, &mut self.streams)] {
            let start = now();
            let bytes: usize = run_clients(count, || receive(self.addr, time / 4)).await?.into_iter().sum();
            figures.push(bytes as f64 / f64::from(1 << 20) / now().since(start).as_secs_f64());
        }
        Ok(())
    }
}

/// Runs this number of clients, each in its own task, and collects their results.
async fn run_clients<T, F>(count: usize, client: impl Fn() -> F) -> anyhow::Result<Vec<T>>
where
    T: Send + 'static,
    F: Future<Output = anyhow::Result<T>> + Send + 'static,
{
    let tasks = BackgroundTasks::new();
    let clients: Vec<_> = (0..count).map(|_| tasks.spawn(client())).collect();
    try_join_all(clients).await?.into_iter().collect()
}

/// Sends requests on one connection and returns the duration of each request.
async fn measure_requests(addr: SocketAddr, time: Duration) -> anyhow::Result<Vec<Duration>> {
    let mut stream = connect(addr).await?;
    let (start, mut took, mut buffer) = (now(), Vec::new(), vec![0; 64 << 10]);
    let mut last = start;
    while last.since(start) < time {
        exchange(&mut stream, "/", &mut buffer).await?;
        let end = now();
        took.push(end.since(last));
        last = end;
    }
    Ok(took)
}

/// Opens a new connection for each request and returns the number of requests.
async fn count_connections(addr: SocketAddr, time: Duration) -> anyhow::Result<usize> {
    let (start, mut count) = (now(), 0);
    while now().since(start) < time {
        page(addr).await?;
        count += 1;
    }
    Ok(count)
}

/// Requests large pages and returns the number of received bytes.
async fn receive(addr: SocketAddr, time: Duration) -> anyhow::Result<usize> {
    let mut stream = connect(addr).await?;
    let (start, mut count, mut buffer) = (now(), 0, vec![0; 256 << 10]);
    let path = format!("/long/{LONG_PAGE_BYTES}");
    while now().since(start) < time {
        count += exchange(&mut stream, &path, &mut buffer).await?;
    }
    Ok(count)
}

async fn connect(addr: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn page(addr: SocketAddr) -> anyhow::Result<()> {
    exchange(&mut connect(addr).await?, "/", &mut vec![0; 4 << 10]).await.map(drop)
}

/// Requests a page, reads it completely and returns the number of received bytes.
async fn exchange(stream: &mut TcpStream, path: &str, buffer: &mut [u8]) -> anyhow::Result<usize> {
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: mesh\r\n\r\n").as_bytes()).await?;
    let mut count = 0;
    let whole = loop {
        let more = stream.read(&mut buffer[count..]).await?;
        anyhow::ensure!(more > 0, "the connection ended within a header");
        count += more;
        if let Some(end) = buffer[..count].windows(4).position(|part| part == b"\r\n\r\n") {
            let head = std::str::from_utf8(&buffer[..end])?;
            let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
            break end + 4 + length.context("the response has no length")?.parse::<usize>()?;
        }
    };
    while count < whole {
        let more = stream.read(buffer).await?;
        anyhow::ensure!(more > 0, "the connection ended within a page");
        count += more;
    }
    anyhow::ensure!(count == whole, "received more than the requested page");
    Ok(count)
}

fn rows(ways: &[MeasuredPath]) -> anyhow::Result<Vec<MeasurementRow>> {
    let direct = ways.first().context("no measurement of the direct path")?;
    let proxy = ways.iter().find(|way| way.name == "Docker's proxy");
    let median = |values: &[f64]| Measurements::from_values(values.to_vec()).map(|figures| figures.median());
    // Name of the measurement, its unit, its values, and the minimum share of a direct connection that a port on
    // another node must reach.
    type MeasurementColumn = (&'static str, &'static str, fn(&MeasuredPath) -> &Vec<f64>, Option<f64>);
    let all: [MeasurementColumn; 6] = [
        ("keep-alive requests", "1/s", |way| &way.requests, Some(SHARE_MIN)),
        ("… median", "ms", |way| &way.median_ms, None),
        ("… 99th percentile", "ms", |way| &way.percentile_99_ms, None),
        ("connections, one request each", "1/s", |way| &way.connections, None),
        ("one stream", "MiB/s", |way| &way.stream, None),
        ("four streams", "MiB/s", |way| &way.streams, None),
    ];
    let mut rows = Vec::new();
    for (what, unit, of, share) in all {
        for way in ways {
            let mut limits = Vec::new();
            if let (Some(share), "through another node") = (share, way.name) {
                limits.extend(
                    median(of(direct)).map(|direct| MeasurementLimit::share_of(share, "direct", direct)),
                );
            }
            if let (Some(_), "through its own node", Some(proxy)) = (share, way.name, proxy) {
                limits.extend(
                    median(of(proxy)).map(|proxy| MeasurementLimit::share_of(1.0, "Docker's proxy", proxy)),
                );
            }
            let figures = Measurements::from_values(of(way).clone()).context("no measured values")?;
            rows.push(MeasurementRow { what: format!("{what}, {}", way.name), unit, figures, limits });
        }
    }
    Ok(rows)
}

/// Measures the memory that idle connections use on the node that accepts them and on the node that runs the task.
async fn open_connections(
    cluster: &TestCluster,
    door: SocketAddr,
    is_short: bool,
) -> anyhow::Result<Vec<MeasurementRow>> {
    let count = if is_short { OPEN_SHORT } else { OPEN };
    let memory = || -> anyhow::Result<Vec<f64>> {
        let ids = cluster.nodes.iter().map(|node| node.id().context("the node is not running"));
        ids.map(|id| Ok(ProcessUsage::of(id?)?.memory)).collect()
    };
    let before = memory()?;
    let mut open = Vec::with_capacity(count);
    while open.len() < count {
        let some = OPENING.min(count - open.len());
        let opened = run_clients(some, || async move {
            let mut stream = connect(door).await?;
            exchange(&mut stream, "/", &mut [0; 1024]).await?;
            Ok(stream)
        });
        open.extend(opened.await.with_context(|| format!("open connections {}", open.len()))?);
    }
    let after = memory()?;
    let names = ["node that accepts them", "node that runs the task"];
    let rows = names.iter().zip(before.iter().zip(&after)).map(|(name, (before, after))| MeasurementRow {
        what: format!("{count} open connections, {name}"),
        unit: "MiB",
        figures: Measurements::single(after - before),
        limits: Vec::new(),
    });
    Ok(rows.collect())
}
