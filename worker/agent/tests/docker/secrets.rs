//! Tests secrets and configs in containers: files in memory that are mounted one by one, and whose content appears
//! nowhere else.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use agent::runtime::{ObservedTask, RunError, TaskFile, TaskSetup};
use model::object::PayloadKind;
use model::object::container::ContainerSpec;
use model::object::sensitive::SensitiveBytes;
use tokio::time::timeout;

use crate::support::{DockerTestNode, SOON, shell};

fn file(kind: PayloadKind, target: &str, data: &str) -> TaskFile {
    TaskFile {
        kind,
        name: "key".into(),
        target: target.into(),
        uid: 0,
        gid: 0,
        mode: 0o444,
        refresh: None,
        data: SensitiveBytes::new(data.into()),
    }
}

fn with(node: &DockerTestNode, container: ContainerSpec, files: Vec<TaskFile>) -> TaskSetup {
    TaskSetup { files, ..node.task(container) }
}

/// Waits until a container has ended, and returns its output.
async fn output(node: &DockerTestNode, task: &TaskSetup) -> String {
    let exit = node.ended(task).await;
    let written = node.docker(&["logs", &task.name]);
    assert_eq!(exit.code, 0, "{written}");
    written
}

#[tokio::test]
async fn container_gets_requested_files() {
    let node = DockerTestNode::new();
    let owned =
        TaskFile { uid: 1000, gid: 2000, mode: 0o400, ..file(PayloadKind::Secret, "a/key", "hunter2") };
    let files = vec![
        owned,
        file(PayloadKind::Secret, "/srv/app/token", "token"),
        file(PayloadKind::Config, "app.conf", "conf"),
    ];
    let look = "cat /run/secrets/a/key /srv/app/token /app.conf; echo; \
                stat -c '%u:%g %a' /run/secrets/a/key /app.conf; \
                grep -c ' /run/secrets/a/key tmpfs ro' /proc/mounts; \
                (echo x > /run/secrets/a/key) 2>/dev/null || echo unwritable";
    let container = ContainerSpec { user: "1000:2000".into(), read_only: true, ..shell(look) };
    let task = with(&node, container, files);
    node.run(&task).await;
    assert_eq!(output(&node, &task).await, "hunter2tokenconf\n1000:2000 400\n0:0 444\n1\nunwritable");
    let inspected = node.docker(&["inspect", &task.name]);
    assert!(inspected.contains("/run/secrets/a/key") && !inspected.contains("hunter2"));
    let folder = node.files.folder(task.task);
    assert_eq!(std::fs::metadata(&folder).unwrap().mode() & 0o7777, 0o700);
    node.runtime.delete_files(task.task).await.unwrap();
    assert!(!folder.exists());
    node.runtime.remove(task.task).await.unwrap();
}

#[tokio::test]
async fn refresh_replaces_file_and_signals() {
    let node = DockerTestNode::new();
    let line =
        "trap 'cat /run/secrets/key /run/secrets/fixed; exit 0' HUP; echo up; while :; do sleep 0.1; done";
    let key =
        |data: &str| TaskFile { refresh: Some("SIGHUP".into()), ..file(PayloadKind::Secret, "key", data) };
    let task = with(&node, shell(line), vec![key("one"), file(PayloadKind::Secret, "fixed", "-fixed")]);
    node.run(&task).await;
    node.runtime.refresh_files(&task).await.unwrap();
    assert!(
        matches!(node.look(&task).await, ObservedTask::Running { .. }),
        "the refresh had nothing to replace"
    );
    let up = async {
        while !node.docker(&["logs", &task.name]).contains("up") {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(SOON, up).await.expect("the script must set its trap");
    let newer = TaskSetup { files: vec![key("two"), task.files[1].clone()], ..task.clone() };
    node.runtime.refresh_files(&newer).await.unwrap();
    assert_eq!(output(&node, &task).await, "up\ntwo-fixed");
}

#[tokio::test]
async fn missing_files_are_restored_before_start() {
    let node = DockerTestNode::new();
    let task = with(&node, shell("cat /run/secrets/key"), vec![file(PayloadKind::Secret, "key", "value")]);
    node.prepare(&task).await.unwrap();
    node.files.close(); // like a restart of the machine
    node.runtime.start(&task).await.unwrap();
    assert_eq!(output(&node, &task).await, "value");
    node.docker(&["rm", "-f", &task.name]);
    assert_eq!(node.runtime.existing_tasks().await.unwrap(), [task.task], "the task's files still exist");
    node.runtime.remove(task.task).await.unwrap();
    assert_eq!(node.runtime.existing_tasks().await.unwrap(), []);
}

#[tokio::test]
async fn invalid_file_targets_are_rejected() {
    let node = DockerTestNode::new();
    let refreshing = TaskFile { refresh: Some(String::new()), ..file(PayloadKind::Config, "app.conf", "x") };
    for (file, word) in [
        (refreshing, "needs its own folder"),
        (file(PayloadKind::Secret, "../../etc/passwd", "x"), "contains '..'"),
    ] {
        let task = with(&node, shell("true"), vec![file]);
        let refused = node.prepare(&task).await;
        assert!(matches!(&refused, Err(RunError::Fatal(reason)) if reason.contains(word)), "{refused:?}");
        assert_eq!(node.look(&task).await, ObservedTask::Absent);
    }
}
