//! Moves, clones and standby copies of volumes, and faults during a move.

use std::fs;
use std::os::unix::fs::FileExt;

use harness::commands::run_swarm;
use harness::disk::SmallDisk;
use harness::services::{TestSpec, TestTask};
use harness::wait::wait_until;
use model::object::NodeState;
use serde_json::{Value, json};

use super::setup::VolumeCluster;
use super::{LATER, running};

#[tokio::test]
async fn volumes_move_back_and_forth_and_changed_copies_are_kept() {
    let test = VolumeCluster::start(1).await;
    let log = json!({ "Type": "volume", "Source": "log", "Target": "/log" });
    test.cluster.client(0).create_service(&test.counter("echo >>/log/stops", vec![log])).await.unwrap();
    let first = test.counts().await;
    let second = test.other_worker(first);
    let (first_id, second_id) = (test.cluster.id(first), test.cluster.id(second));

    test.swarm(&format!("volume move data --to {second_id}"), true).await;
    let tasks = test.cluster.client(0).tasks("db").await.unwrap();
    assert!(tasks.iter().any(|task| task.runs() && task.node == second_id), "the command waits for the task");
    assert_eq!(test.counts().await, second);
    assert!(test.folder(second, "log").join("stops").exists());
    assert!(test.swarm("volume ls", true).await.contains("KiB"));
    assert!(test.swarm(&format!("volume rm data --node {second_id}"), false).await.contains("db uses it"));

    // One of the outdated copies changes.
    fs::write(test.folder(first, "log").join("note"), "keep").unwrap();
    let drain = format!("node update --availability drain --move-volumes {second_id}");
    assert!(test.swarm(&drain, false).await.contains("already has a volume log with other or newer data"));
    assert!(test.folder(first, "log").join("note").exists());
    test.swarm(&format!("volume rm log --node {first_id}"), true).await;
    assert!(!test.swarm(&drain, true).await.contains("Warning"));
    assert_eq!(test.counts().await, first);

    test.swarm("volume clone data test", true).await;
    assert!(test.folder(first, "test").join("rows").exists());
    assert_eq!(test.counts().await, first);
}

#[tokio::test]
#[ignore = "long"]
async fn standby_update_only_transfers_the_changed_block() {
    let test = VolumeCluster::start(1).await;
    let service = test.service("head -c 8000000 /dev/urandom >/data/table; exec sleep 1000", vec![]);
    test.cluster
        .client(0)
        .create_service(&service.with("Labels", json!({ "swarm.copy": "5s" })))
        .await
        .unwrap();
    let source = test.node_of_task().await;
    let has_sent =
        |bytes: u64| move |copy: &Value| copy["Job"]["Phase"] == "done" && copy["Job"]["SentBytes"] == bytes;
    test.wait_for_copy("an update without changes", has_sent(0)).await;
    let [table, standby] =
        [source, test.other_worker(source)].map(|node| test.folder(node, "data").join("table"));
    fs::File::options().write(true).open(&table).unwrap().write_all_at(b"row", 4_000_000).unwrap();
    test.wait_for_copy("an update with one block", has_sent(64 << 10)).await;
    assert!(fs::read(standby).unwrap() == fs::read(table).unwrap());
}

#[tokio::test]
async fn standby_copy_is_recovered_with_the_announced_loss() {
    let mut test = VolumeCluster::start(1).await;
    // A pause must not make the task unhealthy.
    let health = json!({ "Test": ["CMD", "true"], "Interval": 1_000_000_000 });
    let service = test
        .service("while :; do date +%s >>/data/times; sleep 0.1; done", vec![])
        .with("TaskTemplate.ContainerSpec.Healthcheck", health)
        .with("Labels", json!({ "swarm.copy": "5s" }));
    test.cluster.client(0).create_service(&service).await.unwrap();
    let task = running(&test.cluster).await;
    let first = test.node_of_task().await;
    let second = test.other_worker(first);
    let older = test.wait_for_copy("a standby copy", |copy| copy["Standby"] == true).await;
    test.wait_for_copy("a newer copy", |copy| {
        copy["Standby"] == true && copy["CopiedAt"] != older["CopiedAt"]
    })
    .await;
    assert_eq!(running(&test.cluster).await.id, task.id);
    test.swarm("volume recover data", false).await;

    // The daemon is killed during a pause, and continues the container when it starts again.
    let docker = test.engines[first - 1].docker().clone();
    let container = docker.run_successfully(&["ps", "-q"]).await.unwrap();
    test.cluster.nodes[first].kill();
    fs::write(test.folder(first, "data").with_file_name("swarm-paused"), "").unwrap();
    docker.run(&["pause", &container]).await.unwrap();
    test.cluster.wait_for_node_state(first, NodeState::Down, LATER).await.unwrap();

    let standby = test.wait_for_copy("the standby copy", |copy| copy["Standby"] == true).await;
    let announced = model::time::Timestamp::from_rfc3339(standby["CopiedAt"].as_str().unwrap()).unwrap();
    let [written, copied] =
        [first, second].map(|node| fs::read_to_string(test.folder(node, "data").join("times")).unwrap());
    // On a busy machine, the first missing line can be written long after its time was read.
    for missing in written.lines().skip(copied.lines().count() + 1) {
        let time: u64 = missing.parse().unwrap();
        assert!(time >= announced.since(Default::default()).as_secs(), "{missing} {standby}");
    }
    test.swarm("volume ls", true).await;
    // A copy that has lost its files is only used on request.
    let (data, moved) = (test.folder(second, "data"), test.folder(second, "data").with_file_name("moved"));
    fs::rename(&data, &moved).unwrap();
    fs::create_dir(&data).unwrap();
    assert!(test.swarm("volume recover data", false).await.contains("has changed since it was copied"));
    fs::rename(&moved, &data).unwrap();
    assert!(test.swarm("volume recover data", false).await.contains("can still run and accept writes"));
    assert!(test.swarm("volume recover data --node-is-off", true).await.contains(" ago, at "));
    let runs =
        |tasks: &[TestTask]| tasks.iter().any(|task| task.runs() && task.node == test.cluster.id(second));
    test.cluster.tasks_until("a task on the second node", "db", LATER, runs).await.unwrap();

    test.cluster.nodes[first].launch().await.unwrap();
    let refused =
        |copy: &Value| copy["Job"]["Phase"] == "failed" && copy["Job"]["Error"].to_string().contains("lacks");
    test.wait_for_copy("the old copy is not overwritten", refused).await;
    let reported = async || {
        let problems = run_swarm(&test.cluster.nodes[0], &["doctor"], "").await.unwrap().stdout;
        problems.contains("the standby copy of the volume data was not updated").then_some(()).ok_or(problems)
    };
    wait_until("doctor reports the failed copy", LATER, reported).await.unwrap();
    let marker = test.folder(first, "data").with_file_name("swarm-paused");
    test.wait_for_copy("the container has continued", |_| !marker.exists()).await;
    assert_eq!(test.node_of_task().await, second);
}

#[tokio::test]
#[ignore = "long"]
async fn move_loses_nothing_if_any_node_is_killed_in_any_phase() {
    let mut test = VolumeCluster::start(3).await;
    // The new data and the pause make each phase long enough to be observed.
    let service = test.counter("head -c 60000000 /dev/urandom >/data/blob; sleep 2", vec![]);
    test.cluster.client(0).create_service(&service).await.unwrap();
    test.counts().await;
    for phase in ["stopped", "stopping", "copying"] {
        for victim in ["leader", "target", "source"] {
            let source = test.counts().await;
            let target = test.other_worker(source);
            let killed = match victim {
                "source" => source,
                "target" => target,
                _ => test.cluster.leader(LATER).await.unwrap(),
            };
            test.swarm(&format!("volume move data --detach --to {}", test.cluster.id(target)), true).await;
            let incoming = test.folder(target, "data").with_file_name("swarm-incoming");
            let found =
                test.wait_for_copy(phase, |copy| copy["Job"]["Phase"] == phase && incoming.exists()).await;
            test.cluster.nodes[killed].kill();
            let has_ended = |copy: &Value| {
                let job = &copy["Job"];
                job["ID"] == found["Job"]["ID"] && (job["Phase"] == "done" || job["Phase"] == "failed")
            };
            let job = test.wait_for_copy("the end of the move", has_ended).await["Job"].clone();
            println!("{victim} killed while {phase}: {job}");
            assert_eq!(job["Phase"], if victim == "leader" { "done" } else { "failed" });
            test.cluster.nodes[killed].launch().await.unwrap();
            test.cluster.all_ready(LATER).await.unwrap();
            assert_eq!(test.counts().await, if victim == "leader" { target } else { source });
            test.wait_for_copy("the incomplete copy is removed", |_| !incoming.exists()).await;
        }
    }
}

#[tokio::test]
#[ignore = "long"]
async fn move_fails_safely_with_a_full_disk_or_an_anonymous_volume() {
    let test = VolumeCluster::start(1).await;
    let service = test.counter("head -c 30000000 /dev/urandom >/data/blob", vec![]);
    test.cluster.client(0).create_service(&service).await.unwrap();
    let source = test.counts().await;
    let target = test.other_worker(source);
    let command = format!("volume move data --to {}", test.cluster.id(target));
    test.engines[target - 1].docker().run_successfully(&["volume", "create", "data"]).await.unwrap();
    let folder = test.folder(target, "data");
    let small = SmallDisk::mount(folder.parent().unwrap(), 20 << 20).unwrap();
    fs::create_dir(&folder).unwrap();
    // The disk becomes full during the last pass. The second move fails before the task stops.
    assert!(test.swarm(&command, false).await.contains("not enough free space"));
    assert_eq!(test.counts().await, source);
    let task = running(&test.cluster).await;
    assert!(test.swarm(&command, false).await.contains("not enough free space"));
    assert_eq!(running(&test.cluster).await.id, task.id);
    drop(small);

    // The image declares a volume, which is not part of the spec.
    let docker = test.engines[source - 1].docker();
    let container = docker.run_successfully(&["ps", "-q"]).await.unwrap();
    docker.run_successfully(&["commit", "--change", "VOLUME /bin", &container, "declares:1"]).await.unwrap();
    let image = |spec: TestSpec| spec.with("TaskTemplate.ContainerSpec.Image", json!("declares:1"));
    test.cluster.client(0).change_service("db", image).await.unwrap();
    test.cluster.wait_for_update_state("db", &["completed"], LATER).await.unwrap();
    assert!(test.swarm(&command, false).await.contains("db.1 has data in an anonymous volume at /bin"));
    assert_eq!(test.counts().await, source);
}
