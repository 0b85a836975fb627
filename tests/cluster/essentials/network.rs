//! Tasks find each other by name and connect to each other, but only if they share a network.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::services::{TestRuntime, TestSpec};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{PEER, swarm};

/// Test program that connects to other tasks when it receives a command.
const CALLER: &str = env!("CARGO_BIN_EXE_mesh-caller");
/// Port on which both programs listen. Each task has its own address.
const TARGET: u16 = 28_700;

pub async fn processes_reach_each_other_by_name_only_on_shared_networks() {
    let mut cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let client = cluster.client(0);
    swarm(&cluster.nodes[0], "network create --driver overlay front").await;
    swarm(&cluster.nodes[0], "network create --driver overlay back").await;
    client.create_service(&service_on_networks("db", 3, &[PEER, "serve"], &["back"])).await.unwrap();
    let web = published(service_on_networks("web", 1, &[CALLER], &["front", "back"]), 28_701);
    client.create_service(&web).await.unwrap();
    client
        .create_service(&published(service_on_networks("stranger", 1, &[CALLER], &["front"]), 28_702))
        .await
        .unwrap();
    for (service, tasks) in [("db", 3), ("web", 1), ("stranger", 1)] {
        cluster.wait_for_running(service, tasks, SOON).await.unwrap();
    }
    let door = |port| SocketAddr::new(cluster.nodes[0].addr().ip(), port);
    let (web, stranger) = (door(28_701), door(28_702));

    let is_page = |answer: &str| !answer.starts_with("error") && !answer.is_empty();
    let address = wait_for_result(&cluster, web, "look db", |answer| answer.starts_with("10.0.")).await;
    wait_for_result(&cluster, web, &format!("http db:{TARGET}"), is_page).await;
    let mut seen = BTreeSet::new();
    for _ in 0..40 {
        seen.insert(run_on_caller(web, &format!("http db:{TARGET}")).await.unwrap());
    }
    assert_eq!(seen.len(), 3, "requests should reach all tasks: {seen:?}");
    let tasks =
        wait_for_result(&cluster, web, "look tasks.db", |answer| answer.split(' ').count() == 3).await;
    for task in tasks.split(' ') {
        let page = wait_for_result(&cluster, web, &format!("http {task}:{TARGET}"), is_page).await;
        assert!(seen.contains(&page), "the address of a task should lead to this task: {page}");
    }
    let datagram = wait_for_result(&cluster, web, &format!("udp db:{TARGET}"), is_page).await;
    assert!(datagram.ends_with(": hello"), "{datagram}");
    for target in tasks.split(' ').chain([address.as_str()]) {
        wait_for_result(&cluster, web, &format!("ping {target}"), |answer| answer == "pong").await;
    }

    // A task that shares no network with `db` can neither resolve its name nor connect to its address.
    for words in [
        "look db".to_owned(),
        format!("http {address}:{TARGET}"),
        format!("http db:{TARGET}"),
        format!("ping {address}"),
    ] {
        let answer = run_on_caller(stranger, &words).await.unwrap();
        assert!(answer.starts_with("error"), "{words}: {answer}");
    }
    wait_for_result(&cluster, stranger, "look web", |answer| answer.starts_with("10.0.")).await;

    let worker = SocketAddr::new(cluster.nodes[1].addr().ip(), 28_701);
    wait_for_result(&cluster, worker, &format!("http db:{TARGET}"), is_page).await;
    let caller = client.tasks("web").await.unwrap().remove(0).node;

    // Names, connections and isolation also work while no daemon is running.
    cluster.nodes.iter_mut().for_each(|node| node.kill_daemon());
    for verb in ["http", "udp"].repeat(5) {
        wait_for_result(&cluster, web, &format!("{verb} db:{TARGET}"), is_page).await;
    }
    let answer = run_on_caller(stranger, &format!("http {address}:{TARGET}")).await.unwrap();
    assert!(answer.starts_with("error"), "{answer}");

    // If the manager's machine is lost, the other tasks still reach each other.
    if cluster.index_of(&caller) != Some(0) {
        cluster.nodes[0].kill();
        for _ in 0..10 {
            wait_for_result(&cluster, worker, &format!("http db:{TARGET}"), is_page).await;
        }
    }
}

/// Returns a service on these networks. Its tasks run `command`, with the port as the last argument.
fn service_on_networks(name: &str, replicas: u64, command: &[&str], networks: &[&str]) -> TestSpec {
    let target = TARGET.to_string();
    let networks: Vec<_> = networks.iter().map(|name| json!({ "Target": name })).collect();
    let command: Vec<&str> = command.iter().copied().chain([target.as_str()]).collect();
    TestRuntime::Process
        .service(name, replicas)
        .with("TaskTemplate.ContainerSpec.Command", json!(command))
        .with(
            "TaskTemplate.ContainerSpec.ReadyCheck",
            json!({ "Tcp": { "Port": TARGET }, "Interval": 100_000_000 }),
        )
        .with("TaskTemplate.Networks", json!(networks))
}

fn published(spec: TestSpec, port: u16) -> TestSpec {
    spec.with("EndpointSpec", json!({ "Ports": [{ "TargetPort": TARGET, "PublishedPort": port }] }))
}

/// Sends a command to `mesh-caller` behind a published port, and returns its response.
async fn run_on_caller(door: SocketAddr, words: &str) -> Result<String, String> {
    let exchange = async {
        let mut stream = TcpStream::connect(door).await?;
        stream.write_all(format!("{words}\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = tokio::time::timeout(Duration::from_secs(30), exchange).await;
    answer.map_err(|_| "`mesh-caller` does not respond".to_owned())?.map_err(|error| error.to_string())
}

/// Sends a command to `mesh-caller` until `wanted` accepts the response, and returns this response.
async fn wait_for_result(
    cluster: &TestCluster,
    door: SocketAddr,
    words: &str,
    wanted: impl Fn(&str) -> bool,
) -> String {
    cluster
        .wait_until(&format!("{door}: {words}"), SOON, async || {
            let answer = run_on_caller(door, words).await?;
            if wanted(&answer) { Ok(answer) } else { Err(answer) }
        })
        .await
        .unwrap()
}
