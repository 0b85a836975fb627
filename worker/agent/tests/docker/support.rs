//! Support for tests with a real Docker Engine: a test image, tasks, and the removal of everything that a test creates.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use agent::machine::Bridge;
use agent::runtime::docker::{DockerRuntime, DockerSettings, ImageExchange};
use agent::runtime::files::TaskFiles;
use agent::runtime::{LogOptions, ObservedTask, Predecessor, RunError, TaskHealth, TaskRuntime, TaskSetup};
use futures_util::StreamExt;
use model::object::container::ContainerSpec;
use model::object::service::NetworkAttachment;
use model::object::{NetworkId, NodeId, ServiceId, TaskId, TaskSlot, TaskSpec};
use model::random::SystemRandom;
use model::wire::logs::{LogLine, LogStream};
use system::shutdown::BackgroundTasks;
use tokio::sync::watch;
use tokio::time::timeout;
use traffic::dns::TaskDirectory;

/// Time limit for each wait. It is sufficient for an engine on a busy machine, and every wait ends as soon as its
/// condition is fulfilled.
pub const SOON: Duration = Duration::from_secs(60);

/// Image that contains only a static busybox. It is created once per engine and kept for later test runs.
pub const IMAGE: &str = "swarm-tests-busybox:1";

/// A simulated node on the engine. Its containers and networks are removed when it is dropped.
pub struct DockerTestNode {
    pub id: NodeId,
    pub runtime: Arc<dyn TaskRuntime>,
    /// Socket of the engine itself, even if the runtime uses another path to it.
    engine: PathBuf,
    pub files: Arc<TaskFiles>,
    pub names: Arc<TaskDirectory>,
    pub bridge: watch::Receiver<Option<Bridge>>,
    pub images: Arc<ImageExchange>,
    pub tasks: BackgroundTasks,
}

impl DockerTestNode {
    /// Creates a node.
    pub fn new() -> DockerTestNode {
        let engine = engine();
        Self::on(&engine, &engine)
    }

    /// Creates a node that connects to the engine at `engine` through `socket`.
    pub fn on(engine: &Path, socket: &Path) -> DockerTestNode {
        let id = NodeId::generate(&mut SystemRandom);
        Self::with_id(id, engine, socket)
    }

    /// Creates a node with the same ID, as after a restart of its daemon.
    pub fn again(&self) -> DockerTestNode {
        Self::with_id(self.id, &self.engine, &self.engine)
    }

    fn with_id(id: NodeId, engine: &Path, socket: &Path) -> DockerTestNode {
        let tasks = BackgroundTasks::new();
        let files = TaskFiles::new(Path::new("/dev/shm").join(format!("swarm-test-{id}")));
        let names = Arc::new(TaskDirectory::awaiting_mesh());
        let settings = DockerSettings {
            socket: socket.into(),
            node: id,
            prefer_offline: false,
            files: files.clone(),
            projects: std::env::temp_dir().join(format!("swarm-test-projects-{id}")),
            names: names.clone(),
            api_sockets: Arc::new(NoApi),
            foreign_ports: "/nonexistent/ports".into(),
            data_runs: "/nonexistent/runs".into(),
            image_records: None,
            connected_containers: "/nonexistent/connected".into(),
            docker_socket: None,
        };
        let runtime = Arc::new(DockerRuntime::new(settings, &tasks));
        let (bridge, images) = (runtime.bridge(), runtime.image_exchange());
        DockerTestNode { id, runtime, engine: engine.into(), files, names, bridge, images, tasks }
    }

    pub fn task(&self, container: ContainerSpec) -> TaskSetup {
        self.task_of(TaskSpec { container, ..TaskSpec::default() })
    }

    pub fn task_of(&self, mut spec: TaskSpec) -> TaskSetup {
        if spec.container.image.is_empty() {
            spec.container.image = IMAGE.into();
        }
        let task = TaskId::generate(&mut SystemRandom);
        TaskSetup {
            spec_number: 1,
            task,
            service: ServiceId::generate(&mut SystemRandom),
            service_name: "web".into(),
            service_labels: Default::default(),
            slot: TaskSlot::Number(1),
            predecessor: Predecessor::MayRun,
            name: format!("web.1.{task}"),
            node: self.id,
            node_hostname: "n1".into(),
            spec: Arc::new(spec),
            ports: Vec::new(),
            granted: Vec::new(),
            files: Vec::new(),
            variables: Default::default(),
            addresses: Vec::new(),
            data: Vec::new(),
            sandbox: None,
            group: None,
        }
    }

    /// Returns a task on a cluster network.
    pub fn task_on(&self, network: NetworkId, container: ContainerSpec) -> TaskSetup {
        let attached = NetworkAttachment { target: network.to_string(), ..NetworkAttachment::default() };
        self.task_of(TaskSpec { container, networks: vec![attached], ..TaskSpec::default() })
    }

    /// Reports that no DNS server runs at the node's bridge, so that containers start without waiting for one.
    pub fn without_names(&self) {
        let (mut bridge, names) = (self.bridge.clone(), self.names.clone());
        self.tasks.spawn_until_stopped(async move {
            while let Ok(there) = bridge.wait_for(Option::is_some).await.map(|bridge| bridge.clone()) {
                names.set_served(there.map(|bridge| (bridge.address, false)));
                if bridge.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Returns the names of the engine's networks that belong to this node.
    pub fn networks(&self) -> Vec<String> {
        let found = self.docker(&["network", "ls", "--format", "{{.Name}}", "--filter", &self.label()]);
        found.lines().map(String::from).collect()
    }

    fn label(&self) -> String {
        format!("label=com.docker.swarm.node.id={}", self.id)
    }

    pub async fn prepare(&self, setup: &TaskSetup) -> Result<(), RunError> {
        self.runtime.prepare(setup, &|_| ()).await
    }

    /// Prepares and starts a task, and returns its state.
    pub async fn run(&self, setup: &TaskSetup) -> ObservedTask {
        self.prepare(setup).await.unwrap();
        self.runtime.start(setup).await.unwrap();
        self.look(setup).await
    }

    pub async fn look(&self, setup: &TaskSetup) -> ObservedTask {
        self.runtime.look(setup.task).await.unwrap()
    }

    /// Waits until the state of a task fulfils the condition, and returns that state.
    pub async fn until(&self, setup: &TaskSetup, wanted: impl Fn(&ObservedTask) -> bool) -> ObservedTask {
        let follow = async {
            let mut seen = self.look(setup).await;
            while !wanted(&seen) {
                seen = self.runtime.wait_until_changed(setup.task, &seen).await.unwrap();
            }
            seen
        };
        timeout(SOON, follow)
            .await
            .unwrap_or_else(|_| panic!("{} did not reach the expected state", setup.name))
    }

    /// Waits for the first change of a running task. Skips the short state in which the program has exited, but the engine
    /// has not reported this yet.
    pub async fn first_change(&self, setup: &TaskSetup, running: &ObservedTask) -> ObservedTask {
        match self.runtime.wait_until_changed(setup.task, running).await.unwrap() {
            exited @ ObservedTask::Running { health: TaskHealth::Exited, .. } => {
                self.runtime.wait_until_changed(setup.task, &exited).await.unwrap()
            }
            seen => seen,
        }
    }

    pub async fn ended(&self, setup: &TaskSetup) -> agent::runtime::TaskExit {
        match self.until(setup, |seen| matches!(seen, ObservedTask::Ended(_))).await {
            ObservedTask::Ended(exit) => exit,
            other => panic!("expected an ended task: {other:?}"),
        }
    }

    pub async fn inside(&self, setup: &TaskSetup, line: &str) -> String {
        let command = ["sh", "-c", line].map(String::from);
        let result = self.runtime.exec(setup.task, &command, SOON).await.unwrap();
        assert_eq!(result.code, 0, "{line}: {}", result.output);
        result.output.trim_end().into()
    }

    pub async fn logs(&self, setup: &TaskSetup, options: LogOptions) -> Vec<LogLine> {
        let read = async {
            let lines = self.runtime.logs(setup.task, options).await.unwrap();
            lines.map(|line| line.unwrap()).collect().await
        };
        timeout(SOON, read).await.expect("the log must end")
    }

    pub fn engine(&self) -> &Path {
        &self.engine
    }

    /// Runs the `docker` command on the engine.
    pub fn docker(&self, arguments: &[&str]) -> String {
        docker(&self.engine, arguments)
    }
}

impl Drop for DockerTestNode {
    fn drop(&mut self) {
        self.tasks.token().cancel();
        self.files.close();
        let label = self.label();
        // Do not use `docker`, which panics and would hide the message of a failed test.
        let left = try_docker(&self.engine, &["ps", "-aq", "--filter", &label]).unwrap_or_default();
        let mut remove = vec!["rm", "-fv"];
        remove.extend(left.split_whitespace());
        if remove.len() > 2 {
            let _ = try_docker(&self.engine, &remove);
        }
        let networks = try_docker(&self.engine, &["network", "ls", "-q", "--filter", &label]);
        for network in networks.unwrap_or_default().lines() {
            let _ = try_docker(&self.engine, &["network", "rm", network]);
        }
        let table = format!("swarm-{}", self.id);
        let sources = format!("swarm-sources-sw{}", self.id.short());
        let metadata = format!("swarm-metadata-sw{}", self.id.short());
        for (family, table) in [
            ("ip", &table),
            ("bridge", &table),
            ("bridge", &sources),
            ("bridge", &metadata),
            ("inet", &metadata),
        ] {
            let delete = ["delete", "table", family, table];
            let _ = Command::new("nft").args(delete).stderr(Stdio::null()).status();
        }
    }
}

pub fn shell(line: &str) -> ContainerSpec {
    ContainerSpec { command: ["sh", "-c", line].map(String::from).into(), ..ContainerSpec::default() }
}

pub fn everything() -> LogOptions {
    LogOptions { stdout: true, stderr: true, follow: false, since: None, until: None, tail: None }
}

pub fn texts(lines: &[LogLine]) -> Vec<(LogStream, String)> {
    lines.iter().map(|line| (line.stream, String::from_utf8_lossy(&line.data).into_owned())).collect()
}

/// Returns the socket of an engine that has the test image.
pub fn engine() -> PathBuf {
    let named = std::env::var("DOCKER_HOST").ok();
    let socket = named.as_deref().and_then(|host| host.strip_prefix("unix://"));
    let socket = PathBuf::from(socket.unwrap_or("/var/run/docker.sock"));
    image(&socket).expect("this test needs a Docker Engine and busybox");
    socket
}

pub fn docker(socket: &Path, arguments: &[&str]) -> String {
    try_docker(socket, arguments).unwrap_or_else(|error| panic!("docker {arguments:?}: {error}"))
}

pub fn try_docker(socket: &Path, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("docker")
        .arg("-H")
        .arg(format!("unix://{}", socket.display()))
        .args(arguments)
        .env("DOCKER_CONFIG", std::env::temp_dir().join("no-such-folder"))
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot run the docker command: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_string();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Creates the test image on an engine that does not have it.
pub fn image(socket: &Path) -> Result<(), String> {
    // Several tests can import the image at the same time, which does no harm.
    if try_docker(socket, &["image", "inspect", IMAGE]).is_ok() {
        return Ok(());
    }
    let busybox = ["/bin/busybox", "/usr/bin/busybox"].into_iter().map(Path::new).find(|path| path.exists());
    let busybox = busybox.ok_or("no static busybox in /bin")?;
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    let bin = folder.path().join("bin");
    let fail = |error: std::io::Error| error.to_string();
    for name in ["bin", "etc", "tmp"] {
        std::fs::create_dir(folder.path().join(name)).map_err(fail)?;
    }
    std::fs::copy(busybox, bin.join("busybox")).map_err(fail)?;
    let applets = Command::new(busybox).arg("--list").output().map_err(fail)?;
    for applet in String::from_utf8_lossy(&applets.stdout).lines().filter(|applet| *applet != "busybox") {
        std::os::unix::fs::symlink("busybox", bin.join(applet)).map_err(fail)?;
    }
    std::fs::write(folder.path().join("etc/passwd"), "root:x:0:0::/:/bin/sh\n").map_err(fail)?;
    let tar = folder.path().with_extension("tar");
    let packed = Command::new("tar").arg("-cf").arg(&tar).arg("-C").arg(folder.path()).arg(".").status();
    let imported = match packed.map_err(fail)?.success() {
        true => {
            try_docker(socket, &["import", "-c", "CMD [\"sleep\", \"1000\"]", &tar.to_string_lossy(), IMAGE])
        }
        false => Err("tar failed".into()),
    };
    let _ = std::fs::remove_file(&tar);
    imported.map(drop)
}

impl DockerTestNode {
    /// Returns the same task with another stop grace period.
    pub fn task_like(&self, setup: &TaskSetup, grace: Duration) -> TaskSetup {
        let mut spec = (*setup.spec).clone();
        spec.container.stop_grace_period = Some(grace);
        TaskSetup { spec: Arc::new(spec), ..setup.clone() }
    }
}

/// These nodes have no daemon, and therefore no API.
#[derive(Debug)]
struct NoApi;

impl agent::runtime::docker::TaskApiSockets for NoApi {
    fn open(&self, grant: model::object::task_socket::TaskGrant) -> Result<PathBuf, RunError> {
        panic!("task {} requests a socket", grant.task)
    }

    fn close(&self, _task: TaskId) {}
}
