//! Secrets and configs in real clusters, for processes and containers. Each task gets the right files. The value of a
//! secret appears nowhere else: not on a disk, in a log or in an API response, nor on a node that does not need it.
//! `drivers` tests secrets from a provider, and `traffic` rotates a secret while clients send requests.

mod drivers;
mod provider;
mod search;
mod traffic;

use std::os::unix::fs::MetadataExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use harness::client::{ApiResponse, NodeClient};
use harness::cluster::{SOON, TestCluster, options};
use harness::require;
use harness::services::{TestRuntime, TestSpec, TestTask};
use harness::wait::wait_until;
use model::time::Clock;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use system::clock::SystemClock;

use search::{find_in_files, is_in_memory};

/// Returns a unique value for a secret.
fn value() -> String {
    let id = model::object::TaskId::generate(&mut model::random::SystemRandom);
    format!("hunter2-{id}")
}

fn base64(text: &str) -> String {
    BASE64.encode(text)
}

/// Creates a secret or config and returns its ID.
async fn create(client: &NodeClient, kind: &str, name: &str, data: &str, more: Value) -> String {
    let mut body = json!({ "Name": name, "Data": base64(data) });
    if let (Some(body), Some(more)) = (body.as_object_mut(), more.as_object()) {
        body.extend(more.clone());
    }
    let answer: Value = client.post(&format!("/{kind}s/create"), &body).await.unwrap().json().unwrap();
    answer["ID"].as_str().expect("an ID").to_owned()
}

fn secret(id: &str, name: &str, target: &str, owner: (u32, u32), mode: u32) -> Value {
    let (uid, gid) = (owner.0.to_string(), owner.1.to_string());
    json!({ "SecretID": id, "SecretName": name, "File": { "Name": target, "UID": uid, "GID": gid, "Mode": mode } })
}

fn config(id: &str, name: &str, target: &str) -> Value {
    json!({ "ConfigID": id, "ConfigName": name, "File": { "Name": target, "UID": "0", "GID": "0", "Mode": 0o444 } })
}

fn on_node(spec: TestSpec, node: &str) -> TestSpec {
    spec.with("TaskTemplate.Placement", json!({ "Constraints": [format!("node.id=={node}")] }))
}

/// Returns the path on the host of a secret or config that a task gets as a file.
fn host_path(cluster: &TestCluster, task: &TestTask, name: &str) -> PathBuf {
    let node = cluster.index_of(&task.node).expect("the node is in the cluster");
    cluster.nodes[node].secrets_folder().join(&task.id).join(name)
}

/// Reads a file in the file system of a task. Returns the content, and the owner, the group and the mode.
fn read_in_task(task: &TestTask, inside: &str) -> (String, (u32, u32, u32)) {
    let path =
        Path::new("/proc").join(task.pid.to_string()).join("root").join(inside.trim_start_matches('/'));
    let found = std::fs::metadata(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    (std::fs::read_to_string(&path).unwrap(), (found.uid(), found.gid(), found.mode() & 0o7777))
}

/// Returns the folders in which the task finds its secrets and its configs.
fn payload_folders(runtime: TestRuntime, task: &TestTask) -> [String; 2] {
    if runtime == TestRuntime::Docker {
        return ["/run/secrets".into(), String::new()];
    }
    let environment = std::fs::read_to_string(format!("/proc/{}/environ", task.pid)).unwrap();
    ["SWARM_SECRETS_DIR=", "SWARM_CONFIGS_DIR="].map(|name| {
        let entry = environment.split('\0').find_map(|entry| entry.strip_prefix(name));
        entry.expect("the variable is there").to_owned()
    })
}

async fn test_secrets_are_private(runtime: TestRuntime) {
    require::root(); // to search the memory of other processes
    runtime.prepare();
    let cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let (client, value, setting) = (cluster.client(0), value(), value());
    let key = create(&client, "secret", "key", &value, json!({})).await;
    let template = format!("{{{{.Service.Name}}}}/{{{{.Task.Slot}}}} {{{{env \"COLOUR\"}}}} {setting}\n");
    let golang = json!({ "Templating": { "Name": "golang" } });
    let app = create(&client, "config", "app", &template, golang).await;
    let user = (1234, 5678);
    let spec = on_node(runtime.service("web", 1), cluster.id(1))
        .env(&["COLOUR=blue"])
        .with("TaskTemplate.ContainerSpec.User", json!("1234:5678"))
        .with("TaskTemplate.ContainerSpec.Secrets", json!([secret(&key, "key", "a/key", user, 0o400)]))
        .with("TaskTemplate.ContainerSpec.Configs", json!([config(&app, "app", "app.conf")]));
    let spec = if runtime == TestRuntime::Docker {
        spec.with("TaskTemplate.ContainerSpec.ReadOnly", json!(true))
    } else {
        spec
    };
    client.create_service(&spec).await.unwrap();
    let tasks = cluster.wait_for_running("web", 1, SOON).await.unwrap();
    let task = &tasks[0];
    let [secrets, configs] = payload_folders(runtime, task);
    assert_eq!(read_in_task(task, &format!("{secrets}/a/key")), (value.clone(), (1234, 5678, 0o400)));
    let app = format!("web/1 blue {setting}\n");
    assert_eq!(read_in_task(task, &format!("{configs}/app.conf")), (app, (0, 0, 0o444)));
    if runtime == TestRuntime::Docker {
        let read = |user: &str| {
            let arguments = ["exec", "-u", user, &task.container, "cat", "/run/secrets/a/key"];
            Command::new("docker").args(arguments).output().unwrap()
        };
        assert_eq!(read("1234:5678").stdout, value.as_bytes());
        assert!(!read("4321").status.success(), "other users should not be able to read the secret");
        let inspected = Command::new("docker").args(["inspect", &task.container]).output().unwrap();
        assert!(inspected.status.success() && !contains(&inspected.stdout, &value));
        let root = Command::new("docker").args(["info", "-f", "{{.DockerRootDir}}"]).output().unwrap();
        let root = String::from_utf8(root.stdout).unwrap();
        for folder in [root.trim(), "/var/lib/containerd"] {
            for value in [&value, &setting] {
                assert_eq!(find_in_files(Path::new(folder), value), Vec::<PathBuf>::new());
            }
        }
    } else {
        let stranger =
            Command::new("cat").arg(format!("{secrets}/a/key")).uid(4321).gid(4321).output().unwrap();
        assert!(!stranger.status.success(), "other users should not be able to read the secret");
        assert!(
            !is_in_memory(parent(task.pid), &value).unwrap(),
            "the supervisor of the task should never have the value"
        );
    }

    // The manager stores all secrets, and node 1 runs the task. That the search finds the value in their memory also
    // proves that it would find the value on node 2.
    let pid = |index: usize| cluster.nodes[index].id().expect("the daemon is running");
    assert!(is_in_memory(pid(0), &value).unwrap(), "the manager should have the value in its store");
    assert!(is_in_memory(pid(1), &value).unwrap(), "the node of the task should have the value");
    assert!(!is_in_memory(pid(2), &value).unwrap(), "a node without the task should not have the value");
    expect_errors_without(&client, &value).await;
    expect_nowhere_else(&cluster, &value).await;
    expect_in_no_file(&cluster, &setting);

    client.remove_service("web").await.unwrap();
    let (folder, gone) = (host_path(&cluster, task, ""), "the files of the removed task are deleted");
    let is_gone = async || if folder.exists() { Err(folder.display().to_string()) } else { Ok(()) };
    wait_until(gone, SOON, is_gone).await.unwrap();
    for value in [&value, &setting] {
        let forgotten = async || match is_in_memory(pid(1), value) {
            Ok(false) => Ok(()),
            found => Err(format!("{found:?}")),
        };
        wait_until("the value is no longer in the memory of the node", SOON, forgotten).await.unwrap();
    }
    assert!(
        !is_in_memory(pid(2), &value).unwrap(),
        "a node without the task should still not have the value"
    );
    expect_nowhere_else(&cluster, &value).await;
    expect_in_no_file(&cluster, &setting);
}

/// Returns the ID of the parent process.
fn parent(pid: i64) -> u32 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let (_, rest) = stat.rsplit_once(") ").expect("the process name is in parentheses");
    rest.split(' ')
        .nth(1)
        .and_then(|pid| pid.parse().ok())
        .expect("the parent ID is the second field after the name")
}

fn contains(bytes: &[u8], value: &str) -> bool {
    bytes.windows(value.len()).any(|part| part == value.as_bytes())
}

/// Sends invalid requests that contain the value, and checks that the error messages do not repeat it.
async fn expect_errors_without(client: &NodeClient, value: &str) {
    let data = base64(value);
    #[rustfmt::skip]
    let refused = [ // path, body
        ("/secrets/create", json!({ "Name": "key", "Data": data })),
        ("/secrets/create", json!({ "Name": "not a name", "Data": data })),
        ("/secrets/create", json!({ "Name": "raw", "Data": value })),
        ("/secrets/create", json!({ "Name": "wrong", "Data": [value] })),
        ("/secrets/create", json!({ "Name": "wrong", "Data": data, "Driver": { "Name": "none" } })),
        ("/secrets/key/update?version=1", json!({ "Name": "key", "Data": data })),
        ("/swarm/x/secrets/none/rotate", json!({ "Data": data })),
        ("/swarm/x/secrets/key/rotate", json!({ "Data": value })),
        ("/services/create", json!({ "Name": "x", "Secrets": value })),
    ];
    for (path, body) in refused {
        let answer = client.post(path, &body).await.unwrap();
        assert!(!answer.is_ok(), "{path} {}", answer.status);
        let response = answer.message();
        assert!(!response.contains(value) && !response.contains(&data), "{path}: {response}");
    }
}

/// Checks that the value is in no file and no log of the nodes, nor in the journal of the machine.
fn expect_in_no_file(cluster: &TestCluster, value: &str) {
    for form in [value, &base64(value)] {
        for node in &cluster.nodes {
            assert_eq!(find_in_files(node.folder(), form), Vec::<PathBuf>::new(), "{}", node.name());
            assert!(!node.log().contains(form), "the log of {} contains the value", node.name());
        }
        for journal in ["/var/log/journal", "/run/log/journal"] {
            assert_eq!(find_in_files(Path::new(journal), form), Vec::<PathBuf>::new());
        }
    }
}

/// Checks that the value is in no file, log or API response of the nodes.
async fn expect_nowhere_else(cluster: &TestCluster, value: &str) {
    expect_in_no_file(cluster, value);
    let client = cluster.client(0);
    let until = SystemClock.now().0 as f64 / 1e9;
    let events = format!("/events?since=1&until={until}");
    for path in [
        "/secrets",
        "/secrets/key",
        "/swarm/x/secrets/key/history",
        "/services",
        "/services/web",
        "/services/web/logs?stdout=1&stderr=1",
        "/swarm/x/services/web/history",
        "/swarm/x/services/web/explain",
        "/tasks",
        "/nodes",
        "/swarm",
        "/info",
        "/swarm/x/raft",
        "/swarm/x/audit?limit=1000",
        &events,
    ] {
        let answer = client.get(path).await.unwrap();
        assert!(!contains(&answer.body, value) && !contains(&answer.body, &base64(value)), "{path}");
    }
    let response = client.get("/swarm/x/audit").await.unwrap().ok().unwrap();
    assert!(
        contains(&response.body, "secret create"),
        "the audit log should contain the creation of the secret"
    );
    assert!(
        contains(&client.get(&events).await.unwrap().body, "secret"),
        "the events should contain the secret"
    );
}

#[tokio::test]
async fn processes_get_secrets_that_appear_nowhere_else() {
    test_secrets_are_private(TestRuntime::Process).await;
}

#[tokio::test]
async fn containers_get_secrets_that_appear_nowhere_else() {
    test_secrets_are_private(TestRuntime::Docker).await;
}

#[tokio::test]
async fn invalid_secret_template_rejects_the_task_without_revealing_the_secret() {
    let cluster = TestCluster::with_options(1, options(1, 0)).await.unwrap();
    let (client, value) = (cluster.client(0), value());
    let template = json!({ "Templating": { "Name": "golang" } });
    let data = format!("{value} {{{{secret \"none\"}}}}");
    let key = create(&client, "secret", "key", &data, template).await;
    let spec = TestRuntime::Process.service("web", 1);
    let spec =
        spec.with("TaskTemplate.ContainerSpec.Secrets", json!([secret(&key, "key", "key", (0, 0), 0o444)]));
    client.create_service(&spec).await.unwrap();
    let is_rejected = |tasks: &[TestTask]| tasks.iter().any(|task| task.state == "rejected");
    let tasks = cluster.tasks_until("a task is rejected", "web", SOON, is_rejected).await.unwrap();
    let error = &tasks.iter().find(|task| task.state == "rejected").expect("a task is rejected").error;
    assert!(error.starts_with("secret key: expanding it failed: "), "{error}");
    assert!(!error.contains(&value) && !cluster.nodes[0].log().contains(&value));
}

#[tokio::test]
async fn tasks_keep_their_secrets_while_their_daemon_is_down() {
    let mut cluster = TestCluster::with_slow_failure_detection(1, options(1, 1)).await.unwrap();
    let (client, value) = (cluster.client(0), value());
    let key = create(&client, "secret", "key", &value, json!({})).await;
    let spec = on_node(TestRuntime::Process.service("web", 1), cluster.id(1));
    let spec =
        spec.with("TaskTemplate.ContainerSpec.Secrets", json!([secret(&key, "key", "key", (0, 0), 0o444)]));
    client.create_service(&spec).await.unwrap();
    let before = cluster.wait_for_running("web", 1, SOON).await.unwrap();
    let file = host_path(&cluster, &before[0], "secrets/key");
    cluster.nodes[1].kill();
    assert_eq!(std::fs::read_to_string(&file).unwrap(), value);
    cluster.nodes[1].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert_eq!(
        cluster.wait_for_running("web", 1, SOON).await.unwrap()[0].id,
        before[0].id,
        "the task should not be replaced"
    );
    assert_eq!(std::fs::read_to_string(&file).unwrap(), value);
    // A new task on the same node also gets the secret.
    client.scale("web", 2).await.unwrap();
    let tasks = cluster.wait_for_running("web", 2, SOON).await.unwrap();
    for task in &tasks {
        assert_eq!(std::fs::read_to_string(host_path(&cluster, task, "secrets/key")).unwrap(), value);
    }
    // A node that leaves the cluster deletes all secrets.
    let folder = cluster.nodes[1].secrets_folder();
    cluster.nodes[1].client().leave(true).await.unwrap();
    assert!(!folder.exists(), "{}", folder.display());
}

#[tokio::test]
async fn daemon_writes_no_core_dump() {
    let folder = tempfile::tempdir().unwrap();
    let dumps = "ulimit -c unlimited; kill -ABRT $$";
    let shell = Command::new("sh").args(["-c", dumps]).current_dir(folder.path()).status().unwrap();
    assert!(shell.core_dumped(), "this test needs a machine that permits core dumps");
    let mut cluster = TestCluster::with_options(1, options(1, 0)).await.unwrap();
    let pid = cluster.nodes[0].id().expect("the daemon is running").to_string();
    let unlimited =
        Command::new("prlimit").args(["--pid", &pid, "--core=unlimited:unlimited"]).status().unwrap();
    assert!(unlimited.success());
    cluster.nodes[0].signal(Signal::SIGABRT).unwrap();
    let node = &mut cluster.nodes[0];
    let ended = wait_until("exited", Duration::from_secs(20), async || node.exited().ok_or(String::new()));
    assert!(!ended.await.unwrap().core_dumped());
}

/// Rotates a secret, so that all services that use it get the new value.
async fn rotate(client: &NodeClient, name: &str, data: &str) {
    rotate_answer(client, name, data).await.ok().unwrap();
}

async fn rotate_answer(client: &NodeClient, name: &str, data: &str) -> ApiResponse {
    client.post(&format!("/swarm/x/secrets/{name}/rotate"), &json!({ "Data": base64(data) })).await.unwrap()
}

async fn test_refresh_in_place(runtime: TestRuntime) {
    runtime.prepare();
    let cluster = TestCluster::with_options(1, options(1, 1)).await.unwrap();
    let client = cluster.client(0);
    let (first, second) = (value(), value());
    let key = create(&client, "secret", "key", &first, json!({})).await;
    let mut reference = secret(&key, "key", "key", (0, 0), 0o444);
    reference["Refresh"] = json!("SIGHUP");
    // When the task gets the signal, it prints the length of the new value. It must not print the value, because its
    // output is logged.
    let line = "F=${SWARM_SECRETS_DIR:-/run/secrets}/key; trap 'echo length $(wc -c < $F)' HUP; echo ready; \
                while :; do sleep 0.1; done";
    let spec = on_node(runtime.service("web", 1), cluster.id(1)).shell(line);
    let spec = spec.with("TaskTemplate.ContainerSpec.Secrets", json!([reference]));
    client.create_service(&spec).await.unwrap();
    let before = cluster.wait_for_running("web", 1, SOON).await.unwrap();
    let logged = async |text: &str| {
        wait_until(text, SOON, async || {
            let log = client.get("/services/web/logs?stdout=1").await.map_err(|error| error.to_string())?;
            let log = String::from_utf8_lossy(&log.body).into_owned();
            if log.contains(text) { Ok(()) } else { Err(log) }
        })
        .await
        .unwrap();
    };
    logged("ready").await;
    let longer = format!("{second}{second}");
    rotate(&client, "key", &longer).await;
    logged(&format!("length {}", longer.len())).await;
    let after = cluster.wait_for_running("web", 1, SOON).await.unwrap();
    assert_eq!(
        (&after[0].id, after[0].pid),
        (&before[0].id, before[0].pid),
        "the task should not be replaced"
    );
    let [secrets, _] = if runtime == TestRuntime::Docker {
        payload_folders(runtime, &after[0])
    } else {
        [host_path(&cluster, &after[0], "secrets").to_string_lossy().into_owned(), String::new()]
    };
    assert_eq!(read_in_task(&after[0], &format!("{secrets}/key")).0, longer);
    expect_nowhere_else(&cluster, &second).await;
}

#[tokio::test]
async fn processes_get_a_signal_after_their_secret_changes() {
    test_refresh_in_place(TestRuntime::Process).await;
}

#[tokio::test]
async fn containers_get_a_signal_after_their_secret_changes() {
    test_refresh_in_place(TestRuntime::Docker).await;
}
