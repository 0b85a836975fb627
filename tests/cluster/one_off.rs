//! `swarm run` and `swarm cp` for tasks on other nodes. Each node has its own engine.

use std::process::Stdio;
use std::time::Duration;

use harness::binary;
use harness::cluster::SOON;
use harness::commands::run_swarm;
use harness::node::TestDaemon;
use harness::sample;
use harness::services::{IMAGE, TestRuntime};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use crate::remote_containers::{cluster_with_engines, run_with_input};

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);
/// Script that creates files of all kinds: directories, links, an empty file, and a file with special characters.
const FILES: &str = "mkdir -p /src/sub/empty && cd /src && echo 1 > a && chmod 640 a && echo 2 > 'sub/b c' && : > sub/none \
    && ln -s sub/none link && ln -s /etc absolute && ln a same";
/// Lists a directory with types, permissions, sizes and targets of links.
const LIST: &str = "find . ! -type d -printf '%P %y %m %s %l\\n' -o -printf '%P %y\\n' | sort";

#[tokio::test]
async fn one_off_tasks_and_copies_work_on_every_node() {
    let (engines, cluster) = cluster_with_engines(0).await;
    let remote = format!("node.id=={}", cluster.id(1));
    let service = TestRuntime::Docker
        .service("web", 1)
        .with("TaskTemplate.Placement", json!({ "Constraints": [remote] }))
        .shell(&format!("{FILES}; while true; do sleep 1; done"))
        .env(&["GREETING=hello"]);
    cluster.client(0).create_service(&service).await.unwrap();
    cluster.wait_for_running("web", 1, LATER).await.unwrap();

    let node = &cluster.nodes[0];
    run_tasks(node, &remote).await;
    interrupt(node).await;
    let services: Vec<Value> = cluster.client(0).get("/services").await.unwrap().json().unwrap();
    assert_eq!(services.len(), 1, "--rm removes the services of one-off tasks: {services:?}");
    copy_as_docker(node, engines[0].docker().with_socket(&node.socket())).await;
}

async fn run_tasks(node: &TestDaemon, remote: &str) {
    let script = "seq 1 20000; echo no >&2; exit 7";
    let output =
        run_swarm(node, &["run", "--rm", "-q", "--constraint", remote, IMAGE, "sh", "-c", script], "").await;
    let output = output.unwrap();
    let lines: Vec<usize> = output.stdout.lines().map(|line| line.parse().unwrap()).collect();
    assert!(lines == (1..=20000).collect::<Vec<_>>(), "received {} lines", lines.len());
    assert_eq!((output.code, output.stderr.as_str()), (Some(7), "no\n"));

    // The service has an entrypoint, which `--entrypoint` replaces.
    let like = ["run", "--rm", "--like", "web", "--entrypoint", "sh -c", "--", "echo $GREETING; hostname"];
    let output = run_swarm(node, &like, "").await.unwrap();
    assert!(output.code == Some(0) && output.stdout.starts_with("hello\n"), "{output:?}");
    let process = ["run", "--rm", "--runtime", "process", "sh", "-c", "echo done; exit 3"];
    let output = run_swarm(node, &process, "").await.unwrap();
    assert_eq!((output.code, output.stdout.as_str()), (Some(3), "done\n"), "{output:?}");
    let missing = run_swarm(node, &["run", "--rm", IMAGE, "no-such-program"], "").await.unwrap();
    assert!(missing.code != Some(0) && missing.stderr.contains("no-such-program"), "{missing:?}");

    let data: Vec<u8> = (0..1 << 20).map(|index: u32| (index ^ (index >> 8)) as u8).collect();
    let copy =
        run_with_input(swarm(node, &["run", "--rm", "-i", "--constraint", remote, IMAGE, "cat"]), &data);
    let copy = copy.await;
    assert!(copy == data, "received {} of {} bytes, or different ones", copy.len(), data.len());

    // Output that continues while the connection for the input is established.
    let count = "i=0; while [ $i -lt 20000 ]; do echo $i; i=$((i+1)); done; cat";
    let lines = run_with_input(swarm(node, &["run", "--rm", "-i", IMAGE, "sh", "-c", count]), b"end").await;
    let expected: String = (0..20_000).map(|line| format!("{line}\n")).chain(["end".into()]).collect();
    assert!(lines == expected.as_bytes(), "received {} of {} bytes", lines.len(), expected.len());

    // The script ends after it has received the size of the terminal and a line that the user types.
    let shell =
        "until [ \"$(stty size)\" = \"33 101\" ]; do sleep 0.1; done; read line; echo \"got $line\"; exit 5";
    let host = node.socket().display().to_string();
    let line = format!(
        "stty rows 33 cols 101; {} --host unix://{host} run --rm -it {IMAGE} sh -c '{shell}'",
        binary::swarm().display()
    );
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = terminal.kill_on_drop(true).spawn().unwrap();
    let mut keys = terminal.stdin.take().unwrap();
    keys.write_all(b"word\r").await.unwrap();
    let output = timeout(LATER, terminal.wait_with_output()).await.expect("the task must end").unwrap();
    let screen = String::from_utf8_lossy(&output.stdout);
    assert!(screen.contains("got word"), "{screen}");
    assert_eq!(output.status.code(), Some(5), "{screen}");
}

/// Ctrl-C ends `swarm run`, which then removes the service.
async fn interrupt(node: &TestDaemon) {
    let mut command =
        Command::from(swarm(node, &["run", "--rm", IMAGE, "sh", "-c", "echo started; sleep 1000"]));
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut started = [0; 8];
    let read = tokio::io::AsyncReadExt::read_exact(child.stdout.as_mut().unwrap(), &mut started);
    timeout(LATER, read).await.expect("the task must start").unwrap();
    let id = i32::try_from(child.id().unwrap()).unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(id), nix::sys::signal::Signal::SIGINT).unwrap();
    let status = timeout(SOON, child.wait()).await.expect("the signal must end the command").unwrap();
    assert_eq!(status.code(), Some(130));
}

/// Runs the same copies with `docker cp` and `swarm cp`, and compares the files or the fact that both fail.
async fn copy_as_docker(node: &TestDaemon, docker: harness::docker::DockerCommand) {
    let folder = harness::run::folder();
    let tools = ["docker", "swarm"].map(|tool| folder.join(tool));
    let list = |folder: &std::path::Path| {
        let output =
            std::process::Command::new("sh").args(["-c", LIST]).current_dir(folder).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    #[rustfmt::skip]
    let cases = [ // source, target in a directory that contains the directory `dir` and the file `file`, success
        ("/src",      "dir",    true),  ("/src",      "new",  true), ("/src",   "new/", true),
        ("/src",      "file",   false), ("/src/.",    "dir",  true), ("/src/.", "new",  true),
        ("/src",      "no/new", false), ("/src/a",    "dir",  true), ("/src/a", "new",  true),
        ("/src/a",    "new/",   false), ("/src/a",    "file", true),
        ("/src/link", "dir",    true),  ("/src/sub/none", "dir", true),
    ];
    let copy = async |tool: usize, source: &str, target: &str| match tool {
        0 => docker.run(&["cp", source, target]).await.unwrap().code == Some(0),
        _ => run_swarm(node, &["cp", source, target], "").await.unwrap().code == Some(0),
    };
    let cases = sample::sample_of(cases, 2);
    for &(source, target, succeeds) in &cases {
        let mut results = Vec::new();
        for (tool, folder) in tools.iter().enumerate() {
            let _ = std::fs::remove_dir_all(folder);
            std::fs::create_dir_all(folder.join("dir")).unwrap();
            std::fs::write(folder.join("file"), "old").unwrap();
            let target = format!("{}/{target}", folder.display());
            results.push((copy(tool, &format!("web.1:{source}"), &target).await, list(folder)));
        }
        assert_eq!(results[1], results[0], "from the task: {source} to {target}");
        assert_eq!(results[0].0, succeeds, "from the task: {source} to {target}");
    }
    let local = folder.join("local");
    assert!(copy(1, "web.1:/src", local.to_str().unwrap()).await);
    for (source, target, succeeds) in cases {
        let mut results = Vec::new();
        for tool in 0..tools.len() {
            let prepare = "rm -rf /to && mkdir -p /to/dir && echo old > /to/file";
            docker.run_successfully(&["exec", "web.1", "sh", "-c", prepare]).await.unwrap();
            let source = source.replace("/src", local.to_str().unwrap());
            let succeeded = copy(tool, &source, &format!("web.1:/to/{target}")).await;
            let list =
                "cd /to && find . | sort | while read -r f; do stat -c '%N %a %s' \"$f\"; done; cat file";
            let list = docker.run_successfully(&["exec", "web.1", "sh", "-c", list]).await.unwrap();
            // The size of a directory depends on its history.
            let list: Vec<String> = list
                .lines()
                .map(|line| line.trim_end_matches(|c: char| c.is_ascii_digit()).to_owned())
                .collect();
            results.push((succeeded, list));
        }
        assert_eq!(results[1], results[0], "to the task: {source} to {target}");
        assert_eq!(results[0].0, succeeds, "to the task: {source} to {target}");
    }

    // A transfer through standard output and input, and a path that does not exist.
    let archive = run_with_input(swarm(node, &["cp", "web:/src", "-"]), b"").await;
    run_with_input(swarm(node, &["cp", "-", "web.1:/to/dir"]), &archive).await;
    let copied = docker.run_successfully(&["exec", "web.1", "cat", "/to/dir/src/sub/b c"]).await.unwrap();
    assert_eq!(copied, "2");
    let missing = run_swarm(node, &["cp", "web.1:/nope", "-"], "").await.unwrap();
    assert!(missing.code == Some(4) && missing.stderr.starts_with("web.1 has no file"), "{missing:?}");
}

fn swarm(node: &TestDaemon, arguments: &[&str]) -> std::process::Command {
    let mut command = std::process::Command::new(binary::swarm());
    command.arg("--host").arg(format!("unix://{}", node.socket().display())).args(arguments);
    command
}
