//! A cluster whose workers have separate engines, and a service that detects lost writes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use harness::cluster::{TestCluster, options};
use harness::commands::run_swarm;
use harness::engine::{TestEngine, start_engines};
use harness::run;
use harness::services::{TestRuntime, TestSpec};
use harness::wait::wait_until;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{LATER, running};

pub struct VolumeCluster {
    pub cluster: TestCluster,
    /// Engines of the two workers, which follow the managers.
    pub engines: Vec<TestEngine>,
    pub managers: usize,
    /// Folder that tasks on all nodes share with the test.
    pub shared: PathBuf,
}

impl VolumeCluster {
    pub async fn start(managers: usize) -> Self {
        TestRuntime::Docker.prepare();
        let mut options = options(managers, 2);
        let engines = start_engines(&mut options[managers..]).await;
        let cluster = TestCluster::with_slow_failure_detection(managers, options).await.unwrap();
        Self::of(cluster, engines, managers)
    }

    pub fn of(cluster: TestCluster, engines: Vec<TestEngine>, managers: usize) -> Self {
        // With this suffix, the folder does not bind tasks to their node.
        let shared = run::folder().join("shared.sock");
        fs::create_dir(&shared).unwrap();
        fs::set_permissions(&shared, fs::Permissions::from_mode(0o777)).unwrap();
        Self { cluster, engines, managers, shared }
    }

    /// Returns a service `db` that runs on a worker, with the volume `data` and further mounts.
    pub fn service(&self, script: &str, mut mounts: Vec<Value>) -> TestSpec {
        mounts.push(json!({ "Type": "volume", "Source": "data", "Target": "/data" }));
        mounts.push(json!({ "Type": "bind", "Source": self.shared, "Target": "/shared" }));
        TestRuntime::Docker
            .service("db", 1)
            .shell(script)
            .with("TaskTemplate.ContainerSpec.Mounts", mounts.into())
            .with("TaskTemplate.ContainerSpec.StopSignal", json!("INT"))
            .with("TaskTemplate.Placement.Constraints", json!(["node.role==worker"]))
    }

    /// Returns a service that appends to a file in `data` and then to a shared file. It runs `on_stop` before it exits.
    pub fn counter(&self, on_stop: &str, mounts: Vec<Value>) -> TestSpec {
        let script = format!(
            "trap 'stop=1' INT; touch /data/rows /shared/rows
             [ $(wc -l </data/rows) -lt $(wc -l </shared/rows) ] && touch /shared/lost
             while [ -z \"$stop\" ]; do echo >>/data/rows; echo >>/shared/rows; sleep 0.1; done; {on_stop}"
        );
        self.service(&script, mounts)
    }

    /// Waits until the counter writes again, checks that it has lost nothing, and returns the index of its node.
    pub async fn counts(&self) -> usize {
        let node = self.node_of_task().await;
        let rows = || fs::metadata(self.shared.join("rows")).map_or(0, |found| found.len());
        let before = rows();
        wait_until("a new row", LATER, async || (rows() > before).then_some(()).ok_or(String::new()))
            .await
            .unwrap();
        assert!(!self.shared.join("lost").exists(), "the task has started without some of its rows");
        node
    }

    pub async fn node_of_task(&self) -> usize {
        self.cluster.index_of(&running(&self.cluster).await.node).unwrap()
    }

    pub fn other_worker(&self, worker: usize) -> usize {
        self.managers + 1 - (worker - self.managers)
    }

    /// Returns the folder in which the engine of a worker stores the data of a volume.
    pub fn folder(&self, worker: usize, volume: &str) -> PathBuf {
        self.engines[worker - self.managers]
            .socket()
            .with_file_name("data/volumes")
            .join(volume)
            .join("_data")
    }

    /// Runs `swarm` with these words, checks whether it succeeds, and returns all of its output.
    pub async fn swarm(&self, line: &str, succeeds: bool) -> String {
        let node = self.cluster.nodes.iter().find(|node| node.is_running()).unwrap();
        let output = run_swarm(node, &line.split(' ').collect::<Vec<_>>(), "").await.unwrap();
        println!("$ swarm {line}\n{}{}", output.stderr, output.stdout);
        assert_eq!(output.code == Some(0), succeeds, "{line}: {output:?}\n{}", self.cluster.describe().await);
        output.stderr + &output.stdout
    }

    /// Waits until a copy of the volume `data` meets the condition, and returns it.
    pub async fn wait_for_copy(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let node = self.cluster.nodes.iter().find(|node| node.is_running()).unwrap();
        let find = async || {
            let response = node.client().get("/swarm/x/volumes").await.map_err(|error| error.to_string())?;
            let copies: Vec<Value> = response.json().map_err(|error| error.to_string())?;
            let found = copies.iter().find(|copy| copy["Name"] == "data" && condition(copy));
            found.cloned().ok_or_else(|| json!(copies).to_string())
        };
        wait_until(what, LATER, find).await.unwrap()
    }
}

/// Runs a script in which all programs must succeed, and returns its output.
pub async fn shell(script: &str) -> String {
    let output = Command::new("bash").args(["-eo", "pipefail", "-c", script]).output().await.unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
