//! Backups and restores of volumes, with a folder and with S3 as the target.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use harness::cluster::{TestCluster, options};
use harness::commands::run_swarm;
use harness::engine::start_engines;
use harness::run;
use harness::sample::rounds;
use harness::services::{TestRuntime, TestSpec};
use harness::wait::wait_until;
use serde_json::{Value, json};

use super::s3_server::{ACCESS_KEY, SECRET_KEY, TestS3Server};
use super::setup::{VolumeCluster, shell};
use super::{LATER, running};

pub const IDLE: &str = "trap exit INT; while :; do sleep 0.1; done";

#[tokio::test]
async fn files_and_dumps_are_restored_from_a_folder_unless_they_are_incomplete() {
    let test = VolumeCluster::start(1).await;
    let log = json!({ "Type": "volume", "Source": "log", "Target": "/log" });
    let labels = json!({ "swarm.backup.command": "echo start; cat /data/rows", "swarm.restore.command": "cat >/data/imported" });
    test.cluster
        .client(0)
        .create_service(&test.service(IDLE, vec![log]).with("Labels", labels))
        .await
        .unwrap();
    let node = test.node_of_task().await;
    test.wait_for_copy("the record of the volume", |_| true).await;
    let (target, key) = test.add_folder_target(test.other_worker(node)).await;
    let [rows, journal] = ["data", "log"].map(|volume| test.folder(node, volume).join("rows"));
    let write = |text: &str| [&rows, &journal].into_iter().for_each(|file| fs::write(file, text).unwrap());
    let content = || [&rows, &journal].map(|file| fs::read_to_string(file).unwrap());

    // The command writes a line before it fails.
    assert!(test.swarm("volume backup data", false).await.contains("No such file"));
    assert!(test.backups().await.is_empty());
    write("first");
    test.swarm("volume backup data", true).await;
    let dump = target.join(&test.backups().await[0]);
    assert_eq!(shell(&format!("age -d -i {key} {} | zstd -d", dump.display())).await, "start\nfirst");
    let kept = kept_volume(&test.swarm(&format!("volume restore data --key-file {key}"), true).await);
    assert!(test.folder(node, &kept).join("rows").exists() && !rows.exists());
    assert_eq!(fs::read_to_string(rows.with_file_name("imported")).unwrap(), "start\nfirst");

    write("first");
    let task = running(&test.cluster).await;
    test.swarm("volume backup data --mode pause", true).await;
    let name = test.backups().await.into_iter().find(|name| name.ends_with(".files.age")).unwrap();
    let (file, restore) = (target.join(&name), format!("volume restore data {name} --key-file {key}"));
    let complete = fs::read(&file).unwrap();
    write("second");
    let verify = format!("volume backups --verify {name} --key-file {key}");
    assert!(test.swarm(&verify, true).await.ends_with("data/rows\nlog\nlog/rows\n"));
    let extract = format!("volume backups --extract {name} --file log/rows --key-file {key}");
    assert_eq!(test.swarm(&extract, true).await, "first");
    File::options().write(true).open(&file).unwrap().set_len(complete.len() as u64 - 1).unwrap();
    assert!(test.swarm(&verify, false).await.contains("damaged or incomplete"));
    assert!(test.swarm(&restore, false).await.contains("damaged or incomplete"));
    assert_eq!((content(), running(&test.cluster).await.id), (["second"; 2].map(String::from), task.id));
    assert!(
        run_swarm(&test.cluster.nodes[0], &["doctor"], "")
            .await
            .unwrap()
            .stdout
            .contains("the last restore on")
    );

    fs::write(&file, complete).unwrap();
    fs::write(rows.with_file_name("later"), "").unwrap();
    let kept = kept_volume(&test.swarm(&restore, true).await);
    assert_eq!(content(), ["first"; 2]);
    assert!(!rows.with_file_name("later").exists());
    assert_eq!(test.node_of_task().await, node);
    assert_eq!(fs::read_to_string(test.folder(node, &kept).join("rows")).unwrap(), "second");
    assert!(test.swarm("volume ls", true).await.contains(&kept));
    test.swarm(&format!("volume rm {kept}"), true).await;
    assert!(!test.folder(node, &kept).exists());
}

/// Returns the volume with the previous content of `data`, from the output of a restore.
fn kept_volume(output: &str) -> String {
    output.split([' ', '.']).find(|word| word.starts_with("data-replaced-")).unwrap().into()
}

#[tokio::test]
async fn scheduled_backup_to_s3_is_restored_into_a_new_cluster() {
    TestRuntime::Docker.prepare();
    let (server, old) = tokio::join!(TestS3Server::start(), single_node());
    let key = old.new_key().await;
    let add_target = async |test: &VolumeCluster, secret: &str| {
        let line = format!(
            "volume target create default --keep-days 0 --key-file {key} --s3 {}/shop --access-key {ACCESS_KEY}",
            server.bucket
        );
        run_swarm(&test.cluster.nodes[0], &line.split(' ').collect::<Vec<_>>(), secret).await.unwrap()
    };
    let service = |test: &VolumeCluster, script: &str| {
        test.service(&format!("{script}; {IDLE}"), vec![])
            .with("TaskTemplate.Placement.Constraints", json!([]))
    };
    assert!(add_target(&old, "wrong").await.stderr.contains("status 403"));
    assert_eq!(add_target(&old, SECRET_KEY).await.code, Some(0));
    // In a full run, the upload has several parts.
    let fill = format!(
        "head -c {} /dev/urandom >/data/rows; cp /data/rows /shared/x; mv /shared/x /shared/rows",
        rounds(100_000, 18_000_000)
    );
    let labels = json!({ "swarm.backup": "* * * * * *", "swarm.backup.keep": "2" });
    old.cluster.client(0).create_service(&service(&old, &fill).with("Labels", labels)).await.unwrap();
    let rows = wait_for_file(&old.shared.join("rows")).await;
    old.wait_for_copy("a backup", |copy| copy["LastBackupAt"].is_string()).await;
    let list = async || {
        let output = run_swarm(&old.cluster.nodes[0], &["volume", "backups", "--quiet"], "").await.unwrap();
        (output.code == Some(0)).then_some(output.stdout).ok_or(output.stderr)
    };
    let earlier = wait_until("a list of backups", LATER, &list).await.unwrap();
    let has_replaced = async || match list().await? {
        names if names.lines().count() == 2 && !names.lines().any(|name| earlier.contains(name)) => Ok(()),
        names => Err(names),
    };
    wait_until("two newer backups have replaced the earlier ones", LATER, has_replaced).await.unwrap();
    old.cluster
        .client(0)
        .change_service("db", |spec: TestSpec| spec.with("Labels", json!({})))
        .await
        .unwrap();
    old.wait_for_copy("the end of the last backup", has_ended).await;
    assert!(old.swarm("volume ls", true).await.contains(" ago"));
    drop(old);

    let new = single_node().await;
    assert_eq!(add_target(&new, SECRET_KEY).await.code, Some(0));
    let restore = format!("volume restore data --node {} --key-file", new.cluster.id(0));
    assert!(new.swarm(&format!("{restore} {}", new.new_key().await), false).await.contains("another key"));
    new.swarm(&format!("{restore} {key}"), true).await;
    new.cluster
        .client(0)
        .create_service(&service(&new, "cp /data/rows /shared/x; mv /shared/x /shared/rows"))
        .await
        .unwrap();
    assert!(wait_for_file(&new.shared.join("rows")).await == rows);
}

/// Starts a cluster whose only node has an engine of its own.
pub async fn single_node() -> VolumeCluster {
    let mut options = options(1, 0);
    let engines = start_engines(&mut options).await;
    let cluster = TestCluster::with_slow_failure_detection(1, options).await.unwrap();
    let shared = run::folder().join("shared.sock");
    fs::create_dir(&shared).unwrap();
    VolumeCluster { cluster, engines, managers: 0, shared }
}

async fn wait_for_file(path: &Path) -> Vec<u8> {
    wait_until("a file of the task", LATER, async || fs::read(path).map_err(|error| error.to_string()))
        .await
        .unwrap()
}

pub fn has_ended(copy: &Value) -> bool {
    copy["Job"]["Phase"] == "done" || copy["Job"]["Phase"] == "failed"
}

impl VolumeCluster {
    /// Returns the path of a new private key.
    pub async fn new_key(&self) -> String {
        let key = run::folder().join("key").display().to_string();
        self.swarm(&format!("volume target keygen {key}"), true).await;
        key
    }

    /// Creates the target `default` on a node. Returns its folder, and the path of its private key.
    pub async fn add_folder_target(&self, node: usize) -> (PathBuf, String) {
        let (folder, key) = (run::folder().join("target"), self.new_key().await);
        fs::create_dir(&folder).unwrap();
        let place = format!("--node {} --folder {}", self.cluster.id(node), folder.display());
        self.swarm(&format!("volume target create default --key-file {key} {place}"), true).await;
        (folder, key)
    }

    pub async fn backups(&self) -> Vec<String> {
        self.swarm("volume backups --quiet", true).await.lines().map(Into::into).collect()
    }
}
