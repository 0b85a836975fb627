//! Monitoring of daemons: metrics on a separate address, traces, and diagnostics archives.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use harness::client::exchange;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::services::TestRuntime;
use hyper::Method;
use serde_json::{Value, json};
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Port for metrics. Docker uses the same one.
const PORT: u16 = 9323;
/// Files that refer to metrics. The last one must explain each metric.
const DASHBOARD: &str = include_str!("../../deploy/grafana.json");
const ALERTS: &str = include_str!("../../deploy/alerts.yml");
const GUIDE: &str = include_str!("../../deploy/README.md");

/// Starts a manager and a worker, and returns the addresses of their metrics.
async fn cluster_with_metrics() -> (TestCluster, [SocketAddr; 2]) {
    let options = options(1, 1);
    let doors = [0, 1].map(|index: usize| SocketAddr::new(options[index].addr.ip(), PORT));
    let options = options.into_iter().zip(doors).map(|(node, door)| {
        node.with_argument(&format!("--metrics-addr={door}")).with_argument("--log-level=debug")
    });
    (TestCluster::with_options(1, options.collect()).await.unwrap(), doors)
}

async fn send_request(door: SocketAddr, method: Method, path: &str) -> (u16, String) {
    let stream = TcpStream::connect(door).await.unwrap();
    let answer = exchange(stream, method, path, Bytes::new()).await.unwrap();
    (answer.status, String::from_utf8(answer.body.to_vec()).unwrap())
}

/// Returns the name and the value of each time series on a page of metrics. Panics if the page is invalid: all series
/// of a metric must follow its `# TYPE` line.
fn parse_series(page: &str) -> BTreeMap<&str, f64> {
    let mut series = BTreeMap::new();
    let mut families = BTreeSet::new();
    let mut family = "";
    for line in page.lines() {
        if let Some(head) = line.strip_prefix("# TYPE ") {
            family = head.split(' ').next().unwrap();
            assert!(families.insert(family), "{family} is listed twice\n{page}");
        } else if !line.starts_with('#') {
            let (name, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("{line}"));
            assert!(name.starts_with(family), "{line} is listed under {family}");
            let value = value.parse().unwrap_or_else(|_| panic!("{line}"));
            assert!(series.insert(name, value).is_none(), "duplicate series: {line}");
        }
    }
    series
}

fn families(page: &str) -> BTreeSet<&str> {
    page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect()
}

/// Returns the names of all metrics in a text. The series `…_bucket`, `…_sum` and `…_count` of a histogram count as its
/// name.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let metrics = words.filter(|word| word.starts_with("swarm_") || word.starts_with("process_"));
    let whole = |name| {
        ["_bucket", "_sum", "_count"].iter().find_map(|part| str::strip_suffix(name, part)).unwrap_or(name)
    };
    metrics.map(whole).collect()
}

/// Runs `promtool` and panics if it reports an error.
fn promtool(arguments: &[&str], input: &str) {
    let mut command = Command::new("promtool");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("promtool is installed");
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let printed =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    assert!(output.status.success(), "promtool {arguments:?}: {printed}");
}

#[tokio::test]
async fn metrics_match_the_cluster_and_are_documented() {
    let (cluster, [manager, worker]) = cluster_with_metrics().await;
    let client = cluster.client(0);
    client.create_service(&TestRuntime::Process.service("web", 2)).await.unwrap();
    let nowhere = json!({ "Constraints": ["node.labels.zone==moon"] });
    let stuck = TestRuntime::Process.service("stuck", 3).with("TaskTemplate.Placement", nowhere);
    client.create_service(&stuck).await.unwrap();
    cluster.wait_for_running("web", 2, SOON).await.unwrap();

    let expected = [
        ("swarm_raft_is_leader", 1.0),
        ("swarm_raft_has_leader", 1.0),
        ("swarm_raft_voters", 1.0),
        ("swarm_nodes{role=\"manager\",state=\"ready\"}", 1.0),
        ("swarm_nodes{role=\"worker\",state=\"ready\"}", 1.0),
        ("swarm_nodes{role=\"worker\",state=\"down\"}", 0.0),
        ("swarm_services", 2.0),
        ("swarm_tasks{state=\"running\"}", 2.0),
        ("swarm_tasks_waiting", 3.0),
        ("swarm_control_tasks_placed_total", 2.0),
        ("swarm_dispatch_sessions", 2.0),
        ("swarm_gossip_members{state=\"alive\"}", 1.0),
        ("swarm_node_in_session", 1.0),
        ("swarm_node_state{state=\"active\"}", 1.0),
        ("swarm_panics_total", 0.0),
    ];
    let settled = cluster.wait_until("the metrics match the cluster", SOON, async || {
        let (status, page) = send_request(manager, Method::GET, "/metrics").await;
        assert_eq!(status, 200, "{page}");
        let seen = parse_series(&page);
        let other = expected.iter().find(|(name, value)| seen.get(name) != Some(value));
        match other {
            Some((name, value)) => Err(format!("{name} is {:?} instead of {value}", seen.get(name))),
            None => Ok(page),
        }
    });
    let page = settled.await.unwrap();
    let seen = parse_series(&page);
    for counted in [
        "swarm_raft_proposal_seconds_count",
        "swarm_raft_log_bytes",
        "swarm_raft_applied_index",
        "swarm_control_pass_seconds_count",
        "swarm_control_decision_seconds_sum",
        "swarm_dispatch_assignments_total",
        "swarm_dispatch_reports_total",
        "swarm_gossip_received_total",
        "swarm_peer_round_trip_max_seconds",
        "swarm_api_requests_total{status=\"2xx\"}",
        "swarm_api_request_seconds_count",
        "process_cpu_seconds_total",
        "process_resident_memory_bytes",
        "process_open_fds",
        "process_max_fds",
        "process_start_time_seconds",
    ] {
        assert!(seen.get(counted).is_some_and(|value| *value > 0.0), "{counted} is {:?}", seen.get(counted));
    }
    // Both nodes together run the two tasks, and a worker has no metrics about managers.
    let (_, others) = send_request(worker, Method::GET, "/metrics").await;
    let running = |page: &str| parse_series(page)["swarm_agent_tasks{state=\"running\"}"];
    assert_eq!(running(&page) + running(&others), 2.0);
    assert!(!others.contains("swarm_raft") && !others.contains("swarm_tasks"), "{others}");
    // The API returns the same metrics.
    let answer = client.get("/swarm/x/metrics").await.unwrap().ok().unwrap();
    assert_eq!(families(&String::from_utf8_lossy(&answer.body)), families(&page));
    assert_eq!(send_request(manager, Method::POST, "/metrics").await.0, 405);
    assert_eq!(send_request(manager, Method::GET, "/services").await.0, 404);

    let known = families(&page);
    for (file, text) in [("grafana.json", DASHBOARD), ("alerts.yml", ALERTS), ("README.md", GUIDE)] {
        let unknown: Vec<&str> = metric_names(text)
            .into_iter()
            .filter(|name| !known.contains(name) && !name.ends_with('_'))
            .collect();
        assert!(unknown.is_empty(), "deploy/{file} contains unknown metrics: {unknown:?}");
    }
    let explained = metric_names(GUIDE);
    let ours =
        known.iter().filter(|name| name.starts_with("swarm_") && !name.starts_with("swarm_mesh_served_"));
    let unexplained: Vec<&&str> = ours.filter(|name| !explained.contains(*name)).collect();
    assert!(unexplained.is_empty(), "deploy/README.md does not explain these metrics: {unexplained:?}");
    serde_json::from_str::<Value>(DASHBOARD).unwrap();
    promtool(&["check", "metrics"], &page);
    let alerts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/alerts.yml");
    promtool(&["check", "rules", alerts.to_str().unwrap()], "");
}

#[tokio::test]
async fn diagnostics_archive_contains_no_secrets() {
    let (cluster, _) = cluster_with_metrics().await;
    let client = cluster.client(0);
    let secret = json!({ "Name": "password", "Data": "aHVudGVyMi1pbi1hLXNlY3JldA==" });
    client.post("/secrets/create", &secret).await.unwrap().ok().unwrap();
    let web = TestRuntime::Process
        .service("web", 1)
        .with("Labels", json!({ "auth": "hunter2-in-a-label" }))
        .with("TaskTemplate.ContainerSpec.Env", json!(["PASSWORD=hunter2-in-a-variable"]));
    client.create_service(&web).await.unwrap();
    cluster.wait_for_running("web", 1, SOON).await.unwrap();
    let tokens = client.swarm().await.unwrap().join_tokens.unwrap();
    std::fs::write(cluster.nodes[0].state_folder().join("crash-2026-01-01T00-00-00Z.txt"), "a crash report")
        .unwrap();

    let folder = tempfile::tempdir().unwrap();
    let unpacked = async |index: usize| -> BTreeMap<String, String> {
        let (file, files) =
            (folder.path().join(format!("{index}.tar")), folder.path().join(format!("files-{index}")));
        let ran = run_swarm(&cluster.nodes[index], &["debug", "bundle", "-o", file.to_str().unwrap()], "")
            .await
            .unwrap();
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert!(ran.stdout.starts_with(&format!("Wrote {} (", file.display())), "{ran:?}");
        std::fs::create_dir(&files).unwrap();
        let tar = Command::new("tar").arg("-C").arg(&files).arg("-xf").arg(&file).status().unwrap();
        assert!(tar.success());
        let folders = [files.clone(), files.join("crashes")];
        let entries = folders.iter().flat_map(std::fs::read_dir).flatten().flatten();
        let plain = entries.filter(|entry| entry.path().is_file());
        let read = |entry: std::fs::DirEntry| {
            (entry.file_name().into_string().unwrap(), std::fs::read_to_string(entry.path()).unwrap())
        };
        plain.map(read).collect()
    };
    let files = unpacked(0).await;
    let parse = |name: &str| serde_json::from_str::<Value>(&files[name]).unwrap();
    assert_eq!(parse("services.json")[0]["Spec"]["Name"], "web");
    assert_eq!(parse("nodes.json").as_array().unwrap().len(), 2);
    assert_eq!(parse("raft.json")["State"], "leader");
    assert!(files["log.txt"].contains("API request handled"), "{}", files["log.txt"]);
    assert!(files["metrics.txt"].contains("swarm_build_info{"));
    assert_eq!(files["crash-2026-01-01T00-00-00Z.txt"], "a crash report");
    assert!(!files.contains_key("missing.txt"), "{}", files["missing.txt"]);
    let all: String = files.values().map(String::as_str).collect();
    let hidden = ["hunter2", "aHVudGVyMi1pbi", "PRIVATE KEY", &tokens.worker, &tokens.manager];
    for text in hidden {
        assert!(!all.contains(text), "the archive contains {text}");
    }

    // A worker has less data than a manager, and its archive lists what is missing.
    let files = unpacked(1).await;
    assert!(files["missing.txt"].contains("nodes.json: "), "{files:?}");
    assert!(files.contains_key("mesh.json") && files.contains_key("log.txt"));
}

/// Receives traces like an OpenTelemetry collector, and adds the requests to `taken`.
async fn receive_traces(listener: TcpListener, taken: Arc<Mutex<Vec<u8>>>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let (mut request, mut length) = (Vec::new(), None);
        while length.is_none_or(|length| request.len() < length) {
            if stream.read_buf(&mut request).await.unwrap_or_default() == 0 {
                break;
            }
            let text = String::from_utf8_lossy(&request).to_lowercase();
            length = text.split_once("\r\n\r\n").and_then(|(head, _)| {
                let body = head.lines().find_map(|line| line.strip_prefix("content-length: "))?;
                Some(head.len() + 4 + body.parse::<usize>().ok()?)
            });
        }
        taken.lock().unwrap().extend(&request);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await;
    }
}

#[tokio::test]
async fn traces_cover_all_steps_from_a_request_to_a_running_task() {
    let collector = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("--trace-endpoint=http://{}", collector.local_addr().unwrap());
    let taken = Arc::new(Mutex::new(Vec::new()));
    let collecting = BackgroundTasks::new();
    collecting.spawn_until_stopped(receive_traces(collector, taken.clone()));
    let nodes = options(1, 0).into_iter().map(|node| node.with_argument(&endpoint)).collect();
    let mut cluster = TestCluster::with_options(1, nodes).await.unwrap();
    cluster.client(0).create_service(&TestRuntime::Process.service("web", 1)).await.unwrap();
    cluster.wait_for_running("web", 1, SOON).await.unwrap();
    // A daemon sends its remaining traces before it exits.
    assert!(cluster.nodes[0].stop().await.unwrap().success());
    let sent = String::from_utf8_lossy(&taken.lock().unwrap()).into_owned();
    assert!(sent.starts_with("POST /v1/traces HTTP/1.1\r\n"), "{sent}");
    for part in ["POST /services", "write", "decide", "preparing", "starting", "swarm.service.name", "web"] {
        assert!(sent.contains(part), "no span contains {part}: {sent}");
    }
    let log = cluster.nodes[0].log();
    assert!(!log.contains("swarm.request.id"), "the log should not contain traces: {log}");
}
