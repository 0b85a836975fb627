//! A stack with a large project file: the file bypasses the Raft log, and survives the loss of managers and a restore.

use std::fs;
use std::path::{Path, PathBuf};

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::engine::{TestEngine, start_engines};
use harness::run;
use harness::services::TestRuntime;
use harness::wait::wait_until;
use model::object::project::short_digest;
use model::random::{Random, SeededRandom};

const FILE_BYTES: usize = 20_000_000;
/// Number of blobs of one version of the file, and of the data folder.
const FILE_BLOBS: usize = 20;
const SEED_BLOBS: usize = 1;
const MARKER: &[u8] = b"plain text of the file";
const WORKER: usize = 3;

const COMPOSE: &str = r#"
name: shop
services:
  web:
    image: swarm-test-shell:1
    command: [sleep, "100000"]
    stop_signal: KILL
    network_mode: none
    volumes: ["./model.bin:/model.bin:ro", "./rows:/rows"]
    deploy: {placement: {constraints: [node.role==worker]}, labels: {swarm.mounts: /rows=data}}
"#;

struct LargeFileCluster {
    cluster: TestCluster,
    engine: TestEngine,
    folder: PathBuf,
}

#[tokio::test]
#[ignore = "long"]
async fn large_file_bypasses_raft_and_survives_lost_managers_and_a_restore() {
    TestRuntime::Docker.prepare();
    let mut options = options(3, 1);
    let mut engines = start_engines(&mut options[WORKER..]).await;
    let cluster = TestCluster::with_slow_failure_detection(3, options).await.unwrap();
    let mut test = LargeFileCluster { cluster, engine: engines.remove(0), folder: run::folder() };
    fs::create_dir_all(test.folder.join("rows")).unwrap();
    fs::write(test.folder.join("compose.yaml"), COMPOSE).unwrap();
    fs::write(test.folder.join("passphrase"), "secret").unwrap();
    let seed = test.write("rows/first", 500_000, 0);

    // One manager is down during the upload, and fetches the files later.
    test.lose(2).await;
    let raft_bytes = |test: &LargeFileCluster| -> u64 {
        test.files(0, "raft").iter().flat_map(fs::metadata).map(|file| file.len()).sum()
    };
    let (first, before) = (test.write("model.bin", FILE_BYTES, 1), raft_bytes(&test));
    test.swarm(0, "stack diff FILE", true).await;
    assert!(test.files(0, "blobs").is_empty(), "a dry run uploads nothing");
    assert!(test.swarm(0, "stack deploy --detach FILE", true).await.contains("uploading 20.0 MB"));
    assert_eq!([0, 1].map(|node| test.files(node, "blobs").len()), [FILE_BLOBS + SEED_BLOBS; 2]);
    test.wait_for_content("/model.bin", &first).await;
    test.wait_for_content("/rows/first", &seed).await;
    assert!(before > 0 && raft_bytes(&test).saturating_sub(before) < FILE_BYTES as u64 / 4);
    let is_plain = |blob: &PathBuf| fs::read(blob).unwrap().starts_with(MARKER);
    assert!(!test.files(0, "blobs").iter().any(is_plain));
    assert!(test.files(WORKER, "projects/downloads").is_empty());
    test.cluster.nodes[2].launch().await.unwrap();
    test.wait_for_blobs(2, FILE_BLOBS + SEED_BLOBS).await;
    let shown = test.swarm(2, "stack deploy --detach FILE", true).await;
    assert!(shown.contains("is up to date") && !shown.contains("uploading"), "{shown}");

    // The manager that has received the next version is lost immediately.
    let second = test.write("model.bin", FILE_BYTES, 2);
    assert!(test.swarm(0, "stack diff FILE", true).await.contains("./model.bin changed"));
    test.swarm(0, "stack deploy --detach FILE", true).await;
    test.lose(0).await;
    test.wait_for_content("/model.bin", &second).await;
    test.swarm(1, "stack rollback --detach --to 1 --yes shop", true).await;
    test.wait_for_content("/model.bin", &first).await;

    // The backup replaces a missing copy, and reports files that no manager has.
    let all = 2 * FILE_BLOBS + SEED_BLOBS;
    test.wait_for_blobs(1, all).await;
    test.wait_for_blobs(2, all).await;
    let copies = [1, 2].map(|node| test.files(node, "blobs").into_iter().min().unwrap());
    fs::remove_file(&copies[1]).unwrap();
    test.swarm(2, "backup --passphrase-file FOLDER/passphrase FOLDER/backup", true).await;
    copies.iter().for_each(|copy| fs::remove_file(copy).unwrap());
    let shown = test.swarm(2, "backup --passphrase-file FOLDER/passphrase FOLDER/incomplete", false).await;
    assert!(shown.contains("lacks large project files of these configs: shop_"), "{shown}");

    // Only the backup still contains the second version.
    test.cluster.nodes[1..3].iter_mut().for_each(|node| node.kill());
    fs::remove_dir_all(test.cluster.nodes[0].state_folder()).unwrap();
    test.cluster.nodes[0].launch().await.unwrap();
    let (listen, advertise) = test.cluster.nodes[0].listen_and_advertise();
    let place = format!("--listen-addr {listen} --advertise-addr {advertise}");
    test.swarm(0, &format!("restore {place} --passphrase-file FOLDER/passphrase FOLDER/backup"), true).await;
    assert_eq!(test.files(0, "blobs").len(), all);
    // A task with data waits until all nodes of the restored cluster have reported their volumes.
    test.swarm(0, &format!("node rm --force {} {}", test.cluster.id(1), test.cluster.id(2)), true).await;
    // The first rollback may have come before the second revision counted as working.
    test.swarm(0, "stack rollback --detach --to 2 --yes shop", true).await;
    test.wait_for_content("/model.bin", &second).await;

    // The only manager with the files cannot be demoted. A file in the place of its folder keeps the new manager empty.
    let obstacle = test.cluster.nodes[WORKER].state_folder().join("blobs");
    fs::write(&obstacle, "").unwrap();
    test.swarm(0, &format!("node promote {}", test.cluster.id(WORKER)), true).await;
    let demote = format!("node demote {}", test.cluster.id(0));
    assert!(test.swarm(0, &demote, false).await.contains("no other manager has received"));
    fs::remove_file(obstacle).unwrap();
    test.wait_for_blobs(WORKER, all).await;
    test.swarm(0, &demote, true).await;
    test.wait_for_blobs(0, 0).await;
}

impl LargeFileCluster {
    /// Writes a file with random content, and returns its digest.
    fn write(&self, name: &str, bytes: usize, seed: u64) -> String {
        let mut block = [0; 4099];
        SeededRandom::new(seed, name).fill(&mut block);
        let mut content = [MARKER, &block.repeat(bytes / block.len() + 1)].concat();
        content.truncate(bytes);
        fs::write(self.folder.join(name), &content).unwrap();
        short_digest(&content, 64)
    }

    /// Kills a manager, and waits until the others have a leader.
    async fn lose(&mut self, node: usize) {
        self.cluster.nodes[node].kill();
        self.cluster.leader(SOON).await.unwrap();
    }

    /// Runs `swarm` with these words on a node, checks whether it succeeds, and returns all of its output.
    async fn swarm(&self, node: usize, line: &str, succeeds: bool) -> String {
        let line = line.replace("FILE", "--resolve-image never -c FOLDER/compose.yaml");
        let line = line.replace("FOLDER", &self.folder.to_string_lossy());
        let output =
            run_swarm(&self.cluster.nodes[node], &Vec::from_iter(line.split(' ')), "").await.unwrap();
        println!("$ swarm {line}\n{}{}", output.stderr, output.stdout);
        assert_eq!(output.code == Some(0), succeeds, "{line}: {output:?}\n{}", self.cluster.describe().await);
        output.stderr + &output.stdout
    }

    /// Returns the files in a folder of a node's state, without temporary files.
    fn files(&self, node: usize, folder: impl AsRef<Path>) -> Vec<PathBuf> {
        let entries =
            fs::read_dir(self.cluster.nodes[node].state_folder().join(folder)).into_iter().flatten();
        let paths = entries.flatten().map(|entry| entry.path());
        paths.filter(|path| path.extension().is_none_or(|extension| extension != "next")).collect()
    }

    async fn wait_for_blobs(&self, node: usize, count: usize) {
        let check = async || {
            let found = self.files(node, "blobs").len();
            (found == count).then_some(()).ok_or(format!("{found} blobs"))
        };
        if let Err(error) = wait_until(&format!("node {node} has {count} blobs"), SOON, check).await {
            panic!("{error:#}\n{}", self.cluster.describe().await);
        }
    }

    async fn wait_for_content(&self, path: &str, digest: &str) {
        let (docker, text) = (self.engine.docker(), |error: anyhow::Error| format!("{error:#}"));
        let check = async || {
            let id = docker
                .run_successfully(&["ps", "--quiet", "--filter", "name=shop_web"])
                .await
                .map_err(text)?;
            let found =
                docker.run_successfully(&["exec", id.trim(), "sha256sum", path]).await.map_err(text)?;
            found.starts_with(digest).then_some(()).ok_or(found)
        };
        if let Err(error) = wait_until(&format!("the task has the right {path}"), SOON, check).await {
            panic!("{error:#}\n{}", self.cluster.describe().await);
        }
    }
}
