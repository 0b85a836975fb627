//! Compares routes by domain with nginx and Traefik as reverse proxies, with HTTPS and the load generator `h2load`.
//!
//! One node runs all proxies and the server, which is another nginx. The other proxies have the best conditions: they use
//! all processors, keep their connections to the address of the task, and are measured at their own addresses. nginx is also
//! measured behind a published port, as a stack would use it.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use harness::cluster::{SOON, TestCluster};
use harness::commands::run_swarm;
use harness::figures::{MeasurementRow, MeasurementTable, Measurements};
use harness::run;
use harness::services::{TestRuntime, TestSpec};
use model::time::Clock;
use serde_json::json;
use system::clock::SystemClock;

use crate::machine::{self, ProcessUsage};
use crate::options::BenchmarkOptions;

const DOMAIN: &str = "bench.example.com";
const TARGET: u16 = 28_810;
const PUBLISHED: u16 = 28_811;
const ROUTE_HTTP: u16 = 28_812;
const ROUTE_HTTPS: u16 = 28_813;
const H2LOAD_TIME_MAX: Duration = Duration::from_secs(120);
/// The options of `h2load` for each protocol. Both have 64 requests in progress.
const PROTOCOLS: [(&str, &[&str]); 2] =
    [("HTTP/1.1", &["--h1", "--clients=64"]), ("HTTP/2", &["--clients=8", "--max-concurrent-streams=8"])];
const FIGURES: [(&str, &str); 3] =
    [("requests", "1/s"), ("99th percentile", "ms"), ("memory of the proxy", "MiB")];
/// The client limits the rate on a small machine, so the processor time is the better figure for comparisons.
const HANDSHAKE_FIGURES: [(&str, &str); 2] = [("connections", "1/s"), ("processor time for one", "µs")];

struct MeasuredProxy {
    name: &'static str,
    address: SocketAddr,
    /// The proxy consists of this process and its children.
    process: u32,
}

impl MeasuredProxy {
    fn usage(&self) -> anyhow::Result<ProcessUsage> {
        // Not all kernels list the children of a process in `/proc`.
        let listed =
            std::process::Command::new("pgrep").args(["--parent", &self.process.to_string()]).output()?;
        let children = String::from_utf8(listed.stdout)?;
        ProcessUsage::of_all(children.lines().flat_map(str::parse).chain([self.process]))
    }
}

pub async fn measure(options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    let (cluster, folder) = (machine::cluster(1, 0).await?, run::folder());
    let (proxies, log) = (start_proxies(&cluster).await?, folder.join("requests.log"));
    let mut rows = Vec::new();
    for (protocol, arguments) in PROTOCOLS {
        for proxy in &proxies {
            let responds = async || {
                let result = load(proxy, arguments, Duration::from_millis(300), &log).await;
                result.map_err(|error| format!("{error:#}"))
            };
            cluster.wait_until(proxy.name, SOON, responds).await?;
        }
        let mut rounds = vec![Vec::new(); proxies.len()];
        for _ in 0..options.times(3) {
            for (proxy, rounds) in proxies.iter().zip(&mut rounds) {
                rounds.push(load(proxy, arguments, options.seconds(3.0), &log).await.context(proxy.name)?);
            }
        }
        rows.extend(table_rows(protocol, FIGURES, &proxies, &rounds)?);
    }
    let mut rounds = vec![Vec::new(); proxies.len()];
    for _ in 0..options.times(3) {
        for (proxy, rounds) in proxies.iter().zip(&mut rounds) {
            rounds.push(handshakes(proxy).await.context(proxy.name)?);
        }
    }
    rows.extend(table_rows("new TLS connections", HANDSHAKE_FIGURES, &proxies, &rounds)?);
    Ok(MeasurementTable(rows))
}

/// `rounds` contains the results of each proxy.
fn table_rows<const N: usize>(
    load: &str,
    figures: [(&str, &'static str); N],
    proxies: &[MeasuredProxy],
    rounds: &[Vec<[f64; N]>],
) -> anyhow::Result<Vec<MeasurementRow>> {
    let mut rows = Vec::new();
    for (index, (figure, unit)) in figures.into_iter().enumerate() {
        for (proxy, rounds) in proxies.iter().zip(rounds) {
            let what = format!("{load}, {figure}, {}", proxy.name);
            let figures = Measurements::from_values(rounds.iter().map(|round| round[index]).collect());
            rows.push(MeasurementRow {
                what,
                unit,
                figures: figures.context("no rounds")?,
                limits: Vec::new(),
            });
        }
    }
    Ok(rows)
}

/// Opens connections with a full handshake and one request each, and returns the `HANDSHAKE_FIGURES`.
async fn handshakes(proxy: &MeasuredProxy) -> anyhow::Result<[f64; 2]> {
    const CLIENTS: u32 = 100;
    const BATCHES: u32 = 20;
    let before = proxy.usage()?.time;
    let start = SystemClock.monotonic();
    for _ in 0..BATCHES {
        let summary =
            h2load(proxy, &["--h1", &format!("--clients={CLIENTS}"), &format!("--requests={CLIENTS}")])
                .await?;
        ensure!(summary.contains(&format!(" {CLIENTS} 2xx")), "a request has failed: {summary}");
    }
    let count = f64::from(CLIENTS * BATCHES);
    let rate = count / SystemClock.monotonic().since(start).as_secs_f64();
    let used = proxy.usage()?.time.since(before);
    Ok([rate, used.as_secs_f64() * 1e6 / count])
}

async fn h2load(proxy: &MeasuredProxy, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = tokio::process::Command::new("h2load");
    command.args(arguments).arg(format!("--connect-to={}", proxy.address)).arg(format!("https://{DOMAIN}/"));
    // On a busy machine, h2load sometimes misses the end of its duration.
    let output = tokio::time::timeout(H2LOAD_TIME_MAX, command.kill_on_drop(true).output()).await;
    let output = output.context("h2load has not ended")?.context("run h2load (package nghttp2-client)")?;
    Ok(String::from_utf8_lossy(&output.stdout).into())
}

async fn start_proxies(cluster: &TestCluster) -> anyhow::Result<[MeasuredProxy; 4]> {
    let (node, certificate) = (&cluster.nodes[0], rcgen::generate_simple_self_signed([DOMAIN.to_owned()])?);
    let pem = certificate.cert.pem() + &certificate.signing_key.serialize_pem();
    let ports = format!("http --http-port {ROUTE_HTTP} --https-port {ROUTE_HTTPS}");
    for line in [&ports, "secret create site -"] {
        let output = run_swarm(node, &Vec::from_iter(line.split(' ')), &pem).await?;
        ensure!(output.code == Some(0), "swarm {line}: {}", output.stderr);
    }
    let labels = json!({ "swarm.http.host": DOMAIN, "swarm.http.port": TARGET.to_string(), "swarm.http.tls": "secret:site" });
    let page = format!("server {{ listen $SWARM_TASK_ADDRESS:{TARGET}; return 200 {}; }}", "x".repeat(1_000));
    let (server, _) = start(cluster, nginx("server", "1", &page).with("Labels", labels)).await?;
    let config = format!(
        r"upstream tasks {{ server {server}; keepalive 128; keepalive_requests 100000000; }}
        server {{
          listen $SWARM_TASK_ADDRESS:{TARGET} ssl http2; ssl_protocols TLSv1.3;
          ssl_certificate site.pem; ssl_certificate_key site.pem;
          location / {{
            proxy_pass http://tasks; proxy_http_version 1.1; proxy_set_header Connection '';
            proxy_set_header Host \$host; proxy_set_header X-Forwarded-For \$remote_addr;
            proxy_set_header X-Forwarded-Proto \$scheme;
        }} }}"
    );
    let published = json!({ "Ports": [{ "TargetPort": TARGET, "PublishedPort": PUBLISHED }] });
    let proxy = nginx("proxy", "auto", &config).env(&[&format!("PEM={pem}")]);
    let (direct, master) = start(cluster, proxy.with("EndpointSpec", published)).await?;
    let (of_traefik, traefik) = start(cluster, traefik(server).env(&[&format!("PEM={pem}")])).await?;
    let traffic = node.traffic_processes().first().context("the node has no traffic process")?.unsigned_abs();
    let door = |port| SocketAddr::new(node.addr().ip(), port);
    Ok([
        MeasuredProxy { name: "route", address: door(ROUTE_HTTPS), process: traffic },
        MeasuredProxy { name: "nginx, published port", address: door(PUBLISHED), process: master },
        MeasuredProxy { name: "nginx, direct", address: direct, process: master },
        MeasuredProxy { name: "Traefik, direct", address: of_traefik, process: traefik },
    ])
}

fn nginx(name: &str, workers: &str, servers: &str) -> TestSpec {
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let script = format!(
        r#"cat >nginx.conf <<END
daemon off; worker_processes {workers}; pid nginx.pid; events {{ worker_connections 1000; }}
http {{ access_log off; keepalive_requests 100000000; {} {servers} }}
END
exec nginx -e stderr -p "$PWD" -c nginx.conf"#,
        temporary.concat()
    );
    service(name, &script)
}

fn traefik(server: SocketAddr) -> TestSpec {
    let routes = json!({
        "tls": { "certificates": [{ "certFile": "site.pem", "keyFile": "site.pem" }] },
        "http": {
            "routers": { "site": { "rule": format!("Host(`{DOMAIN}`)"), "service": "site", "tls": {} } },
            "services": { "site": { "loadBalancer": { "servers": [{ "url": format!("http://{server}") }] } } },
        },
    });
    let path = std::env::var("PATH").unwrap_or_default();
    let script = format!(
        "echo '{routes}' >routes.yaml
        PATH='{path}' exec traefik --providers.file.filename=routes.yaml --global.checkNewVersion=false \
          --entryPoints.site.address=$SWARM_TASK_ADDRESS:{TARGET}"
    );
    service("traefik", &script)
}

fn service(name: &str, script: &str) -> TestSpec {
    let script = format!("echo \"$PEM\" >site.pem; echo $SWARM_TASK_ADDRESS >address\n{script}");
    let spec = TestRuntime::Process.service(name, 1).shell(&script);
    spec.with("TaskTemplate.ContainerSpec.ReadyCheck", json!({ "Tcp": { "Port": TARGET } }))
}

/// Returns the address and the process of the task. The address is read from a file, because nginx overwrites its
/// environment.
async fn start(cluster: &TestCluster, spec: TestSpec) -> anyhow::Result<(SocketAddr, u32)> {
    cluster.client(0).create_service(&spec).await?;
    let name = spec.0["Name"].as_str().unwrap_or_default();
    cluster.wait_for_ready(name, 1, SOON).await?;
    let task = cluster.wait_for_running(name, 1, SOON).await?.remove(0);
    let address = std::fs::read_to_string(format!("/proc/{}/cwd/address", task.pid))?;
    Ok((SocketAddr::new(address.trim().parse()?, TARGET), task.pid.try_into()?))
}

/// Sends requests for `time`, and returns the `FIGURES`. Fails unless all responses have the status 200.
async fn load(
    proxy: &MeasuredProxy,
    arguments: &[&str],
    time: Duration,
    log: &Path,
) -> anyhow::Result<[f64; 3]> {
    std::fs::write(log, "")?; // h2load appends to the file
    let duration = format!("--duration={}ms", time.as_millis());
    let log_file = format!("--log-file={}", log.display());
    let summary = h2load(proxy, &[arguments, &[&duration, &log_file]].concat()).await?;
    let mut times_ms = Vec::new();
    // Each line contains the start of a request, its status, and its duration in microseconds.
    for line in std::fs::read_to_string(log)?.lines() {
        let [_, "200", time_us] = line.split('\t').collect::<Vec<_>>()[..] else {
            anyhow::bail!("a request has failed: {line}\n{summary}");
        };
        times_ms.push(time_us.parse::<f64>()? / 1e3);
    }
    let times_ms = Measurements::from_values(times_ms).with_context(|| format!("no response: {summary}"))?;
    let memory = proxy.usage()?.memory;
    let count = times_ms.count();
    Ok([count as f64 / time.as_secs_f64(), times_ms.values()[count * 99 / 100], memory])
}
