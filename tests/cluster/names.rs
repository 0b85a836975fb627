//! Tasks that find each other by name and connect to each other, in real clusters. This works between all nodes, but
//! only for tasks that share a network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::engine::TestMachines;
use harness::services::{TestRuntime, TestSpec};
use harness::skip::skipped;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Test program with a web server, which responds with the ID of its task.
const PEER: &str = env!("CARGO_BIN_EXE_mesh-peer");
/// Test program that connects to other tasks when it receives a command.
const CALLER: &str = env!("CARGO_BIN_EXE_mesh-caller");
/// Port on which both programs listen. Each task has its own address.
const TARGET: u16 = 28_700;
/// Shell script that prints the web page of a host, given by name or address. It resolves names with `nslookup`,
/// because no other tool of a static busybox can do this.
const PAGE: &str = r#"
case $0 in
  *[0-9].*[0-9].*[0-9].*[0-9]) address=$0 ;;
  *) address=$(nslookup "$0" | awk '/^Address: / { print $2; exit }') ;;
esac
[ -n "$address" ] && exec timeout 8 wget -q -O - "http://$address/"
"#;
/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);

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

pub async fn create_network(cluster: &TestCluster, name: &str) {
    let body = json!({ "Name": name, "Driver": "overlay", "CheckDuplicate": true });
    cluster.client(0).post("/networks/create", &body).await.unwrap().ok().unwrap();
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

#[tokio::test]
async fn processes_reach_each_other_by_name_only_on_shared_networks() {
    let test = "processes_reach_each_other_by_name_only_on_shared_networks";
    if !nix::unistd::geteuid().is_root() {
        return skipped(test, "root", "only root can redirect connections in the kernel");
    }
    let mut cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let client = cluster.client(0);
    create_network(&cluster, "front").await;
    create_network(&cluster, "back").await;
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

/// Returns a service with one container on this node and these networks. The container runs a web server whose page
/// contains `name`.
fn page_service(name: &str, networks: &[&str], node: usize, cluster: &TestCluster) -> TestSpec {
    let networks: Vec<_> = networks.iter().map(|name| json!({ "Target": name })).collect();
    let place = format!("node.id=={}", cluster.id(node));
    TestRuntime::Docker
        .service(name, 1)
        .shell(&format!("mkdir /www; echo {name} > /www/index.html; exec httpd -f -p 80 -h /www"))
        .with("TaskTemplate.Placement", json!({ "Constraints": [place] }))
        .with("TaskTemplate.Networks", json!(networks))
}

#[tokio::test]
#[ignore = "would make CI too slow: deploy/check-release.sh runs it"]
async fn containers_on_different_hosts_reach_each_other_only_on_shared_networks() {
    let test = "containers_on_different_hosts_reach_each_other_only_on_shared_networks";
    let Some(machines) = TestMachines::start(3, test).await else { return };
    let mut cluster = TestCluster::with_options(1, machines.nodes).await.unwrap();
    let client = cluster.client(0);
    create_network(&cluster, "front").await;
    create_network(&cluster, "back").await;
    // Each network has two containers on different hosts. Another container is on both networks.
    let services = [("a1", 0, "front"), ("a2", 1, "front"), ("b1", 1, "back"), ("b2", 2, "back")];
    for (name, node, create_network) in services {
        client.create_service(&page_service(name, &[create_network], node, &cluster)).await.unwrap();
    }
    client.create_service(&page_service("both", &["front", "back"], 2, &cluster)).await.unwrap();
    let mut containers = BTreeMap::new();
    for (name, node) in services.iter().map(|(name, node, _)| (*name, *node)).chain([("both", 2)]) {
        let task = cluster.wait_for_running(name, 1, LATER).await.unwrap().remove(0);
        containers.insert(name, (node, task.container));
    }
    let ask = async |from: &str, to: &str| {
        let (node, container) = &containers[from];
        machines.engines[*node]
            .docker()
            .run(&["exec", container, "sh", "-c", PAGE, to])
            .await
            .map_err(|error| format!("{error:#}"))
    };
    let reaches = [("a1", "a2"), ("a2", "a1"), ("b1", "b2"), ("b2", "b1"), ("both", "a1"), ("both", "b1")];
    let back = [("a1", "both"), ("b1", "both"), ("a1", "a1"), ("b2", "tasks.b1"), ("a2", "1.a1")];
    for (from, to) in reaches.into_iter().chain(back) {
        let page = async || {
            let output = ask(from, to).await?;
            let expected = to.rsplit('.').next().unwrap_or(to);
            if output.stdout == expected { Ok(()) } else { Err(format!("{output:?}")) }
        };
        cluster.wait_until(&format!("{from} reaches {to}"), SOON, page).await.unwrap();
    }
    // Containers without a common network cannot reach each other by name, by virtual IP or by the container's own
    // address.
    for (from, to) in [("a1", "b1"), ("a2", "b1"), ("b1", "a2"), ("b2", "a1"), ("b1", "a1")] {
        let vip = client.service(to).await.unwrap()["Endpoint"]["VirtualIPs"][0]["Addr"].clone();
        let vip = vip.as_str().and_then(|text| text.split('/').next()).expect("an address").to_owned();
        let (node, container) = &containers[to];
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let own = machines.engines[*node]
            .docker()
            .run_successfully(&["inspect", "-f", format, container])
            .await
            .unwrap();
        for address in [to.to_owned(), vip, own] {
            // A response alone is no error, because a container of another service can have the same address on this
            // host.
            let output = ask(from, &address).await.unwrap();
            assert!(output.stdout != to, "{from} reaches {to} at {address}: {output:?}");
        }
    }
    cluster.nodes[0].kill();
    for (from, to) in [("b1", "b2"), ("a2", "both"), ("both", "b1")] {
        let output = ask(from, to).await.unwrap();
        assert_eq!(output.stdout, to, "without a manager: {output:?}");
    }
}

#[tokio::test]
async fn container_waits_for_the_rules_of_its_node_and_then_resolves_names() {
    let test = "container_waits_for_the_rules_of_its_node_and_then_resolves_names";
    let Some(mut machines) = TestMachines::start(1, test).await else { return };
    // The first attempt to redirect the connections of containers fails, as it does on an overloaded machine.
    let programs = tempfile::tempdir().unwrap();
    let path = std::env::var("PATH").unwrap();
    let script = format!(
        r#"#!/bin/sh
        rules=$(cat)
        case $rules in *"redirect to"*) mkdir "$0.failed" 2>/dev/null && exit 1 ;; esac
        echo "$rules" | PATH='{path}' nft "$@""#
    );
    let nft = programs.path().join("nft");
    std::fs::write(&nft, script).unwrap();
    std::fs::set_permissions(&nft, PermissionsExt::from_mode(0o755)).unwrap();
    let options =
        machines.nodes.remove(0).with_environment("PATH", &format!("{}:{path}", programs.path().display()));
    let cluster = TestCluster::with_options(1, vec![options]).await.unwrap();
    create_network(&cluster, "front").await;
    cluster.client(0).create_service(&page_service("web", &["front"], 0, &cluster)).await.unwrap();
    let container = cluster.wait_for_running("web", 1, LATER).await.unwrap().remove(0).container;
    assert!(programs.path().join("nft.failed").exists());
    let responds = async || {
        let page = machines.engines[0]
            .docker()
            .run_successfully(&["exec", &container, "sh", "-c", PAGE, "web"])
            .await;
        page.map_err(|error| format!("{error:#}"))
    };
    assert_eq!(cluster.wait_until("web reaches itself by name", SOON, responds).await.unwrap(), "web");
}
