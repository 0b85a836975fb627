//! Secrets whose values come from a provider. A task waits until the provider returns its value, and shows the reason
//! meanwhile.

use std::process::Stdio;
use std::sync::Arc;

use harness::client::NodeClient;
use harness::cluster::{SOON, TestCluster, options};
use harness::docker::DockerCommand;
use harness::services::{TestRuntime, TestSpec, TestTask, summary};
use harness::wait::wait_until;
use harness::{binary, require};
use serde_json::{Value, json};

use super::provider::{Provider, RespondFn};
use super::search::is_in_memory;
use super::{base64, expect_nowhere_else, host_path, on_node, read_in_task, rotate_answer, secret, value};

/// Returns responses that give each task its own value: `value`, followed by the ID of the task.
fn value_per_task(value: &str) -> RespondFn {
    let value = value.to_owned();
    Arc::new(move |asked| {
        let task = asked["TaskID"].as_str().expect("the request contains a task ID");
        json!({ "Value": base64(&format!("{value}-{task}")), "DoNotReuse": true })
    })
}

/// Creates a secret with a driver instead of a value, and returns its ID.
async fn create(client: &NodeClient, name: &str, driver: &str) -> String {
    let body = json!({ "Name": name, "Labels": { "team": "web" }, "Driver": { "Name": driver, "Options": { "path": "kv" } } });
    let answer: Value = client.post("/secrets/create", &body).await.unwrap().json().unwrap();
    answer["ID"].as_str().expect("an ID").to_owned()
}

fn with_secret(spec: TestSpec, id: &str, name: &str) -> TestSpec {
    spec.with("TaskTemplate.ContainerSpec.Secrets", json!([secret(id, name, name, (0, 0), 0o400)]))
}

async fn swarm(cluster: &TestCluster, arguments: &[&str]) -> (Option<i32>, String) {
    let socket = format!("unix://{}", cluster.nodes[0].socket().display());
    let mut command = tokio::process::Command::new(binary::swarm());
    command.args(["-H", &socket]).args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output =
        tokio::time::timeout(SOON, command.output()).await.expect("the command should exit").unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

/// Waits until a task of the service shows an error that starts with `why`.
async fn wait_for_task_error(cluster: &TestCluster, service: &str, why: &str) {
    let says = |tasks: &[TestTask]| tasks.iter().any(|task| task.is_alive() && task.error.starts_with(why));
    cluster.tasks_until(why, service, SOON, says).await.unwrap();
}

async fn test_provider(runtime: TestRuntime) {
    require::root(); // to search the memory of other processes
    runtime.prepare();
    let cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let (client, value) = (cluster.client(0), value());
    let key = create(&client, "key", "vault").await;
    client
        .create_service(&with_secret(on_node(runtime.service("web", 1), cluster.id(1)), &key, "key"))
        .await
        .unwrap();

    // First, no provider is running. Then one refuses the request. The waiting task shows both reasons, and does not
    // delay the task of another service.
    wait_for_task_error(&cluster, "web", "secret key: driver vault: no provider listens at ").await;
    let plain = on_node(runtime.service("plain", 1), cluster.id(1));
    client.create_service(&plain).await.unwrap();
    cluster.wait_for_running("plain", 1, SOON).await.unwrap();
    let provider = Provider::start(
        &cluster.nodes[0].state_folder(),
        "vault",
        Arc::new(|_| json!({ "Err": "permission denied" })),
    );
    wait_for_task_error(&cluster, "web", "secret key: driver vault: permission denied").await;
    let (code, shown) = swarm(&cluster, &["service", "ps", "--no-trunc", "web"]).await;
    assert!(code == Some(0) && shown.contains("secret key: driver vault: permission denied"), "{shown}");

    provider.set_response(value_per_task(&value));
    let tasks = cluster.wait_for_running("web", 1, SOON).await.unwrap();
    let inside = |task: &TestTask| match runtime {
        TestRuntime::Docker => "/run/secrets/key".to_owned(),
        TestRuntime::Fake | TestRuntime::Process => {
            host_path(&cluster, task, "secrets/key").display().to_string()
        }
    };
    let of_task = |task: &TestTask| format!("{value}-{}", task.id);
    assert_eq!(read_in_task(&tasks[0], &inside(&tasks[0])), (of_task(&tasks[0]), (0, 0, 0o400)));
    assert_eq!(tasks[0].error, "", "a running task should not show an error");
    let asked = provider.requests().pop().expect("the provider got a request");
    assert_eq!((&asked["SecretName"], &asked["SecretLabels"]["team"]), (&json!("key"), &json!("web")));
    assert_eq!((&asked["SecretOptions"]["path"], &asked["ServiceName"]), (&json!("kv"), &json!("web")));
    assert_eq!((&asked["TaskID"], &asked["NodeID"]), (&json!(tasks[0].id), &json!(cluster.id(1))));
    assert_eq!(asked["TaskName"], json!(format!("web.1.{}", tasks[0].id)));

    // The manager forgets the value after it has sent it to the task's node. The other node never gets it.
    let pid = |index: usize| cluster.nodes[index].id().expect("the daemon is running");
    assert!(is_in_memory(pid(1), &value).unwrap(), "the node of the task should have the value");
    for index in [0, 2] {
        let free = async || match is_in_memory(pid(index), &value) {
            Ok(false) => Ok(()),
            found => Err(format!("node {index}: {found:?}")),
        };
        wait_until("the value is not in the memory of other nodes", SOON, free).await.unwrap();
    }
    expect_nowhere_else(&cluster, &value).await;
    for node in &cluster.nodes {
        assert!(!node.log().contains(&base64(&value)[..20]), "the log of {} contains the value", node.name());
    }

    // A new task gets its own value, and the value of the running task does not change.
    client.scale("web", 2).await.unwrap();
    let tasks = cluster.wait_for_running("web", 2, SOON).await.unwrap();
    for task in &tasks {
        assert_eq!(read_in_task(task, &inside(task)).0, of_task(task));
    }
    client.remove_service("web").await.unwrap();
    let forgotten = async || match is_in_memory(pid(1), &value) {
        Ok(false) => Ok(()),
        found => Err(format!("{found:?}")),
    };
    wait_until("the value is no longer in the memory of the node", SOON, forgotten).await.unwrap();
    provider.stop().await;
}

#[tokio::test]
async fn processes_get_secrets_from_a_provider() {
    test_provider(TestRuntime::Process).await;
}

#[tokio::test]
async fn containers_get_secrets_from_a_provider() {
    test_provider(TestRuntime::Docker).await;
}

#[tokio::test]
async fn tasks_keep_running_without_their_provider_and_a_new_leader_uses_its_own() {
    let mut cluster = TestCluster::with_options(3, options(3, 1)).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let value = value();
    let mut providers: Vec<Option<Provider>> = (0..3)
        .map(|index| {
            Some(Provider::start(&cluster.nodes[index].state_folder(), "vault", value_per_task(&value)))
        })
        .collect();
    let client = cluster.client(leader);
    let key = create(&client, "key", "vault").await;
    let spec = with_secret(on_node(TestRuntime::Process.service("web", 1), cluster.id(3)), &key, "key");
    client.create_service(&spec).await.unwrap();
    let before = cluster.wait_for_running("web", 1, SOON).await.unwrap();
    let asked = |index: usize| providers[index].as_ref().map_or(0, |provider| provider.requests().len());
    assert_eq!(
        [0, 1, 2].map(asked).iter().sum::<usize>(),
        asked(leader),
        "only the leader should send requests to its provider"
    );

    // Stop the leader and its provider. The next leader uses the provider on its own node, but only for new tasks.
    providers[leader] = None;
    cluster.nodes[leader].kill();
    let other = (leader + 1) % 3;
    let now = cluster.leader(SOON).await.unwrap();
    assert_ne!(now, leader);
    let client = cluster.client(other);
    wait_until("the service is scaled", SOON, async || {
        client.scale("web", 2).await.map_err(|error| format!("{error:#}"))
    })
    .await
    .unwrap();
    let running = async || {
        let tasks = client.tasks("web").await.map_err(|error| format!("{error:#}"))?;
        let running: Vec<TestTask> = tasks.into_iter().filter(TestTask::runs).collect();
        if running.len() == 2 { Ok(running) } else { Err(summary(&running)) }
    };
    let after = wait_until("two tasks are running", SOON, running).await.unwrap();
    let first =
        after.iter().find(|task| task.id == before[0].id).expect("the first task should not be replaced");
    assert_eq!(first.pid, before[0].pid);
    for task in &after {
        let file = host_path(&cluster, task, "secrets/key");
        assert_eq!(std::fs::read_to_string(file).unwrap(), format!("{value}-{}", task.id));
    }
    let asked: Vec<Value> = providers.iter().flatten().flat_map(Provider::requests).collect();
    assert!(!asked.is_empty());
    assert!(
        asked.iter().all(|asked| asked["TaskID"] != json!(first.id)),
        "running tasks should not need a provider"
    );
}

#[tokio::test]
async fn invalid_secrets_with_a_driver_are_rejected() {
    let cluster = TestCluster::with_options(1, options(1, 0)).await.unwrap();
    let client = cluster.client(0);
    let refused = async |body: Value| client.post("/secrets/create", &body).await.unwrap().message();
    let both = json!({ "Name": "key", "Data": base64("hunter2"), "Driver": { "Name": "vault" } });
    assert_eq!(refused(both).await, "secret data must be empty: the driver provides the value");
    let nobody = json!({ "Name": "key", "Driver": { "Options": { "a": "b" } } });
    assert_eq!(refused(nobody).await, "secret driver must have a name");
    let elsewhere = refused(json!({ "Name": "key", "Driver": { "Name": "../vault" } })).await;
    assert!(elsewhere.starts_with("invalid secret driver name \"../vault\", only 64 "), "{elsewhere}");

    let (code, output) =
        swarm(&cluster, &["secret", "create", "--driver", "vault", "key", "/dev/null"]).await;
    assert!(
        code == Some(125) && output.contains("when using secret driver secret data must be empty"),
        "{output}"
    );
    let (code, output) = swarm(&cluster, &["secret", "create", "--driver", "vault", "key"]).await;
    assert_eq!(code, Some(0), "{output}");
    let rotated = rotate_answer(&client, "key", "hunter2").await.message();
    assert_eq!(rotated, "cannot rotate secret key: driver vault provides its value. Change the value there");
    let (_, shown) = swarm(&cluster, &["secret", "ls", "--format", "{{.Name}} {{.Driver}}"]).await;
    assert_eq!(shown, "key vault\n");
    let docker = DockerCommand::at(&cluster.nodes[0].socket());
    docker.run_successfully(&["secret", "create", "--driver", "vault", "theirs"]).await.unwrap();
    let shown = docker
        .run_successfully(&["secret", "inspect", "-f", "{{.Spec.Driver.Name}}", "theirs"])
        .await
        .unwrap();
    assert_eq!(shown.trim(), "vault");
    client.delete("/secrets/key").await.unwrap().ok().unwrap();
}
