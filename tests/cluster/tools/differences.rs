//! Sends the same generated requests to Docker's Swarm mode and to Swarm (`tests/clients/differences.py`).

use harness::cluster::TestCluster;
use harness::commands::{TestShell, eventually};
use harness::engine::TestMachines;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/differences.py");

#[tokio::test]
async fn all_differences_to_docker_are_listed() {
    let machines = TestMachines::start(2).await;
    let docker = machines.engines[1].docker();
    let address = "127.0.0.1:3377";
    let init =
        ["swarm", "init", "--listen-addr", address, "--advertise-addr", address, "--availability", "drain"];
    docker.run_successfully(&init).await.unwrap();
    let cluster = TestCluster::with_slow_failure_detection(1, machines.nodes).await.unwrap();
    let socket = cluster.nodes[0].socket();
    let shell = TestShell::new(docker.with_socket(&socket), &socket);
    shell.table([eventually("swarm doctor", 1, "*also in Docker's Swarm mode*")]).await;

    let mut script = tokio::process::Command::new("timeout");
    script.args(["10m", "/usr/bin/python3", SCRIPT]).arg(machines.engines[1].socket()).arg(socket);
    let output = script.kill_on_drop(true).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
