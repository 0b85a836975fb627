//! Tests secrets and configs of process tasks: each task has its own folders in memory, and other users have no access.

use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::{fs, io};

use agent::runtime::{RunError, TaskFile, TaskRuntime, TaskSetup};
use model::object::PayloadKind;
use model::object::sensitive::{Sensitive, SensitiveBytes};

use crate::world::{DEADLINE, ProcessTestNode, everything, shell, within};

fn file(kind: PayloadKind, target: &str, data: &str) -> TaskFile {
    TaskFile {
        kind,
        name: target.into(),
        target: target.into(),
        uid: 0,
        gid: 0,
        mode: 0o444,
        refresh: None,
        data: SensitiveBytes::new(data.into()),
    }
}

/// Returns the output of a task so far.
async fn written(world: &ProcessTestNode, setup: &TaskSetup) -> String {
    world.logs(setup, everything()).await.concat()
}

/// Waits until the output of a task contains `text`.
async fn wrote(world: &ProcessTestNode, setup: &TaskSetup, text: &str) {
    let wait = async {
        while !written(world, setup).await.contains(text) {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    if tokio::time::timeout(DEADLINE, wait).await.is_err() {
        panic!("output never contained {text:?}: {}", written(world, setup).await);
    }
}

fn with(setup: TaskSetup, files: Vec<TaskFile>) -> TaskSetup {
    TaskSetup { files, ..setup }
}

#[tokio::test]
async fn variable_reaches_the_task_and_no_file() {
    let world = ProcessTestNode::new();
    let mut web = shell("echo $KEY | tr a-z A-Z; exec sleep 1000");
    web.variables.insert("KEY".into(), Sensitive::new("hunter2".into()));
    world.start(&web).await;
    wrote(&world, &web, "HUNTER2").await;
    let search = Command::new("grep").args(["-rq", "hunter2"]).arg(world.folder(&web)).status().unwrap();
    assert_eq!(search.code(), Some(1));
    assert!(!world.files.folder(web.task).exists());
    world.stop(&web).await;
    within(world.runtime.remove(web.task)).await.unwrap();
    world.end().await;
}

#[tokio::test]
async fn files_are_deleted_with_their_task() {
    let world = ProcessTestNode::new();
    let line = "cat $SWARM_SECRETS_DIR/a/key $SWARM_CONFIGS_DIR/app.conf; stat -c ' %a %F' $SWARM_SECRETS_DIR; exec sleep 1000";
    let files =
        vec![file(PayloadKind::Secret, "a/key", "hunter2 "), file(PayloadKind::Config, "app.conf", "conf")];
    let web = with(shell(line), files);
    world.start(&web).await;
    wrote(&world, &web, "conf 700 directory").await;
    assert!(written(&world, &web).await.starts_with("hunter2 conf"));
    let pid = world.pid(&web).await;
    let folder = world.files.folder(web.task);
    let environment = fs::read_to_string(format!("/proc/{pid}/environ")).unwrap();
    assert!(environment.contains(&format!("SWARM_SECRETS_DIR={}/secrets", folder.display())));
    assert!(!environment.contains("hunter2"));
    // The task's record on disk contains only the paths of the secrets, not their values.
    assert!(fs::metadata(world.folder(&web).join("setup")).is_ok());
    for entry in fs::read_dir(world.folder(&web)).unwrap().flatten().filter(|entry| entry.path().is_file()) {
        let content = fs::read(entry.path()).unwrap();
        assert!(!String::from_utf8_lossy(&content).contains("hunter2"), "{:?}", entry.path());
    }
    world.stop(&web).await;
    within(world.runtime.delete_files(web.task)).await.unwrap();
    assert!(!folder.exists());
    within(world.runtime.remove(web.task)).await.unwrap();
    world.end().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn other_users_cannot_read_secrets() {
    let world = ProcessTestNode::new();
    let mut web = with(
        shell("cat $SWARM_SECRETS_DIR/key; echo; exec sleep 1000"),
        vec![file(PayloadKind::Secret, "key", "hunter2")],
    );
    std::sync::Arc::make_mut(&mut web.spec).container.user = "65533:65533".into();
    world.start(&web).await;
    wrote(&world, &web, "hunter2").await;
    let path = world.files.folder(web.task).join("secrets/key");
    let as_user = |user: u32| {
        let mut command = Command::new("cat");
        let command = std::os::unix::process::CommandExt::gid(command.arg(&path).stderr(Stdio::null()), user);
        std::os::unix::process::CommandExt::uid(command, user).output().unwrap().stdout
    };
    assert_eq!((as_user(65_533), as_user(65_532)), (b"hunter2".to_vec(), Vec::new()));
    within(world.runtime.remove(web.task)).await.unwrap();
    assert!(!path.exists());
    world.end().await;
}

#[tokio::test]
async fn refresh_replaces_file_atomically_and_sends_signal() {
    let mut world = ProcessTestNode::new();
    let line =
        "trap 'echo told $(wc -c < $SWARM_SECRETS_DIR/key)' HUP; echo ready; while :; do sleep 0.05; done";
    let key =
        |data: &str| TaskFile { refresh: Some("SIGHUP".into()), ..file(PayloadKind::Secret, "key", data) };
    let web = with(shell(line), vec![key("one")]);
    world.start(&web).await;
    wrote(&world, &web, "ready").await;
    within(world.runtime.refresh_files(&web)).await.unwrap();
    let path = world.files.folder(web.task).join("secrets/key");
    let long = ["two".repeat(100_000), "three".repeat(60_000)];
    // A program that reads the file during the refreshes must always get one of the complete values.
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let values =
        [b"one".to_vec(), long[0].clone().into_bytes(), long[1].clone().into_bytes(), b"last".to_vec()];
    let reader = std::thread::spawn({
        let path = path.clone();
        move || -> io::Result<usize> {
            let mut reads = 0;
            while stopped.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                let value = fs::read(&path)?;
                assert!(values.contains(&value), "{} bytes", value.len());
                reads += 1;
            }
            Ok(reads)
        }
    });
    world.restart().await;
    for data in long.iter().cycle().take(40) {
        within(world.runtime.refresh_files(&with(web.clone(), vec![key(data)]))).await.unwrap();
    }
    within(world.runtime.refresh_files(&with(web.clone(), vec![key("last")]))).await.unwrap();
    drop(stop);
    let _ = reader.join().expect("must never read a partial value");
    wrote(&world, &web, "told 4").await;
    within(world.runtime.remove(web.task)).await.unwrap();
    world.end().await;
}

#[tokio::test]
async fn error_for_absolute_target_suggests_alternative() {
    let world = ProcessTestNode::new();
    let web = with(shell("true"), vec![file(PayloadKind::Config, "/etc/app/app.conf", "conf")]);
    let refused = world.prepare(&web).await;
    assert!(
        matches!(&refused, Err(RunError::Fatal(reason)) if reason.contains("$SWARM_CONFIGS_DIR")),
        "{refused:?}"
    );
    assert!(!world.files.folder(web.task).exists());
    assert_eq!(
        fs::metadata("/dev/shm").unwrap().permissions().mode() & 0o7777,
        0o1777,
        "the permissions of /dev/shm must not change"
    );
    world.end().await;
}
