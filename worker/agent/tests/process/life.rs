//! Tests a process task from its start to its end: starting, its environment, stopping, and that nothing remains.

use std::fs;
use std::time::Duration;

use agent::runtime::{LogOptions, ObservedTask, RunError, TaskHealth, TaskRuntime};
use futures_util::{FutureExt, StreamExt};
use model::object::container::HealthCheck;
use model::object::ports::{PortConfig, PublishMode};

use crate::world::{ProcessTestNode, eventually, everything, processes, shell, shell_with, task, within};

#[tokio::test]
async fn task_runs_from_prepare_to_remove() {
    let world = ProcessTestNode::new();
    let web = shell("pwd; echo $HOSTNAME; exec sleep 1000");
    assert_eq!(world.look(&web).await, ObservedTask::Absent);
    world.prepare(&web).await.unwrap();
    world.prepare(&web).await.unwrap();
    assert_eq!(world.look(&web).await, ObservedTask::Prepared);
    assert!(world.runtime.addresses(web.task).await.unwrap().addresses.is_empty());
    world.start(&web).await;
    world.start(&web).await;
    let pid = world.pid(&web).await;
    assert_eq!(processes(&web), [pid]);
    let seen = world.look(&web).await;
    let ObservedTask::Running { container, health: TaskHealth::Unchecked, .. } = &seen else {
        panic!("{seen:?}")
    };
    assert_eq!((container.id.clone(), container.exit_code), (format!("process-{pid}"), None));
    let addresses = world.runtime.addresses(web.task).await.unwrap().addresses;
    assert!(addresses.len() == 2 && addresses.iter().all(std::net::IpAddr::is_loopback), "{addresses:?}");
    assert_eq!(world.runtime.existing_tasks().await.unwrap(), [web.task]);
    // Wait for the task's output. When the start is reported, the program has started but has not written anything yet.
    let options = LogOptions { follow: true, ..everything() };
    let lines = world.runtime.logs(web.task, options).await.unwrap().take(2).collect::<Vec<_>>();
    assert_eq!(within(lines).await.len(), 2);
    world.stop(&web).await;
    world.stop(&web).await;
    let exit = world.exit(&web).await;
    assert_eq!((exit.code, exit.container.pid, &*exit.reason), (143, pid.into(), ""));
    assert_eq!(processes(&web), [0; 0]);
    let work = world.work(&web).canonicalize().unwrap();
    assert_eq!(world.output(&web).await, format!("{}\nhere\n", work.display()));
    world.runtime.remove(web.task).await.unwrap();
    world.runtime.remove(web.task).await.unwrap();
    assert_eq!(world.look(&web).await, ObservedTask::Absent);
    assert_eq!(world.runtime.existing_tasks().await.unwrap(), []);
    world.end().await;
}

/// If a service is removed immediately after its creation, the runner cancels `prepare` and then checks what must be
/// removed.
#[tokio::test]
async fn removal_during_preparation_leaves_no_folder() {
    let world = ProcessTestNode::new();
    for _ in 0..20 {
        let web = shell("exec sleep 1000");
        assert!(
            world.runtime.prepare(&web, &|_| {}).now_or_never().is_none(),
            "the preparation must still be in progress"
        );
        assert_eq!(world.look(&web).await, ObservedTask::Prepared);
        within(world.runtime.remove(web.task)).await.unwrap();
    }
    assert_eq!(fs::read_dir(world.tasks()).unwrap().count(), 0);
    world.end().await;
}

#[tokio::test]
async fn incomplete_folder_is_removed_at_next_start() {
    let mut world = ProcessTestNode::new();
    let web = shell("exec sleep 1000");
    world.prepare(&web).await.unwrap();
    fs::remove_file(world.folder(&web).join("setup")).unwrap(); // this file is written last
    world.restart().await;
    assert!(!world.folder(&web).exists());
    world.end().await;
}

#[tokio::test]
async fn exit_code_and_reason_match_the_end() {
    let world = ProcessTestNode::new();
    #[rustfmt::skip]
    let cases = [ // columns: shell command, expected exit code, expected reason
        ("exit 0",              0,   ""),
        ("exit 7",              7,   ""),
        ("kill -SEGV $$",       139, "terminated by SIGSEGV"),
        ("kill -KILL $$",       137, "terminated by SIGKILL"),
        ("sleep 1000 & exit 3", 3,   ""),
    ];
    for (line, code, reason) in cases {
        let job = shell(line);
        world.start(&job).await;
        let exit = world.exit(&job).await;
        assert_eq!((exit.code, &*exit.reason), (code, reason), "{line}");
        assert_eq!(exit.container.exit_code, Some(code));
        assert_eq!(processes(&job), [0; 0], "{line}");
    }
    world.end().await;
}

#[tokio::test]
async fn start_errors_name_their_cause() {
    let world = ProcessTestNode::new();
    let folder = tempfile::tempdir().unwrap();
    let plain = folder.path().join("plain");
    fs::write(&plain, "text").unwrap();
    let script = folder.path().join("script");
    // Another process must write the script. Otherwise, a child process of another test could inherit the open file,
    // and a file that is open for writing cannot be executed.
    let write = "echo '#!/no/such/interpreter' >\"$0\" && chmod 755 \"$0\"";
    assert!(std::process::Command::new("sh").args(["-c", write]).arg(&script).status().unwrap().success());
    let path = |path: &std::path::Path| path.display().to_string();
    let cases = [
        ("nosuchprogram".to_owned(), "executable file not found in $PATH"),
        ("/no/such/program".to_owned(), "no such file"),
        (path(&plain), "permission denied"),
        (path(folder.path()), "is a folder"),
        (path(&script), "its interpreter does not exist"),
    ];
    for (program, reason) in cases {
        let web = task(|spec| spec.container.command = vec![program.clone()]);
        let error = world.try_start(&web).await.unwrap_err();
        let expected = format!("starting process failed: exec: \"{program}\": {reason}");
        assert_eq!(error, RunError::Fatal(expected.into()));
        assert_eq!(world.look(&web).await, ObservedTask::Prepared);
    }
    let lost = shell_with("true", |spec| spec.dir = "/no/such/folder".into());
    let error = world.try_start(&lost).await.unwrap_err().to_string();
    assert!(error.contains("enter folder /no/such/folder"), "{error}");
    let refused = shell_with("true", |spec| spec.user = "nosuchuser".into());
    let error = world.prepare(&refused).await.unwrap_err();
    assert_eq!(error, RunError::Fatal("user 'nosuchuser' does not exist on this node".into()));
    assert_eq!(world.look(&refused).await, ObservedTask::Absent);
    world.end().await;
}

#[tokio::test]
async fn stop_kills_processes_outside_the_session() {
    let world = ProcessTestNode::new();
    // Start processes in the task's session, in another session, and as a daemon.
    let line =
        "sleep 1000 & setsid sleep 1001 & (setsid sh -c 'sleep 1002 & exec sleep 1003' &) ; echo ready; wait";
    let web = shell(line);
    world.start(&web).await;
    eventually("all five processes run", || processes(&web).len() == 5).await;
    world.stop(&web).await;
    assert_eq!(processes(&web), [0; 0]);
    world.end().await;
}

#[tokio::test]
async fn task_is_killed_after_grace_period() {
    let world = ProcessTestNode::new();
    let stubborn = shell_with("trap '' TERM; echo ready; while :; do sleep 1; done", |spec| {
        spec.stop_grace_period = Some(Duration::from_millis(300));
    });
    world.start(&stubborn).await;
    world.ready(&stubborn).await;
    let begun = tokio::time::Instant::now();
    world.stop(&stubborn).await;
    assert!(begun.elapsed() >= Duration::from_millis(300));
    let exit = world.exit(&stubborn).await;
    assert_eq!(exit.code, 137);
    assert_eq!(&*exit.reason, "it did not exit within 300ms of SIGTERM and was killed");
    assert_eq!(processes(&stubborn), [0; 0]);
    world.end().await;
}

#[tokio::test]
async fn stop_signal_reaches_whole_process_group() {
    let world = ProcessTestNode::new();
    // The parent sets its trap first, so that "ready" from its child means that both handle the signal.
    let line = "trap 'wait; echo parent; exit 5' USR1; \
        (trap 'echo child; exit' USR1; echo ready; while :; do :; done) & while :; do wait; done";
    for signal in ["SIGUSR1", "usr1", "10"] {
        let polite = shell_with(line, |spec| spec.stop_signal = signal.into());
        world.start(&polite).await;
        world.ready(&polite).await;
        world.stop(&polite).await;
        assert_eq!(world.exit(&polite).await.code, 5);
        assert_eq!(world.output(&polite).await, "ready\nchild\nparent\n");
    }
    world.end().await;
}

/// A daemon can be started with ignored signals: `nohup` ignores SIGHUP, and a script ignores SIGINT and SIGQUIT for
/// commands in the background. Its tasks must still receive these signals.
#[tokio::test]
async fn tasks_receive_signals_that_their_daemon_was_started_to_ignore() {
    let world = ProcessTestNode::after("trap '' HUP INT QUIT");
    for signal in ["HUP", "INT", "QUIT"] {
        let line = format!("trap 'exit 7' {signal}; echo ready; while :; do sleep 0.02; done");
        let traps = shell_with(&line, |spec| spec.stop_signal = signal.into());
        world.start(&traps).await;
        world.ready(&traps).await;
        world.stop(&traps).await;
        assert_eq!(world.exit(&traps).await.code, 7, "{signal}");
    }
    world.end().await;
}

/// A shell or a CI job can have files open while it starts the daemon.
#[tokio::test]
async fn tasks_and_commands_inherit_no_files_of_the_daemon() {
    let world = ProcessTestNode::after("exec 7</etc/passwd");
    let line = "test -e /proc/$$/fd/7 && echo inherited || echo ready";
    let web = shell(&format!("{line}; exec sleep 1000"));
    world.start(&web).await;
    world.ready(&web).await;
    let command = ["sh", "-c", line].map(String::from);
    let result = within(world.runtime.exec(web.task, &command, Duration::from_secs(20))).await.unwrap();
    assert_eq!(result.output, "ready\n");
    world.end().await;
}

#[tokio::test]
async fn task_stopped_before_start_never_starts() {
    let world = ProcessTestNode::new();
    let web = shell("exec sleep 1000");
    world.stop(&web).await;
    world.prepare(&web).await.unwrap();
    world.stop(&web).await;
    let error = within(world.runtime.start(&web)).await.unwrap_err();
    assert_eq!(error, RunError::Fatal("the task was stopped before it started".into()));
    assert_eq!(processes(&web), [0; 0]);
    world.end().await;
}

#[tokio::test]
async fn commands_run_in_environment_of_task() {
    let world = ProcessTestNode::new();
    let web = shell_with("exec sleep 1000", |spec| spec.env = vec!["COLOUR=green".into()]);
    let run = |line: &str, limit| {
        let command = ["/bin/sh", "-c", line].map(str::to_owned);
        let runtime = &world.runtime;
        async move { within(runtime.exec(web.task, &command, limit)).await }
    };
    let long = Duration::from_secs(20);
    world.prepare(&web).await.unwrap();
    assert!(run("true", long).await.is_err(), "the task is not running yet");
    world.start(&web).await;
    let result = run("echo $COLOUR; pwd >&2; exit 4", long).await.unwrap();
    let work = world.work(&web).canonicalize().unwrap();
    assert_eq!((result.code, result.output), (4, format!("green\n{}\n", work.display())));
    let command = ["nosuchprogram".to_owned()];
    let result = within(world.runtime.exec(web.task, &command, long)).await.unwrap();
    assert_eq!(result.code, 126);
    assert!(result.output.contains("not found in $PATH"), "{}", result.output);
    // Processes that the command leaves in the background are killed with it, and the command is killed when its caller
    // stops waiting.
    run("setsid sleep 1000 & true", long).await.unwrap();
    assert_eq!(processes(&web).len(), 1);
    let error = run("setsid sleep 1000 & sleep 1001", Duration::from_millis(100)).await.unwrap_err();
    assert_eq!(error.to_string(), "the command did not exit within 100ms");
    assert_eq!(processes(&web).len(), 1);
    let given_up = tokio::time::timeout(Duration::from_millis(300), run("sleep 1000", long)).await;
    assert!(given_up.is_err());
    eventually("the cancelled command is killed", || processes(&web).len() == 1).await;
    world.end().await;
}

#[tokio::test]
async fn health_follows_health_checks() {
    let world = ProcessTestNode::new();
    let check = HealthCheck {
        test: vec!["CMD-SHELL".into(), "test -e well || { echo no file; exit 2; }".into()],
        interval: Duration::from_millis(50),
        retries: 2,
        ..HealthCheck::default()
    };
    let web = shell_with("exec sleep 1000", |spec| spec.health = Some(check));
    world.start(&web).await;
    let health = |seen: &ObservedTask| match seen {
        ObservedTask::Running { health, .. } => health.clone(),
        other => panic!("{other:?}"),
    };
    fs::write(world.work(&web).join("well"), "").unwrap();
    world.until(&web, |seen| health(seen) == TaskHealth::Healthy).await;
    fs::remove_file(world.work(&web).join("well")).unwrap();
    let seen = world.until(&web, |seen| matches!(health(seen), TaskHealth::Unhealthy { .. })).await;
    let reason = "health check failed 2 times in a row: exit code 2: no file".to_owned();
    assert_eq!(health(&seen), TaskHealth::Unhealthy { reason });
    world.end().await;
}

#[tokio::test]
async fn dynamic_ports_are_assigned_and_passed_to_task() {
    let world = ProcessTestNode::new();
    let mut web = shell("echo $SWARM_PORT_80 $SWARM_PORT_443");
    let port = |target, published| PortConfig {
        target,
        published,
        mode: PublishMode::Host,
        ..PortConfig::default()
    };
    web.ports = vec![port(80, 18_080), port(443, 0)];
    world.start(&web).await;
    let output = world.output(&web).await;
    let (fixed, dynamic) = output.trim().split_once(' ').unwrap();
    assert_eq!(fixed, "18080");
    assert!(dynamic.parse::<u16>().unwrap() > 0);
    let mut long = shell("exec sleep 1000");
    long.ports = web.ports.clone();
    world.start(&long).await;
    let ObservedTask::Running { ports, .. } = world.look(&long).await else {
        panic!("expected a running task")
    };
    assert_eq!(ports[0], web.ports[0]);
    assert!(ports[1].published > 0 && ports[1].published.to_string() != dynamic);
    world.end().await;
}
