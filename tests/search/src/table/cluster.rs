//! A cluster of the table: runs the scripts, and reads what its engines and `doctor` report.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::ensure;
use harness::{binary, run};
use serde_json::Value;

use super::kinds::{self, ServiceKind};
use crate::machines::{read_response, send_request};
use crate::program::{items, text};

const FUNCTIONS: &str = concat!(include_str!("machines.sh"), include_str!("events.sh"));

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ClusterShape {
    /// One node
    Single,
    /// One manager and two workers; the tasks start on a worker
    Workers,
    /// Three managers; the tasks start on the leader
    Managers,
}

/// Nodes are numbered from 1. `machines.sh` describes the numbers.
pub struct TableCluster {
    pub shape: ClusterShape,
    pub nodes: usize,
    managers: usize,
    pub target: usize,
    pub admin: usize,
    root: PathBuf,
    log: File,
}

pub struct ListedContainer {
    pub id: String,
    pub node: usize,
    /// `None` if the container is no task.
    pub kind: Option<&'static ServiceKind>,
    /// The folder of the machine in which its program stores rows.
    pub data: Option<String>,
}

impl TableCluster {
    pub fn start(shape: ClusterShape, log: &Path) -> anyhow::Result<Self> {
        let cluster = Self::without_kinds(shape, log)?;
        let processors = std::thread::available_parallelism()?.get();
        fs::write(cluster.project().join("compose.yaml"), kinds::compose_file(processors))?;
        cluster.run(&format!("deploy_kinds {}", kinds::port_of("process")))?;
        Ok(cluster)
    }

    pub fn without_kinds(shape: ClusterShape, log: &Path) -> anyhow::Result<Self> {
        let (nodes, managers, target, admin) = match shape {
            ClusterShape::Single => (1, 1, 1, 1),
            ClusterShape::Workers => (3, 1, 2, 1),
            ClusterShape::Managers => (3, 3, 1, 2),
        };
        let cluster =
            Self { shape, nodes, managers, target, admin, root: run::folder(), log: File::create(log)? };
        fs::create_dir(cluster.project())?;
        fs::write(cluster.root.join("program"), include_str!("program.sh"))?;
        fs::write(cluster.root.join("functions"), FUNCTIONS)?;
        cluster.run("create_cluster")?;
        Ok(cluster)
    }

    pub fn project(&self) -> PathBuf {
        self.root.join("project")
    }

    /// Returns the network namespace from which clients reach all nodes.
    pub fn switch(&self) -> io::Result<File> {
        File::open(format!("/run/netns/{}-switch", run::namespace_prefix()))
    }

    pub fn log_to(&mut self, log: &Path) -> io::Result<()> {
        self.log = File::create(log)?;
        Ok(())
    }

    pub fn spawn(&self, script: &str) -> io::Result<Child> {
        writeln!(&self.log, "$ {script}")?;
        let mut command = Command::new("bash");
        command.args(["-c", &format!(". ../functions; date +%T; {script}")]).current_dir(self.project());
        command.env("ROOT", &self.root).env("PREFIX", run::namespace_prefix());
        command.env("SWARM_BIN", std::path::absolute(binary::swarm())?);
        let numbers = [
            ("NODES", self.nodes),
            ("MANAGERS", self.managers),
            ("TARGET", self.target),
            ("ADMIN", self.admin),
        ];
        command.envs(numbers.map(|(name, number)| (name, number.to_string())));
        command.stdin(Stdio::null()).stdout(self.log.try_clone()?).stderr(self.log.try_clone()?).spawn()
    }

    pub fn run(&self, script: &str) -> anyhow::Result<()> {
        ensure!(self.spawn(script)?.wait()?.success(), "`{script}` has failed");
        Ok(())
    }

    /// Adds the state of the cluster and the logs of its daemons to the log.
    pub fn log_state(&self) {
        let _ = self.run("show_state || true; tail -n 2000 $ROOT/*/daemon.log; tail $ROOT/*/engine.log"); // only for the reader
    }

    /// Returns the running containers of all engines that respond.
    pub fn containers(&self) -> Vec<ListedContainer> {
        let of_node = |node| {
            let listed = self.get(node, "docker.sock", "/containers/json").unwrap_or_default();
            Vec::from_iter(items(&listed).map(|container| ListedContainer::new(node, container)))
        };
        (1..=self.nodes).flat_map(of_node).collect()
    }

    /// Returns `None` unless the container runs.
    pub fn start_time(&self, container: &ListedContainer) -> Option<String> {
        let found =
            self.get(container.node, "docker.sock", &format!("/containers/{}/json", container.id)).ok()?;
        (found["State"]["Running"] == true).then(|| text(&found["State"]["StartedAt"]).into())
    }

    /// Returns the problems that `doctor` shows.
    pub fn problems(&self) -> io::Result<Value> {
        self.get(self.admin, "swarm/swarm.sock", "/swarm/x/problems")
    }

    fn get(&self, node: usize, socket: &str, path: &str) -> io::Result<Value> {
        let process = fs::read_to_string(self.root.join(format!("{node}/pid")))?;
        let socket = format!("/proc/{}/root/run/{socket}", process.trim());
        Ok(serde_json::from_str(&read_response(send_request(socket.as_ref(), &format!("GET {path}"))?)?)?)
    }
}

impl Drop for TableCluster {
    fn drop(&mut self) {
        let _ = self.run("remove_cluster"); // the guard of the test run removes what remains
    }
}

impl ListedContainer {
    fn new(node: usize, container: &Value) -> Self {
        let service = text(&container["Labels"]["com.docker.swarm.service.name"]);
        let data = items(&container["Mounts"]).find(|mount| mount["Destination"] == "/data");
        Self {
            id: text(&container["Id"]).into(),
            node,
            kind: service.split_once('_').and_then(|(_, name)| ServiceKind::named(name)),
            data: data
                .filter(|_| container["Image"] != "tool")
                .map(|mount| mount["Name"].as_str().unwrap_or(text(&mount["Source"])).into()),
        }
    }
}
