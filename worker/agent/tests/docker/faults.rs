//! Tests with engines that are unavailable, do not respond or close connections, and with steps that are cancelled.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use agent::runtime::{ObservedTask, RunError, TaskHealth};
use model::object::container::ContainerSpec;
use system::shutdown::BackgroundTasks;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::support::{DockerTestNode, SOON, engine, shell};

/// Simulated condition of the connection between a node and the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionFault {
    Open,
    /// Connections are accepted, but requests get no response.
    Silent,
    /// Connections are closed immediately.
    Cut,
}

/// A proxy socket in front of the engine that can simulate faults.
struct FaultyEngineProxy {
    socket: PathBuf,
    way: watch::Sender<ConnectionFault>,
    taken: Arc<Mutex<usize>>,
    tasks: BackgroundTasks,
    _folder: tempfile::TempDir,
}

impl FaultyEngineProxy {
    fn before(engine: &Path) -> FaultyEngineProxy {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let (way, taken, tasks) =
            (watch::Sender::new(ConnectionFault::Open), Arc::new(Mutex::new(0)), BackgroundTasks::new());
        let (engine, open, counted, owner) =
            (engine.to_path_buf(), way.clone(), taken.clone(), tasks.clone());
        tasks.spawn_until_stopped(async move {
            while let Ok((client, _)) = listener.accept().await {
                *counted.lock().unwrap() += 1;
                owner.spawn_until_stopped(carry(client, engine.clone(), open.subscribe()));
            }
        });
        FaultyEngineProxy { socket, way, taken, tasks, _folder: folder }
    }

    fn is(&self, way: ConnectionFault) {
        self.way.send_replace(way);
    }

    /// Returns the number of connections that the proxy has accepted so far.
    fn taken(&self) -> usize {
        *self.taken.lock().unwrap()
    }
}

impl Drop for FaultyEngineProxy {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

async fn carry(mut client: UnixStream, engine: PathBuf, mut way: watch::Receiver<ConnectionFault>) {
    let Ok(mut server) = UnixStream::connect(engine).await else { return };
    let is = *way.borrow_and_update();
    match is {
        ConnectionFault::Open => {}
        ConnectionFault::Silent => std::future::pending().await,
        ConnectionFault::Cut => return,
    }
    // Close existing connections when the condition is no longer `Open`.
    tokio::select! {
        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
        _ = way.wait_for(|way| *way != ConnectionFault::Open) => {}
    }
}

#[tokio::test]
async fn missing_engine_is_retried() {
    let engine = engine();
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("later.sock");
    let node = DockerTestNode::on(&engine, &socket);
    let task = node.task(ContainerSpec::default());
    let Err(RunError::Temporary(words)) = node.prepare(&task).await else {
        panic!("expected an error without an engine")
    };
    assert!(words.contains("Docker Engine") && words.contains("later.sock"), "{words}");
    std::os::unix::fs::symlink(&engine, &socket).unwrap();
    assert!(matches!(node.run(&task).await, ObservedTask::Running { .. }));
}

#[tokio::test]
async fn changes_during_outage_are_detected() {
    let engine = engine();
    let gate = FaultyEngineProxy::before(&engine);
    let node = DockerTestNode::on(&engine, &gate.socket);
    let (ends, stays) = (node.task(ContainerSpec::default()), node.task(ContainerSpec::default()));
    let running = [node.run(&ends).await, node.run(&stays).await];
    let ObservedTask::Running { container, .. } = &running[0] else { panic!("expected a running task") };

    let changed = node.first_change(&ends, &running[0]);
    let trouble = async {
        gate.is(ConnectionFault::Cut);
        assert!(matches!(node.runtime.look(ends.task).await, Err(RunError::Temporary(_))));
        assert!(matches!(node.runtime.stop(&stays).await, Err(RunError::Temporary(_))));
        assert!(matches!(node.runtime.existing_tasks().await, Err(RunError::Temporary(_))));
        node.docker(&["kill", &container.id]);
        gate.is(ConnectionFault::Open);
    };
    let (seen, ()) = timeout(SOON / 2, async { tokio::join!(changed, trouble) }).await.unwrap();
    assert!(matches!(seen, ObservedTask::Ended(exit) if exit.code == 137));
    assert_eq!(node.look(&stays).await, running[1]);
}

/// An engine that does not respond is only detected by timeouts, so this test runs with a paused clock that skips the
/// waits.
#[tokio::test(start_paused = true)]
async fn steps_time_out_if_engine_hangs() {
    let engine = engine();
    let gate = FaultyEngineProxy::before(&engine);
    gate.is(ConnectionFault::Silent);
    let node = DockerTestNode::on(&engine, &gate.socket);
    let task = node.task(shell("true"));
    let options = crate::support::everything();
    let limit = Duration::from_secs(200);
    #[rustfmt::skip]
    let outcomes = [
        timeout(limit, node.prepare(&task)).await.unwrap(),
        timeout(limit, node.runtime.start(&task)).await.unwrap(),
        timeout(limit, node.runtime.stop(&task)).await.unwrap(),
        timeout(limit, node.runtime.remove(task.task)).await.unwrap(),
        timeout(limit, node.runtime.look(task.task)).await.unwrap().map(drop),
        timeout(limit, node.runtime.existing_tasks()).await.unwrap().map(drop),
        timeout(limit, node.runtime.addresses(task.task)).await.unwrap().map(drop),
        timeout(limit, node.runtime.exec(task.task, &["true".into()], limit)).await.unwrap().map(drop),
        timeout(limit, node.runtime.logs(task.task, options)).await.unwrap().map(drop),
    ];
    for outcome in outcomes {
        let Err(RunError::Temporary(words)) = outcome else {
            panic!("expected a temporary error: {outcome:?}")
        };
        assert!(words.contains("did not respond within"), "{words}");
    }
}

#[tokio::test]
async fn waiters_share_one_event_stream() {
    let engine = engine();
    let gate = FaultyEngineProxy::before(&engine);
    let node = DockerTestNode::on(&engine, &gate.socket);
    let task = node.task(ContainerSpec::default());
    let running = node.run(&task).await;
    let before = gate.taken();
    let waits = (0..200).map(|_| node.first_change(&task, &running));
    let mut all = futures_util::future::join_all(waits);
    let looked_once = async {
        while gate.taken() < before + 200 {
            sleep(Duration::from_millis(10)).await;
        }
        // After the first check of each waiter, the only other request is an occasional list of all containers.
        sleep(Duration::from_secs(2)).await;
        assert!(gate.taken() <= before + 201, "waiting must not send requests to the engine");
    };
    tokio::select! {
        ends = &mut all => panic!("the container has not changed yet: {ends:?}"),
        looked = timeout(SOON, looked_once) => looked.unwrap(),
    }
    let stop = async { node.runtime.stop(&node.task_like(&task, Duration::ZERO)).await.unwrap() };
    let (ends, ()) = timeout(SOON, async { tokio::join!(all, stop) }).await.unwrap();
    assert!(ends.iter().all(|seen| matches!(seen, ObservedTask::Ended(_))), "{ends:?}");
}

#[tokio::test]
async fn exit_is_noticed_before_the_engine_reports_it() {
    let node = DockerTestNode::new();
    let task = node.task(ContainerSpec::default());
    let running = node.run(&task).await;
    let ObservedTask::Running { container, .. } = &running else { panic!("expected a running task") };
    // The parent of a container reports its exit to the engine.
    let status = std::fs::read_to_string(format!("/proc/{}/status", container.pid)).unwrap();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")).unwrap().trim();
    let signal = |name: &str, process: &str| {
        assert!(std::process::Command::new("kill").args([name, process]).status().unwrap().success());
    };
    signal("-STOP", parent);
    signal("-KILL", &container.pid.to_string());
    let seen = timeout(SOON, node.runtime.wait_until_changed(task.task, &running)).await;
    signal("-CONT", parent);
    assert!(matches!(seen, Ok(Ok(ObservedTask::Running { health: TaskHealth::Exited, .. }))), "{seen:?}");
    assert_eq!(node.ended(&task).await.code, 137);
}

#[tokio::test]
async fn cancelled_steps_leave_no_containers() {
    let node = DockerTestNode::new();
    // The preparation is cancelled after different times. Removing the task must then find everything that the
    // preparation has created.
    for patience in [0, 1, 3, 5, 10, 20, 40, 80, 160] {
        let task =
            node.task(ContainerSpec { stop_grace_period: Some(Duration::ZERO), ..ContainerSpec::default() });
        let patience = Duration::from_millis(patience);
        let _ = timeout(patience, node.prepare(&task)).await;
        node.runtime.remove(task.task).await.unwrap();
        assert_eq!(node.look(&task).await, ObservedTask::Absent, "after {patience:?}");
        assert_eq!(node.runtime.existing_tasks().await, Ok(vec![]), "after {patience:?}");

        node.prepare(&task).await.unwrap();
        let _ = timeout(patience, node.runtime.start(&task)).await;
        node.runtime.stop(&task).await.unwrap();
        let seen = node.look(&task).await;
        assert!(
            matches!(seen, ObservedTask::Prepared | ObservedTask::Ended(_)),
            "after {patience:?}: {seen:?}"
        );
        node.runtime.remove(task.task).await.unwrap();
    }
}

#[tokio::test]
async fn container_in_creation_is_not_absent() {
    let node = DockerTestNode::new();
    for patience in (2..60).step_by(3) {
        let task = node.task(ContainerSpec::default());
        let _ = timeout(Duration::from_millis(patience), node.prepare(&task)).await;
        // If the runtime reports no container, the agent removes nothing. No container may be left in this case.
        let seen = node.look(&task).await;
        node.runtime.delete_files(task.task).await.unwrap();
        let left = node.runtime.existing_tasks().await.unwrap();
        assert_eq!(
            seen == ObservedTask::Absent,
            left.is_empty(),
            "after {patience} ms: {seen:?} and {left:?}"
        );
        node.runtime.remove(task.task).await.unwrap();
    }
}
