//! Full disks and damaged files. The error names the file, acknowledged writes are kept, the node deletes no file, and
//! it returns with the same identity as soon as the disk is repaired.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::loads::{LoadOptions, WriteLoad};
use harness::sample;
use model::engine_api::node::ManagerReachability;
use model::engine_api::system::LocalNodeState;
use model::object::NodeState;
use model::time::Clock;
use system::clock::SystemClock;

/// Size of the disk of a node, which is sufficient for the Raft log of one test.
const DISK_BYTES: u64 = 24 << 20;
const FULL: &str = "No space left on device";

/// Waits until a node is in the state `error`, and returns its error message.
async fn wait_for_error_state(cluster: &TestCluster, index: usize) -> String {
    let what = format!("{} is in the state error", cluster.nodes[index].name());
    cluster
        .wait_until(&what, SOON, async || {
            let info = cluster.client(index).info().await.map_err(|error| format!("{error:#}"))?;
            if info.local_node_state == Some(LocalNodeState::Error) {
                Ok(info.error)
            } else {
                Err(format!("{:?}", info.local_node_state))
            }
        })
        .await
        .unwrap()
}

/// Checks that the log of a node contains an error with all `words`.
fn expect_error_in_log(cluster: &TestCluster, index: usize, words: &[&str]) {
    let log = cluster.nodes[index].log();
    let found =
        log.lines().any(|line| line.contains("ERROR") && words.iter().all(|word| line.contains(word)));
    assert!(found, "no error with {words:?}");
}

/// Waits until a node reports that its disk is full. The message in `info` and in its log must contain `file` and the
/// cause.
async fn expect_disk_full_error(cluster: &TestCluster, index: usize, file: &Path) {
    let words = wait_for_error_state(cluster, index).await;
    let file = file.display().to_string();
    assert!(words.contains(FULL) && words.contains(&file), "'{words}' should name {file} and the cause");
    expect_error_in_log(cluster, index, &[FULL, &file]);
}

fn load(cluster: &TestCluster, managers: usize, seed: u64) -> WriteLoad {
    let sockets = cluster.nodes[..managers].iter().map(|node| node.socket()).collect();
    let registers = (0..cluster.nodes.len()).map(|index| cluster.id(index).to_owned()).collect();
    WriteLoad::start(LoadOptions::new(sockets, registers, seed))
}

async fn wait_for_writes(cluster: &TestCluster, load: &WriteLoad, more: usize) {
    let since = SystemClock.monotonic();
    let wanted = load.acknowledged() + more;
    let written = async || match load.acknowledged() {
        acknowledged if acknowledged >= wanted && load.first_after(since).is_some() => Ok(()),
        acknowledged => Err(format!("{acknowledged} of {wanted}; {}", load.last_failure())),
    };
    cluster.wait_until("writes are acknowledged", SOON, written).await.unwrap();
}

/// Frees the full disk of a node, and waits until its manager continues without a restart of the daemon.
async fn continue_with_free_disk(cluster: &TestCluster, index: usize) {
    let id = cluster.id(index).to_owned();
    cluster.nodes[index].disk().unwrap().free().unwrap();
    wait_until_active(cluster, index, &id).await;
    cluster.all_ready(SOON).await.unwrap();
}

/// Frees the full disk of a node, restarts the node, and waits until it is active with the same ID.
async fn restart_with_free_disk(cluster: &mut TestCluster, index: usize) {
    let id = cluster.id(index).to_owned();
    cluster.nodes[index].disk().unwrap().free().unwrap();
    cluster.nodes[index].restart().await.unwrap();
    wait_until_active(cluster, index, &id).await;
    cluster.all_ready(SOON).await.unwrap();
}

/// Waits until a node is active, and checks that its ID is `id`.
async fn wait_until_active(cluster: &TestCluster, index: usize, id: &str) {
    let what = format!("{} is active again", cluster.nodes[index].name());
    let taken_up = async || {
        let info = cluster.client(index).info().await.map_err(|error| format!("{error:#}"))?;
        if info.local_node_state == Some(LocalNodeState::Active) {
            Ok(info.node_id)
        } else {
            Err(format!("{:?}", info.local_node_state))
        }
    };
    assert_eq!(cluster.wait_until(&what, SOON, taken_up).await.unwrap(), id);
}

/// Fills the disk of the leader and then the disk of a follower, while clients write.
#[tokio::test]
async fn manager_with_a_full_disk_stops_until_there_is_space() {
    let options = options(3, 0).into_iter().map(|options| options.on_a_disk_of(DISK_BYTES)).collect();
    let cluster = TestCluster::with_options(3, options).await.unwrap();
    let load = load(&cluster, 3, 11);
    for round in 0..2 {
        wait_for_writes(&cluster, &load, 50).await;
        let leader = cluster.leader(SOON).await.unwrap();
        let index = if round == 0 { leader } else { (leader + 1) % 3 };
        let raft = cluster.nodes[index].state_folder().join("raft");
        cluster.nodes[index].disk().unwrap().fill(0).unwrap();
        let filled = SystemClock.monotonic();
        expect_disk_full_error(&cluster, index, &raft).await;
        eprintln!("disk full, reported after {:?}", SystemClock.monotonic().since(filled));
        wait_for_writes(&cluster, &load, 50).await;
        let refused = cluster.client(index).get("/nodes").await.unwrap();
        assert!(!refused.is_ok(), "a manager that has stopped should reject requests: {}", refused.message());
        continue_with_free_disk(&cluster, index).await;
    }
    wait_for_writes(&cluster, &load, 50).await;
    let leader = cluster.leader(SOON).await.unwrap();
    let report = load.finish(&cluster.client(leader)).await.unwrap();
    eprintln!("{report}");
    report.check().unwrap();
}

#[tokio::test]
async fn leader_with_a_hanging_disk_is_replaced() {
    let options = options(3, 0).into_iter().map(|options| options.on_a_disk_of(DISK_BYTES)).collect();
    let cluster = TestCluster::with_options(3, options).await.unwrap();
    let load = load(&cluster, 3, 13);
    wait_for_writes(&cluster, &load, 50).await;
    let leader = cluster.leader(SOON).await.unwrap();
    let disk = cluster.nodes[leader].disk().unwrap();
    disk.freeze().unwrap();
    let hung = SystemClock.monotonic();
    // Wait for writes that had reached the disk before it hung. They can still be acknowledged, and must not count
    // below.
    tokio::time::sleep(Duration::from_millis(500)).await;
    wait_for_writes(&cluster, &load, 50).await;
    eprintln!("disk hangs, 50 writes acknowledged after {:?}", SystemClock.monotonic().since(hung));
    disk.unfreeze().unwrap();
    wait_for_writes(&cluster, &load, 50).await;
    let leader = cluster.leader(SOON).await.unwrap();
    let report = load.finish(&cluster.client(leader)).await.unwrap();
    eprintln!("{report}");
    report.check().unwrap();
}

#[tokio::test]
async fn only_manager_with_a_full_disk_acknowledges_no_write() {
    let options = options(1, 0).into_iter().map(|options| options.on_a_disk_of(DISK_BYTES)).collect();
    let cluster = TestCluster::with_options(1, options).await.unwrap();
    let load = load(&cluster, 1, 12);
    wait_for_writes(&cluster, &load, 50).await;
    let node = cluster.client(0).node(cluster.id(0)).await.unwrap();
    let raft = cluster.nodes[0].state_folder().join("raft");
    cluster.nodes[0].disk().unwrap().fill(0).unwrap();
    expect_disk_full_error(&cluster, 0, &raft).await;
    // The full disk has no space for a crash report, so the daemon must write the failure to its log.
    let record = "Failure: the manager on this node has stopped: ";
    assert!(cluster.nodes[0].log().contains(record), "the log does not contain the failure");
    let refused_at = SystemClock.monotonic();
    let answer = cluster.client(0).update_node(&node.id, node.version.index, &node.spec).await.unwrap();
    assert!(
        answer.status == 503 && answer.message().contains(FULL),
        "{} {}",
        answer.status,
        answer.message()
    );
    assert_eq!(load.first_after(refused_at), None, "no write should be acknowledged with a full disk");
    continue_with_free_disk(&cluster, 0).await;
    wait_for_writes(&cluster, &load, 50).await;
    let report = load.finish(&cluster.client(0)).await.unwrap();
    eprintln!("{report}");
    report.check().unwrap();
}

/// Promotes a node whose disk is full. The node cannot replace its state files, so the old ones must remain intact.
#[tokio::test]
async fn promotion_on_a_full_disk_keeps_the_old_state_files() {
    let mut options = options(1, 1);
    options[1].disk_bytes = Some(DISK_BYTES);
    let mut cluster = TestCluster::with_options(1, options).await.unwrap();
    let folder = cluster.nodes[1].state_folder();
    let files = ["node.json", "identity.pem"].map(|name| folder.join(name));
    let before = files.each_ref().map(|file| fs::read(file).unwrap());
    cluster.nodes[1].disk().unwrap().fill(0).unwrap();

    // The node has to store a new certificate and its new role. It logs that the disk is full, and tries again later.
    cluster.client(0).set_role(cluster.id(1), "manager").await.unwrap();
    let complains = async || {
        let log = cluster.nodes[1].log();
        log.lines().find(|line| line.contains(FULL)).map(str::to_owned).ok_or("no such message".into())
    };
    let words = cluster.wait_until("the node logs that its disk is full", SOON, complains).await.unwrap();
    assert!(words.contains(&folder.display().to_string()), "{words}");
    assert_eq!(files.each_ref().map(|file| fs::read(file).unwrap()), before);
    cluster.wait_for_node_state(1, NodeState::Ready, SOON).await.unwrap();

    // A node must store a new gossip generation at each start. If it cannot, it reports the error and does not start.
    cluster.nodes[1].kill();
    cluster.nodes[1].launch().await.unwrap();
    expect_disk_full_error(&cluster, 1, &folder).await;
    assert_eq!(files.each_ref().map(|file| fs::read(file).unwrap()), before);
    assert!(!folder.join("node.json.next").exists(), "no temporary file should remain on a full disk");

    restart_with_free_disk(&mut cluster, 1).await;
    let promoted = async || {
        let node = cluster.client(0).node(cluster.id(1)).await.map_err(|error| format!("{error:#}"))?;
        let manager = node.manager_status.ok_or("the node is not a manager")?;
        if manager.reachability == ManagerReachability::Reachable {
            Ok(())
        } else {
            Err(manager.reachability.to_string())
        }
    };
    cluster.wait_until("the promoted node is a reachable manager", SOON, promoted).await.unwrap();
}

/// Returns the path and the content of each file below a folder.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        match entry.path() {
            path if path.is_dir() => found.extend(contents(&path)),
            path if name_of(&path) == "raft.reserve" => {} // the manager never reads it
            path if name_of(&path).ends_with(".sock") => {}
            path if name_of(&path) == "history" => {} // damage only causes a warning
            path => match fs::read(&path) {
                // A running manager has renamed or deleted a snapshot since the folder was listed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                read => drop(found.insert(path, read.unwrap())),
            },
        }
    }
    found
}

/// Restores the files of a folder and deletes all others, because a newer snapshot could replace a damaged one.
fn restore_files(folder: &Path, whole: &BTreeMap<PathBuf, Vec<u8>>) {
    for path in contents(folder).into_keys().filter(|path| !whole.contains_key(path)) {
        fs::remove_file(path).unwrap();
    }
    for (path, bytes) in whole {
        fs::write(path, bytes).unwrap();
    }
}

/// Returns a file with different kinds of damage, and a description of each.
fn damaged_variants(name: &str, whole: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    let turned = |range: std::ops::Range<usize>| {
        let mut bytes = whole.to_vec();
        bytes[range].iter_mut().for_each(|byte| *byte ^= 0x55);
        bytes
    };
    let half = whole.len() / 2;
    let mut damages = vec![("truncated to half", whole[..half].to_vec()), ("emptied", Vec::new())];
    if name == "log" {
        // The log is a database, and some of its pages are unused. These ranges certainly contain pages in use.
        damages.extend([
            ("a damaged header", turned(0..64)),
            ("all pages damaged but the first", turned(4096..whole.len())),
        ]);
    } else {
        damages.extend([("a damaged byte", turned(half..half + 1)), ("a damaged header", turned(0..8))]);
    }
    damages
}

#[tokio::test]
async fn damaged_file_is_reported_and_kept_until_it_is_restored() {
    let mut cluster = TestCluster::new(1, 0).await.unwrap();
    let label = |number: usize| format!("value{number}");
    make_snapshots_often(&cluster).await;
    for number in 0..40 {
        let change = |spec: &mut model::engine_api::node::NodeSpec| {
            spec.labels.insert("newest".into(), label(number));
        };
        cluster.client(0).change_node(cluster.id(0), change).await.unwrap();
    }
    let id = cluster.id(0).to_owned();
    let folder = cluster.nodes[0].state_folder();
    let snapshots =
        || contents(&folder).into_keys().filter(|path| name_of(path).starts_with("snapshot-")).count();
    let made = async || if snapshots() > 0 { Ok(()) } else { Err("none".into()) };
    cluster.wait_until("a snapshot exists", SOON, made).await.unwrap();
    cluster.nodes[0].stop().await.unwrap();

    let whole = contents(&folder);
    eprintln!(
        "files: {:?}",
        whole.iter().map(|(path, bytes)| (name_of(path), bytes.len())).collect::<Vec<_>>()
    );
    // Returns `true` for files whose damage stops the node. The node works without its task journal, which has its own
    // test below, and damage of the audit log is only reported to clients that read it.
    let is_vital =
        |path: &Path| !matches!(name_of(path), "lock" | JOURNAL) && !name_of(path).ends_with(".jsonl");
    for (number, (path, bytes)) in whole.iter().filter(|(path, _)| is_vital(path)).enumerate() {
        let mut damages = damaged_variants(name_of(path), bytes);
        if !sample::is_full() {
            // Damage each file once, with a different kind of damage than the previous file.
            damages = vec![damages.swap_remove(number % damages.len())];
        }
        for (damage, bad) in damages {
            let what = format!("{}, {damage}", name_of(path));
            restore_files(&folder, &whole);
            fs::write(path, &bad).unwrap();
            cluster.nodes[0].launch().await.unwrap();
            let words = wait_for_error_state(&cluster, 0).await;
            eprintln!("{what}: {words}");
            // If the Raft log is empty, the error names its folder instead of the file.
            let lost = name_of(path) == "log" && bad.is_empty();
            let file = if lost { path.parent().unwrap() } else { path.as_path() }.display().to_string();
            assert!(words.contains(&file), "{what}: '{words}' should name {file}");
            expect_error_in_log(&cluster, 0, &[&file]);
            cluster.nodes[0].kill();
            let left = contents(&folder);
            assert!(whole.keys().all(|path| left.contains_key(path)), "{what}: {:?}", left.keys());
            assert!(left[path] == bad, "{what}: the node should not change the damaged file");

            fs::write(path, bytes).unwrap();
            cluster.nodes[0].launch().await.unwrap();
            wait_until_active(&cluster, 0, &id).await;
            cluster.all_ready(SOON).await.unwrap();
            let labels = cluster.client(0).labels(&id).await.unwrap();
            assert_eq!(labels.get("newest"), Some(&label(39)), "{what}");
            cluster.nodes[0].stop().await.unwrap();
        }
    }
}

const JOURNAL: &str = "tasks.journal";

/// Starts a node with a damaged task journal. The node renames the file, reports this in its log, and continues,
/// because the leader sends its assignments again.
#[tokio::test]
async fn damaged_task_journal_is_renamed_and_reported() {
    let mut cluster = TestCluster::new(1, 0).await.unwrap();
    let id = cluster.id(0).to_owned();
    cluster.nodes[0].stop().await.unwrap();
    let whole = contents(&cluster.nodes[0].state_folder());
    let (path, bytes) = whole.iter().find(|(path, _)| name_of(path) == JOURNAL).expect("a journal");
    let bad: Vec<u8> = bytes.iter().map(|byte| byte ^ 0x55).collect();
    fs::write(path, &bad).unwrap();
    cluster.nodes[0].launch().await.unwrap();
    wait_until_active(&cluster, 0, &id).await;
    cluster.all_ready(SOON).await.unwrap();
    let aside = path.with_file_name(format!("{JOURNAL}.damaged"));
    let words = aside.display().to_string();
    assert!(
        cluster.nodes[0].log().lines().any(|line| line.contains(&words)),
        "the log should contain the new file name"
    );
    assert_eq!(fs::read(&aside).unwrap(), bad, "the renamed file should be unchanged");
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

async fn make_snapshots_often(cluster: &TestCluster) {
    let swarm = cluster.client(0).swarm().await.unwrap();
    let mut spec = swarm.spec;
    spec.raft.snapshot_interval = 10;
    let path = format!("/swarm/update?version={}", swarm.version.index);
    cluster.client(0).post(&path, &spec).await.unwrap().ok().unwrap();
}
