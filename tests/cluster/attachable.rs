//! Containers that users start with `docker run --network` on networks of the cluster. The tests use the real `docker`
//! command and one engine per host. The containers communicate on the network like tasks, and nothing remains after
//! they are removed.

use std::time::Duration;

use harness::cluster::{SOON, TestCluster};
use harness::docker::DockerCommand;
use harness::engine::TestMachines;
use harness::services::{IMAGE, TestRuntime};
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
/// Shell script that prints the address of the container's hostname.
const OWN_ADDRESS: &str = r#"awk -v name=$(hostname) '$2 == name { print $1 }' /etc/hosts"#;
/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);

/// Returns a shell script that runs a web server, whose page contains `name`.
fn serve(name: &str) -> String {
    format!("mkdir /www; echo {name} > /www/index.html; exec httpd -f -p 80 -h /www")
}

/// Requests the page of the host `to` from inside a container, until the page is `expected`.
async fn reaches(cluster: &TestCluster, docker: &DockerCommand, container: &str, to: &str, expected: &str) {
    let page = async || {
        let output = docker.run(&["exec", container, "sh", "-c", PAGE, to]).await;
        let output = output.map_err(|error| format!("{error:#}"))?;
        if output.stdout == expected { Ok(()) } else { Err(format!("{output:?}")) }
    };
    cluster.wait_until(&format!("{container} reaches {to}"), SOON, page).await.unwrap();
}

#[tokio::test]
async fn standalone_containers_use_attachable_networks_on_every_node() {
    let machines = TestMachines::start(2).await;
    let mut cluster = TestCluster::with_options(1, machines.nodes).await.unwrap();
    let client = cluster.client(0);
    let docker = |index: usize| machines.engines[index].docker().with_socket(cluster.client(index).socket());
    let (manager, worker) = (docker(0), docker(1));
    for network in ["front", "back"] {
        manager
            .run_successfully(&["network", "create", "-d", "overlay", "--attachable", network])
            .await
            .unwrap();
    }
    manager.run_successfully(&["network", "create", "-d", "overlay", "closed"]).await.unwrap();
    let admins = ["network", "create", "-d", "overlay", "--attachable", "admins"];
    manager.run_successfully(&admins).await.unwrap();
    let agent = TestRuntime::Docker
        .service("agent", 0)
        .with("TaskTemplate.ContainerSpec.Privileged", json!(true))
        .with("TaskTemplate.Networks", json!([{ "Target": "admins" }]));
    client.create_service(&agent).await.unwrap();
    let place = format!("node.id=={}", cluster.id(1));
    let web = TestRuntime::Docker
        .service("web", 1)
        .shell(&serve("web"))
        .with("TaskTemplate.Placement", json!({ "Constraints": [place] }))
        .with("TaskTemplate.Networks", json!([{ "Target": "front" }]));
    client.create_service(&web).await.unwrap();
    let task = cluster.wait_for_running("web", 1, LATER).await.unwrap().remove(0);

    // A short-lived container reaches the service immediately, on either node.
    for docker in [&manager, &worker] {
        let page = docker
            .run_successfully(&["run", "--rm", "--network", "front", IMAGE, "sh", "-c", PAGE, "web"])
            .await;
        assert_eq!(page.unwrap(), "web");
    }

    // Services and other standalone containers find a long-running container by its name and its aliases.
    let run = async |docker: &DockerCommand, name: &str, network: &str, more: &[&str]| {
        let arguments = [&["run", "-d", "--name", name, "--network", network], more].concat();
        docker.run_successfully(&[&arguments[..], &[IMAGE, "sh", "-c", &serve(name)]].concat()).await.unwrap()
    };
    run(&manager, "tool", "front", &["--network-alias", "hammer"]).await;
    run(&worker, "other", "front", &["--hostname", "saw"]).await;
    run(&manager, "alien", "back", &[]).await;
    reaches(&cluster, &manager, "tool", "web", "web").await;
    reaches(&cluster, &manager, "tool", "other", "other").await;
    // The engine itself resolves the names of containers on the same node, to addresses that are not on `front`.
    run(&manager, "near", "front", &[]).await;
    reaches(&cluster, &manager, "near", "tool", "tool").await;
    let output = manager.run(&["exec", "near", "sh", "-c", PAGE, "alien"]).await.unwrap();
    assert_eq!(
        output.stdout, "",
        "a container should not reach a container on another network of the same node"
    );
    reaches(&cluster, &worker, "other", "hammer", "tool").await;
    // The engine of the task resolves `tool` to this container, which is on another network.
    run(&worker, "impostor", "back", &["--hostname", "tool"]).await;
    reaches(&cluster, &worker, &task.container, "tool", "tool").await;
    reaches(&cluster, &worker, &task.container, "saw", "other").await;
    worker.run_successfully(&["rm", "--force", "impostor"]).await.unwrap();
    // A standalone container has its cluster address, which only containers on its network can ping.
    let address = manager.run_successfully(&["exec", "tool", "sh", "-c", OWN_ADDRESS]).await.unwrap();
    assert!(address.starts_with("10.0."), "{address}");
    let ping = async |docker: &DockerCommand, from: &str| {
        let output = docker.run_successfully(&["exec", from, "ping", "-c", "1", "-W", "1", &address]).await;
        output.map_err(|error| format!("{error:#}"))
    };
    cluster
        .wait_until("a task pings `tool`", SOON, async || ping(&worker, &task.container).await)
        .await
        .unwrap();
    ping(&manager, "alien").await.expect_err("a container on another network should get no response");
    // The container sees the cluster address of a caller on another node.
    let caller = worker.run_successfully(&["exec", &task.container, "sh", "-c", OWN_ADDRESS]).await.unwrap();
    let connect = format!("sleep 1000 | nc {address} 80");
    worker.run_successfully(&["exec", "-d", &task.container, "sh", "-c", &connect]).await.unwrap();
    let find = format!("netstat -tn | grep -F {caller}:");
    let is_seen = async || {
        let output = manager.run_successfully(&["exec", "tool", "sh", "-c", &find]).await;
        output.map_err(|error| format!("{error:#}"))
    };
    cluster.wait_until("`tool` sees the address of its caller", SOON, is_seen).await.unwrap();
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let own = manager.run_successfully(&["inspect", "-f", format, "tool"]).await.unwrap();
    for to in ["tool", "hammer", "web", &own] {
        let output = manager.run(&["exec", "alien", "sh", "-c", PAGE, to]).await.unwrap();
        assert_eq!(output.stdout, "", "a container on another network should not reach {to}");
    }

    let cases = [
        (&manager, "closed", "network closed not manually attachable"),
        (&worker, "closed", "network closed not manually attachable"),
        (&worker, "nobody", "network nobody not found"),
        (&worker, "admins", "whose users are not admins"),
    ];
    for (docker, network, reason) in cases {
        let output = docker.run(&["run", "--rm", "--network", network, IMAGE, "true"]).await.unwrap();
        assert!(output.code != Some(0) && output.stderr.contains(reason), "{output:?}");
    }
    manager.run_successfully(&["service", "rm", "agent"]).await.unwrap();

    // `docker run` reports that the network has no free address. If the engine cannot create the container, its address
    // is released, too.
    manager
        .run_successfully(&[
            "network",
            "create",
            "-d",
            "overlay",
            "--attachable",
            "--subnet",
            "10.77.0.0/29",
            "small",
        ])
        .await
        .unwrap();
    let full =
        TestRuntime::Docker.service("full", 5).with("TaskTemplate.Networks", json!([{ "Target": "small" }]));
    client.create_service(&full).await.unwrap();
    let refused = async || {
        let output = worker.run(&["run", "--rm", "--network", "small", IMAGE, "true"]).await;
        let output = output.map_err(|error| format!("{error:#}"))?;
        let is_told = output.stderr.contains("network small has no free address: all 5 are given out");
        if is_told { Ok(()) } else { Err(format!("{output:?}")) }
    };
    cluster.wait_until("`docker run` on a full network fails", SOON, refused).await.unwrap();
    client.remove_service("full").await.unwrap();
    let arguments = ["run", "--pull", "never", "--network", "front", "nobody/has:this", "true"];
    let output = manager.run(&arguments).await.unwrap();
    assert!(output.stderr.contains("No such image"), "{output:?}");

    // Standalone containers are not listed as services, and a network cannot be removed while such a container uses it.
    assert_eq!(manager.run_successfully(&["service", "ls", "--format", "{{.Name}}"]).await.unwrap(), "web");
    client.remove_service("web").await.unwrap();
    let refused = manager.run(&["network", "rm", "back"]).await.unwrap();
    assert!(refused.stderr.contains("network back is in use by container alien"), "{refused:?}");

    // Standalone containers keep running while the daemon of their node is down, and are still connected after its
    // restart. A newer task with the same label does not take their place.
    let format = r#"{{index .Config.Labels "swarm.attachment"}}"#;
    let attachment = worker.run_successfully(&["inspect", "-f", format, "other"]).await.unwrap();
    let impostor = TestRuntime::Docker
        .service("impostor", 1)
        .with("TaskTemplate.Placement", json!({ "Constraints": [place] }))
        .with("TaskTemplate.ContainerSpec.Labels", json!({ "swarm.attachment": attachment }));
    client.create_service(&impostor).await.unwrap();
    cluster.wait_for_running("impostor", 1, LATER).await.unwrap();
    cluster.nodes[1].kill();
    cluster.nodes[1].launch().await.unwrap();
    reaches(&cluster, &manager, "tool", "other", "other").await;

    for (docker, containers) in [(&manager, &["tool", "near", "alien"][..]), (&worker, &["other"])] {
        docker.run_successfully(&[&["rm", "-f"], containers].concat()).await.unwrap();
    }
    for network in ["front", "back"] {
        let gone = async || {
            let output = manager.run(&["network", "rm", network]).await;
            let output = output.map_err(|error| format!("{error:#}"))?;
            if output.code == Some(0) { Ok(()) } else { Err(output.stderr) }
        };
        cluster.wait_until(&format!("the network {network} can be removed"), SOON, gone).await.unwrap();
    }
    for engine in &machines.engines {
        let gone = async || {
            let arguments = ["network", "ls", "--format", "{{.Name}}", "-f", "name=swarm-"];
            match engine
                .docker()
                .run_successfully(&arguments)
                .await
                .map_err(|error| format!("{error:#}"))?
                .as_str()
            {
                "" => Ok(()),
                left => Err(left.to_owned()),
            }
        };
        cluster.wait_until("the engines have no network of the cluster left", LATER, gone).await.unwrap();
    }
}
