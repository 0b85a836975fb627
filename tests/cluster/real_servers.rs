//! Third-party servers as services: nginx, PostgreSQL and Redis. Their own clients connect through nodes that do not
//! run the server.
//!
//! By default, each client works for one second. `SWARM_REAL_SECONDS=120` runs a longer test.

mod clients;
mod servers;

use std::path::PathBuf;
use std::time::Duration;

use clients::ServerAddress;
use harness::cluster::{SOON, TestCluster, options};
use harness::services::{TestRuntime, TestSpec};
use harness::{require, run};
use serde_json::json;

/// Returns how long each client generates load.
fn load_time() -> Duration {
    let set = std::env::var("SWARM_REAL_SECONDS").ok();
    let seconds = set.map_or(1, |text| text.parse().expect("SWARM_REAL_SECONDS is a number of seconds"));
    Duration::from_secs(seconds)
}

/// Restricts a service to one node, and publishes its port on all nodes.
fn publish_on_node(spec: TestSpec, node: &str, (target, published): (u16, u16)) -> TestSpec {
    spec.with("TaskTemplate.Placement", json!({ "Constraints": [format!("node.id=={node}")] }))
        .with("EndpointSpec", json!({ "Ports": [{ "TargetPort": target, "PublishedPort": published }] }))
}

#[tokio::test]
async fn nginx_postgres_and_redis_work_through_other_nodes() {
    servers::require_programs();
    let cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let client = cluster.client(0);
    let services = [
        (servers::nginx(), 0, (servers::NGINX_PORT, 28_710)),
        (servers::postgres(), 1, (servers::POSTGRES_PORT, 28_711)),
        (servers::redis(), 2, (servers::REDIS_PORT, 28_712)),
    ];
    for (spec, node, ports) in services {
        client.create_service(&publish_on_node(spec, cluster.id(node), ports)).await.unwrap();
    }
    for name in ["web", "db", "cache"] {
        cluster.wait_for_ready(name, 1, SOON).await.unwrap();
    }
    // Each server gets load through the two nodes that do not run it, first through one and then through the other.
    let at = |index: usize, port| ServerAddress {
        host: cluster.nodes[index].addr().ip().to_string(),
        port,
        helper: None,
    };
    for index in 0..3 {
        for (own, port) in [(0, 28_710), (1, 28_711), (2, 28_712)] {
            cluster
                .wait_until("the published port leads to the server", SOON, async || {
                    clients::connects(&at(index, port)).await.map_err(|error| format!("{own}: {error:#}"))
                })
                .await
                .unwrap();
        }
    }
    let time = load_time();
    tokio::try_join!(
        clients::use_nginx(at(1, 28_710), time),
        clients::use_postgres(at(2, 28_711), time),
        clients::use_redis(at(0, 28_712), time),
    )
    .unwrap();
    tokio::try_join!(
        clients::use_nginx(at(2, 28_710), time),
        clients::use_postgres(at(0, 28_711), time),
        clients::use_redis(at(1, 28_712), time),
    )
    .unwrap();
}

/// Starts a task that runs scripts of the test on this network and node. Returns the folder in which it finds them.
async fn start_helper(cluster: &TestCluster, name: &str, network: &str, node: usize) -> PathBuf {
    let room = run::folder();
    let spec = TestRuntime::Process
        .service(name, 1)
        .shell(clients::HELPER)
        .env(&[&format!("ROOM={}", room.display())])
        .with("TaskTemplate.Networks", json!([{ "Target": network }]))
        .with("TaskTemplate.Placement", json!({ "Constraints": [format!("node.id=={}", cluster.id(node))] }));
    cluster.client(0).create_service(&spec).await.unwrap();
    cluster.wait_for_running(name, 1, SOON).await.unwrap();
    room
}

#[tokio::test]
#[ignore = "long"]
async fn tasks_reach_nginx_postgres_and_redis_only_on_shared_networks() {
    require::root();
    servers::require_programs();
    let cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let client = cluster.client(0);
    for name in ["back", "front"] {
        let network = json!({ "Name": name, "Driver": "overlay", "CheckDuplicate": true });
        client.post("/networks/create", &network).await.unwrap().ok().unwrap();
    }
    // The servers run on nodes 0 and 1. The clients run on node 2.
    for (spec, node) in [(servers::nginx(), 0), (servers::postgres(), 1), (servers::redis(), 1)] {
        let place = json!({ "Constraints": [format!("node.id=={}", cluster.id(node))] });
        let spec = spec.with("TaskTemplate.Networks", json!([{ "Target": "back" }]));
        client.create_service(&spec.with("TaskTemplate.Placement", place)).await.unwrap();
    }
    for name in ["web", "db", "cache"] {
        cluster.wait_for_ready(name, 1, SOON).await.unwrap();
    }
    let friend = start_helper(&cluster, "friend", "back", 2).await;
    let stranger = start_helper(&cluster, "stranger", "front", 2).await;
    let at = |host: &str, port, from: &PathBuf| ServerAddress {
        host: host.into(),
        port,
        helper: Some(from.clone()),
    };
    let places =
        [("web", servers::NGINX_PORT), ("db", servers::POSTGRES_PORT), ("cache", servers::REDIS_PORT)];
    const CONNECT: &str = "timeout 5 bash -c 'exec 3<>/dev/tcp/$0/$1' $HOST $PORT";
    const ANSWERS: &str = r#"timeout 5 bash -c 'exec 3<>/dev/tcp/$0/$1; printf "PING\r\n\r\n" >&3; [ -n "$(head -c 1 <&3)" ]' $HOST $PORT"#;
    for (name, port) in places {
        let connects = async || {
            let output = clients::shell(&at(name, port, &friend), CONNECT, SOON).await;
            output.map(drop).map_err(|error| format!("{error:#}"))
        };
        cluster.wait_until("the server is reachable by its name", SOON, connects).await.unwrap();
        let found = clients::shell(&at(name, port, &friend), "getent ahostsv4 $HOST", SOON).await.unwrap();
        let address = found.split_whitespace().next().expect("an address");
        assert!(address.starts_with("10."), "{name}: {found}");
        for host in [name, address] {
            // Require a response, because the client's node accepts each connection, even if it does not forward it.
            let output = clients::shell(&at(host, port, &stranger), ANSWERS, SOON).await;
            assert!(output.is_err(), "a task on another network reaches {name} at {host}");
        }
        let found = clients::shell(&at(name, port, &stranger), "getent ahostsv4 $HOST", SOON).await;
        assert!(found.is_err(), "a task on another network resolves {name}: {found:?}");
    }
    let time = load_time();
    tokio::try_join!(
        clients::use_nginx(at("web", servers::NGINX_PORT, &friend), time),
        clients::use_postgres(at("db", servers::POSTGRES_PORT, &friend), time),
        clients::use_redis(at("cache", servers::REDIS_PORT, &friend), time),
    )
    .unwrap();
}
