//! A global service makes the calls of Portainer's agent through a mounted `docker.sock`.

use std::collections::BTreeSet;

use harness::cluster::SOON;
use harness::commands::{TestShell, eventually, row};
use harness::require;
use serde_json::Value;

use super::write_file;
use crate::stacks::machines::{Machines, NODES};

const STACK: &str = "
version: '3.8'
services:
  agent:
    image: curl
    volumes: ['/var/run/docker.sock:/var/run/docker.sock']
    networks: [agents]
    deploy: {mode: global}
networks:
  agents: {driver: overlay, attachable: true}
";
const GET: &str = "/bin/server -sS --unix-socket /var/run/docker.sock http://docker";

async fn get(shell: &TestShell, container: &str, path: &str) -> Value {
    let output = shell.run(&format!("docker exec {container} {GET}{path}")).await.unwrap();
    serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{path}: {output:?}"))
}

#[tokio::test]
async fn each_agent_finds_its_node_its_peers_and_its_containers() {
    let mut machines = Machines::start().await;
    machines.import(NODES, "curl", &require::program("curl"), "", r#"["sleep", "1000"]"#).await;
    let mut manager = machines.session(0);
    manager.set("file", write_file("stack.yaml", STACK).to_str().unwrap());
    manager.table([row("docker stack deploy --detach --resolve-image never -c $file tools", 0, "*")]).await;
    let tasks = machines.cluster.wait_for_running("tools_agent", NODES, SOON).await.unwrap();

    let mut addresses = BTreeSet::new();
    for task in &tasks {
        let info = get(&manager, &task.container, "/info").await;
        let is_manager = task.node == machines.cluster.id(0);
        assert_eq!(info["Swarm"]["NodeID"], task.node);
        assert_eq!(info["Swarm"]["ControlAvailable"], is_manager);
        assert_eq!(get(&manager, &task.container, "/services").await.is_array(), is_manager);

        let listed = get(&manager, &task.container, "/containers/json").await;
        let listed = Vec::from_iter(listed.as_array().unwrap().iter().map(|container| &container["Id"]));
        assert_eq!(listed, [&task.container], "each agent only lists the containers of its node");
        let own =
            get(&manager, &task.container, &format!("/containers/{}/json", &task.container[..12])).await;
        assert_eq!(own["Mounts"][0]["Source"], "/var/run/docker.sock");
        let endpoint = &own["NetworkSettings"]["Networks"]["tools_agents"];
        let path = format!("/networks/{}", endpoint["NetworkID"].as_str().unwrap());
        let network = get(&manager, &task.container, &path).await;
        assert!(network["Scope"] == "swarm" && network["Ingress"] == false, "{network}");
        addresses.insert(endpoint["IPAddress"].as_str().unwrap().to_owned());
    }
    for task in &tasks {
        let finds_peers = async || {
            let lookup = format!("docker exec {} nslookup -type=A tasks.agent", task.container);
            let output = manager.run(&lookup).await.unwrap().stdout;
            let found = BTreeSet::from_iter(output.lines().filter_map(|line| line.strip_prefix("Address: ")));
            if found.into_iter().eq(&addresses) { Ok(()) } else { Err(output) }
        };
        machines.cluster.wait_until("the agent finds its peers", SOON, finds_peers).await.unwrap();
    }
    manager.table([row("swarm doctor --production", 1, "*tools_agent*mounts docker.sock*")]).await;

    // The socket also works for a container of a user, and after a crash of the daemon.
    let mut worker = machines.session(1);
    worker.set("agent", &tasks.iter().find(|task| task.node == machines.cluster.id(1)).unwrap().container);
    worker.set("get", GET);
    worker.set("node", machines.cluster.id(1));
    worker
        .table([row(
            "docker run -d --name tool -v /var/run/docker.sock:/var/run/docker.sock:ro curl",
            0,
            "*",
        )])
        .await;
    machines.cluster.nodes[1].kill_daemon();
    machines.cluster.nodes[1].launch().await.unwrap();
    worker
        .table([
            eventually("docker exec tool $get/info", 0, r#"*"NodeID":"$node"*"#),
            eventually("docker exec $agent $get/info", 0, r#"*"NodeID":"$node"*"#),
        ])
        .await;
}
