//! Simulates a node for one test: a process runtime with its own folder, tasks to run, and functions that wait with a
//! deadline.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::runtime::files::TaskFiles;
use agent::runtime::process::ProcessRuntime;
use agent::runtime::{LogOptions, ObservedTask, Predecessor, RunError, TaskExit, TaskRuntime, TaskSetup};
use futures_util::StreamExt;
use model::object::container::ContainerSpec;
use model::object::service::RuntimeKind;
use model::object::{NodeId, ServiceId, TaskId, TaskSlot, TaskSpec};
use model::random::SystemRandom;
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use traffic::dns::TaskDirectory;

/// Time limit for each step of a test.
pub const DEADLINE: Duration = Duration::from_secs(30);

const SUPERVISOR: &str = env!("CARGO_BIN_EXE_task-supervisor");

pub struct ProcessTestNode {
    folder: tempfile::TempDir,
    supervisor: PathBuf,
    pub files: Arc<TaskFiles>,
    pub names: Arc<TaskDirectory>,
    pub runtime: ProcessRuntime,
    background: BackgroundTasks,
}

impl ProcessTestNode {
    pub fn new() -> Self {
        Self::with_supervisor(tempfile::tempdir().expect("a folder"), SUPERVISOR.into())
    }

    /// Creates a node whose supervisors run a shell command before they start.
    pub fn after(line: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let script = folder.path().join("supervisor");
        // Another process must write the script. A program cannot start while any process has its file open for
        // writing, and a child process of another test may inherit a file that this process has open.
        let write =
            "printf '#!/bin/sh\\n%s\\nexec \"%s\" \"$@\"\\n' \"$1\" \"$2\" >\"$0\" && chmod 755 \"$0\"";
        let written = std::process::Command::new("sh")
            .args(["-c", write])
            .arg(&script)
            .args([line, SUPERVISOR])
            .status();
        assert!(written.expect("sh starts").success());
        Self::with_supervisor(folder, script)
    }

    fn with_supervisor(folder: tempfile::TempDir, supervisor: PathBuf) -> Self {
        let names = Arc::default();
        let (runtime, background) = runtime(folder.path().join("tasks"), &names, &supervisor);
        let files = files(&folder.path().join("tasks"));
        Self { folder, supervisor, files, names, runtime, background }
    }

    pub fn tasks(&self) -> PathBuf {
        self.folder.path().join("tasks")
    }

    pub fn folder(&self, setup: &TaskSetup) -> PathBuf {
        self.tasks().join(setup.task.to_string())
    }

    pub fn work(&self, setup: &TaskSetup) -> PathBuf {
        self.folder(setup).join("work")
    }

    /// Replaces the process runtime, as if the daemon had exited without stopping its tasks, and another one had
    /// started.
    pub async fn restart(&mut self) {
        self.background.stop().await;
        self.names = Arc::default();
        (self.runtime, self.background) = runtime(self.tasks(), &self.names, &self.supervisor);
    }

    pub async fn prepare(&self, setup: &TaskSetup) -> Result<(), RunError> {
        within(self.runtime.prepare(setup, &|_| {})).await
    }

    pub async fn start(&self, setup: &TaskSetup) {
        self.prepare(setup).await.expect("prepared");
        within(self.runtime.start(setup)).await.expect("started");
    }

    pub async fn try_start(&self, setup: &TaskSetup) -> Result<(), RunError> {
        self.prepare(setup).await.expect("prepared");
        within(self.runtime.start(setup)).await
    }

    pub async fn look(&self, setup: &TaskSetup) -> ObservedTask {
        within(self.runtime.look(setup.task)).await.expect("looked at")
    }

    pub async fn stop(&self, setup: &TaskSetup) {
        within(self.runtime.stop(setup)).await.expect("stopped");
    }

    /// Waits until the state of a task fulfils the condition, and returns that state.
    pub async fn until(&self, setup: &TaskSetup, asked: impl Fn(&ObservedTask) -> bool) -> ObservedTask {
        within(async {
            let mut seen = self.runtime.look(setup.task).await.expect("looked at");
            while !asked(&seen) {
                seen = self.runtime.wait_until_changed(setup.task, &seen).await.expect("changed");
            }
            seen
        })
        .await
    }

    pub async fn exit(&self, setup: &TaskSetup) -> TaskExit {
        match self.until(setup, |seen| matches!(seen, ObservedTask::Ended(_))).await {
            ObservedTask::Ended(exit) => exit,
            other => panic!("{other:?}"),
        }
    }

    pub async fn pid(&self, setup: &TaskSetup) -> i32 {
        match self.look(setup).await {
            ObservedTask::Running { container, .. } => i32::try_from(container.pid).expect("a pid"),
            other => panic!("expected a running task: {other:?}"),
        }
    }

    pub async fn logs(&self, setup: &TaskSetup, options: LogOptions) -> Vec<String> {
        let lines = self.runtime.logs(setup.task, options).await.expect("a log");
        let lines = within(lines.collect::<Vec<_>>()).await;
        lines.into_iter().map(|line| String::from_utf8(line.expect("a line").data).expect("text")).collect()
    }

    /// Waits until the task has ended, and returns its complete output.
    pub async fn output(&self, setup: &TaskSetup) -> String {
        self.logs(setup, LogOptions { follow: true, ..everything() }).await.concat()
    }

    /// Waits until the task has written its first line.
    pub async fn ready(&self, setup: &TaskSetup) {
        let options = LogOptions { follow: true, ..everything() };
        let mut lines = self.runtime.logs(setup.task, options).await.expect("a log");
        assert_eq!(within(lines.next()).await.expect("a line").expect("read").data, b"ready\n");
    }

    /// Removes all tasks, and checks that nothing remains in their folder.
    pub async fn end(self) {
        for task in within(self.runtime.existing_tasks()).await.expect("listed") {
            within(self.runtime.remove(task)).await.expect("removed");
        }
        let left = fs::read_dir(self.tasks()).expect("listed").count();
        assert_eq!(left, 0, "no folder of a task must remain");
        self.background.stop().await;
    }
}

impl Drop for ProcessTestNode {
    /// Stops the tasks of a failed test as well.
    fn drop(&mut self) {
        self.files.close();
        for entry in fs::read_dir(self.tasks()).into_iter().flatten().flatten() {
            let nonblock = nix::fcntl::OFlag::O_NONBLOCK.bits();
            let path = entry.path().join("control");
            if let Ok(mut pipe) = fs::OpenOptions::new().write(true).custom_flags(nonblock).open(path) {
                let _ = pipe.write_all(b"stop 9 0\n");
            }
        }
    }
}

/// Returns a store for secrets and configs in memory, in a folder that the users of tasks can reach.
fn files(root: &Path) -> Arc<TaskFiles> {
    let name = root.parent().and_then(Path::file_name).expect("the folder has a parent").to_string_lossy();
    TaskFiles::new(Path::new("/dev/shm").join(format!("swarm-test-{name}")))
}

fn runtime(
    root: PathBuf,
    names: &Arc<TaskDirectory>,
    supervisor: &Path,
) -> (ProcessRuntime, BackgroundTasks) {
    let background = BackgroundTasks::new();
    let runtime = ProcessRuntime::open_with(
        root.clone(),
        files(&root),
        names.clone(),
        background.clone(),
        Arc::new(SystemClock),
        supervisor.into(),
    );
    (runtime.expect("a runtime"), background)
}

pub async fn within<T>(step: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, step).await.expect("the step must not exceed the time limit")
}

/// Polls until a condition holds that no event reports.
pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let polled = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(DEADLINE, polled).await.unwrap_or_else(|_| panic!("{what}: time limit exceeded"));
}

pub fn everything() -> LogOptions {
    LogOptions { stdout: true, stderr: true, follow: false, since: None, until: None, tail: None }
}

/// Returns a task that runs a shell command.
pub fn shell(line: &str) -> TaskSetup {
    task(|spec| {
        spec.container.command = vec!["/bin/sh".into(), "-c".into()];
        spec.container.args = vec![line.into()];
    })
}

pub fn shell_with(line: &str, change: impl FnOnce(&mut ContainerSpec)) -> TaskSetup {
    let mut setup = shell(line);
    change(&mut Arc::make_mut(&mut setup.spec).container);
    setup
}

pub fn task(change: impl FnOnce(&mut TaskSpec)) -> TaskSetup {
    let mut spec = TaskSpec { runtime: RuntimeKind::Process, ..TaskSpec::default() };
    change(&mut spec);
    let task = TaskId::generate(&mut SystemRandom);
    TaskSetup {
        spec_number: 1,
        task,
        service: ServiceId(1),
        service_name: "web".into(),
        service_labels: Default::default(),
        slot: TaskSlot::Number(1),
        predecessor: Predecessor::MayRun,
        name: format!("web.1.{task}"),
        node: NodeId(1),
        node_hostname: "here".into(),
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

/// Returns the process IDs of a task, including processes that have left its session.
pub fn processes(setup: &TaskSetup) -> Vec<i32> {
    let marker = format!("SWARM_TASK_ID={}", setup.task);
    let pids = fs::read_dir("/proc").expect("listed").flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.filter(|pid| environment(*pid).split(|byte| *byte == 0).any(|entry| entry == marker.as_bytes()))
        .collect()
}

/// Returns the environment of a process. It is empty for a moment while the process starts another program, so this
/// function reads an empty one again. Threads of the kernel have neither an environment nor a program.
fn environment(pid: i32) -> Vec<u8> {
    let read = || fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let first = read();
    if !first.is_empty() || fs::read_link(format!("/proc/{pid}/exe")).is_err() {
        return first;
    }
    std::thread::sleep(Duration::from_millis(20));
    read()
}

/// Returns the process IDs of a task's supervisors. Normally there is exactly one.
pub fn supervisors(setup: &TaskSetup) -> Vec<i32> {
    let pids = fs::read_dir("/proc").expect("listed").flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.filter(|pid| command_line(*pid).ends_with(&format!("/{}", setup.task))).collect()
}

pub fn command_line(pid: i32) -> String {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).trim_end_matches('\0').replace('\0', " ")
}
