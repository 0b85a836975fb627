//! Rotation of a secret while clients send requests. No request may fail.
//!
//! The test includes a simple load balancer. It sends requests to ready tasks, and tries the next task if a connection
//! is refused. It does not repeat a request after a connection was established. A task that is about to stop reports
//! this with its pre-stop command, and continues until all requests that were sent to it are complete.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use harness::client::NodeClient;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::docker::ProgramOutput;
use harness::run;
use harness::services::{TestRuntime, TestSpec};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{RwLock, watch};

use super::{create, expect_nowhere_else, host_path, secret, value};

/// Number of clients that send requests concurrently.
const CLIENTS: usize = 6;
/// Pause between two checks for stopping tasks, and between two requests of a client.
const PAUSE: Duration = Duration::from_millis(10);

/// Returns a service with three web servers, whose responses contain their secret. They respond slowly, so that
/// requests are in progress whenever a server stops. If the secret contains `bad`, the servers run, but never become
/// ready.
fn key_servers(key: &str, door: &Path, order: &str) -> TestSpec {
    let serve = "mkdir -p www/cgi-bin
        printf '#!/bin/sh\\nsleep 0.2\\necho Content-Type: text/plain\\necho\\ncat %s/key' $SWARM_SECRETS_DIR >www/cgi-bin/key
        chmod 755 www/cgi-bin/key
        exec busybox httpd -f -p 127.0.0.1:$SWARM_PORT_80 -h www";
    let ready = "! grep -q bad $SWARM_SECRETS_DIR/key && \
                 busybox wget -q -O /dev/null http://127.0.0.1:$SWARM_PORT_80/cgi-bin/key";
    let leave = "touch $DOOR/$TASK.leaves; until [ -e $DOOR/$TASK.through ]; do sleep 0.02; done";
    let shell = |line: &str| json!(["/bin/sh", "-c", line]);
    TestRuntime::Process
        .service("web", 3)
        .shell(serve)
        .env(&[&format!("DOOR={}", door.display()), "TASK={{.Task.ID}}"])
        .with("TaskTemplate.ContainerSpec.Secrets", json!([secret(key, "key", "key", (0, 0), 0o444)]))
        .with(
            "TaskTemplate.ContainerSpec.ReadyCheck",
            json!({ "Test": shell(ready), "Interval": 100_000_000, "Timeout": 10_000_000_000_u64 }),
        )
        .with("TaskTemplate.ContainerSpec.PreStop", shell(leave))
        .with("TaskTemplate.ContainerSpec.StopGracePeriod", json!(60_000_000_000_u64))
        .with(
            "EndpointSpec",
            json!({ "Ports": [{ "Protocol": "tcp", "TargetPort": 80, "PublishMode": "host" }] }),
        )
        .update(json!({
            "Parallelism": 1, "Order": order, "Monitor": 500_000_000,
            "ProgressDeadline": 20_000_000_000_u64,
        }))
}

/// Load balancer of the test.
struct TestLoadBalancer {
    folder: PathBuf,
    client: NodeClient,
    /// IDs of the tasks that get no new requests. Each request holds the read lock until it is complete.
    closed: RwLock<BTreeSet<String>>,
}

impl TestLoadBalancer {
    fn new(client: NodeClient) -> Self {
        Self { folder: run::folder(), client, closed: RwLock::default() }
    }

    /// Sends a request to one of the ready tasks. If a connection is established but no response arrives, the request
    /// has failed.
    async fn send_request(&self, turn: usize) -> Result<String, String> {
        let closed = self.closed.read().await;
        let tasks = self.client.get("/tasks").await.map_err(|error| error.to_string())?;
        let tasks: Vec<Value> = tasks.json().map_err(|error| error.to_string())?;
        let port = |task: &Value| {
            let serves = task["Status"]["State"] == "running" && task["Status"]["Ready"] == true;
            let stays = task["ID"].as_str().is_some_and(|id| !closed.contains(id));
            task["Status"]["PortStatus"]["Ports"][0]["PublishedPort"].as_u64().filter(|_| serves && stays)
        };
        let ports: Vec<u64> = tasks.iter().filter_map(port).collect();
        for index in 0..ports.len() {
            let port = ports[(turn + index) % ports.len()];
            match TcpStream::connect(("127.0.0.1", port as u16)).await {
                Ok(stream) => return answer(stream).await.map_err(|error| format!("port {port}: {error}")),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {}
                Err(error) => return Err(format!("port {port}: {error}")),
            }
        }
        Err(format!("all ports refuse connections: {ports:?}"))
    }

    /// Sends requests until `stop` is `true`. Returns the responses and errors of all requests.
    async fn send_requests(&self, stop: watch::Receiver<bool>) -> Vec<Result<String, String>> {
        let clients = (0..CLIENTS).map(async |number| {
            let mut answers = Vec::new();
            while !*stop.borrow() {
                answers.push(self.send_request(number + answers.len()).await);
                tokio::time::sleep(PAUSE).await;
            }
            answers
        });
        join_all(clients).await.into_iter().flatten().collect()
    }

    /// Lets stopping tasks exit, as soon as the requests that were sent to them are complete. Never returns.
    async fn release_stopping_tasks(&self) {
        loop {
            for entry in std::fs::read_dir(&self.folder).unwrap() {
                let name = entry.unwrap().file_name().into_string().unwrap();
                let Some(task) = name.strip_suffix(".leaves") else { continue };
                if !self.closed.read().await.contains(task) {
                    self.closed.write().await.insert(task.to_owned());
                    std::fs::write(self.folder.join(format!("{task}.through")), "").unwrap();
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn stopped_tasks(&self) -> usize {
        self.closed.read().await.len()
    }
}

async fn answer(mut stream: TcpStream) -> std::io::Result<String> {
    stream.write_all(b"GET /cgi-bin/key HTTP/1.0\r\n\r\n").await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    match text.split_once("\n\n") {
        Some((head, body)) if head.contains(" 200 ") && !body.is_empty() => Ok(body.into()),
        _ => Err(std::io::Error::other(format!("{text:?}"))),
    }
}

async fn rotate(cluster: &TestCluster, data: &str) -> ProgramOutput {
    run_swarm(&cluster.nodes[0], &["secret", "rotate", "key", "-"], data).await.unwrap()
}

async fn expect_values(cluster: &TestCluster, value: &str) {
    for task in &cluster.wait_for_running("web", 3, SOON).await.unwrap() {
        assert_eq!(std::fs::read_to_string(host_path(cluster, task, "secrets/key")).unwrap(), value);
    }
}

async fn test_rotation(order: &str) {
    let cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let client = cluster.client(0);
    let (first, second) = (value(), value());
    let key = create(&client, "secret", "key", &first, json!({})).await;
    let door = TestLoadBalancer::new(cluster.client(0));
    client.create_service(&key_servers(&key, &door.folder, order)).await.unwrap();
    let tasks = cluster.wait_for_running("web", 3, SOON).await.unwrap();
    let nodes: BTreeSet<&String> = tasks.iter().map(|task| &task.node).collect();
    assert_eq!(nodes.len(), 3, "each node should run one task");
    cluster
        .wait_until("the servers respond", SOON, async || door.send_request(0).await.map(drop))
        .await
        .unwrap();

    let (stop, stopped) = watch::channel(false);
    let rotations = async {
        let good = rotate(&cluster, &second).await;
        assert_eq!(good.code, Some(0), "{good:?}");
        cluster.wait_for_update_state("web", &["completed"], SOON).await.unwrap();
        expect_values(&cluster, &second).await;
        assert_eq!(door.stopped_tasks().await, 3, "the first three tasks should report that they stop");
        let bad = rotate(&cluster, "bad").await;
        assert_eq!(bad.code, Some(2), "{bad:?}");
        cluster.wait_for_update_state("web", &["rollback_completed"], SOON).await.unwrap();
        expect_values(&cluster, &second).await;
        assert!(door.stopped_tasks().await > 3, "at least one task should try the bad value");
        stop.send_replace(true);
    };
    let all = async { tokio::join!(door.send_requests(stopped), rotations).0 };
    let answers = tokio::select! {
        answers = all => answers,
        () = door.release_stopping_tasks() => unreachable!("this function never returns"),
    };
    let failed: Vec<&String> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
    assert!(failed.is_empty(), "{} of {} requests failed: {failed:#?}", failed.len(), answers.len());
    let got = |value: &String| answers.iter().flatten().filter(|answer| *answer == value).count();
    assert!(got(&first) > 0 && got(&second) > 0, "there should be requests before and after the rotation");
    assert_eq!(got(&first) + got(&second), answers.len(), "no client should get the bad value");
    for turn in 0..3 {
        assert_eq!(door.send_request(turn).await.as_ref(), Ok(&second));
    }
    expect_nowhere_else(&cluster, &second).await;
}

#[tokio::test]
#[ignore = "long"]
async fn start_first_rotation_loses_no_request_and_rolls_back_a_bad_value() {
    test_rotation("start-first").await;
}

#[tokio::test]
#[ignore = "long"]
async fn stop_first_rotation_loses_no_request_and_rolls_back_a_bad_value() {
    test_rotation("stop-first").await;
}
