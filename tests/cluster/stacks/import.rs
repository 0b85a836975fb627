//! Imports a running project of Docker Compose into a cluster whose other node has a separate Docker Engine.
//!
//! Not here: which differences between containers and files prevent an import (`cli/swarm/src/command/stack/import`).

use std::path::Path;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::engine::{TestEngine, start_engines};
use harness::run;
use harness::services::IMAGE;

/// Each start of `db` appends a line to its volume. The line `overlap` means that the previous writer has not stopped.
/// Without its data, `db` would start on the other node, because `ballast` runs on the node of the project.
const FILE: &str = r#"
services:
  db:
    image: IMAGE
    network_mode: none
    restart: always
    stop_grace_period: 2m
    environment: [WORD]
    secrets: [key]
    volumes: ["data:/data"]
    command:
      - sh
      - -c
      - |
        trap 'sleep 1; rm /data/lock; exit' TERM
        [ -e /data/lock ] && echo overlap >> /data/log
        touch /data/lock
        echo $$WORD $$(cat /run/secrets/key) >> /data/log
        while :; do sleep 0.1; done
  web:
    build: .
    network_mode: none
    stop_signal: SIGKILL
    command: [sleep, "100000"]
secrets:
  key: {file: key.txt}
volumes:
  data:
"#;

/// Prevents the convergence of the stack, after `db` has started.
const FAILING_FILE: &str = r#"
services:
  web:
    depends_on: {db: {condition: service_healthy}}
    command: ["false"]
  db:
    healthcheck: {test: "[ $$(wc -l < /data/log) = 2 ]", interval: 200ms, retries: 1000}
"#;

async fn compose_up(engine: &TestEngine, folder: &Path) {
    for program in [&["docker", "compose"][..], &["docker-compose"]] {
        let run = async |arguments: &[&str]| {
            let mut command = tokio::process::Command::new(program[0]);
            command.args(&program[1..]).args(arguments).current_dir(folder);
            command.env("DOCKER_HOST", format!("unix://{}", engine.socket().display())).output().await
        };
        if run(&["version"]).await.is_ok_and(|output| output.status.success()) {
            let output =
                run(&["-p", "shop", "-f", "shop.yaml", "--env-file", "shop.env", "up", "-d"]).await.unwrap();
            assert!(output.status.success(), "{output:?}");
            return;
        }
    }
    panic!("this test needs Docker Compose: run .ci/dependencies.sh");
}

#[tokio::test]
#[ignore = "long"]
async fn compose_project_is_imported_with_its_data_or_runs_again() {
    let mut nodes = options(1, 1);
    let engines = start_engines(&mut nodes).await;
    let engine = &engines[0];
    let folder = run::folder();
    for (name, content) in [
        ("shop.yaml", FILE.replace("IMAGE", IMAGE).as_str()),
        ("failing.yaml", FAILING_FILE),
        ("shop.env", "WORD=start"),
        ("key.txt", "key"),
        ("Dockerfile", &format!("FROM {IMAGE}\nENV BUILT=1")),
    ] {
        std::fs::write(folder.join(name), content).unwrap();
    }
    let cluster = TestCluster::with_slow_failure_detection(1, nodes).await.unwrap();
    compose_up(engine, &folder).await;
    let swarm = async |line: &str, code: i32| {
        let line = line.replace("FOLDER", &folder.to_string_lossy());
        let output = run_swarm(&cluster.nodes[0], &line.split(' ').collect::<Vec<_>>(), "").await.unwrap();
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        output.stdout + &output.stderr
    };
    let docker = async |line: &str| {
        engine.docker().run_successfully(&line.split(' ').collect::<Vec<_>>()).await.unwrap()
    };
    let log = Path::new(&docker("volume inspect -f {{.Mountpoint}} shop_data").await).join("log");
    let expect_starts = async |count: usize| {
        let look = async || match std::fs::read_to_string(&log).unwrap_or_default() {
            text if text.lines().count() >= count => Ok(text),
            text => Err(text),
        };
        let text = cluster.wait_until("the database has started", SOON, look).await.unwrap();
        assert_eq!(text, "start key\n".repeat(count));
    };
    let container = docker("ps -q --filter label=com.docker.compose.service=db").await;
    let state =
        format!("inspect -f {{{{.State.Status}}}},{{{{.HostConfig.RestartPolicy.Name}}}} {container}");
    expect_starts(1).await;
    let ballast =
        "service create -d --name ballast --replicas 2 --network none --constraint node.role==manager";
    swarm(&format!("{ballast} {IMAGE} sleep 100000"), 0).await;
    cluster.wait_for_running("ballast", 2, SOON).await.unwrap();

    // The newest container with the labels of the project is a task, which names other files.
    let labels = ["project=shop", "oneoff=False", "service=db", "project.config_files=FOLDER/failing.yaml"];
    let labels = labels.map(|label| format!("--container-label com.docker.compose.{label}")).join(" ");
    let lure = "service create -d --name lure --network none --constraint node.role==manager";
    swarm(&format!("{lure} {labels} {IMAGE} sleep 100000"), 0).await;
    cluster.wait_for_running("lure", 1, SOON).await.unwrap();

    let failing = "stack import -f FOLDER/shop.yaml -f FOLDER/failing.yaml shop";
    let refused = swarm(failing, 1).await;
    assert!(refused.contains("web: the container has another command"), "{refused}");
    swarm("stack import --dry-run shop", 0).await;
    assert_eq!(docker(&state).await, "running,always");

    let failed = swarm(&format!("{failing} --force"), 1).await;
    assert!(failed.contains("shop_web cannot converge") && failed.contains("running again"), "{failed}");
    assert_eq!(docker(&state).await, "running,always");
    expect_starts(3).await;

    swarm("stack import shop", 0).await;
    assert_eq!(docker(&state).await, "exited,no");
    expect_starts(4).await;
    let diff =
        swarm("stack diff --resolve-image never -f FOLDER/shop.yaml --env-file FOLDER/shop.env shop", 0)
            .await;
    assert!(diff.contains("up to date"), "{diff}");
    assert_eq!(cluster.client(0).tasks("shop_db").await.unwrap().len(), 1, "the task was not replaced");

    // Without the constraint, the next task also runs on the node with the data.
    swarm("service update --detach --force shop_db", 0).await;
    expect_starts(5).await;
}
