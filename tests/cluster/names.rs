//! Tasks that find each other by name and connect to each other, in real clusters. This works between all nodes, but
//! only for tasks that share a network.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster};
use harness::engine::TestMachines;
use harness::services::{TestRuntime, TestSpec};
use serde_json::json;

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

pub async fn create_network(cluster: &TestCluster, name: &str) {
    let body = json!({ "Name": name, "Driver": "overlay", "CheckDuplicate": true });
    cluster.client(0).post("/networks/create", &body).await.unwrap().ok().unwrap();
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
#[ignore = "long"]
async fn containers_on_different_hosts_reach_each_other_only_on_shared_networks() {
    let machines = TestMachines::start(3).await;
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
    let mut machines = TestMachines::start(1).await;
    // The first attempt to redirect the connections of containers fails, as it does on an overloaded machine.
    let programs = tempfile::tempdir().unwrap();
    let path = std::env::var("PATH").unwrap();
    let script = format!(
        r#"#!/bin/sh
        rules=$(cat)
        case $rules in *"delete table"*"redirect to"*) mkdir "$0.failed" 2>/dev/null && exit 1 ;; esac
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

    // The engine's DNS server knows the containers of all stacks. It listens on a random port of 127.0.0.11.
    let bypass = r#"port=$(sed -n 's/.*: 0B00007F:\([0-9A-F]*\) .* 0A .*/\1/p' /proc/net/tcp)
        nc -w 2 127.0.0.11 $((0x$port)) </dev/null 2>/dev/null && echo open || echo "blocked ${port:+port}""#;
    let output =
        machines.engines[0].docker().run_successfully(&["exec", &container, "sh", "-c", bypass]).await;
    assert_eq!(output.unwrap(), "blocked port");
}
