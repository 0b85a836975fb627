//! A real database cluster: three members of etcd from a Compose file, on three hosts with separate engines.
//!
//! Not here: all rules of the label `swarm.order` (`scenarios/slot-order-*.txt`).

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use harness::cluster::TestCluster;
use harness::commands::run_swarm;
use harness::engine::TestMachines;
use harness::netns::NetworkHosts;
use harness::require;
use harness::services::{TestSpec, TestTask, summary};
use model::object::NodeState;
use serde_json::{Value, json};

const COMPOSE_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/etcd/compose.yaml");
const SERVICE: &str = "store_etcd";
/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);

#[tokio::test]
async fn etcd_forms_survives_a_lost_node_and_keeps_its_quorum_during_an_update() {
    require::programs(&["/usr/bin/etcd"]);
    let mut machines = TestMachines::start(3).await;
    let mut cluster = TestCluster::with_options(1, machines.nodes).await.unwrap();
    let mut client = EtcdClient { hosts: &machines.hosts, written: 0 };

    // No member is healthy until it has found another one by its hostname.
    let deploy = ["stack", "deploy", "--detach", "-c", COMPOSE_FILE, "store"];
    let deployed = run_swarm(&cluster.nodes[0], &deploy, "").await.unwrap();
    assert_eq!(deployed.code, Some(0), "{deployed:?}");
    cluster.wait_for_ready(SERVICE, 3, LATER).await.unwrap();
    client.write(&cluster).await;
    let first = cluster.wait_for_running(SERVICE, 3, LATER).await.unwrap();

    // A machine fails, and the other members continue. An update must not take away a second member.
    cluster.nodes[2].kill();
    machines.engines[2].kill();
    cluster.wait_for_node_state(2, NodeState::Down, LATER).await.unwrap();
    client.write(&cluster).await;
    let force = |mut spec: TestSpec| {
        // The node must have enough time to report the end of its task when it returns.
        spec.0["Labels"]["swarm.order-wait"] = json!("3m");
        spec.with("TaskTemplate.ForceUpdate", json!(1))
    };
    cluster.client(0).change_service(SERVICE, force).await.unwrap();
    let lost = first.iter().find(|task| task.node == cluster.id(2)).expect("each node has a member").slot;
    let waits = async || {
        let shown = run_swarm(&cluster.nodes[0], &["service", "explain", SERVICE], "").await.unwrap();
        let is_shown = shown.stdout.contains(&format!("waiting for slot {lost} to be ready"));
        if is_shown { Ok(()) } else { Err(shown.stdout) }
    };
    cluster.wait_until("the update waits for the lost member", LATER, waits).await.unwrap();
    let is_old = |task: &TestTask| first.iter().any(|old| old.id == task.id);
    assert!(cluster.wait_for_running(SERVICE, 3, LATER).await.unwrap().iter().all(is_old));

    // The machine returns. Its member joins with its old data, and the update continues with the other members.
    machines.engines[2].launch().await.unwrap();
    cluster.nodes[2].launch().await.unwrap();
    let mut replaced = Vec::new();
    let updated = async || {
        client.write(&cluster).await;
        let tasks = cluster.client(0).tasks(SERVICE).await.unwrap();
        let ready: Vec<&TestTask> = tasks.iter().filter(|task| task.runs() && task.ready).collect();
        assert!(ready.len() >= 2, "the quorum is lost: {}", summary(&tasks));
        for task in ready.iter().filter(|task| !is_old(task)) {
            if !replaced.contains(&task.slot) {
                replaced.push(task.slot);
            }
        }
        if replaced.len() == 3 { Ok(()) } else { Err(summary(&tasks)) }
    };
    cluster.wait_until("all members are replaced", LATER, updated).await.unwrap();
    let others = [3, 2, 1].into_iter().filter(|slot| *slot != lost);
    assert_eq!(replaced, [lost].into_iter().chain(others).collect::<Vec<_>>());
    cluster.wait_for_update_state(SERVICE, &["completed"], LATER).await.unwrap();

    let places = |tasks: &[TestTask]| -> BTreeSet<_> {
        tasks.iter().map(|task| (task.slot, task.node.clone())).collect()
    };
    assert_eq!(places(&cluster.wait_for_running(SERVICE, 3, LATER).await.unwrap()), places(&first));
    // The key "\0" as the beginning and the end of a range selects all keys.
    let all = json!({ "key": "AA==", "range_end": "AA==", "count_only": true });
    assert_eq!(client.request(&cluster, "range", all).await["count"], client.written.to_string());
}

/// Client of the published port on the first host.
struct EtcdClient<'a> {
    hosts: &'a NetworkHosts,
    /// Number of keys that etcd has acknowledged.
    written: usize,
}

impl EtcdClient<'_> {
    /// Writes a new key, which needs a quorum.
    async fn write(&mut self, cluster: &TestCluster) {
        let key = BASE64_STANDARD.encode(self.written.to_string());
        self.request(cluster, "put", json!({ "key": key, "value": key })).await;
        self.written += 1;
    }

    /// Repeats a request until it succeeds, because requests fail while etcd elects a leader.
    async fn request(&self, cluster: &TestCluster, method: &str, body: Value) -> Value {
        let url = format!("http://{}:2379/v3/kv/{method}", self.hosts.addr(0).ip());
        let send = async || {
            let mut curl = tokio::process::Command::from(self.hosts.command(0, "curl"));
            curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--max-time", "2"]);
            let output =
                curl.args(["--data", &body.to_string(), &url]).kill_on_drop(true).output().await.unwrap();
            let response = serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success());
            response.ok_or_else(|| format!("{output:?}"))
        };
        cluster.wait_until(&format!("etcd accepts the request `{method}`"), LATER, send).await.unwrap()
    }
}
