//! Docker's commands and `swarm exec` for containers of tasks on other nodes. Each node has its own engine, and the tests
//! use the real `docker` command on the sockets of the managers.
//!
//! Not here: every command and every error, with an engine but without a cluster (`manager/api/src/tests`).

use std::process::Stdio;
use std::time::Duration;

use harness::binary;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::docker::{DockerCommand, ProgramOutput};
use harness::engine::{TestEngine, start_engines};
use harness::node::TestDaemon;
use harness::services::{TestRuntime, TestTask};
use model::object::NodeState;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);
/// A request for a container that is not available must fail within this time.
const ERROR_WAIT: Duration = Duration::from_secs(20);
/// Script of each task: writes a line, waits for the file `/go`, and then writes another line.
const SCRIPT: &str =
    "echo first; while [ ! -e /go ]; do sleep 0.2; done; echo second; while true; do sleep 1; done";
/// Script that waits for the size of its terminal, which `docker` sends after the start, and then for Ctrl-C.
const TERMINAL_SCRIPT: &str = "trap \"exit 5\" INT; until [ \"$(stty size)\" = \"33 101\" ]; do sleep 0.1; done; \
    echo resized; while true; do sleep 0.1; done";

/// Starts two managers and this number of workers, each with its own engine.
pub async fn cluster_with_engines(workers: usize) -> (Vec<TestEngine>, TestCluster) {
    let mut nodes = options(2, workers);
    let engines = start_engines(&mut nodes).await;
    (engines, TestCluster::with_slow_failure_detection(2, nodes).await.unwrap())
}

/// Runs a program with this standard input, and returns its standard output.
pub async fn run_with_input(program: std::process::Command, input: &[u8]) -> Vec<u8> {
    let mut command = Command::from(program);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let write = async {
        stdin.write_all(input).await.unwrap();
        drop(stdin);
    };
    let (output, ()) = tokio::join!(timeout(SOON, child.wait_with_output()), write);
    output.expect("the program must exit in time").unwrap().stdout
}

#[tokio::test]
async fn docker_commands_reach_tasks_on_every_node() {
    let (engines, mut cluster) = cluster_with_engines(1).await;
    let service = TestRuntime::Docker
        .service("web", 3)
        .shell(SCRIPT)
        .with("TaskTemplate.Placement", json!({ "MaxReplicas": 1 }));
    cluster.client(0).create_service(&service).await.unwrap();
    let tasks = cluster.wait_for_running("web", 3, LATER).await.unwrap();
    let managers = [0, 1].map(|index| engines[0].docker().with_socket(&cluster.nodes[index].socket()));

    for docker in &managers {
        for task in &tasks {
            // The other manager may not have applied the last status of the task yet.
            let hostname = async || {
                let name = format!("web.{}", task.slot);
                let output = docker.run(&["exec", &name, "hostname"]).await;
                let output = output.map_err(|error| format!("{error:#}"))?;
                if output.stdout == task.container[..12] { Ok(()) } else { Err(format!("{output:?}")) }
            };
            let what = format!("`docker exec` runs in the container of web.{}", task.slot);
            cluster.wait_until(&what, SOON, hostname).await.unwrap();
        }
    }

    let worker = cluster.id(2).to_owned();
    let remote = tasks.iter().find(|task| task.node == worker).expect("each node has one task");
    use_container(&managers[1], remote).await;
    let socket = cluster.nodes[1].socket();
    let host = format!("unix://{}", socket.display());
    use_terminal(&format!("docker -H {host}"), remote).await;
    use_terminal(&format!("{} --host {host}", binary::swarm().display()), remote).await;
    use_swarm_exec(&cluster.nodes[1], remote).await;
    let name = format!("web.{}", remote.slot);
    managers[1].run_successfully(&["kill", &name]).await.unwrap();
    let is_replaced = |tasks: &[TestTask]| {
        tasks.iter().any(|task| task.runs() && task.slot == remote.slot && task.id != remote.id)
    };
    let tasks = cluster.tasks_until("the killed task is replaced", "web", LATER, is_replaced).await.unwrap();
    let is_remote = |task: &&TestTask| task.runs() && task.node == worker;
    let remote = tasks.iter().find(is_remote).expect("the other nodes already have a task");

    // A worker only gives access to the containers of its own engine.
    let on_worker = managers[0].with_socket(&cluster.nodes[2].socket());
    let local = tasks.iter().find(|task| task.node != worker).expect("each node has one task");
    assert_eq!(on_worker.run(&["exec", &remote.container, "true"]).await.unwrap().code, Some(0));
    let refused = on_worker.run(&["exec", &local.container, "true"]).await.unwrap();
    assert!(refused.code != Some(0) && refused.stderr.contains("No such container"), "{refused:?}");

    // The node fails. Until managers have noticed this, the error comes from the connection to the node.
    cluster.nodes[2].kill();
    let fails = async || -> ProgramOutput {
        let output = timeout(ERROR_WAIT, managers[0].run(&["exec", &name, "true"])).await;
        output.expect("the error must be reported in time").unwrap()
    };
    let output = fails().await;
    assert!(output.code != Some(0) && !output.stderr.is_empty(), "{output:?}");
    cluster.wait_for_node_state(2, NodeState::Down, SOON).await.unwrap();
    let output = fails().await;
    assert!(output.code != Some(0) && output.stderr.contains("is down"), "{output:?}");
}

/// Runs Docker's commands for a container on another node.
async fn use_container(docker: &DockerCommand, task: &TestTask) {
    let name = format!("web.{}", task.slot);
    let run = async |arguments: &[&str]| docker.run_successfully(arguments).await.unwrap();
    assert_eq!(run(&["inspect", "-f", "{{.Id}}", &name]).await, task.container);
    assert_eq!(run(&["inspect", "-f", "{{.Id}}", &task.container[..12]]).await, task.container);
    assert!(run(&["top", &name]).await.contains("sleep"));
    assert!(run(&["stats", "--no-stream", "--format", "{{.MemUsage}}", &name]).await.contains("B / "));

    let mut logs = Command::from(docker.command(&["logs", "-f", &name]));
    let mut logs = logs.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(logs.stdout.take().unwrap()).lines();
    let mut line = async || timeout(SOON, lines.next_line()).await.expect("the log must continue").unwrap();
    assert_eq!(line().await.as_deref(), Some("first"));
    let failed = docker.run(&["exec", &name, "sh", "-c", "echo > /go; echo no >&2; exit 7"]).await.unwrap();
    assert_eq!((failed.code, failed.stderr.as_str()), (Some(7), "no"));
    assert_eq!(line().await.as_deref(), Some("second"));

    let data: Vec<u8> =
        (0..10 << 20).map(|index: u32| (index ^ (index >> 8) ^ (index >> 16)) as u8).collect();
    let copy = run_with_input(docker.command(&["exec", "-i", &name, "cat"]), &data).await;
    assert!(copy == data, "received {} of {} bytes, or different ones", copy.len(), data.len());
    let folder = harness::run::folder();
    let path = |name: &str| folder.join(name).to_string_lossy().into_owned();
    std::fs::write(path("there"), &data).unwrap();
    run(&["cp", &path("there"), &format!("{name}:/copied")]).await;
    run(&["cp", &format!("{name}:/copied"), &path("back")]).await;
    assert!(std::fs::read(path("back")).unwrap() == data, "the copied file has changed");
}

/// Runs `swarm exec` for a container on another node.
async fn use_swarm_exec(node: &TestDaemon, task: &TestTask) {
    let name = format!("web.{}", task.slot);
    let run = async |arguments: &[&str]| run_swarm(node, arguments, "").await.unwrap();
    let output = run(&["exec", &name, "sh", "-c", "hostname; echo no >&2; exit 7"]).await;
    let expected = (Some(7), &task.container[..12], "no\n");
    assert_eq!((output.code, output.stdout.trim_end(), output.stderr.as_str()), expected);
    // The exit code depends on the version of the engine.
    let missing = run(&["exec", &name, "no-such-program"]).await;
    assert!(matches!(missing.code, Some(126 | 127)), "{missing:?}");
    let selected = run(&["exec", "web", "true"]).await;
    assert!(selected.code == Some(0) && selected.stderr.starts_with("web."), "{selected:?}");
    let unknown = run(&["exec", "web.99", "true"]).await;
    assert!(unknown.stderr.starts_with("no such task or service: web.99"), "{unknown:?}");

    let data: Vec<u8> = (0..1 << 20).map(|index: u32| (index ^ (index >> 8)) as u8).collect();
    let mut command = std::process::Command::new(binary::swarm());
    command.arg("--host").arg(format!("unix://{}", node.socket().display()));
    command.args(["exec", "-i", &name, "cat"]);
    let copy = run_with_input(command, &data).await;
    assert!(copy == data, "received {} of {} bytes, or different ones", copy.len(), data.len());
}

/// Runs a command on a terminal, which must have its earlier mode afterwards. `client` is `docker` or `swarm` with its
/// options.
pub async fn use_terminal(client: &str, task: &TestTask) {
    let line = format!(
        "stty rows 33 cols 101; {client} exec -it web.{} sh -c '{TERMINAL_SCRIPT}'; code=$?; \
        stty -a | grep -q -- -icanon && exit 99; exit $code",
        task.slot
    );
    let mut command = Command::new("script");
    command.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = command.kill_on_drop(true).spawn().expect("script is installed");
    let mut keys = terminal.stdin.take().unwrap();
    let mut screen = BufReader::new(terminal.stdout.take().unwrap()).lines();
    let resized = async { while !screen.next_line().await.unwrap().unwrap().contains("resized") {} };
    timeout(SOON, resized).await.expect("the container must receive the size of the terminal");
    keys.write_all(b"\x03").await.unwrap();
    let status = timeout(SOON, terminal.wait()).await.expect("Ctrl-C must end the command").unwrap();
    assert_eq!(status.code(), Some(5));
}
