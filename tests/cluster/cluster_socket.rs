//! `cluster.sock` and the access of workers' users to the cluster, with the real `docker` command. Each node has its
//! own engine.
//!
//! Not here: roles, errors and merged lists, with fake engines (`manager/api/src/tests`).

use std::process::Stdio;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::docker::DockerCommand;
use harness::engine::{TestEngine, start_engines};
use harness::node::TestDaemon;
use harness::services::{IMAGE, TestRuntime, TestTask};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);
const ACCESS_LABEL: &str = "swarm.access";

/// A manager and a worker, each with one task of the service `web`. The container `alone` on the worker belongs to no
/// task.
struct TwoEngines {
    cluster: TestCluster,
    engines: Vec<TestEngine>,
    on_manager: TestTask,
    on_worker: TestTask,
}

impl TwoEngines {
    async fn start() -> Self {
        let mut nodes = options(1, 1);
        let engines = start_engines(&mut nodes).await;
        let cluster = TestCluster::with_slow_failure_detection(1, nodes).await.unwrap();
        let service = TestRuntime::Docker
            .service("web", 2)
            .shell("echo ready; while true; do sleep 1; done")
            .with("TaskTemplate.Placement", json!({ "MaxReplicas": 1 }));
        cluster.client(0).create_service(&service).await.unwrap();
        let tasks = cluster.wait_for_running("web", 2, LATER).await.unwrap();
        let task_of = |node: &str| tasks.iter().find(|task| task.node == node).expect("one task").clone();
        let (on_manager, on_worker) = (task_of(cluster.id(0)), task_of(cluster.id(1)));
        let run = ["run", "-d", "--network", "none", "--name", "alone", IMAGE, "sleep", "100000"];
        engines[1].docker().run_successfully(&run).await.unwrap();
        Self { cluster, engines, on_manager, on_worker }
    }

    /// Returns the `docker` command on the main socket of a node.
    fn docker(&self, node: usize) -> DockerCommand {
        self.engines[0].docker().with_socket(&self.cluster.nodes[node].socket())
    }

    /// Returns the `docker` command on `cluster.sock` of a node.
    fn docker_of_cluster(&self, node: usize) -> DockerCommand {
        self.engines[0]
            .docker()
            .with_socket(&self.cluster.nodes[node].socket().with_file_name("cluster.sock"))
    }

    /// Gives the users of the worker a role, or removes it if `role` is empty.
    async fn permit(&self, role: &str) {
        let node = self.cluster.id(1);
        let change = |spec: &mut model::engine_api::node::NodeSpec| {
            spec.labels.remove(ACCESS_LABEL);
            if !role.is_empty() {
                spec.labels.insert(ACCESS_LABEL.into(), role.into());
            }
        };
        self.cluster.client(0).change_node(node, change).await.unwrap();
    }
}

fn name(task: &TestTask) -> String {
    format!("web.{}", task.slot)
}

#[tokio::test]
async fn cluster_socket_shows_the_containers_of_all_nodes() {
    let nodes = TwoEngines::start().await;
    let docker = nodes.docker_of_cluster(0);
    let run = async |arguments: &[&str]| docker.run_successfully(arguments).await.unwrap();

    let listed =
        run(&["ps", "--no-trunc", "--format", "{{.ID}} {{.Names}} {{.Label \"swarm.node.id\"}}"]).await;
    let (manager, worker) = (nodes.cluster.id(0), nodes.cluster.id(1));
    assert_eq!(listed.lines().count(), 3, "{listed}");
    for (task, node) in [(&nodes.on_manager, manager), (&nodes.on_worker, worker)] {
        let is_task = |line: &str| line.starts_with(&task.container) && line.ends_with(node);
        assert!(listed.lines().any(is_task), "{listed}");
    }
    assert!(listed.lines().any(|line| line.ends_with(&format!(" alone {worker}"))), "{listed}");
    assert_eq!(run(&["info", "--format", "{{.ContainersRunning}}"]).await, "3");
    // Each engine has its own image with this name.
    let images = run(&["images", "--quiet", IMAGE]).await;
    for engine in &nodes.engines {
        let id = engine.docker().run_successfully(&["images", "--quiet", IMAGE]).await.unwrap();
        assert!(images.lines().any(|image| image == id), "{images}");
    }

    // The container belongs to no task, so only `cluster.sock` gives access to it from another node.
    let id = run(&["inspect", "--format", "{{.Id}}", "alone"]).await;
    assert_eq!(run(&["exec", "alone", "hostname"]).await, id[..12]);
    assert_eq!(run(&["exec", &id, "hostname"]).await, id[..12]);
    let failed = docker.run(&["exec", "alone", "sh", "-c", "exit 7"]).await.unwrap();
    assert_eq!(failed.code, Some(7), "{failed:?}");
    for arguments in [["exec", "alone", "true"], ["exec", &id, "true"], ["rm", "--force", "alone"]] {
        let refused = nodes.docker(0).run(&arguments).await.unwrap();
        assert!(refused.stderr.contains("No such container"), "{arguments:?}: {refused:?}");
    }

    let mut events =
        Command::from(docker.command(&["events", "--filter", "event=die", "--format", "{{.ID}}"]));
    let mut events = events.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(events.stdout.take().unwrap()).lines();
    let kill = async || {
        // The events may not be requested yet when the container is killed, so start and kill it until one arrives.
        let _ = docker.run(&["start", "alone"]).await.unwrap();
        let _ = docker.run(&["kill", "alone"]).await.unwrap();
        timeout(Duration::from_secs(5), lines.next_line()).await.map_err(|_| "no event".to_owned())
    };
    let event =
        nodes.cluster.wait_until("an event of the worker's engine arrives", SOON, kill).await.unwrap();
    assert_eq!(event.unwrap().as_deref(), Some(id.as_str()));
    run(&["rm", "--force", "alone"]).await;
    assert_eq!(run(&["ps", "--all", "--quiet", "--filter", "name=alone"]).await, "");
}

#[tokio::test]
async fn users_of_a_worker_have_the_access_that_an_admin_permits() {
    let mut nodes = TwoEngines::start().await;
    let docker = nodes.docker(1);
    let remote = name(&nodes.on_manager);
    let run = async |arguments: &[&str]| docker.run(arguments).await.unwrap();

    let refused = run(&["service", "ls"]).await;
    assert!(refused.stderr.contains("This node is not a swarm manager."), "{refused:?}");
    let refused = run(&["exec", &remote, "true"]).await;
    assert!(refused.stderr.contains("swarm node update --label-add swarm.access=admin"), "{refused:?}");
    let refused = run_swarm(&nodes.cluster.nodes[1], &["exec", &remote, "true"], "").await.unwrap();
    assert!(refused.stderr.contains("swarm node update --label-add swarm.access=admin"), "{refused:?}");

    nodes.permit("viewer").await;
    let lists = async || {
        let output = run(&["service", "ls", "--format", "{{.Name}}"]).await;
        if output.stdout == "web" { Ok(()) } else { Err(format!("{output:?}")) }
    };
    nodes.cluster.wait_until("a viewer on the worker can list services", SOON, lists).await.unwrap();
    let refused = run(&["exec", &remote, "true"]).await;
    assert!(refused.stderr.contains("needs the role operator"), "{refused:?}");

    nodes.permit("admin").await;
    let executes = async || {
        let output = run(&["exec", &remote, "hostname"]).await;
        if output.stdout == nodes.on_manager.container[..12] { Ok(()) } else { Err(format!("{output:?}")) }
    };
    nodes.cluster.wait_until("an admin on the worker can use remote tasks", SOON, executes).await.unwrap();
    let listed = nodes.docker_of_cluster(1).run_successfully(&["ps", "--quiet"]).await.unwrap();
    assert_eq!(listed.lines().count(), 3, "{listed}");

    // Removing the label also ends the command that is running.
    let mut command =
        Command::from(docker.command(&["exec", &remote, "sh", "-c", "echo started; sleep 100000"]));
    let mut command = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(command.stdout.take().unwrap()).lines();
    assert_eq!(timeout(SOON, lines.next_line()).await.unwrap().unwrap().as_deref(), Some("started"));
    nodes.permit("").await;
    timeout(SOON, command.wait()).await.expect("the command must end after the revocation").unwrap();
    let refused = run(&["service", "ls"]).await;
    assert!(refused.code != Some(0), "{refused:?}");

    nodes.cluster.nodes[0].kill();
    use_local_task(&nodes.cluster.nodes[1], &docker, &nodes.on_worker).await;
}

/// Uses a task of the worker by its name while no manager is running.
async fn use_local_task(worker: &TestDaemon, docker: &DockerCommand, task: &TestTask) {
    let hostname = &task.container[..12];
    for name in [name(task), format!("web.{}.{}", task.slot, task.id)] {
        let run = async |arguments: &[&str]| docker.run_successfully(arguments).await.unwrap();
        assert_eq!(run(&["exec", &name, "hostname"]).await, hostname);
        assert_eq!(run(&["logs", &name]).await, "ready");
        assert_eq!(run(&["inspect", "--format", "{{.Id}}", &name]).await, task.container);
        let output = run_swarm(worker, &["exec", &name, "hostname"], "").await.unwrap();
        assert_eq!(output.stdout.trim_end(), hostname, "{output:?}");
    }
}
