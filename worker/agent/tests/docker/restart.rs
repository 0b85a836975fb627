//! Tests restarts of the Docker Engine while containers are running. They use an engine of their own, so that no other
//! container of the machine stops.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use agent::runtime::ObservedTask;
use model::object::container::ContainerSpec;
use model::object::service::NetworkAttachment;
use model::object::{NetworkId, TaskSpec};
use tokio::time::timeout;

use crate::support::{DockerTestNode, SOON, image, try_docker};

/// A Docker Engine with its own folders and without networks, except for those that the test creates.
///
/// It runs in a network namespace, because an engine without a default bridge deletes the interface `docker0`, even if
/// it belongs to another engine.
struct OwnEngine {
    socket: PathBuf,
    folder: tempfile::TempDir,
    keeps_containers: bool,
    process: Option<Child>,
}

impl OwnEngine {
    /// Starts a Docker Engine for a test.
    fn start(keeps_containers: bool) -> OwnEngine {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let mut engine = OwnEngine { socket, folder, keeps_containers, process: None };
        engine.begin().expect("root can start an engine");
        image(&engine.socket).unwrap();
        engine
    }

    fn begin(&mut self) -> Result<(), String> {
        let at = |name: &str| self.folder.path().join(name).to_string_lossy().into_owned();
        std::fs::write(at("settings.json"), "{}").unwrap();
        let log = std::fs::File::options().create(true).append(true).open(at("log")).unwrap();
        let mut command = Command::new("unshare");
        command
            .args(["--net", "dockerd"])
            .args([
                "--config-file",
                &at("settings.json"),
                "--host",
                &format!("unix://{}", self.socket.display()),
            ])
            .args(["--data-root", &at("data"), "--exec-root", &at("exec"), "--pidfile", &at("pid")])
            .args(["--bridge", "none", "--iptables=false", "--storage-driver", "vfs"])
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        if self.keeps_containers {
            command.arg("--live-restore");
        }
        self.process = Some(command.spawn().map_err(|error| error.to_string())?);
        for _ in 0..3000 {
            if try_docker(&self.socket, &["version"]).is_ok() {
                return Ok(());
            }
            if self.process.as_mut().is_some_and(|process| !matches!(process.try_wait(), Ok(None))) {
                break;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Err(std::fs::read_to_string(at("log")).unwrap_or_default())
    }

    fn end(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        let pid = nix::unistd::Pid::from_raw(i32::try_from(process.id()).unwrap());
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        let _ = process.wait();
    }

    fn restart(&mut self) {
        self.end();
        self.begin().unwrap();
    }

    fn node(&self) -> DockerTestNode {
        DockerTestNode::on(Path::new(&self.socket), Path::new(&self.socket))
    }
}

impl Drop for OwnEngine {
    fn drop(&mut self) {
        self.end();
        // An engine that keeps containers running also leaves its data folder mounted.
        let data = self.folder.path().join("data");
        let _ = Command::new("umount").arg(data).stderr(Stdio::null()).status();
    }
}

fn alone(container: ContainerSpec) -> TaskSpec {
    let none = NetworkAttachment { target: "none".into(), ..NetworkAttachment::default() };
    TaskSpec { container, networks: vec![none], ..TaskSpec::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_end_with_engine() {
    let mut engine = OwnEngine::start(false);
    let node = engine.node();
    let quick = ContainerSpec { stop_grace_period: Some(Duration::from_secs(1)), ..ContainerSpec::default() };
    let (task, waits) = (node.task_of(alone(quick)), node.task_of(alone(ContainerSpec::default())));
    let running = node.run(&task).await;
    node.prepare(&waits).await.unwrap();
    let restarted = tokio::task::spawn_blocking(move || {
        engine.restart();
        engine
    });
    let changed = timeout(SOON, node.first_change(&task, &running)).await.unwrap();
    assert!(matches!(changed, ObservedTask::Ended(_)), "{changed:?}");
    let _engine = restarted.await.unwrap();
    assert!(matches!(node.look(&task).await, ObservedTask::Ended(_)));
    // A task that was only prepared can still start.
    assert_eq!(node.look(&waits).await, ObservedTask::Prepared);
    assert!(matches!(node.run(&waits).await, ObservedTask::Running { .. }));
    drop(node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_survive_engine_restart() {
    let mut engine = OwnEngine::start(true);
    let node = engine.node();
    let task = node.task_of(alone(ContainerSpec::default()));
    let running = node.run(&task).await;
    let ObservedTask::Running { container, .. } = &running else { panic!("expected a running task") };
    let follow = async {
        let changed = node.first_change(&task, &running).await;
        assert!(matches!(changed, ObservedTask::Ended(_)), "{changed:?}");
    };
    let restart = async {
        let engine = tokio::task::spawn_blocking(move || {
            engine.restart();
            engine
        });
        let engine = engine.await.unwrap();
        assert_eq!(node.look(&task).await, running, "the same process must continue to run");
        node.docker(&["kill", &container.id]);
        engine
    };
    let (_, _engine) = timeout(SOON, async { tokio::join!(follow, restart) }).await.unwrap();
    drop(node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn network_survives_engine_restart() {
    let engine = OwnEngine::start(false);
    let node = engine.node();
    node.without_names();
    let quick = ContainerSpec { stop_grace_period: Some(Duration::from_secs(1)), ..ContainerSpec::default() };
    let [before, after] = [(); 2].map(|()| node.task_on(NetworkId(1), quick.clone()));
    node.run(&before).await;
    let bridge = node.bridge.borrow().clone();
    assert!(bridge.is_some());
    let restart = |mut engine: OwnEngine| {
        tokio::task::spawn_blocking(move || {
            engine.restart();
            engine
        })
    };
    let engine = restart(engine).await.unwrap();
    node.until(&before, |seen| matches!(seen, ObservedTask::Ended(_))).await;
    node.run(&after).await;
    assert_eq!(*node.bridge.borrow(), bridge);
    assert_eq!(
        node.names.task_at(node.runtime.addresses(after.task).await.unwrap().addresses[0]),
        Some(after.task)
    );

    // The network is removed while the engine is not being watched. The node must notice this after the restart.
    for task in [&before, &after] {
        node.docker(&["rm", "-f", &task.name]);
    }
    node.docker(&["network", "rm", &node.networks()[0]]);
    let _engine = restart(engine).await.unwrap();
    let mut told = node.bridge.clone();
    let told = timeout(SOON, told.wait_for(Option::is_none)).await;
    assert!(told.is_ok_and(|told| told.is_ok()));
    drop(node);
}
