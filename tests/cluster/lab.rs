//! `swarm lab`: starts a disposable cluster with one command, simulates faults, and removes everything at the end.

use std::path::PathBuf;
use std::process::Command;

use harness::cluster::SOON;
use harness::services::{IMAGE, TestRuntime};
use harness::wait::wait_until;
use harness::{binary, require, run};
use serde_json::Value;

/// Folder for the labs of one test. Dropping it removes all labs, even if the test has failed.
struct Labs(PathBuf);

struct LabOutput {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Labs {
    fn new() -> Self {
        Self(run::folder())
    }

    fn run(&self, arguments: &[&str]) -> LabOutput {
        let output = Command::new(binary::swarm())
            .arg("lab")
            .args(arguments)
            .env("SWARM_LAB_DIR", self.0.join("labs"))
            .env_remove("SWARM_HOST")
            .output()
            .expect("swarm starts");
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        LabOutput { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }

    fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!(output.code, Some(0), "lab {arguments:?}: {}{}", output.stdout, output.stderr);
        output.stdout
    }

    fn status(&self) -> Vec<Value> {
        serde_json::from_str(&self.ok(&["status", "--format", "json"])).expect("an array")
    }

    fn state(&self, name: &str) -> String {
        let nodes = self.status();
        let node = nodes.iter().find(|node| node["name"] == name).expect("the lab has this node");
        node["state"].as_str().expect("text").to_owned()
    }

    /// Returns the command lines of all processes that use the folder of the labs.
    fn processes(&self) -> Vec<String> {
        let folder = self.0.join("labs").display().to_string();
        let entries = std::fs::read_dir("/proc").expect("/proc exists").flatten();
        let lines = entries.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
        lines
            .map(|line| String::from_utf8_lossy(&line).replace('\0', " "))
            .filter(|line| line.contains(&folder))
            .collect()
    }
}

impl Drop for Labs {
    fn drop(&mut self) {
        self.run(&["down", "--all"]);
    }
}

#[tokio::test]
async fn lab_starts_simulates_faults_and_removes_everything() {
    let labs = Labs::new();
    let output = labs.ok(&["up"]);
    assert!(output.contains("export SWARM_HOST=unix://"), "{output}");
    let nodes = labs.status();
    let names: Vec<&str> = nodes.iter().filter_map(|node| node["name"].as_str()).collect();
    assert_eq!(names, ["manager1", "manager2", "manager3", "worker1", "worker2"]);
    assert_eq!(nodes.iter().filter(|node| node["leader"] == true).count(), 1, "{nodes:?}");
    assert_eq!(nodes.iter().filter(|node| node["role"] == "manager").count(), 3, "{nodes:?}");
    for node in &nodes {
        assert_eq!(node["state"], "running");
        assert_eq!(node["id"].as_str().map(str::len), Some(25));
        for path in ["socket", "state_folder"] {
            assert!(PathBuf::from(node[path].as_str().unwrap()).exists(), "{node}");
        }
    }

    // Without SWARM_HOST, the error explains how to select the lab. This machine may also have its own daemon.
    let mut command = Command::new(binary::swarm());
    command.args(["node", "ls"]).env("SWARM_LAB_DIR", labs.0.join("labs")).env_remove("SWARM_HOST");
    let stderr = String::from_utf8_lossy(&command.output().expect("swarm starts").stderr).into_owned();
    assert!(!stderr.contains("cannot connect") || stderr.contains("export SWARM_HOST=unix://"), "{stderr}");

    let twice = labs.run(&["up"]);
    assert_eq!(twice.code, Some(6));
    assert!(twice.stderr.contains("is already running"), "{}", twice.stderr);
    assert_eq!(labs.run(&["kill", "manager9"]).code, Some(4));

    for (verb, state) in [
        ("pause", "paused"),
        ("resume", "running"),
        ("cut", "cut"),
        ("heal", "running"),
        ("kill", "killed"),
        ("restart", "running"),
    ] {
        labs.ok(&[verb, "worker2"]);
        assert_eq!(labs.state("worker2"), state, "{verb}");
    }
    // If the leader is disconnected, the other managers elect a new one.
    let leader = |nodes: &[Value]| {
        nodes.iter().find(|node| node["leader"] == true).map(|node| node["name"].to_string())
    };
    let first = leader(&nodes).unwrap();
    let name = first.trim_matches('"').to_owned();
    labs.ok(&["cut", &name]);
    wait_until("another manager is the leader", SOON, async || match leader(&labs.status()) {
        Some(leader) if leader != first => Ok(()),
        found => Err(format!("{found:?}")),
    })
    .await
    .unwrap();
    labs.ok(&["heal", &name]);

    labs.ok(&["up", "--name", "other", "--managers", "1", "--workers", "0"]);
    labs.ok(&["down"]);
    assert_eq!(labs.status().len(), 1, "commands select the only lab");
    labs.ok(&["down"]);
    assert_eq!(labs.status().len(), 1, "`down` only removes the default lab or a selected one");
    labs.ok(&["down", "--all"]);
    assert_eq!(labs.processes(), Vec::<String>::new());
    assert!(!labs.0.join("labs").exists(), "no file should remain");
}

#[tokio::test]
async fn lab_down_works_after_crashes() {
    let labs = Labs::new();
    labs.ok(&["up", "--managers", "1", "--workers", "1"]);
    labs.ok(&["kill", "manager1"]);
    labs.ok(&["pause", "worker1"]);
    std::fs::write(labs.0.join("labs/lab/lab.json"), "torn").unwrap();
    assert_eq!(labs.run(&["status"]).code, Some(1));
    labs.ok(&["down"]);
    assert_eq!(labs.processes(), Vec::<String>::new());

    let mut up = Command::new(binary::swarm())
        .args(["lab", "up"])
        .env("SWARM_LAB_DIR", labs.0.join("labs"))
        .spawn()
        .unwrap();
    wait_until("the first two daemons are running", SOON, async || {
        let daemons = labs.processes();
        if daemons.len() >= 2 { Ok(()) } else { Err(format!("{daemons:?}")) }
    })
    .await
    .unwrap();
    up.kill().unwrap();
    up.wait().unwrap();
    labs.ok(&["down"]);
    assert_eq!(labs.processes(), Vec::<String>::new());
    assert!(!labs.0.join("labs").exists());
}

/// `swarm lab down` kills the daemons, so they cannot remove their packet filter rules and engine networks. The command
/// must do so itself. It also removes the volumes of tasks, which normally remain.
#[tokio::test]
async fn lab_down_removes_packet_filter_rules_and_engine_objects() {
    /// Deadline for operations of a Docker Engine on a busy machine.
    const LATER: std::time::Duration = std::time::Duration::from_secs(120);
    let output = |program: &str, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output();
        output.ok().filter(|output| output.status.success()).map(|output| output.stdout)
    };
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    require::programs(&["nft"]);
    TestRuntime::Docker.prepare();
    let labs = Labs::new();
    labs.ok(&["up", "--bare", "--managers", "1", "--workers", "0"]);
    let node = &labs.status()[0];
    let host = format!("unix://{}", node["socket"].as_str().unwrap());
    let swarm = binary::swarm().display().to_string();
    let name = format!("swarm-{}", node["id"].as_str().unwrap());
    let mount = format!("type=volume,source={name},target=/data");
    let service =
        ["service", "create", "--detach", "--name", "web", "--network", "shared", "--mount", &mount];
    for arguments in
        [&["network", "create", "shared"][..], &[&service[..], &[IMAGE, "sleep", "1000"]].concat()]
    {
        let arguments = [&["--host", &host], arguments].concat();
        assert!(output(&swarm, &arguments).is_some(), "{arguments:?}");
    }
    let left = || {
        let tables = output("nft", &["list", "tables"]).map(text).unwrap_or_default();
        let networks = output("docker", &["network", "ls", "--format", "{{.Name}}"]).map(text);
        let volumes = output("docker", &["volume", "ls", "--format", "{{.Name}}"]).map(text);
        [tables, networks.unwrap_or_default(), volumes.unwrap_or_default()].map(|list| list.contains(&name))
    };
    wait_until(
        "the node has packet filter rules, an engine network and a volume",
        LATER,
        async || match left() {
            [true, true, true] => Ok(()),
            found => Err(format!("{found:?}")),
        },
    )
    .await
    .unwrap();
    labs.ok(&["down"]);
    assert_eq!(left(), [false; 3], "packet filter rules, engine network and volume should be removed");
}
