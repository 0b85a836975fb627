//! Backups: taken while clients write, restored as a consistent snapshot, and rejected if they are damaged or
//! incomplete.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use harness::binary;
use harness::client::NodeClient;
use harness::cluster::{SOON, TestCluster, options};
use harness::node::{NodeOptions, TestDaemon};
use model::engine_api::system::LocalNodeState;
use model::object::NodeState;
use serde_json::{Value, json};
use system::shutdown::BackgroundTasks;

/// Runs a `swarm` command on a node. Returns whether it succeeded, its standard output and its standard error.
fn swarm(node: &TestDaemon, arguments: &[&str], input: &[u8]) -> (bool, Vec<u8>, String) {
    let mut child = Command::new(binary::swarm())
        .args(["--host", &format!("unix://{}", node.socket().display())])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Ignore errors: a command that does not read its input may have exited already.
    let _ = child.stdin.take().unwrap().write_all(input);
    let output = child.wait_with_output().unwrap();
    (output.status.success(), output.stdout, String::from_utf8_lossy(&output.stderr).into_owned())
}

fn succeeds(node: &TestDaemon, arguments: &[&str], input: &[u8]) -> String {
    let (ok, out, err) = swarm(node, arguments, input);
    let out = String::from_utf8_lossy(&out).into_owned();
    assert!(ok, "swarm {arguments:?}: {out}{err}");
    out
}

fn fails(node: &TestDaemon, arguments: &[&str], input: &[u8]) -> String {
    let (ok, out, err) = swarm(node, arguments, input);
    assert!(!ok, "swarm {arguments:?}: {}{err}", String::from_utf8_lossy(&out));
    err
}

/// Returns the backup key from the output of `swarm backup`.
fn parse_backup_key(output: &str) -> String {
    let key = output.split_whitespace().find(|word| word.starts_with("SWMBACKUP-1-"));
    key.unwrap_or_else(|| panic!("no key in {output}")).to_owned()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Restores the backup `file` on a node. The node keeps its address.
fn restore(node: &TestDaemon, file: &Path, flags: &[&str], input: &[u8]) -> String {
    let (listen, advertise) = node.listen_and_advertise();
    let place = ["--listen-addr", &listen, "--advertise-addr", &advertise];
    let arguments = [&["restore"], &place[..], flags, &[text(file)]].concat();
    succeeds(node, &arguments, input)
}

async fn expect_not_in_cluster(node: &TestDaemon) {
    assert_eq!(node.client().info().await.unwrap().local_node_state, Some(LocalNodeState::Inactive));
    for name in ["node.json", "identity.pem", "raft"] {
        assert!(!node.state_folder().join(name).exists(), "{name}");
    }
}

fn name(pair: usize, side: char) -> String {
    format!("pair{pair}{side}")
}

async fn service(client: &NodeClient, name: &str) -> Result<Value, String> {
    let answer = client.get(&format!("/services/{name}")).await.map_err(|error| format!("{error:#}"))?;
    answer.json().map_err(|error| format!("{error:#}"))
}

async fn create(client: &NodeClient, name: &str) {
    let spec = json!({
        "Name": name, "Labels": {"first": "0", "second": "0"}, "Mode": {"Replicated": {"Replicas": 0}},
        "TaskTemplate": {"ContainerSpec": {"Image": "none:1"}},
    });
    client.post("/services/create", &spec).await.unwrap().ok().unwrap();
}

/// Writes `number` to both labels of a service in one update, and retries until the update is acknowledged.
async fn write(clients: &[NodeClient], name: &str, number: u64) {
    for turn in 0.. {
        let client = &clients[(number as usize + turn) % clients.len()];
        let Ok(service) = service(client, name).await else { continue };
        let mut spec = service["Spec"].clone();
        let number = json!(number.to_string());
        if spec["Labels"]["first"] == number {
            return; // an earlier update succeeded, but its response was lost
        }
        spec["Labels"] = json!({"first": number, "second": number});
        let target = format!("/services/{name}/update?version={}", service["Version"]["Index"]);
        if client.post(&target, &spec).await.is_ok_and(|answer| answer.is_ok()) {
            return;
        }
    }
}

const PAIRS: usize = 8;
/// Pause of a client after each number. It is short enough that a write is always in progress, and long enough that the
/// backup gets processor time.
const WRITE_PAUSE: Duration = Duration::from_millis(150);

/// Clients that write the numbers 1, 2, 3, … Each client has a pair of services, and writes a number to the first one
/// and then to the second one.
struct NumberWriters {
    acknowledged: Arc<[AtomicU64; PAIRS]>,
    stop: Arc<AtomicBool>,
    tasks: BackgroundTasks,
}

impl NumberWriters {
    async fn start(cluster: &TestCluster, managers: usize) -> NumberWriters {
        let clients: Vec<NodeClient> = (0..managers).map(|index| cluster.client(index)).collect();
        for pair in 0..PAIRS {
            create(&clients[0], &name(pair, 'a')).await;
            create(&clients[0], &name(pair, 'b')).await;
        }
        let acknowledged: Arc<[AtomicU64; PAIRS]> = Arc::default();
        let stop = Arc::new(AtomicBool::new(false));
        let tasks = BackgroundTasks::new();
        for pair in 0..PAIRS {
            let clients = clients.clone();
            let acknowledged = acknowledged.clone();
            let stop = stop.clone();
            tasks.spawn(async move {
                for number in 1.. {
                    if stop.load(Ordering::SeqCst) {
                        return;
                    }
                    write(&clients, &name(pair, 'a'), number).await;
                    write(&clients, &name(pair, 'b'), number).await;
                    acknowledged[pair].store(number, Ordering::SeqCst);
                    tokio::time::sleep(WRITE_PAUSE).await;
                }
            });
        }
        NumberWriters { acknowledged, stop, tasks }
    }

    fn acknowledged(&self) -> Vec<u64> {
        self.acknowledged.iter().map(|number| number.load(Ordering::SeqCst)).collect()
    }

    /// Waits until each client has written `by` more numbers.
    async fn wait_for_progress(&self, cluster: &TestCluster, by: u64) {
        let before = self.acknowledged();
        cluster
            .wait_until("all clients have written more numbers", SOON, async || {
                let now = self.acknowledged();
                let got_on = now.iter().zip(&before).all(|(now, before)| *now >= before + by);
                if got_on { Ok(()) } else { Err(format!("{now:?}")) }
            })
            .await
            .unwrap();
    }

    async fn finish(self) {
        self.stop.store(true, Ordering::SeqCst);
        self.tasks.stop().await;
    }
}

/// A backup file, and the last acknowledged number of each client before and after the backup.
struct BackupDuringWrites {
    file: PathBuf,
    flags: Vec<String>,
    input: String,
    before: Vec<u64>,
    after: Vec<u64>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_during_writes_is_a_consistent_snapshot() {
    let cluster = TestCluster::new(3, 0).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let writers = NumberWriters::start(&cluster, 3).await;
    writers.wait_for_progress(&cluster, 2).await;
    fs::write(at("passphrase"), "correct horse battery staple\n").unwrap();
    let mut all = Vec::new();
    let flag = |flag: &str, file: &str| vec![flag.to_owned(), text(&at(file)).to_owned()];
    for (index, name) in ["made", "kept", "words", "piped"].into_iter().enumerate() {
        let node = &cluster.nodes[index % 3];
        let file = at(name);
        let before = writers.acknowledged();
        let (flags, input) = match name {
            "made" => {
                let output = succeeds(node, &["backup", text(&file)], b"");
                assert!(output.contains("Remember to store it in a password manager"), "{output}");
                fs::write(at("key"), parse_backup_key(&output)).unwrap();
                (Vec::new(), parse_backup_key(&output))
            }
            "kept" => {
                let output = succeeds(node, &["backup", "--key-file", text(&at("key")), text(&file)], b"");
                assert!(
                    !output.contains("SWMBACKUP"),
                    "the output should not repeat the given key: {output}"
                );
                (flag("--key-file", "key"), String::new())
            }
            "words" => {
                succeeds(node, &["backup", "--passphrase-file", text(&at("passphrase")), text(&file)], b"");
                (flag("--passphrase-file", "passphrase"), String::new())
            }
            _ => {
                let (ok, bytes, output) = swarm(node, &["backup", "-"], b"");
                assert!(ok, "{output}");
                fs::write(&file, bytes).unwrap();
                (Vec::new(), parse_backup_key(&output))
            }
        };
        let after = writers.acknowledged();
        all.push(BackupDuringWrites { file, flags, input, before, after });
        writers.wait_for_progress(&cluster, 2).await;
    }
    writers.finish().await;
    let (id, tokens) = {
        let swarm = cluster.client(0).swarm().await.unwrap();
        (swarm.id, swarm.join_tokens.unwrap())
    };
    for name in ["made", "kept", "words"] {
        assert_eq!(fs::metadata(at(name)).unwrap().permissions().mode() & 0o777, 0o600, "{name}");
    }
    let left: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left.len(), 6, "no temporary file should remain: {left:?}");

    for taken in all {
        let BackupDuringWrites { file, flags, input, before, after } = taken;
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        // `swarm backup inspect` reads only the backup file, not the state of the node.
        let inspect = [&["backup", "inspect"], &flags[..], &[text(&file)]].concat();
        let output = succeeds(&cluster.nodes[0], &inspect, input.as_bytes());
        assert!(output.contains(&format!("Cluster:   {id}")) && output.contains("Services:  16"), "{output}");
        let node = TestDaemon::start(NodeOptions::named("restored")).await.unwrap();
        let output = restore(&node, &file, &flags, input.as_bytes());
        assert!(output.starts_with("Swarm restored: current node ("), "{output}");
        let client = node.client();
        let swarm = client.swarm().await.unwrap();
        assert_eq!(swarm.id, id);
        assert_eq!(swarm.join_tokens.unwrap().worker, tokens.worker);
        for pair in 0..PAIRS {
            let mut numbers = Vec::new();
            for side in ['a', 'b'] {
                let labels = service(&client, &name(pair, side)).await.unwrap()["Spec"]["Labels"].clone();
                assert_eq!(
                    labels["first"], labels["second"],
                    "an update should be in the backup completely or not at all"
                );
                numbers.push(labels["first"].as_str().unwrap().parse::<u64>().unwrap());
            }
            let [first, second] = numbers[..] else { unreachable!() };
            let shown = format!("{}: {first} {second}, {:?} to {:?}", file.display(), before, after);
            assert!(
                second == first || second + 1 == first,
                "{shown}: the writes should be in the backup in their order"
            );
            assert!(second >= before[pair], "{shown}: earlier acknowledged writes should be in it");
            assert!(first <= after[pair] + 1, "{shown}: later writes should not be in it");
        }
        // The restored cluster works with one manager, which has a new Raft ID. The other nodes are down.
        let nodes = client.nodes().await.unwrap();
        assert_eq!(nodes.iter().filter(|node| node.status.state == NodeState::Down).count(), 3, "{nodes:?}");
        assert!(nodes.iter().filter(|node| node.manager_status.is_some()).count() == 1, "{nodes:?}");
        assert!(client.raft().await.unwrap().members[0].raft_id > u64::from(u32::MAX));
        write(std::slice::from_ref(&client), &name(0, 'a'), 1_000_000).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_keeps_its_worker_and_its_unlock_key() {
    let mut cluster = TestCluster::new(1, 1).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    succeeds(&cluster.nodes[0], &["update", "--autolock"], b"");
    let unlock_key = succeeds(&cluster.nodes[0], &["unlock-key", "-q"], b"");
    create(&cluster.client(0), "web").await;
    let secret = json!({"Name": "word", "Labels": {}, "Data": "c2VjcmV0IHdvcmQ="});
    cluster.client(0).post("/secrets/create", &secret).await.unwrap().ok().unwrap();
    let worker = cluster.id(1).to_owned();
    let key = parse_backup_key(&succeeds(&cluster.nodes[0], &["backup", text(&file)], b""));
    let output = fails(&cluster.nodes[0], &["restore", text(&file)], key.as_bytes());
    assert!(output.contains("already part of a swarm"), "{output}");
    let output = fails(&cluster.nodes[1], &["backup", text(&folder.path().join("none"))], b"");
    assert!(output.contains("Worker nodes can't be used"), "{output}");
    let left: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["backup"], "a failed backup should leave no file");

    // Restore the backup on the same node with the same address, while the worker keeps running.
    succeeds(&cluster.nodes[0], &["leave", "--force"], b"");
    restore(&cluster.nodes[0], &file, &[], key.as_bytes());
    assert_eq!(
        cluster.client(0).info().await.unwrap().node_id,
        cluster.id(0),
        "the manager should keep its node ID"
    );
    let client = cluster.client(0);
    let back = async || {
        let node = client.node(&worker).await.map_err(|error| format!("{error:#}"))?;
        if node.status.state == NodeState::Ready { Ok(()) } else { Err(node.status.state.to_string()) }
    };
    cluster.wait_until("the worker is ready in the restored cluster", SOON, back).await.unwrap();
    service(&cluster.client(0), "web").await.unwrap();
    // The backup contains the value of the secret: updating the secret fails with another value, and succeeds with the
    // same one.
    for (data, is_same) in [("b3RoZXIgd29yZA==", false), ("c2VjcmV0IHdvcmQ=", true)] {
        let found: Value = cluster.client(0).get("/secrets/word").await.unwrap().json().unwrap();
        let target = format!("/secrets/word/update?version={}", found["Version"]["Index"]);
        let spec = json!({"Name": "word", "Labels": {}, "Data": data});
        let answer = cluster.client(0).post(&target, &spec).await.unwrap();
        assert_eq!(answer.is_ok(), is_same, "{}", answer.message());
    }
    assert_eq!(succeeds(&cluster.nodes[0], &["unlock-key", "-q"], b""), unlock_key);
    cluster.nodes[0].kill();
    cluster.nodes[0].launch().await.unwrap();
    assert_eq!(cluster.client(0).info().await.unwrap().local_node_state, Some(LocalNodeState::Locked));
    succeeds(&cluster.nodes[0], &["unlock"], unlock_key.as_bytes());
    cluster.wait_until("the worker is ready after the unlock", SOON, back).await.unwrap();
    // New nodes can join the restored cluster.
    let index = cluster.add(NodeOptions::named("m2")).await.unwrap();
    let token = cluster.client(0).swarm().await.unwrap().join_tokens.unwrap().manager;
    cluster.join_with(index, 0, &token).await.unwrap();
    let members = async || match cluster.client(0).raft().await.map_err(|error| format!("{error:#}"))?.members
    {
        members if members.iter().filter(|member| member.voter).count() == 2 => Ok(()),
        members => Err(format!("{members:?}")),
    };
    cluster.wait_until("the cluster has two managers", SOON, members).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_backup_is_rejected_with_the_reason() {
    let mut cluster = TestCluster::of_new_daemons(options(2, 0)).await.unwrap();
    cluster.init(0).await.unwrap();
    for number in 0..30 {
        let spec = json!({
            "Name": format!("s{number}"), "Labels": {"pad": "x".repeat(30_000)},
            "Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {"ContainerSpec": {"Image": "none:1"}},
        });
        cluster.client(0).post("/services/create", &spec).await.unwrap().ok().unwrap();
    }
    let folder = tempfile::tempdir().unwrap();
    let (good, bad) = (folder.path().join("good"), folder.path().join("bad"));
    let key = parse_backup_key(&succeeds(&cluster.nodes[0], &["backup", text(&good)], b""));
    let bytes = fs::read(&good).unwrap();
    let node = &cluster.nodes[1];
    let changed = |at: usize| {
        let mut bytes = bytes.clone();
        bytes[at] ^= 4;
        bytes
    };
    let middle = bytes.len() / 2;
    let other = "SWMBACKUP-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    #[rustfmt::skip]
    let cases = [ // description, file, key, expected error
        ("another key",      bytes.clone(),                     other, "the key or passphrase is wrong"),
        ("an invalid key",   bytes.clone(),                     "moo", "invalid backup key"),
        ("an empty key",     bytes.clone(),                     "",    "Enter backup key: standard input is empty"),
        ("a ZIP file",       b"PK\x03\x04 something".to_vec(),  &*key, "not a cluster backup"),
        ("an empty file",    Vec::new(),                        &*key, "not a cluster backup"),
        ("only the header",  bytes[..46].to_vec(),              &*key, "is incomplete"),
        ("half of the file", bytes[..middle].to_vec(),          &*key, "is incomplete"),
        ("one byte missing", bytes[..bytes.len() - 1].to_vec(), &*key, "is incomplete"),
        ("one byte added",   [&bytes[..], b"x"].concat(),       &*key, "data after its end"),
        ("a newer format",   changed(8),                        &*key, "unsupported backup format"),
        ("a changed header", changed(40),                       &*key, "the key or passphrase is wrong"),
        ("a changed piece",  changed(middle),                   &*key, "is modified or in the wrong place"),
        ("a changed end",    changed(bytes.len() - 3),          &*key, "is modified or in the wrong place"),
    ];
    let (listen, advertise) = node.listen_and_advertise();
    for (what, content, key, words) in cases {
        fs::write(&bad, content).unwrap();
        let flags = ["restore", "--listen-addr", &listen, "--advertise-addr", &advertise, text(&bad)];
        let output = fails(node, &flags, key.as_bytes());
        assert!(output.contains(words), "{what}: {output}");
        assert!(
            !output.contains(key.trim_start_matches("SWMBACKUP-1-")) || key.len() < 4,
            "{what}: {output}"
        );
        let output = fails(node, &["backup", "inspect", text(&bad)], key.as_bytes());
        assert!(output.contains(words), "inspect {what}: {output}");
        expect_not_in_cluster(node).await;
    }
    // Send an invalid request to the API directly, without the checks of the `swarm` command.
    let answer = node.client().post("/swarm/x/restore", &json!({})).await.unwrap();
    assert_eq!(answer.status, 400, "{}", answer.message());
    let answer = cluster.client(0).get("/swarm/x/backup").await.unwrap();
    assert!(answer.status == 400 && answer.message().contains("swarm-backup-key"), "{}", answer.message());
    // The valid backup can still be restored after the failed attempts.
    restore(node, &good, &[], key.as_bytes());
    assert!(service(&node.client(), "s29").await.is_ok());
}
