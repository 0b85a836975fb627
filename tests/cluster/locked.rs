//! Encryption of the data on a manager's disk: the unlock key locks managers, data keys are rotated, and damaged files
//! are detected.

mod unlocked;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::{TestShell, eventually, row};
use harness::docker::DockerCommand;
use harness::node::TestDaemon;
use harness::services::TestRuntime;
use harness::{binary, sample};
use model::engine_api::system::LocalNodeState;
use model::object::NodeState;
use model::random::{Random, SeededRandom};
use serde_json::{Value, json};

const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it.";

/// Runs a `swarm` command on a node with the text `input` as its standard input. Returns whether it succeeded, and all
/// its output.
fn swarm(node: &TestDaemon, arguments: &[&str], input: &str) -> (bool, String) {
    let mut child = Command::new(binary::swarm())
        .args(["--host", &format!("unix://{}", node.socket().display())])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Ignore errors: a command that does not read its input may have exited already.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

fn succeeds(node: &TestDaemon, arguments: &[&str], input: &str) -> String {
    let (ok, output) = swarm(node, arguments, input);
    assert!(ok, "swarm {arguments:?}: {output}");
    output
}

async fn state(cluster: &TestCluster, index: usize) -> LocalNodeState {
    cluster.client(index).info().await.unwrap().local_node_state.expect("the daemon reports its state")
}

async fn wait_for_state(cluster: &TestCluster, index: usize, wanted: LocalNodeState) {
    let what = format!("{} is {wanted}", cluster.nodes[index].name());
    let seen = async || match state(cluster, index).await {
        state if state == wanted => Ok(()),
        state => Err(state.to_string()),
    };
    cluster.wait_until(&what, SOON, seen).await.unwrap();
}

/// Waits until these managers encrypt their data with at least the given versions of the data key and the unlock key.
async fn wait_for_key_versions(cluster: &TestCluster, managers: &[usize], data_key: u64, unlock_key: u64) {
    for index in managers {
        let what =
            format!("{} has data key {data_key}, unlock key {unlock_key}", cluster.nodes[*index].name());
        let seen = async || {
            let raft = cluster.client(*index).raft().await.map_err(|error| format!("{error:#}"))?;
            let found = (raft.data_key_version, raft.unlock_key_version);
            if found.0 >= data_key && found.1 >= unlock_key { Ok(()) } else { Err(format!("{found:?}")) }
        };
        cluster.wait_until(&what, SOON, seen).await.unwrap();
    }
}

fn identity(node: &TestDaemon) -> String {
    String::from_utf8(fs::read(node.state_folder().join("identity.pem")).unwrap()).unwrap()
}

async fn unlock(cluster: &TestCluster, index: usize, key: &str) -> (u16, String) {
    let answer = cluster.client(index).post("/swarm/unlock", &json!({"UnlockKey": key})).await.unwrap();
    (answer.status, answer.message())
}

async fn key(cluster: &TestCluster, index: usize) -> String {
    let answer: Value = cluster.client(index).get("/swarm/unlockkey").await.unwrap().json().unwrap();
    answer["UnlockKey"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn locked_managers_continue_after_unlock() {
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    let ids: Vec<String> = (0..4).map(|index| cluster.id(index).to_owned()).collect();
    let certificate = |cluster: &TestCluster, index: usize| {
        let text = identity(&cluster.nodes[index]);
        text.split("# root certificate").next().unwrap_or_default().split_once('\n').unwrap().1.to_owned()
    };
    let before: Vec<String> = (0..3).map(|index| certificate(&cluster, index)).collect();
    let output = succeeds(&cluster.nodes[0], &["update", "--autolock=true"], "");
    let first = key(&cluster, 1).await;
    assert!(
        output.starts_with("Swarm updated.\nTo unlock a swarm manager after it restarts")
            && output.contains(&first)
    );
    assert!(first.starts_with("SWMKEY-1-"), "{first}");
    assert_eq!(
        succeeds(&cluster.nodes[2], &["unlock-key", "-q"], "").trim(),
        first,
        "all managers should have the same unlock key"
    );
    wait_for_key_versions(&cluster, &[0, 1, 2], 1, 1).await;
    for (index, before) in before.iter().enumerate() {
        let renewed = async || match certificate(&cluster, index) {
            now if now != *before => Ok(()),
            _ => Err("the certificate has not changed yet".into()),
        };
        cluster
            .wait_until("the private key that was stored unencrypted is replaced", SOON, renewed)
            .await
            .unwrap();
        assert!(!identity(&cluster.nodes[index]).contains("PRIVATE KEY"));
    }

    cluster.nodes[1].restart().await.unwrap();
    wait_for_state(&cluster, 1, LocalNodeState::Locked).await;
    for path in ["/swarm", "/nodes", "/services", "/tasks", "/swarm/unlockkey", "/swarm/x/raft"] {
        let answer = cluster.client(1).get(path).await.unwrap();
        assert_eq!((answer.status, answer.message()), (503, LOCKED.into()), "{path}");
    }
    let (ok, output) = swarm(&cluster.nodes[1], &["node", "ls"], "");
    assert!(!ok && output.contains("Please use \"swarm unlock\" to unlock it."), "{output}");
    assert!(succeeds(&cluster.nodes[1], &["info"], "").starts_with("Swarm: locked\n"));
    let (ok, output) = swarm(&cluster.nodes[1], &["leave"], "");
    assert!(!ok && output.contains("Swarm is encrypted and locked."), "{output}");
    let other = "SWMKEY-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let wrong = (401, "swarm could not be unlocked: invalid key provided".to_owned());
    assert_eq!(unlock(&cluster, 1, other).await, wrong);
    assert_eq!(unlock(&cluster, 1, "open, please").await, (400, "invalid key string".into()));
    assert_eq!(state(&cluster, 1).await, LocalNodeState::Locked);
    succeeds(&cluster.nodes[1], &["unlock"], &format!("{first}\n"));
    wait_for_state(&cluster, 1, LocalNodeState::Active).await;
    cluster.all_ready(SOON).await.unwrap();
    assert_eq!(
        cluster.client(1).info().await.unwrap().node_id,
        ids[1],
        "an unlocked manager should keep its node ID"
    );
    assert_eq!(unlock(&cluster, 1, &first).await, (409, "swarm is not locked".into()));
    let (ok, output) = swarm(&cluster.nodes[1], &["unlock"], "");
    assert!(!ok && output.contains("error: swarm is not locked"), "{output}");

    // Workers are never locked.
    cluster.nodes[3].restart().await.unwrap();
    wait_for_state(&cluster, 3, LocalNodeState::Active).await;
    let (ok, output) = swarm(&cluster.nodes[3], &["unlock"], "");
    assert!(!ok && output.contains("error: swarm is not locked"), "{output}");

    // A manager that was down while the unlock key was rotated is unlocked with the old key, and then adopts the new
    // one.
    cluster.nodes[2].kill();
    let output = succeeds(&cluster.nodes[0], &["unlock-key", "--rotate"], "");
    let second = key(&cluster, 0).await;
    assert!(
        output.starts_with("Successfully rotated manager unlock key.\n\nTo unlock")
            && output.contains(&second)
    );
    wait_for_key_versions(&cluster, &[0, 1], 1, 2).await;
    cluster.nodes[2].launch().await.unwrap();
    assert_eq!(unlock(&cluster, 2, &second).await, wrong);
    assert_eq!(unlock(&cluster, 2, &first).await.0, 200);
    wait_for_key_versions(&cluster, &[2], 1, 2).await;
    for index in [0, 2] {
        cluster.nodes[index].restart().await.unwrap();
        assert_eq!(unlock(&cluster, index, &first).await, wrong, "the old unlock key should be rejected");
        assert_eq!(unlock(&cluster, index, &second).await.0, 200);
    }
    cluster.all_ready(SOON).await.unwrap();

    // A demoted manager deletes its data key and no longer locks, and the remaining managers create new data keys.
    cluster.client(0).set_role(&ids[2], "worker").await.unwrap();
    wait_for_key_versions(&cluster, &[0, 1], 2, 2).await;
    let dropped = async || {
        let text = identity(&cluster.nodes[2]);
        let open = text.contains("PRIVATE KEY") && !text.contains("data key") && !text.contains("locked");
        if open && !cluster.nodes[2].state_folder().join("raft").exists() {
            Ok(())
        } else {
            Err("it still has Raft data or a locked key".into())
        }
    };
    cluster
        .wait_until("the demoted manager has deleted its Raft data and its data key", SOON, dropped)
        .await
        .unwrap();
    cluster.nodes[2].restart().await.unwrap();
    wait_for_state(&cluster, 2, LocalNodeState::Active).await;

    // After a permanent loss of the quorum, a locked manager must be unlocked before it can create a new cluster from
    // its data.
    cluster.nodes[1].kill();
    cluster.nodes[0].restart().await.unwrap();
    let (listen, advertise) = cluster.nodes[0].listen_and_advertise();
    let force = json!({"ForceNewCluster": true, "ListenAddr": listen, "AdvertiseAddr": advertise});
    let refused = cluster.client(0).post("/swarm/init", &force).await.unwrap();
    assert_eq!((refused.status, refused.message()), (503, LOCKED.into()));
    assert_eq!(unlock(&cluster, 0, &second).await.0, 200);
    cluster.client(0).post("/swarm/init", &force).await.unwrap().ok().unwrap();
    assert_eq!(key(&cluster, 0).await, second);

    // After autolock is turned off, a manager starts without the unlock key.
    assert_eq!(succeeds(&cluster.nodes[0], &["update", "--autolock=false"], ""), "Swarm updated.\n");
    wait_for_key_versions(&cluster, &[0], 2, 3).await;
    let (ok, output) = swarm(&cluster.nodes[0], &["unlock-key"], "");
    assert!(!ok && output.contains("no unlock key is set"), "{output}");
    let (ok, output) = swarm(&cluster.nodes[0], &["unlock-key", "--rotate"], "");
    assert!(!ok && output.contains("cannot rotate because autolock is not turned on"), "{output}");
    cluster.nodes[0].restart().await.unwrap();
    wait_for_state(&cluster, 0, LocalNodeState::Active).await;
}

#[tokio::test]
async fn cluster_can_start_with_autolock_and_a_locked_manager_can_leave() {
    let mut cluster = TestCluster::of_new_daemons(options(1, 0)).await.unwrap();
    let (listen, advertise) = cluster.nodes[0].listen_and_advertise();
    let init = ["init", "--autolock", "--listen-addr", &listen, "--advertise-addr", &advertise];
    let output = succeeds(&cluster.nodes[0], &init, "");
    let key = key(&cluster, 0).await;
    assert!(output.contains("command and provide the following key:") && output.contains(&key), "{output}");
    assert!(
        !identity(&cluster.nodes[0]).contains("PRIVATE KEY"),
        "the private key should be encrypted from the start"
    );
    cluster.nodes[0].kill();
    cluster.nodes[0].launch().await.unwrap();
    wait_for_state(&cluster, 0, LocalNodeState::Locked).await;
    assert_eq!(unlock(&cluster, 0, &key).await.0, 200);
    cluster.nodes[0].restart().await.unwrap();
    assert_eq!(succeeds(&cluster.nodes[0], &["leave", "--force"], ""), "Node left the swarm.\n");
    assert_eq!(state(&cluster, 0).await, LocalNodeState::Inactive);
    let (ok, output) = swarm(&cluster.nodes[0], &["unlock"], "");
    assert!(!ok && output.contains("error: this node is not part of a swarm"), "{output}");
}

#[tokio::test]
async fn docker_command_locks_and_unlocks_managers() {
    let mut cluster = TestCluster::new(1, 0).await.unwrap();
    let socket = cluster.nodes[0].socket();
    let docker = DockerCommand::at(&socket);
    let mut shell = TestShell::new(docker, &socket);
    shell.set("docker", &format!("docker -H unix://{}", socket.display()));
    shell
        .table([
            row("docker swarm unlock-key", 1, "no unlock key is set"),
            row("docker swarm unlock-key --rotate", 1, "cannot rotate because autolock is not turned on"),
            row("docker swarm unlock", 1, "*swarm is not locked"),
            row(
                "docker swarm update --autolock",
                0,
                "Swarm updated.\nTo unlock a swarm manager after it restarts*SWMKEY-1-*",
            ),
            row("docker swarm unlock-key -q", 0, "SWMKEY-1-*"),
            row("docker swarm unlock-key --rotate", 0, "Successfully rotated manager unlock key.*SWMKEY-1-*"),
            eventually(
                "docker info --format '{{.Swarm.Cluster.Spec.EncryptionConfig.AutoLockManagers}}'",
                0,
                "true",
            ),
        ])
        .await;
    shell.set("key", &key(&cluster, 0).await);
    wait_for_key_versions(&cluster, &[0], 1, 2).await;
    cluster.nodes[0].restart().await.unwrap();
    shell
        .table([
            row("docker info --format '{{.Swarm.LocalNodeState}}'", 0, "locked"),
            row("docker node ls", 1, "*Swarm is encrypted and needs to be unlocked before it can be used.*"),
            row("docker swarm leave", 1, "*Swarm is encrypted and locked.*"),
            row(
                "sh echo SWMKEY-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA | $docker swarm unlock",
                1,
                "*swarm could not be unlocked: invalid key provided",
            ),
            row("sh echo $key | $docker swarm unlock", 0, "*"),
            eventually("docker node ls --format '{{.Status}}'", 0, "Ready"),
            row("docker swarm update --autolock=false", 0, "Swarm updated."),
        ])
        .await;
}

/// Returns the cluster state that the API shows, except for data that changes with time or with elections.
async fn visible_state(node: &TestDaemon) -> Result<Value, String> {
    let client = node.client();
    let get = async |path: &str| -> Result<Value, String> {
        let answer = client.get(path).await.map_err(|error| format!("{error:#}"))?;
        answer.json().map_err(|error| format!("{error:#}"))
    };
    let swarm = get("/swarm").await?;
    let specs = |list: Value| -> BTreeMap<String, Value> {
        let items = list.as_array().cloned().unwrap_or_default().into_iter();
        items.map(|item| (item["ID"].to_string(), item["Spec"].clone())).collect()
    };
    let (nodes, services) = (specs(get("/nodes").await?), specs(get("/services").await?));
    Ok(
        json!({"id": swarm["ID"], "spec": swarm["Spec"], "tokens": swarm["JoinTokens"], "nodes": nodes, "services": services}),
    )
}

async fn wait_for_same_state(node: &TestDaemon, before: &Value) {
    harness::wait::wait_until("the cluster state is the same as before", SOON, async || {
        let now = visible_state(node).await?;
        if now == *before { Ok(()) } else { Err(format!("{now:#}")) }
    })
    .await
    .unwrap();
}

async fn create(cluster: &TestCluster, index: usize, name: &str, label: &str) {
    create_with(cluster, index, name, label, 0).await;
}

async fn create_with(cluster: &TestCluster, index: usize, name: &str, label: &str, replicas: u64) {
    let spec = json!({
        "Name": name, "Labels": {"note": label}, "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {"ContainerSpec": {"Image": "none:1", "Env": [format!("TOKEN={label}")]}},
    });
    cluster.client(index).post("/services/create", &spec).await.unwrap().ok().unwrap();
}

#[tokio::test]
async fn data_key_rotation_completes_after_the_process_is_killed() {
    let mut cluster = TestCluster::new(1, 0).await.unwrap();
    let pad = "x".repeat(60_000);
    for number in 0..40 {
        create(&cluster, 0, &format!("s{number}"), &pad).await;
    }
    let before = visible_state(&cluster.nodes[0]).await.unwrap();
    let mut random = SeededRandom::new(7, "moments");
    let mut version = 0;
    let mut interrupted = 0;
    let rounds = sample::rounds(4, 12);
    for _ in 0..rounds {
        succeeds(&cluster.nodes[0], &["raft", "rotate-data-keys"], "");
        version += 1;
        tokio::time::sleep(Duration::from_micros(random.next_u64() % 60_000)).await;
        cluster.nodes[0].kill();
        interrupted += usize::from(identity(&cluster.nodes[0]).contains("data key of before"));
        cluster.nodes[0].launch().await.unwrap();
        wait_for_same_state(&cluster.nodes[0], &before).await;
        wait_for_key_versions(&cluster, &[0], version, 0).await;
        // The manager deletes the old data key as soon as no data is encrypted with it any more.
        let gone = async || {
            if identity(&cluster.nodes[0]).contains("data key of before") {
                Err("it still exists".to_owned())
            } else {
                Ok(())
            }
        };
        cluster.wait_until("the old data key is deleted", SOON, gone).await.unwrap();
    }
    eprintln!("killed during the rotation: {interrupted} of {rounds}");
}

/// Returns the paths of all regular files below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.extend(path.is_file().then_some(path)) }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in files(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(&file, &target).unwrap();
    }
}

#[tokio::test]
async fn state_folder_reveals_no_secrets() {
    let mut cluster = TestCluster::new(2, 0).await.unwrap();
    let secret = "a-label-that-nobody-may-read";
    create(&cluster, 0, "web", secret).await;
    cluster
        .client(0)
        .change_node(cluster.id(1), |spec| drop(spec.labels.insert("note".into(), secret.into())))
        .await
        .unwrap();
    let value = "a-value-that-nobody-may-read";
    let payload = json!({"Name": "s", "Labels": {"note": secret}, "Data": BASE64.encode(value)});
    cluster.client(0).post("/secrets/create", &payload).await.unwrap().ok().unwrap();
    // Create a task, so that a node stores it in its task journal. The task cannot start, because its image does not
    // exist.
    create_with(&cluster, 0, "env", secret, 1).await;
    let remembered = async || {
        let journal = |node: &TestDaemon| node.state_folder().join("tasks/tasks.journal");
        let bytes = |node: &TestDaemon| fs::metadata(journal(node)).map_or(0, |file| file.len());
        if cluster.nodes.iter().any(|node| bytes(node) > 200) {
            Ok(())
        } else {
            Err("no journal contains the task".into())
        }
    };
    TestRuntime::Docker.prepare();
    cluster.wait_until("a task journal contains the task", SOON, remembered).await.unwrap();
    let tokens = cluster.client(0).swarm().await.unwrap().join_tokens.unwrap();
    let mut words = vec![secret.into(), value.into(), BASE64.encode(value), tokens.worker, tokens.manager];
    let search = |cluster: &TestCluster, words: &[String], skipped: &str| {
        for node in &cluster.nodes {
            let found = files(&node.state_folder());
            assert!(found.iter().any(|file| file.ends_with("raft/log")), "{found:?}");
            for file in found.iter().filter(|file| !file.ends_with(skipped)) {
                let bytes = match fs::read(file) {
                    // A running node has renamed a temporary file since the folder was listed.
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                    read => read.unwrap(),
                };
                for word in words {
                    let is_there = bytes.windows(word.len()).any(|window| window == word.as_bytes());
                    assert!(!is_there, "{} contains {word}", file.display());
                }
            }
        }
    };
    // Without autolock, `identity.pem` contains the keys in plain text. All other files must reveal nothing, even then.
    words.push("PRIVATE KEY".into());
    search(&cluster, &words, "identity.pem");
    let unlock_key = {
        succeeds(&cluster.nodes[0], &["update", "--autolock"], "");
        key(&cluster, 0).await
    };
    wait_for_key_versions(&cluster, &[0, 1], 1, 1).await;
    words.push(unlock_key.clone());
    words.push(unlock_key.replace("SWMKEY-1-", ""));
    search(&cluster, &words, "");
    for index in [0, 1] {
        cluster.nodes[index].stop().await.unwrap();
    }
    search(&cluster, &words, "");
}

/// Returns the positions of the bytes to change in a file of this length: `count` positions at equal distances, and
/// some more near both ends.
fn byte_positions(length: u64, count: u64) -> Vec<u64> {
    let mut places: Vec<u64> = (0..count).map(|number| number * length / count).collect();
    places.extend([1, 9, 64, 70, length.saturating_sub(1)]);
    places.retain(|place| *place < length);
    places.sort_unstable();
    places.dedup();
    places
}

/// Flips single bits in the state files of a node, and starts the node after each change. It must report an error that
/// names the file. If the bit is in an unused part of the file, it must work as before.
///
/// By default, the test changes a few bits of each file. Each file format has its own test that changes every part.
async fn test_flipped_bits(node: &mut TestDaemon, settled: impl AsyncFn(&TestDaemon) -> Result<(), String>) {
    node.stop().await.unwrap();
    let folder = node.state_folder();
    let pristine = tempfile::tempdir().unwrap();
    copy(&folder, pristine.path());
    let (mut refused, mut unused) = (0, 0);
    for file in files(&folder) {
        let bytes = fs::read(&file).unwrap();
        let (count, usual) = if file.ends_with("raft/log") { (24, 4) } else { (6, 1) };
        let places = sample::sample_of(byte_positions(bytes.len() as u64, count), usual);
        for (number, at) in places.into_iter().enumerate() {
            let mut changed = bytes.clone();
            changed[at as usize] ^= 1 << (number % 8);
            fs::write(&file, &changed).unwrap();
            node.launch().await.unwrap();
            let what = format!("{} with a flipped bit in byte {at} of {}", file.display(), bytes.len());
            let named = file.display().to_string();
            let raft = folder.join("raft").display().to_string();
            let outcome = harness::wait::wait_until(&what, SOON, async || {
                let info = node.client().info().await.map_err(|error| format!("{error:#}"))?;
                match info.local_node_state {
                    Some(LocalNodeState::Error)
                        if info.error.contains(&named) || info.error.contains(&raft) =>
                    {
                        Ok("refused")
                    }
                    Some(LocalNodeState::Error) if !info.error.contains("does not have a leader") => {
                        panic!("{what}: the error should name the file: {}", info.error)
                    }
                    Some(LocalNodeState::Active) | Some(LocalNodeState::Error) => {
                        settled(node).await.map(|()| "unused")
                    }
                    Some(LocalNodeState::Inactive) => panic!("{what}: the node is no longer in its cluster"),
                    state => Err(format!("{state:?}")),
                }
            });
            match outcome.await.unwrap() {
                "refused" => refused += 1,
                _ => unused += 1,
            }
            node.kill();
            fs::remove_dir_all(&folder).unwrap();
            copy(pristine.path(), &folder);
        }
    }
    eprintln!("{}: refused {refused}, unused {unused}", node.name());
    assert!(refused >= sample::rounds(2, 10), "enough flipped bits should be in used parts of the files");
    node.launch().await.unwrap();
}

#[tokio::test]
async fn flipped_bits_in_the_state_folder_of_a_manager_are_detected() {
    let mut cluster = TestCluster::new(1, 0).await.unwrap();
    for number in 0..10 {
        create(&cluster, 0, &format!("s{number}"), "a label").await;
    }
    // The following settings make the manager keep two snapshots, with newer entries in the log.
    let version = async |cluster: &TestCluster| cluster.client(0).swarm().await.unwrap().version.index;
    let mut spec: Value = cluster.client(0).get("/swarm").await.unwrap().json().unwrap();
    spec["Spec"]["Raft"]["SnapshotInterval"] = 20.into();
    spec["Spec"]["Raft"]["KeepOldSnapshots"] = 1.into();
    let target = format!("/swarm/update?version={}", version(&cluster).await);
    cluster.client(0).post(&target, &spec["Spec"]).await.unwrap().ok().unwrap();
    for number in 10..60 {
        create(&cluster, 0, &format!("s{number}"), "a label").await;
    }
    let before = visible_state(&cluster.nodes[0]).await.unwrap();
    let same = async |node: &TestDaemon| match visible_state(node).await? {
        now if now == before => Ok(()),
        now => Err(format!("the state has changed: {now:#}")),
    };
    test_flipped_bits(&mut cluster.nodes[0], same).await;
    wait_for_same_state(&cluster.nodes[0], &before).await;
}

#[tokio::test]
async fn flipped_bits_in_the_state_folder_of_a_worker_are_detected() {
    let mut cluster = TestCluster::new(1, 1).await.unwrap();
    let id = cluster.id(1).to_owned();
    let manager = cluster.client(0);
    let worker = cluster.nodes[1].addr().to_string();
    let same = async |node: &TestDaemon| {
        let info = node.client().info().await.map_err(|error| format!("{error:#}"))?;
        assert_eq!(info.node_id, id);
        assert!(worker.starts_with(&info.node_addr), "{}", info.node_addr);
        let seen = manager.node(&id).await.map_err(|error| format!("{error:#}"))?;
        if seen.status.state == NodeState::Ready { Ok(()) } else { Err(seen.status.state.to_string()) }
    };
    test_flipped_bits(&mut cluster.nodes[1], same).await;
}
