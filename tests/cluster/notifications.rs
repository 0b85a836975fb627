//! Notifications of real managers, with a receiver that fails and with managers that are killed.
//!
//! A busy machine can cause further problems, such as a node that is down. The tests ignore the messages about them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use serde_json::Value;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// A server that records the messages of a target with the type `json`.
struct Receiver {
    url: String,
    inbox: Arc<Mutex<Inbox>>,
    tasks: BackgroundTasks,
}

#[derive(Default)]
struct Inbox {
    is_failing: bool,
    /// Each message, and whether it was accepted.
    messages: Vec<(Value, bool)>,
}

impl Receiver {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/confidential", listener.local_addr().unwrap());
        let receiver = Self { url, inbox: Arc::default(), tasks: BackgroundTasks::new() };
        let inbox = receiver.inbox.clone();
        receiver.tasks.spawn_until_stopped(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _ = respond(stream, &inbox).await; // the manager may have been killed
            }
        });
        receiver
    }

    fn set_failing(&self, is_failing: bool) {
        self.inbox.lock().unwrap().is_failing = is_failing;
    }

    /// Returns the IDs of the accepted or the rejected messages that contain this event.
    fn ids(&self, event: &str, kind: &str, are_accepted: bool) -> BTreeSet<String> {
        let inbox = self.inbox.lock().unwrap();
        let matching = inbox.messages.iter().filter(|(message, is_accepted)| {
            let mut items = message["Items"].as_array().into_iter().flatten();
            *is_accepted == are_accepted && items.any(|item| item["Event"] == event && item["Kind"] == kind)
        });
        matching.map(|(message, _)| message["ID"].to_string()).collect()
    }

    async fn wait_for(
        &self,
        cluster: &TestCluster,
        event: &str,
        kind: &str,
        are_accepted: bool,
    ) -> BTreeSet<String> {
        let probe = async || {
            let ids = self.ids(event, kind, are_accepted);
            if ids.is_empty() { Err(format!("{:?}", self.inbox.lock().unwrap().messages)) } else { Ok(ids) }
        };
        cluster.wait_until(&format!("a message with {event} {kind}"), SOON, probe).await.unwrap()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

async fn respond(stream: TcpStream, inbox: &Mutex<Inbox>) -> anyhow::Result<()> {
    let mut stream = BufReader::new(stream);
    let (mut line, mut length) = (String::new(), 0);
    while stream.read_line(&mut line).await? > 2 {
        if let Some(number) = line.strip_prefix("content-length:") {
            length = number.trim().parse()?;
        }
        line.clear();
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    let is_accepted = {
        let mut inbox = inbox.lock().unwrap();
        let is_accepted = !inbox.is_failing;
        inbox.messages.push((serde_json::from_slice(&body)?, is_accepted));
        is_accepted
    };
    let status = if is_accepted { "204 No Content" } else { "503 Service Unavailable" };
    Ok(stream.write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").as_bytes()).await?)
}

async fn cluster_with_target(managers: usize, receiver: &Receiver) -> TestCluster {
    let nodes = options(managers, 0).into_iter().map(|node| node.with_argument("--engine=none"));
    let cluster = TestCluster::with_slow_failure_detection(managers, nodes.collect()).await.unwrap();
    let added = run_swarm(&cluster.nodes[0], &["notify", "add", "-"], &receiver.url).await.unwrap();
    assert!(added.stdout.contains("whsec_"), "{added:?}");
    cluster
}

#[tokio::test]
async fn problem_is_sent_once_although_the_receiver_and_the_leader_fail() {
    let receiver = Receiver::start().await;
    let mut cluster = cluster_with_target(1, &receiver).await;
    let expect = async |cluster: &TestCluster, line: &str, part: &str| {
        let ran = run_swarm(&cluster.nodes[0], &line.split(' ').collect::<Vec<_>>(), "").await.unwrap();
        let text = ran.stdout + &ran.stderr;
        assert!(text.contains(part) && !text.contains("confidential"), "{line}: {text}");
    };
    expect(&cluster, "notify test", "Sent a sample to json").await;
    assert_eq!(receiver.ids("info", "test", true).len(), 1);
    expect(&cluster, "doctor --production", "1 of at least 3 managers").await;

    receiver.set_failing(true);
    expect(&cluster, "notify test", "status 503").await;
    expect(&cluster, "service create --name=check --runtime=process --schedule=off false", "").await;
    expect(&cluster, "job run check", "Run 1 of check failed").await;
    let rejected = receiver.wait_for(&cluster, "error", "job-failed", false).await;
    cluster.nodes[0].kill_daemon();
    receiver.set_failing(false);
    cluster.nodes[0].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert_eq!(receiver.wait_for(&cluster, "error", "job-failed", true).await, rejected);

    expect(&cluster, "service rm check", "check").await;
    assert_eq!(receiver.wait_for(&cluster, "resolved", "job-failed", true).await.len(), 1);
    assert_eq!(receiver.ids("error", "job-failed", true), rejected);
    expect(&cluster, "notify ls", "127.0.0.1").await;
    expect(&cluster, "audit", "notify add").await;
    assert!(!cluster.nodes[0].log().contains("confidential"));
}

#[tokio::test]
async fn lost_quorum_is_sent_and_its_end_survives_a_restart() {
    let receiver = Receiver::start().await;
    let mut cluster = cluster_with_target(2, &receiver).await;
    cluster.nodes[1].kill();
    receiver.wait_for(&cluster, "error", "quorum-lost", true).await;
    let file = cluster.nodes[0].state_folder().join("raft/quorum-alarm");
    let is_stored = async || file.exists().then_some(()).ok_or_else(String::new);
    cluster.wait_until("the alarm is stored", SOON, is_stored).await.unwrap();
    cluster.nodes[0].kill();
    for node in &mut cluster.nodes {
        node.launch().await.unwrap();
    }
    assert_eq!(receiver.wait_for(&cluster, "resolved", "quorum-lost", true).await.len(), 1);
}
