//! Restores a lost cluster from a folder. `tests/servers/restore.sh` does this with S3, SSH and several machines.

use std::fs;
use std::path::{Path, PathBuf};

use harness::cluster::options;
use harness::commands::run_swarm;
use harness::engine::start_engines;
use harness::node::TestDaemon;
use harness::services::{IMAGE, TestRuntime};
use harness::wait::wait_until;
use serde_json::json;

use super::backups::{IDLE, single_node};
use super::{LATER, running};

#[tokio::test]
async fn lost_cluster_starts_no_task_until_its_image_and_its_volume_are_restored() {
    TestRuntime::Docker.prepare();
    let mut old = single_node().await;
    let (engine, shared) = (old.engines[0].docker().clone(), old.shared.clone());
    engine
        .run_successfully(&["run", "--name", "build", "--network", "none", IMAGE, "touch", "/built"])
        .await
        .unwrap();
    engine.run_successfully(&["commit", "build", "built:1"]).await.unwrap();
    let script = format!("ls /built >>/shared/starts; cat /data/rows >>/shared/starts; {IDLE}");
    let service = old.service(&script, vec![]).with("TaskTemplate.Placement.Constraints", json!([]));
    old.cluster
        .client(0)
        .create_service(&service.with("TaskTemplate.ContainerSpec.Image", json!("built:1")))
        .await
        .unwrap();
    let job = TestRuntime::Docker.service("job", 1).shell("touch /shared/job");
    let job = job
        .with(
            "TaskTemplate.ContainerSpec.Mounts",
            json!([{ "Type": "bind", "Source": shared, "Target": "/shared" }]),
        )
        .with("Mode", json!({ "ReplicatedJob": {} }))
        .with("Labels", json!({ "swarm.schedule": "*/5 * * * * *" }));
    old.cluster.client(0).create_service(&job).await.unwrap();
    running(&old.cluster).await;
    old.wait_for_copy("the record of the volume", |_| true).await;
    fs::write(old.folder(0, "data").join("rows"), "rows\n").unwrap();
    let (target, key) = old.add_folder_target(0).await;
    old.swarm("volume backup data", true).await;
    let state =
        wait_until("a backup of the cluster", LATER, async || find(&target, "swarm-cluster", "cluster"))
            .await
            .unwrap();
    let other_key = old.new_key().await;
    old.cluster.nodes[0].kill();
    old.engines[0].kill();
    for name in ["starts", "job"] {
        fs::write(shared.join(name), "").and_then(|()| fs::remove_file(shared.join(name))).unwrap();
    }

    let mut options = options(1, 0);
    let _engines = start_engines(&mut options).await;
    let new = TestDaemon::start(options.remove(0)).await.unwrap();
    let swarm = async |line: &str, succeeds: bool| {
        let output = run_swarm(&new, &line.split(' ').collect::<Vec<_>>(), "").await.unwrap();
        assert_eq!(output.code == Some(0), succeeds, "{line}: {output:?}");
        output.stderr + &output.stdout
    };
    let start = format!(
        "restore --listen-addr {0} --advertise-addr {0} --folder {1} --key-file",
        new.addr(),
        target.display()
    );
    assert!(swarm(&format!("{start} {other_key}"), false).await.contains("Check --key-file"));
    let renamed = state.with_file_name(format!("2199{}", &state.file_name().unwrap().to_str().unwrap()[4..]));
    fs::copy(&state, &renamed).unwrap();
    assert!(swarm(&format!("{start} {key}"), false).await.contains("was renamed"));
    fs::remove_file(renamed).unwrap();
    let plan = swarm(&format!("{start} {key}"), false).await;
    assert!(plan.contains("returns to its backup") && plan.contains("--machines-are-off"), "{plan}");

    // The first attempt fails after it has created the cluster.
    let restore = format!("{start} {key} --machines-are-off");
    let files = find(&target, "data", "age").unwrap();
    let complete = fs::read(&files).unwrap();
    fs::write(&files, &complete[..complete.len() - 1]).unwrap();
    assert!(swarm(&restore, false).await.contains("these volumes were not restored: data"));
    let has_run = async || {
        let tasks = swarm("service ps job", true).await;
        tasks.contains("Pending").then_some(()).ok_or(tasks)
    };
    wait_until("a run of the job waits", LATER, has_run).await.unwrap();
    assert!(swarm("doctor", false).await.contains("has not ended"));
    assert_eq!(fs::read_dir(&shared).unwrap().count(), 0);

    fs::write(&files, complete).unwrap();
    swarm(&restore, true).await;
    let have_started = async || {
        let starts = fs::read_to_string(shared.join("starts")).unwrap_or_default();
        (starts == "/built\nrows\n" && shared.join("job").exists()).then_some(()).ok_or(starts)
    };
    wait_until("the tasks start", LATER, have_started).await.unwrap();
}

/// Returns a file with this extension in a folder of the target.
fn find(target: &Path, folder: &str, extension: &str) -> Result<PathBuf, String> {
    let files = fs::read_dir(target.join(folder)).map_err(|error| error.to_string())?;
    let mut paths = files.map(|file| file.unwrap().path());
    paths.find(|path| path.extension().is_some_and(|found| found == extension)).ok_or_else(String::new)
}
