//! Restores of a dump that fail, and restores of a volume whose node is lost.

use std::fs;

use harness::commands::run_swarm;
use harness::services::TestSpec;
use harness::wait::wait_until;
use model::object::NodeState;
use serde_json::{Value, json};

use super::backups::IDLE;
use super::setup::VolumeCluster;
use super::{LATER, running};

#[tokio::test]
async fn dump_replaces_the_data_completely_or_not_at_all_also_after_the_loss_of_its_node() {
    let mut test = VolumeCluster::start(1).await;
    let labels =
        |restore: &str| json!({ "swarm.backup.command": "cat /data/rows", "swarm.restore.command": restore });
    // Like Redis, the program only saves what it has received when it stops. Each start records the rows that it finds.
    let script = format!(
        "cat /data/rows >>/shared/starts || echo empty >>/shared/starts; {}",
        IDLE.replace("trap exit", "trap 'mv /received /data/rows; exit'")
    );
    let service =
        test.service(&script, vec![]).with("Labels", labels("cat >/data/rows; echo bad row >&2; exit 3"));
    test.cluster.client(0).create_service(&service).await.unwrap();
    let (first, task) = (test.node_of_task().await, running(&test.cluster).await);
    let second = test.other_worker(first);
    test.wait_for_copy("the record of the volume", |_| true).await;
    let (_, key) = test.add_folder_target(second).await;
    let rows = test.folder(first, "data").join("rows");
    fs::write(&rows, "saved\n").unwrap();
    test.swarm("volume backup data", true).await;
    fs::write(&rows, "later\n").unwrap();

    let restore = format!("volume restore data --key-file {key}");
    let failed = test.swarm(&restore, false).await;
    for part in ["other databases", "exit code 3", "The data is unchanged", "bad row"] {
        assert!(failed.contains(part), "{part}");
    }
    assert_eq!(
        (fs::read_to_string(&rows).unwrap(), running(&test.cluster).await.id),
        ("later\n".into(), task.id)
    );
    test.wait_for_end_of_importer(first).await;

    let change = |spec: TestSpec| spec.with("Labels", labels("cat >/received"));
    test.cluster.client(0).change_service("db", change).await.unwrap();
    test.cluster.nodes[first].kill();
    test.cluster.wait_for_node_state(first, NodeState::Down, LATER).await.unwrap();
    let names_backup = async || {
        let problems = run_swarm(&test.cluster.nodes[0], &["doctor"], "").await.unwrap().stdout;
        let is_named =
            problems.contains("volume restore data --node-is-off --key-file FILE` uses a backup from");
        is_named.then_some(()).ok_or(problems)
    };
    wait_until("doctor names the backup", LATER, names_backup).await.unwrap();
    assert!(test.swarm(&restore, false).await.contains("can still run and accept writes"));
    let restore = format!("{restore} --node-is-off");
    test.swarm(&restore, true).await;
    let starts = async || {
        let starts = fs::read_to_string(test.shared.join("starts")).unwrap();
        if starts.lines().count() > 1 { Ok(starts) } else { Err(starts) }
    };
    assert_eq!(wait_until("the second start", LATER, starts).await.unwrap(), "empty\nsaved\n");
    assert!(test.swarm(&restore, false).await.contains("which is not lost"));
    test.wait_for_end_of_importer(second).await;
    test.wait_for_copy("the lost copy", |copy| copy["Outdated"] == true).await;
}

impl VolumeCluster {
    /// Waits until the temporary service and its volumes are removed.
    async fn wait_for_end_of_importer(&self, node: usize) {
        let volumes = self.folder(node, "data").ancestors().nth(2).unwrap().to_owned();
        let is_removed = async || {
            let services: Vec<Value> = self.cluster.client(0).get("/services").await.unwrap().json().unwrap();
            let names: Vec<_> =
                fs::read_dir(&volumes).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            let is_clean = services.len() == 1 && names.iter().all(|name| name.len() < 64);
            is_clean.then_some(()).ok_or(format!("{} services, volumes {names:?}", services.len()))
        };
        wait_until("the importer is removed", LATER, is_removed).await.unwrap();
    }
}
