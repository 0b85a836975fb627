//! Images without a registry: three nodes with separate Docker Engines, one of which builds the images.
//!
//! Not here: which node sends an image (`manager/server/src/images`), and what a node accepts
//! (`worker/agent/src/runtime/docker/images`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::engine::{TestEngine, start_engines};
use harness::run;
use harness::services::IMAGE;
use model::engine_api::access::AuditAnswer;
use model::limits::FRAME_BYTES_MAX;
use model::wire::images::{ImageRequest, ImageResponse};
use system::clock::SystemClock;
use system::frame::{expect_message, write_message};
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use transport::quic::{QuicSettings, QuicTransport};
use transport::{Peer, StreamKind, Transport};

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);
/// Sizes of the two layers above the base image.
const LOWER_LAYER_BYTES: usize = 6_000_000;
const TOP_LAYER_BYTES: usize = 200_000;
/// Maximum size of the base image. Each engine has created a different base image, so the first transfer contains it.
const BASE_BYTES_MAX: usize = 4_000_000;
/// Maximum size of the metadata in the archive of an image.
const METADATA_BYTES_MAX: usize = 50_000;
/// Part of an exported image after which `EngineProxy` stops. It is larger than the base image, which is not sent.
const STALL_BYTES: usize = 4_000_000;

/// Forwards the requests of a node to its Docker Engine. Can stop in the middle of an image that the node sends.
struct EngineProxy {
    socket: PathBuf,
    state: Arc<ProxyState>,
    tasks: BackgroundTasks,
}

#[derive(Default)]
struct ProxyState {
    must_stall: AtomicBool,
    is_stalled: AtomicBool,
}

impl EngineProxy {
    fn start(engine: &Path) -> Self {
        let proxy = Self {
            socket: run::folder().join("proxy.sock"),
            state: Arc::default(),
            tasks: BackgroundTasks::new(),
        };
        let listener = UnixListener::bind(&proxy.socket).unwrap();
        let (engine, state, tasks) = (engine.to_owned(), proxy.state.clone(), proxy.tasks.clone());
        proxy.tasks.spawn_until_stopped(async move {
            while let Ok((node, _)) = listener.accept().await {
                let (engine, state) = (engine.clone(), state.clone());
                tasks.spawn_until_stopped(async move {
                    let Ok(engine) = UnixStream::connect(engine).await else { return };
                    forward(node, engine, &state).await;
                });
            }
        });
        proxy
    }
}

async fn forward(node: UnixStream, engine: UnixStream, state: &ProxyState) {
    let (mut from_node, mut to_node) = node.into_split();
    let (mut from_engine, mut to_engine) = engine.into_split();
    let is_export = AtomicBool::new(false);
    let requests = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from_node.read(&mut buffer).await {
            let head = String::from_utf8_lossy(&buffer[..length.min(200)]).into_owned();
            let line = head.lines().next().unwrap_or_default();
            is_export.fetch_or(line.contains("/images/") && line.contains("/get"), Ordering::Relaxed);
            if to_engine.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
        let _ = to_engine.shutdown().await; // the engine may have closed the connection
    };
    let responses = async {
        let (mut buffer, exported) = (vec![0; 64 << 10], AtomicUsize::new(0));
        while let Ok(length @ 1..) = from_engine.read(&mut buffer).await {
            if is_export.load(Ordering::Relaxed)
                && exported.fetch_add(length, Ordering::Relaxed) > STALL_BYTES
                && state.must_stall.load(Ordering::Relaxed)
            {
                state.is_stalled.store(true, Ordering::Relaxed);
                std::future::pending::<()>().await;
            }
            if to_node.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
        let _ = to_node.shutdown().await; // the node may have closed the connection
    };
    tokio::join!(requests, responses);
}

/// Folder with a Compose file and the files of its image.
struct ImageSource(PathBuf);

impl ImageSource {
    fn new() -> Self {
        let source = Self(run::folder());
        let dockerfile = format!("FROM {IMAGE}\nCOPY lower /lower\nCOPY top /top\n");
        source.write("Dockerfile", dockerfile.as_bytes());
        source.write("stack.yaml", STACK.as_bytes());
        source.set_version(1, 1);
        source
    }

    fn set_version(&self, lower: u8, top: u8) {
        self.write("lower", &vec![lower; LOWER_LAYER_BYTES]);
        self.write("top", &vec![top; TOP_LAYER_BYTES]);
    }

    fn write(&self, name: &str, content: &[u8]) {
        std::fs::write(self.0.join(name), content).unwrap();
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).to_string_lossy().into_owned()
    }
}

const STACK: &str = r#"
services:
  web:
    image: shop:1
    build: .
    command: ["sleep", "100000"]
    stop_signal: SIGKILL
    deploy:
      mode: global
      placement: { constraints: ["node.role==manager"] }
      update_config: { parallelism: 0, monitor: 100ms }
"#;

async fn swarm(cluster: &TestCluster, index: usize, arguments: &[&str]) -> String {
    let output = run_swarm(&cluster.nodes[index], arguments, "").await.unwrap();
    assert_eq!(output.code, Some(0), "swarm {arguments:?}: {output:?}");
    output.stdout + &output.stderr
}

/// Returns the number of bytes that a node has received from other nodes as images.
async fn received_bytes(cluster: &TestCluster, index: usize) -> usize {
    let page = cluster.client(index).get("/swarm/x/metrics").await.unwrap().ok().unwrap();
    let page = String::from_utf8_lossy(&page.body).into_owned();
    let value = page.lines().find_map(|line| line.strip_prefix("swarm_image_bytes_received_total "));
    value.expect("the metric exists").parse().unwrap()
}

/// Returns the IDs of all images of an engine, including unnamed ones.
async fn images(engine: &TestEngine) -> BTreeSet<String> {
    let ids = engine.docker().run_successfully(&["images", "--no-trunc", "--quiet"]).await.unwrap();
    ids.lines().map(str::to_owned).collect()
}

/// Requests an image with the certificate of a worker that has no task, and expects a rejection in the audit log.
async fn request_without_a_task(cluster: &mut TestCluster, worker: usize, image: &str) {
    let identity = cluster.nodes[worker].identity().unwrap();
    cluster.nodes[worker].kill();
    let tasks = BackgroundTasks::new();
    let settings = QuicSettings::new(run::address());
    let (transport, _arrivals) =
        QuicTransport::start(settings, identity, &tasks, Arc::new(SystemClock)).unwrap();
    let manager = Peer { node: cluster.id(0).parse().unwrap(), addr: cluster.nodes[0].addr() };
    let mut stream = transport.open(manager, StreamKind::ImageRequest).await.unwrap();
    let request = ImageRequest { image: image.into(), ticket: 1, layers: Vec::new(), excluded: Vec::new() };
    write_message(&mut stream.send, &request).await.unwrap();
    let response = expect_message::<ImageResponse>(&mut stream.recv, FRAME_BYTES_MAX);
    let response = tokio::time::timeout(SOON, response).await.expect("the manager responds").unwrap();
    assert!(matches!(response, ImageResponse::Unavailable { .. }), "{response:?}");
    let (name, id) = (image, cluster.id(worker));
    let recorded = async || {
        let answer = cluster.client(0).get("/swarm/x/audit?outcome=refused").await.unwrap();
        let answer: AuditAnswer = answer.json().unwrap();
        let is_it = answer.records.iter().any(|record| record.object.name == name && record.who.name == id);
        if is_it { Ok(()) } else { Err(format!("{:?}", answer.records)) }
    };
    cluster.wait_until("the audit log contains the rejected request", SOON, recorded).await.unwrap();
    transport.stop().await;
    tasks.stop().await;
}

#[tokio::test]
async fn built_image_reaches_all_nodes_without_a_registry() {
    let mut nodes = options(3, 1);
    let engines = start_engines(&mut nodes[..3]).await;
    let proxies: Vec<EngineProxy> =
        engines.iter().map(|engine| EngineProxy::start(&engine.socket())).collect();
    let sockets = proxies.iter().map(|proxy| format!("--engine=unix://{}", proxy.socket.display()));
    for (node, engine) in nodes.iter_mut().zip(sockets.chain(["--engine=none".to_owned()])) {
        node.arguments = vec![engine];
    }
    let mut cluster = TestCluster::with_slow_failure_detection(3, nodes).await.unwrap();

    // Both other nodes need all layers, and after a change only the top layer.
    let source = ImageSource::new();
    let file = source.path("stack.yaml");
    let deploy = ["stack", "deploy", "--build", "-c", file.as_str(), "shop"];
    let everything = LOWER_LAYER_BYTES + TOP_LAYER_BYTES;
    for (top, size, more) in [(1, everything, BASE_BYTES_MAX), (2, TOP_LAYER_BYTES, METADATA_BYTES_MAX)] {
        source.set_version(1, top);
        let before = [received_bytes(&cluster, 1).await, received_bytes(&cluster, 2).await];
        let output = swarm(&cluster, 0, &deploy).await;
        assert!(output.contains("3/3 running"), "{output}");
        let id = engines[0].docker().run_successfully(&["inspect", "-f", "{{.Id}}", "shop:1"]).await.unwrap();
        for (index, engine) in engines.iter().enumerate() {
            let filter = format!("ancestor={id}");
            let running = engine.docker().run_successfully(&["ps", "-q", "--filter", &filter]).await.unwrap();
            assert_eq!(running.lines().count(), 1, "node {index} must run the new image");
        }
        for (index, before) in [1, 2].into_iter().zip(before) {
            let received = received_bytes(&cluster, index).await - before;
            assert!((size..size + more).contains(&received), "{received} of {size} bytes");
        }
    }
    // A comparison detects changed source files, but the name of the image stays with the deployed version.
    let diff = ["stack", "diff", "--build", "-c", file.as_str(), "shop"];
    let named = async || engines[0].docker().run_successfully(&["images", "-q", "shop:1"]).await.unwrap();
    let deployed = named().await;
    for (top, expected) in
        [(2, "Stack shop is up to date"), (9, "update service shop_web (replaces its tasks)")]
    {
        source.set_version(1, top);
        let output = swarm(&cluster, 0, &diff).await;
        assert!(output.contains(expected), "{output}");
    }
    assert_eq!(named().await, deployed);

    let services = cluster.nodes[0].socket();
    let services =
        engines[0].docker().with_socket(&services).run_successfully(&["service", "ls"]).await.unwrap();
    assert!(services.ends_with(" shop:1"), "{services}");

    // Two nodes have the next image. The one that sends it to the third node fails during the transfer.
    source.set_version(3, 3);
    let folder = source.path("");
    engines[0].docker().run_successfully(&["build", "--tag", "late:1", &folder]).await.unwrap();
    let (second, third) = (cluster.id(1).to_owned(), cluster.id(2).to_owned());
    swarm(&cluster, 0, &["image", "push", "--node", &second, "late:1"]).await;
    let late = engines[1].docker().run_successfully(&["inspect", "-f", "{{.Id}}", "late:1"]).await.unwrap();
    request_without_a_task(&mut cluster, 3, &format!("late:1@{late}")).await;
    for proxy in &proxies {
        proxy.state.must_stall.store(true, Ordering::Relaxed);
    }
    let (before, mut expected) = (received_bytes(&cluster, 2).await, images(&engines[2]).await);
    let place = format!("node.id=={third}");
    let create = ["service", "create", "--detach", "--name", "late", "--constraint", &place, "late:1"];
    swarm(&cluster, 0, &[&create[..], &["sleep", "100000"]].concat()).await;
    let stalled = async || {
        let sender = proxies.iter().position(|proxy| proxy.state.is_stalled.load(Ordering::Relaxed));
        let received = received_bytes(&cluster, 2).await - before;
        sender.filter(|_| received > METADATA_BYTES_MAX).ok_or_else(|| format!("{received} bytes received"))
    };
    let sender = cluster.wait_until("a transfer is in progress", SOON, stalled).await.unwrap();
    assert_eq!(images(&engines[2]).await, expected, "the image is not complete yet");
    for proxy in &proxies {
        proxy.state.must_stall.store(false, Ordering::Relaxed);
    }
    cluster.nodes[sender].kill();
    cluster.wait_for_running("late", 1, LATER).await.unwrap();

    // Nothing remains of the interrupted transfer.
    expected.insert(late);
    assert_eq!(images(&engines[2]).await, expected);
    let data = engines[2].socket().with_file_name("data");
    let rest = ["tmp", "image/vfs/layerdb/tmp"].map(|folder| data.join(folder));
    let rest = rest.iter().filter_map(|folder| std::fs::read_dir(folder).ok()).flatten().flatten();
    let rest: Vec<PathBuf> = rest.map(|entry| entry.path()).collect();
    assert!(rest.is_empty(), "{rest:?}");
    join_all(proxies.iter().map(|proxy| proxy.tasks.stop())).await;
}
