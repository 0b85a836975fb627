//! A Redis Cluster in containers on three hosts. Its members learn each other's addresses from both ends of their
//! connections, so it only works if containers have their cluster addresses and see those of their callers.

use std::path::Path;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster};
use harness::engine::{TestEngine, TestMachines};
use harness::require;
use harness::services::TestRuntime;
use serde_json::json;

use crate::names::create_network;

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);
/// The server listens only on the address that its hostname has during the first command.
const SERVER: &str = "cd /tmp; exec redis-server --bind $(hostname -i) --protected-mode no --cluster-enabled yes \
    --cluster-node-timeout 2000 --cluster-replica-validity-factor 0 --repl-diskless-sync-delay 0";
/// Defines `redis`, which sends a command to the server of the same container.
const CLIENT: &str = "redis() { timeout 10 redis-cli -c -h $(hostname -i) \"$@\"; }";

/// One server of the Redis Cluster.
struct RedisMember {
    host: usize,
    container: String,
}

#[tokio::test]
#[ignore = "long"]
async fn redis_cluster_forms_and_survives_the_loss_of_a_node() {
    require::programs(&["/usr/bin/redis-server"]);
    let mut machines = TestMachines::start(3).await;
    let mut cluster = TestCluster::with_options(1, machines.nodes).await.unwrap();
    create_network(&cluster, "back").await;
    // The containers use the programs of this machine, which is faster than importing them into each engine.
    let folders = ["/usr", "/lib", "/lib64"].into_iter().filter(|folder| Path::new(folder).exists());
    let mount = |folder| json!({ "Type": "bind", "Source": folder, "Target": folder, "ReadOnly": true });
    let service = TestRuntime::Docker
        .service("redis", 6)
        .shell(SERVER)
        .with("TaskTemplate.ContainerSpec.Mounts", folders.map(mount).collect())
        .with("TaskTemplate.RestartPolicy", json!({ "Condition": "none" }))
        .with("TaskTemplate.Placement", json!({ "MaxReplicas": 2 }))
        .with("TaskTemplate.Networks", json!([{ "Target": "back" }]));
    cluster.client(0).create_service(&service).await.unwrap();
    let tasks = cluster.wait_for_running("redis", 6, LATER).await.unwrap().into_iter();
    let mut members: Vec<RedisMember> = tasks
        .map(|task| RedisMember { host: cluster.index_of(&task.node).unwrap(), container: task.container })
        .collect();
    members.sort_by_key(|member| member.host);

    // Each host has a master, and the replica of the next host's master.
    let pairs = [0, 2, 4].map(|master| (&members[master], &members[(master + 5) % 6]));
    let run = async |member, script: &str| succeeds(&cluster, &machines.engines, member, script).await;
    let first = run(&members[0], "hostname -i").await;
    for (index, (master, replica)) in pairs.into_iter().enumerate() {
        let slots = format!("{} {}", index * 16_384 / 3, (index + 1) * 16_384 / 3 - 1);
        let meet = format!("redis cluster meet {first} 6379 | grep -q OK");
        let script =
            format!("{meet} && redis cluster addslotsrange {slots} >/dev/null && redis cluster myid");
        let id = run(master, &script).await;
        run(replica, &format!("{meet} && redis cluster replicate {id} | grep OK")).await;
    }
    for member in &members {
        let has_all = "[ $(redis cluster nodes | grep -cE ' 10\\.0\\..*(master|slave) .* connected') = 6 ]";
        run(member, &format!("redis cluster nodes; {has_all} && redis cluster info | grep state:ok")).await;
    }
    run(&members[0], "[ $(seq 30 | sed 's/.*/set key& value/' | redis | grep -c OK) = 30 ]").await;
    for (master, replica) in pairs {
        let keys = run(master, "redis dbsize").await;
        run(replica, &format!("redis dbsize | grep -x {keys}")).await;
    }
    run(&members[5], &format!("busybox ping -c 1 -W 1 {first}")).await;

    cluster.nodes[2].kill();
    machines.engines[2].kill();
    let read_and_write = "[ $(seq 30 | sed 's/.*/getset key& value/' | redis | grep -c value) = 30 ]";
    succeeds(&cluster, &machines.engines, &members[0], &format!("redis cluster nodes; {read_and_write}"))
        .await;
}

/// Runs a shell script in the container of a member until it succeeds, and returns its output.
async fn succeeds(
    cluster: &TestCluster,
    engines: &[TestEngine],
    member: &RedisMember,
    script: &str,
) -> String {
    let arguments = ["exec", &member.container, "/bin/sh", "-c", &format!("{CLIENT}; {script}")];
    let run = async || {
        let output = engines[member.host].docker().run_successfully(&arguments).await;
        output.map_err(|error| format!("{error:#}"))
    };
    cluster.wait_until(script, SOON, run).await.unwrap()
}
