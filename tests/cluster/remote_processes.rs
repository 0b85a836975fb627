//! Docker's commands and `swarm exec` for tasks that run as processes, from the manager on another node.
//!
//! Not here: the same commands for containers (`remote_containers`).

use std::process::Stdio;

use harness::binary;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::docker::DockerCommand;
use harness::node::TestDaemon;
use harness::services::{TestRuntime, TestTask};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::remote_containers::{run_with_input, use_terminal};

/// Amount of data that exceeds the total size of all buffers between the client and the task.
const DATA_BYTES: u32 = 24 << 20;

#[tokio::test]
async fn processes_of_tasks_are_accessible_from_another_node() {
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 1)).await.unwrap();
    let service = TestRuntime::Process
        .service("web", 2)
        .shell("echo started; trap 'echo signal' HUP; while true; do sleep 0.2; done")
        .env(&["COLOR=blue"])
        .with("TaskTemplate.Placement", json!({ "MaxReplicas": 1 }));
    cluster.client(0).create_service(&service).await.unwrap();
    let tasks = cluster.wait_for_running("web", 2, SOON).await.unwrap();
    let manager = &cluster.nodes[0];
    for task in &tasks {
        use_swarm_exec(manager, task).await;
    }
    let worker = cluster.id(1).to_owned();
    let remote = tasks.iter().find(|task| task.node == worker).expect("each node has one task");
    let host = format!("unix://{}", manager.socket().display());
    use_terminal(&format!("{} --host {host}", binary::swarm().display()), remote).await;
    for streams in ["-i", "-t"] {
        disconnect(&cluster, remote, streams).await;
    }
    use_swarm_cp(manager, remote).await;
    // The worker reads the log of its own task without a manager.
    let path = format!("/containers/web.{}/logs?stdout=1&tail=1", remote.slot);
    let log = cluster.client(1).get(&path).await.unwrap().ok().unwrap();
    assert_eq!(&log.body[..], b"\x01\0\0\0\0\0\0\x08started\n");
    let docker = DockerCommand::at(&manager.socket());
    use_terminal(&format!("docker -H {host}"), remote).await;
    use_docker(&docker, remote).await;
}

/// Runs commands in a task, with output, errors, exit codes and input.
async fn use_swarm_exec(node: &TestDaemon, task: &TestTask) {
    let name = format!("web.{}", task.slot);
    let run = async |arguments: &[&str]| run_swarm(node, arguments, "").await.unwrap();
    let output = run(&["exec", &name, "sh", "-c", "echo $SWARM_TASK_ID $COLOR; echo no >&2; exit 7"]).await;
    let expected = (Some(7), format!("{} blue", task.id), "no");
    assert_eq!((output.code, output.stdout.trim_end().into(), output.stderr.trim_end()), expected);
    let missing = run(&["exec", &name, "no-such-program"]).await;
    assert!(missing.code == Some(127) && missing.stderr.contains("no-such-program"), "{missing:?}");
    let selected = run(&["exec", "web", "true"]).await;
    assert!(selected.code == Some(0) && selected.stderr.starts_with("web."), "{selected:?}");

    let data: Vec<u8> = (0..DATA_BYTES).map(|index| (index ^ (index >> 8) ^ (index >> 16)) as u8).collect();
    let mut command = std::process::Command::new(binary::swarm());
    command.arg("--host").arg(format!("unix://{}", node.socket().display()));
    command.args(["exec", "-i", &name, "cat"]);
    let copy = run_with_input(command, &data).await;
    assert!(copy == data, "received {} of {} bytes, or different ones", copy.len(), data.len());
}

/// Copies a directory to a task and back. A relative path starts in the working directory of the task.
async fn use_swarm_cp(node: &TestDaemon, task: &TestTask) {
    let name = format!("web.{}", task.slot);
    let folder = harness::run::folder();
    let path = |name: &str| folder.join(name).to_string_lossy().into_owned();
    std::fs::create_dir_all(path("sent/inner")).unwrap();
    std::fs::write(path("sent/inner/file"), "content").unwrap();
    let run = async |arguments: &[&str]| {
        let output = run_swarm(node, arguments, "").await.unwrap();
        assert_eq!(output.code, Some(0), "{arguments:?}: {output:?}");
        output.stdout
    };
    run(&["cp", &path("sent"), &format!("{name}:by-swarm")]).await;
    assert_eq!(run(&["exec", &name, "cat", "by-swarm/inner/file"]).await, "content");
    run(&["cp", &format!("{name}:by-swarm"), &path("received")]).await;
    assert_eq!(std::fs::read_to_string(path("received/inner/file")).unwrap(), "content");
}

/// Kills a client, whose command must then be killed as well.
async fn disconnect(cluster: &TestCluster, task: &TestTask, streams: &str) {
    const MARK: &str = "sleep 98765";
    let mut command = Command::new(binary::swarm());
    command.arg("--host").arg(format!("unix://{}", cluster.nodes[0].socket().display()));
    command.args(["exec", streams, &format!("web.{}", task.slot), "sh", "-c", &format!("{MARK} & wait")]);
    let mut client = command.stdin(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let path = format!("/containers/{}/top", task.id);
    let runs = async |expected: bool| {
        let processes: Value = cluster.client(0).get(&path).await.unwrap().json().unwrap();
        let found = processes["Processes"].to_string().contains(MARK);
        if found == expected { Ok(()) } else { Err(processes.to_string()) }
    };
    cluster.wait_until("the command runs", SOON, async || runs(true).await).await.unwrap();
    client.kill().await.unwrap();
    cluster.wait_until("the command was killed", SOON, async || runs(false).await).await.unwrap();
}

/// Runs Docker's other commands for a task.
async fn use_docker(docker: &DockerCommand, task: &TestTask) {
    let name = format!("web.{}", task.slot);
    let run = async |arguments: &[&str]| docker.run_successfully(arguments).await.unwrap();
    assert_eq!(
        run(&["inspect", "-f", "{{.Id}} {{.State.Pid}}", &name]).await,
        format!("{} {}", task.id, task.pid)
    );
    assert!(run(&["top", &name]).await.contains("sleep 0.2"));
    assert!(run(&["stats", "--no-stream", "--format", "{{.MemUsage}}", &name]).await.contains("B / "));
    assert_eq!(run(&["exec", "-w", "/tmp", "-e", "A=1", &name, "sh", "-c", "echo $A $PWD"]).await, "1 /tmp");
    let paused = docker.run(&["pause", &name]).await.unwrap();
    assert!(
        paused.stderr.contains("is not supported") && paused.stderr.contains("docker kill"),
        "{paused:?}"
    );

    let folder = harness::run::folder();
    let path = |name: &str| folder.join(name).to_string_lossy().into_owned();
    std::fs::create_dir_all(path("there/inner")).unwrap();
    std::fs::write(path("there/inner/file"), "content").unwrap();
    // A relative path starts in the working folder of the task.
    run(&["cp", &path("there"), &format!("{name}:copied")]).await;
    assert_eq!(run(&["exec", &name, "cat", "copied/inner/file"]).await, "content");
    run(&["cp", &format!("{name}:copied"), &path("back")]).await;
    assert_eq!(std::fs::read_to_string(path("back/inner/file")).unwrap(), "content");
    let missing = docker.run(&["cp", &format!("{name}:missing"), &path("nothing")]).await.unwrap();
    assert!(missing.stderr.contains("Could not find the file missing"), "{missing:?}");

    run(&["kill", "--signal", "HUP", &name]).await;
    assert!(run(&["logs", &name]).await.starts_with("started"));
    run(&["kill", &name]).await;
    assert_eq!(run(&["wait", &task.id]).await, "137");
}
