//! Killed nodes, full disks and cancelled commands during backups and restores.

use std::fs;

use harness::disk::SmallDisk;
use harness::wait::wait_until;
use model::random::{Random, SeededRandom};
use serde_json::{Value, json};

use super::backups::has_ended;
use super::setup::VolumeCluster;
use super::{LATER, running};

#[tokio::test]
#[ignore = "long"]
async fn backup_and_restore_lose_nothing_if_any_node_is_killed_in_any_phase() {
    let mut test = VolumeCluster::start(3).await;
    // The new data and the pause make the phases long enough to be observed.
    let script = "trap 'stop=1' INT; while [ -z \"$stop\" ]; do echo >>/shared/beats; sleep 0.1; done
        head -c 6000000 /dev/urandom >/data/blob; sleep 2";
    test.cluster.client(0).create_service(&test.service(script, vec![])).await.unwrap();
    let source = test.node_of_task().await;
    test.wait_for_copy("the record of the volume", |_| true).await;
    let (folder, key) = test.add_folder_target(test.other_worker(source)).await;
    let place = format!("--node {} --folder {}", test.cluster.id(source), folder.display());
    test.swarm(&format!("volume target create source --key-file {key} {place}"), true).await;
    let (rows, restore) =
        (test.folder(source, "data").join("rows"), format!("volume restore data --key-file {key}"));
    fs::write(&rows, "saved").unwrap();
    test.swarm("volume backup data --mode stop", true).await;
    let backup = "volume backup data --mode stop";
    #[rustfmt::skip]
    let cases = [
        (backup,   "copying",   "leader source"),
        (backup,   "stopping",  "leader source"),
        (backup,   "stopped",   "leader source"),
        (backup,   "finishing", "leader source target"),
        (&restore, "copying",   "leader source target"),
        (&restore, "stopping",  "leader source"),
        (&restore, "stopped",   "leader source"),
    ];
    for (command, phase, victims) in cases {
        for victim in victims.split(' ') {
            test.beats().await;
            let killed = match victim {
                "source" => source,
                "target" => test.other_worker(source),
                _ => test.cluster.leader(LATER).await.unwrap(),
            };
            fs::write(&rows, if command == backup { "saved" } else { "changed" }).unwrap();
            let before = test.wait_for_copy("the previous job", has_ended).await["Job"]["ID"].clone();
            test.swarm(&format!("{command} --detach"), true).await;
            let is_new = |copy: &Value| copy["Job"]["ID"] != before;
            let found = test
                .wait_for_copy(phase, |copy| {
                    is_new(copy) && (copy["Job"]["Phase"] == phase || has_ended(copy))
                })
                .await;
            test.cluster.nodes[killed].kill();
            let job = test.wait_for_copy("the end of the job", |copy| is_new(copy) && has_ended(copy)).await
                ["Job"]
                .clone();
            println!("{victim} killed while {}: {job}", found["Job"]["Phase"]);
            test.cluster.nodes[killed].launch().await.unwrap();
            test.cluster.all_ready(LATER).await.unwrap();
            test.beats().await;
            let content = fs::read_to_string(&rows).unwrap();
            match job["Error"].as_str() {
                Some(error) if error.ends_with("The data is unchanged") => assert_eq!(content, "changed"),
                Some(error) if error.ends_with("or the complete backup") => {
                    assert!(content == "changed" || content == "saved")
                }
                _ => assert_eq!(content, "saved"),
            }
            let incoming = test.folder(source, "data").with_file_name("swarm-incoming");
            test.wait_for_copy("the incomplete content is removed", |_| !incoming.exists()).await;
        }
    }
    // Each backup in the list is complete.
    for (index, name) in test.backups().await.iter().enumerate() {
        test.swarm(
            &format!(
                "volume restore check{index} {name} --key-file {key} --node {}",
                test.cluster.id(source)
            ),
            true,
        )
        .await;
        assert_eq!(
            fs::read_to_string(test.folder(source, &format!("check{index}")).join("rows")).unwrap(),
            "saved"
        );
    }
}

#[tokio::test]
#[ignore = "long"]
async fn service_continues_after_a_full_disk_and_a_cancelled_command() {
    let test = VolumeCluster::start(1).await;
    test.engines[0].docker().run_successfully(&["volume", "create", "data"]).await.unwrap();
    let volume_disk = SmallDisk::mount(test.folder(1, "data").parent().unwrap(), 20 << 20).unwrap();
    fs::create_dir(test.folder(1, "data")).unwrap();
    let service = test
        .service("trap exit INT; while :; do echo >>/shared/beats; sleep 0.1; done", vec![])
        .with(
            "TaskTemplate.ContainerSpec.Healthcheck",
            json!({ "Test": ["CMD", "true"], "Interval": 1_000_000_000 }),
        )
        .with("TaskTemplate.Placement.Constraints", json!([format!("node.id=={}", test.cluster.id(1))]))
        .with(
            "Labels",
            json!({ "swarm.backup.command": "sh -c 'echo $$ >/shared/pid; exec sleep 1000' | cat" }),
        );
    test.cluster.client(0).create_service(&service).await.unwrap();
    let task = running(&test.cluster).await;
    let (target, key) = test.add_folder_target(2).await;
    let target_disk = SmallDisk::mount(&target, 20 << 20).unwrap();
    let docker = test.engines[0].docker();
    let container = docker.run_successfully(&["ps", "-q"]).await.unwrap();
    let (rows, mut saved) = (test.folder(1, "data").join("rows"), vec![0; 3_000_000]);
    SeededRandom::new(1, "rows").fill(&mut saved);
    fs::write(&rows, &saved).unwrap();
    test.swarm("volume backup data --mode live", true).await;
    let backups = test.backups().await;

    for disk in [&volume_disk, &target_disk] {
        disk.fill(2 << 20).unwrap();
        assert!(test.swarm("volume backup data --mode pause", false).await.contains("not enough free space"));
        assert!(test.swarm("volume ls", true).await.contains("last backup failed"));
        disk.free().unwrap();
        test.beats().await;
        assert_eq!(test.backups().await, backups);
    }

    // The download fits, but not the unpacked files.
    fs::write(&rows, "changed").unwrap();
    volume_disk.fill(5 << 20).unwrap();
    let restore = format!("volume restore data --key-file {key}");
    assert!(test.swarm(&restore, false).await.contains("not enough free space"));
    assert_eq!(fs::read(&rows).unwrap(), b"changed");
    volume_disk.free().unwrap();

    test.swarm("volume backup data --detach", true).await;
    test.wait_for_copy("the command runs", |_| {
        fs::read_to_string(test.shared.join("pid")).is_ok_and(|pid| pid.ends_with('\n'))
    })
    .await;
    let process = format!(
        "! grep -q sleep /proc/{}/cmdline",
        fs::read_to_string(test.shared.join("pid")).unwrap().trim()
    );
    test.swarm("volume cancel data", true).await;
    let has_exited = async || {
        docker
            .run_successfully(&["exec", &container, "sh", "-c", &process])
            .await
            .map_err(|error| error.to_string())
    };
    wait_until("the command is killed", LATER, has_exited).await.unwrap();
    assert_eq!(running(&test.cluster).await.id, task.id);

    test.swarm(&restore, true).await;
    assert!(fs::read(&rows).unwrap() == saved);
    test.cluster.client(0).remove_service("db").await.unwrap();
}

impl VolumeCluster {
    /// Waits until the task runs and writes.
    async fn beats(&self) {
        running(&self.cluster).await;
        let beats = || fs::metadata(self.shared.join("beats")).map_or(0, |found| found.len());
        let before = beats();
        wait_until("the task writes", LATER, async || (beats() > before).then_some(()).ok_or(String::new()))
            .await
            .unwrap();
    }
}
