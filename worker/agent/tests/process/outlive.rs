//! Tests that tasks continue to run without the daemon, and that no process of a task survives its supervisor for long.

use std::fs;

use agent::runtime::{ObservedTask, TaskRuntime};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use system::disk;

use crate::world::{ProcessTestNode, command_line, eventually, processes, shell, shell_with, supervisors};

/// Shell script that waits for a number in the pipe `word` and exits with this code.
const WAITS: &str = "mkfifo word; echo ready; read code < word; exit $code";

#[tokio::test]
async fn tasks_survive_daemon_restart() {
    let mut world = ProcessTestNode::new();
    let (stays, ends, waits) = (shell("exec sleep 1000"), shell(WAITS), shell("true"));
    for setup in [&stays, &ends] {
        world.start(setup).await;
    }
    world.prepare(&waits).await.unwrap();
    let word = world.work(&ends).join("word");
    eventually("the script waits for input", || word.exists()).await;
    let before = world.look(&stays).await;
    world.restart().await;
    assert_eq!(world.look(&stays).await, before);
    assert_eq!(world.look(&waits).await, ObservedTask::Prepared);
    let mut expected = vec![stays.task, ends.task, waits.task];
    expected.sort();
    assert_eq!(world.runtime.existing_tasks().await.unwrap(), expected);
    // The daemon receives the end of the task as an event, although an earlier daemon started the supervisor.
    let running = world.look(&ends).await;
    let (changed, ()) = tokio::join!(world.runtime.wait_until_changed(ends.task, &running), async {
        fs::write(&word, "42\n").unwrap();
    });
    let Ok(ObservedTask::Ended(exit)) = changed else { panic!("{changed:?}") };
    assert_eq!((exit.code, &*exit.reason), (42, ""));
    world.restart().await;
    world.start(&waits).await;
    assert_eq!(world.exit(&waits).await.code, 0);
    world.stop(&stays).await;
    assert_eq!(world.exit(&stays).await.code, 143);
    world.end().await;
}

#[tokio::test]
async fn exit_during_daemon_outage_is_detected() {
    let mut world = ProcessTestNode::new();
    let ends = shell(WAITS);
    world.start(&ends).await;
    let folder = world.folder(&ends);
    eventually("the script waits for input", || folder.join("work/word").exists()).await;
    world.restart().await; // the restarted daemon does not query the task
    fs::write(folder.join("work/word"), "9\n").unwrap();
    eventually("the supervisor exits", || supervisors(&ends).is_empty()).await;
    world.restart().await;
    assert_eq!(world.exit(&ends).await.code, 9);
    world.end().await;
}

#[tokio::test]
async fn task_is_killed_if_supervisor_is_killed() {
    let world = ProcessTestNode::new();
    let web = shell("setsid sleep 1000 & exec sleep 1001");
    world.start(&web).await;
    eventually("both processes run", || processes(&web).len() == 2).await;
    let [supervisor] = supervisors(&web)[..] else { panic!("expected one supervisor") };
    kill(Pid::from_raw(supervisor), Signal::SIGKILL).unwrap();
    let exit = world.exit(&web).await;
    assert_eq!(exit.code, 137);
    assert_eq!(&*exit.reason, "the task's supervisor was killed, so the task was killed, too");
    assert_eq!(processes(&web), [0; 0]);
    world.end().await;
}

#[tokio::test]
async fn terminated_supervisor_stops_its_task() {
    let world = ProcessTestNode::new();
    let web = shell("trap 'exit 3' TERM; echo ready; while :; do sleep 0.01; done");
    world.start(&web).await;
    let log = world.folder(&web).join("log/00000001");
    eventually("the task is ready", || fs::read(&log).is_ok_and(|log| !log.is_empty())).await;
    let [supervisor] = supervisors(&web)[..] else { panic!("expected one supervisor") };
    kill(Pid::from_raw(supervisor), Signal::SIGTERM).unwrap();
    assert_eq!(world.exit(&web).await.code, 3);
    world.end().await;
}

#[tokio::test]
async fn machine_restart_ends_all_tasks() {
    let mut world = ProcessTestNode::new();
    let web = shell("exec sleep 1000");
    world.start(&web).await;
    let [supervisor] = supervisors(&web)[..] else { panic!("expected one supervisor") };
    let first = world.pid(&web).await;
    world.restart().await; // stop watching the task
    for pid in [supervisor, first] {
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    }
    eventually("all processes have exited", || supervisors(&web).is_empty() && processes(&web).is_empty())
        .await;
    // Change the boot ID in the task's record, as after a restart of the machine. The recorded process ID now belongs
    // to another process.
    let path = world.folder(&web).join("running");
    let (format, content) = disk::load(&path, "process-running").unwrap().unwrap();
    let mut record: serde_json::Value = serde_json::from_slice(&content).unwrap();
    record["boot"] = "an earlier one".into();
    record["process"]["pid"] = std::process::id().into();
    disk::save(&path, "process-running", format, record.to_string().as_bytes()).unwrap();
    let exit = world.exit(&web).await;
    assert_eq!((exit.code, &*exit.reason), (255, "the machine was restarted"));
    world.end().await;
}

#[tokio::test]
async fn errors_name_damaged_records() {
    let world = ProcessTestNode::new();
    let job = shell("exit 3");
    world.start(&job).await;
    world.exit(&job).await;
    let path = world.folder(&job).join("exit");
    let whole = fs::read(&path).unwrap();
    fs::write(&path, &whole[..whole.len() - 3]).unwrap();
    let exit = world.exit(&job).await;
    assert_eq!(exit.code, 255);
    assert!(exit.reason.contains(&path.display().to_string()), "{}", exit.reason);
    assert!(exit.reason.contains("is damaged"), "{}", exit.reason);

    let other = shell("exec sleep 1000");
    world.start(&other).await;
    let path = world.folder(&other).join("setup");
    fs::write(&path, "nonsense").unwrap();
    let error = world.runtime.look(other.task).await.unwrap_err().to_string();
    assert!(error.contains(&path.display().to_string()), "{error}");
    world.stop(&other).await;
    assert_eq!(processes(&other), [0; 0]);
    world.end().await;
}

#[tokio::test]
async fn task_environment_is_not_visible_to_other_users() {
    let world = ProcessTestNode::new();
    let web = shell_with("exec sleep 1000", |spec| spec.env = vec!["PASSWORD=hunter2".into()]);
    world.start(&web).await;
    let [supervisor] = supervisors(&web)[..] else { panic!("expected one supervisor") };
    assert!(!command_line(supervisor).contains("hunter2"));
    let environment = fs::read(format!("/proc/{supervisor}/environ")).unwrap();
    assert_eq!(environment, b"");
    use std::os::unix::fs::PermissionsExt;
    for name in ["setup", "running", "lock", "control", "alive"] {
        let mode = fs::metadata(world.folder(&web).join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    world.end().await;
}

#[tokio::test]
async fn deleting_folder_stops_task() {
    let world = ProcessTestNode::new();
    let [stays, gone, replaced] = [(); 3].map(|()| shell("exec sleep 1000"));
    for setup in [&stays, &gone, &replaced] {
        world.start(setup).await;
    }
    let before = supervisors(&replaced);
    for setup in [&gone, &replaced] {
        fs::remove_dir_all(world.folder(setup)).unwrap();
        assert_eq!(world.look(setup).await, ObservedTask::Absent);
    }
    // Start the task again, which creates a new folder with the same path.
    world.start(&replaced).await;
    let after = world.pid(&replaced).await;
    let ended = || {
        let left = supervisors(&replaced).iter().filter(|pid| before.contains(pid)).count();
        left == 0 && supervisors(&gone).is_empty() && processes(&gone).is_empty()
    };
    eventually("supervisors without their folder stop their tasks", ended).await;
    assert_eq!(processes(&replaced), [after]);
    assert!(
        matches!(world.look(&stays).await, ObservedTask::Running { .. }),
        "a task whose folder exists must continue to run"
    );
    for setup in [&stays, &replaced] {
        world.stop(setup).await;
    }
    world.end().await;
}
