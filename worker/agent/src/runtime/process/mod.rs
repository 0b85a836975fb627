//! Runs tasks as processes of this node. This runtime needs no container engine.
//!
//! Each task has a folder and, while it is running, a supervisor: a small process of the `swarm` program that outlives
//! the daemon. The daemon communicates with the supervisor only through the task's folder, so a restarted daemon finds
//! every task in its current state.
//!
//! ```text
//! daemon ── start ──▶ supervisor ──▶ launcher, which becomes the task's program ──▶ child processes
//!        ◀─ records, log, end of a pipe ─┘  stores output, reaps and kills processes, records the exit
//! daemon ── command, health check ──▶ command helper ──▶ command, killed when the daemon disconnects
//! daemon ── `docker exec` ──▶ session helper ──▶ command, killed when the client disconnects
//! ```
//!
//! - `setup`, `user`, `ulimit`, `signal`, `cgroup`, `ports`: check what a task's spec requests, and resolve names and
//!   numbers.
//! - `folder`: the records of a task. `task_state`: derives the state of a task from them and from the running
//!   processes. `live`: watches running tasks.
//! - `supervisor`, `program`, `command`, `process_tree`, `procfs`: code of the helper processes. It uses neither an
//!   async runtime nor threads.
//! - `start_stop`: how the daemon starts and stops a supervisor.
//! - `access`, `usage`: what clients of the API can do with a running task: run commands (`session`, `terminal`), list its
//!   processes, measure its resources.
//! - `log`, `log_stream`: output of tasks. `variables`: secrets in the environment.
//! - `attached`: reports the tasks on cluster networks to the routing mesh of this node.
//!
//! Long because it implements all steps of the runtime.

mod access;
mod attached;
pub(crate) mod cgroup;
mod command;
mod folder;
mod live;
mod log;
mod log_stream;
mod ports;
mod process_tree;
mod program;
mod session;
mod setup;
mod signal;
mod start_stop;
mod supervisor;
mod task_state;
mod terminal;
mod ulimit;
mod usage;
mod user;
mod variables;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use model::limits::PROCESS_STOP_GRACE;
use model::object::TaskId;
use model::object::service::RuntimeKind;
use model::object::task_error::TaskError;
use model::time::Clock;
use nix::sys::signal::Signal;
use system::shutdown::BackgroundTasks;
use traffic::dns::TaskDirectory;
use traffic::task_port::TaskAddresses;

use self::attached::AttachedTasks;
pub use self::cgroup::remove_unused_parent_cgroup;
use self::cgroup::{CgroupHierarchy, TaskCgroups};
pub(crate) use self::folder::make_dir;
use self::folder::{ProcessLaunch, TaskFolder};
use self::live::LiveTask;
use self::log::follow::LogWatch;
use self::ports::PortAllocator;
use self::task_state::ProcessTaskState;
use super::files::{FileConsumer, FileOwner, TaskFiles};
use super::steps::DetachedSteps;
use super::{
    CommandResult, LogOptions, ObservedTask, ProgressCallback, RunError, TaskExit, TaskRuntime, TaskSetup,
    blocking, port_conflict,
};
use crate::folder::helper;
pub use crate::machine::procfs::close_inherited_files;

/// First command line argument that starts the `swarm` program as a helper process of a task instead of the daemon or
/// CLI.
pub const ENTRY: &str = "task-supervisor";

/// Main function of all helper processes of a task, such as its supervisor. `arguments` are the command line arguments
/// after [`ENTRY`].
pub fn supervisor_main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    close_inherited_files();
    let arguments: Vec<OsString> = arguments.into_iter().take(3).collect();
    let words: Vec<Option<&str>> = arguments.iter().map(|argument| argument.to_str()).collect();
    match words[..] {
        [Some("task"), _] => supervisor::run(PathBuf::from(&arguments[1])),
        [Some("program")] => program::run(),
        [Some("command")] => command::helper_main(),
        [Some("session")] => session::helper_main(),
        [Some("session-program")] => session::launcher_main(),
        _ => ExitCode::FAILURE,
    }
}

pub struct ProcessRuntime {
    inner: Arc<ProcessRuntimeState>,
}

struct ProcessRuntimeState {
    /// Folder that contains the tasks' folders.
    root: PathBuf,
    /// Program to start as a helper process. It must call [`supervisor_main`].
    supervisor: PathBuf,
    groups: TaskCgroups,
    steps: DetachedSteps,
    tasks: BackgroundTasks,
    clock: Arc<dyn Clock>,
    live: Mutex<BTreeMap<TaskId, Arc<LiveTask>>>,
    ports: Mutex<PortAllocator>,
    logs: LogWatch,
    files: Arc<TaskFiles>,
    attached: AttachedTasks,
}

impl ProcessRuntime {
    /// Opens the runtime and finds the tasks that an earlier daemon started in `root`, which is created if necessary.
    /// `tasks` owns all background work. `files` stores secrets and configs. `names` receives the addresses of running
    /// tasks on cluster networks.
    pub fn open(
        root: PathBuf,
        files: Arc<TaskFiles>,
        names: Arc<TaskDirectory>,
        tasks: BackgroundTasks,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, RunError> {
        // The kernel's link to the running program also works after an update has replaced the program file.
        Self::open_with(root, files, names, tasks, clock, "/proc/self/exe".into())
    }

    /// Opens the runtime with another program for the helper processes, which must call [`supervisor_main`]. For tests.
    pub fn open_with(
        root: PathBuf,
        files: Arc<TaskFiles>,
        names: Arc<TaskDirectory>,
        tasks: BackgroundTasks,
        clock: Arc<dyn Clock>,
        supervisor: PathBuf,
    ) -> Result<Self, RunError> {
        if let Some(above) = root.parent() {
            system::disk::create_private_dir(above).map_err(task_state::run_error)?;
        }
        // The users of tasks must be able to reach their own folders below `root`, but not to list `root`.
        folder::make_dir(&root, 0o711).map_err(task_state::run_error)?;
        let inner = Arc::new(ProcessRuntimeState {
            root,
            supervisor,
            groups: TaskCgroups::find(),
            steps: DetachedSteps::new(tasks.clone()),
            tasks,
            clock,
            live: Mutex::default(),
            ports: Mutex::default(),
            logs: LogWatch::default(),
            files,
            attached: AttachedTasks::new(names),
        });
        inner.restore_tasks()?;
        Ok(Self { inner })
    }

    /// Returns the version 2 control group folder of a running task on a cluster network. Firewall rules identify the
    /// task's processes by this group. Returns `None` if there is no such group, for example because the daemon could
    /// not create it.
    pub fn group(&self, task: TaskId) -> Option<PathBuf> {
        self.inner.attached.group(task)
    }
}

impl ProcessRuntimeState {
    fn folder(&self, task: TaskId) -> TaskFolder {
        TaskFolder::new(self.root.join(task.to_string()))
    }

    /// Returns the path to which a task's folder is moved before it is deleted. A partly deleted folder therefore never
    /// counts as a task.
    fn removed(&self, task: &str) -> PathBuf {
        self.root.join(format!(".removed-{task}"))
    }

    fn live(&self, task: TaskId) -> Arc<LiveTask> {
        self.live.lock().expect("no holder panics").entry(task).or_default().clone()
    }

    fn notify(&self, task: TaskId) {
        self.live(task).notify();
    }

    fn list(&self) -> Result<Vec<TaskId>, RunError> {
        let failed =
            |error| RunError::Temporary(format!("cannot list {}: {error}", self.root.display()).into());
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.root).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            found.extend(name.to_str().and_then(|name| name.parse::<TaskId>().ok()));
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Restores the ports and the state of existing tasks, and deletes the remains of interrupted creations and
    /// removals.
    fn restore_tasks(&self) -> Result<(), RunError> {
        let mut ports = self.ports.lock().expect("no holder panics");
        for task in self.list()? {
            // Ignore damaged records here. They are reported when the task's state is queried.
            let folder = self.folder(task);
            if folder.is_half_created() {
                let _ = helper::remove(folder.path()); // if this fails, the next start of the daemon tries again
            }
            if let Ok(Some(launch)) = folder.launch() {
                if matches!(folder.watch_alive(), Ok(Some(_))) {
                    self.attached.add(task, &launch);
                }
                ports.restore(task, &launch.ports);
                if let Some(address) = task_address(&launch) {
                    ports.restore_address(task, address);
                }
            }
        }
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(".removed-")) {
            let _ = helper::remove(&entry.path()); // if this fails, the next start of the daemon tries again
        }
        Ok(())
    }

    async fn look(self: &Arc<Self>, task: TaskId) -> Result<ProcessTaskState, RunError> {
        let inner = self.clone();
        blocking(move || task_state::look(&inner.folder(task), &task.to_string(), inner.clock.now())).await
    }

    async fn observe(self: &Arc<Self>, task: TaskId) -> Result<ObservedTask, RunError> {
        // Wait until a preparation in progress is complete. Otherwise, the task would be reported as absent.
        self.steps.wait_until_finished(task).await;
        let found = self.look(task).await?;
        match &found {
            ProcessTaskState::Running(_, launch) => self.attached.add(task, launch),
            ProcessTaskState::Absent | ProcessTaskState::Ended(_) => self.attached.remove(task),
            ProcessTaskState::Prepared => {} // the task may be about to start
        }
        Ok(match found {
            ProcessTaskState::Absent => ObservedTask::Absent,
            ProcessTaskState::Prepared => ObservedTask::Prepared,
            ProcessTaskState::Running(running, launch) => ObservedTask::Running {
                container: task_state::container_status(running.process.pid, None),
                health: live::watch(self, task, &running, &launch),
                ports: launch.ports,
            },
            ProcessTaskState::Ended(exit) => ObservedTask::Ended(TaskExit {
                container: task_state::container_status(exit.pid, Some(exit.code)),
                code: exit.code,
                reason: if exit.code != 0 && exit.reason.is_empty() {
                    self.port_conflict(task).await
                } else {
                    exit.reason
                },
            }),
        })
    }

    /// Returns why a port of the failed task was not available, or an empty text if all its ports were available.
    async fn port_conflict(&self, task: TaskId) -> TaskError {
        let folder = self.folder(task);
        let launch = blocking(move || folder.launch().map_err(task_state::run_error)).await.ok().flatten();
        let ports = launch.map(|launch| launch.ports).unwrap_or_default();
        port_conflict::find(&ports).await.unwrap_or_default()
    }

    fn prepare(&self, setup: &TaskSetup) -> Result<(), RunError> {
        let folder = self.folder(setup.task);
        if folder.launch().map_err(task_state::run_error)?.is_some() {
            return Ok(());
        }
        let created = self.create(setup, &folder);
        if created.is_err() {
            // Delete the incomplete folder now. Without the record of its setup, the task counts as absent, so the
            // agent would never delete the folder.
            let _ = helper::remove(folder.path()); // if this fails, the next start of the daemon tries again
            self.release(setup.task);
        }
        created
    }

    /// Releases the ports of a task.
    fn release(&self, task: TaskId) {
        self.ports.lock().expect("no holder panics").forget(task);
    }

    fn create(&self, setup: &TaskSetup, folder: &TaskFolder) -> Result<(), RunError> {
        let is_attached = setup.spec.cluster_networks().next().is_some();
        let plan = self.groups.plan(&setup.task.to_string(), &setup.spec.resources, is_attached);
        let not_enforced = plan.not_enforced.join(", ");
        let mut book = self.ports.lock().expect("no holder panics");
        let ports = book
            .assign(setup.task, &setup.ports)
            .map_err(|error| RunError::Temporary(format!("{error:#}").into()))?;
        let address = book.assign_address(setup.task);
        let files = self
            .files
            .process_folders(setup)
            .map_err(|error| RunError::Fatal(format!("{error:#}").into()))?;
        let launch = setup::launch(setup, folder, (ports, address), plan, &files)
            .map_err(|error| RunError::Fatal(format!("{error:#}").into()))?;
        drop(book);
        folder.create().map_err(task_state::run_error)?;
        if let Some(identity) = &launch.program.identity {
            let work = folder.work();
            std::os::unix::fs::chown(&work, Some(identity.user), Some(identity.group)).map_err(|error| {
                RunError::Temporary(format!("cannot change the owner of {}: {error}", work.display()).into())
            })?;
            if let Some(above) = self.root.parent() {
                folder::allow_traversal(above).map_err(task_state::run_error)?;
            }
        }
        folder.save_launch(&launch).map_err(task_state::run_error)?;
        if !not_enforced.is_empty() {
            let reason = match &self.groups.limits {
                CgroupHierarchy::None { reason } => reason.as_str(),
                CgroupHierarchy::V1 { .. } | CgroupHierarchy::V2(_) => {
                    "the machine has no control group for them"
                }
            };
            tracing::warn!(task.id = %setup.task, limits = not_enforced, reason, "task limits are not enforced");
        }
        Ok(())
    }

    /// Writes the secrets and configs of a prepared task to folders that belong to the task's user.
    async fn place_files(self: &Arc<Self>, setup: &TaskSetup) -> Result<(), RunError> {
        if setup.files.is_empty() {
            return Ok(());
        }
        let owner = self.file_owner(setup.task).await?;
        self.files.write_files(setup, FileConsumer::Process(owner)).await
    }

    /// Returns the user of a prepared task, unless it is the user of the daemon.
    async fn file_owner(&self, task: TaskId) -> Result<Option<FileOwner>, RunError> {
        let folder = self.folder(task);
        let launch = blocking(move || folder.launch().map_err(task_state::run_error)).await?;
        let identity = launch.and_then(|launch| launch.program.identity);
        Ok(identity.map(|identity| FileOwner { user: identity.user, group: identity.group }))
    }

    /// Replaces outdated secrets and configs of a running task. Then asks the task's supervisor to send the signals that
    /// the spec requests after such a change. Only the supervisor knows for certain that the process still exists.
    async fn refresh(self: &Arc<Self>, setup: &TaskSetup) -> Result<(), RunError> {
        let signals = self.files.refresh(setup).await?;
        let folder = self.folder(setup.task);
        for signal in signals {
            let order = supervisor::signal_order(
                signal::parse(&signal).map_err(|error| RunError::Fatal(format!("{error:#}").into()))?,
            );
            let folder = folder.clone();
            if !blocking(move || folder.send_order(&order).map_err(task_state::run_error)).await? {
                return Err(RunError::Temporary("the task's supervisor is not running".into()));
            }
        }
        self.files.signals_sent(setup.task);
        Ok(())
    }

    fn delete(&self, task: TaskId) -> Result<(), RunError> {
        self.attached.remove(task);
        let folder = self.folder(task);
        if let Ok(Some(launch)) = folder.launch() {
            launch.groups.iter().for_each(|group| group.kill_and_remove());
        }
        let removed = self.removed(&task.to_string());
        let failed =
            |error| RunError::Temporary(format!("cannot remove {}: {error}", folder.path().display()).into());
        match fs::rename(folder.path(), &removed) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }
        helper::remove(&removed).map_err(failed)?;
        self.release(task);
        if let Some(live) = self.live.lock().expect("no holder panics").remove(&task) {
            live.notify();
        }
        Ok(())
    }
}

/// Returns the task's own loopback address. Each process task gets one, so that several tasks can listen on the same
/// port. It is stored in the environment of the task's program.
fn task_address(launch: &ProcessLaunch) -> Option<Ipv4Addr> {
    let (_, address) = launch.program.env.iter().find(|(name, _)| name == setup::ADDRESS)?;
    address.parse().ok()
}

impl TaskRuntime for ProcessRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Process
    }

    fn as_process_runtime(&self) -> Option<&ProcessRuntime> {
        Some(self)
    }

    fn prepare<'a>(
        &'a self,
        setup: &'a TaskSetup,
        _progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<(), RunError>> {
        async move {
            let task = setup.task;
            let inner = self.inner.clone();
            let setup = setup.clone();
            let step = async move {
                let creator = inner.clone();
                let copy = setup.clone();
                blocking(move || creator.prepare(&copy)).await?;
                inner.place_files(&setup).await?;
                inner.notify(setup.task);
                Ok(())
            };
            self.inner.steps.run(task, step).await
        }
        .boxed()
    }

    fn start<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        async move {
            self.inner.place_files(setup).await?;
            self.inner.start(setup).await
        }
        .boxed()
    }

    fn was_interrupted(&self, task: TaskId, _is_job: bool) -> BoxFuture<'_, Result<bool, RunError>> {
        let folder = self.inner.folder(task);
        blocking(move || Ok(task_state::ran_before_reboot(&folder))).boxed()
    }

    fn look(&self, task: TaskId) -> BoxFuture<'_, Result<ObservedTask, RunError>> {
        self.inner.observe(task).boxed()
    }

    fn wait_until_changed<'a>(
        &'a self,
        task: TaskId,
        before: &'a ObservedTask,
    ) -> BoxFuture<'a, Result<ObservedTask, RunError>> {
        async move {
            let mut changes = self.inner.live(task).subscribe();
            loop {
                changes.borrow_and_update();
                let seen = self.inner.observe(task).await?;
                if seen != *before {
                    return Ok(seen);
                }
                if changes.changed().await.is_err() {
                    // The sender of the changes was dropped because the task was removed. Subscribe again, to observe
                    // that the task is absent.
                    changes = self.inner.live(task).subscribe();
                }
            }
        }
        .boxed()
    }

    fn stop<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        async move {
            let spec = &setup.spec.container;
            let signal = signal::parse(&spec.stop_signal).unwrap_or(Signal::SIGTERM); // `prepare` checks the signal
            let grace = spec.stop_grace_period.unwrap_or(PROCESS_STOP_GRACE);
            self.inner.steps.wait_until_finished(setup.task).await;
            self.inner.stop(setup.task, signal, grace).await
        }
        .boxed()
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>> {
        async move {
            self.inner.steps.wait_until_finished(task).await;
            self.inner.stop(task, Signal::SIGKILL, Duration::ZERO).await?;
            self.inner.files.remove(task).await?;
            let inner = self.inner.clone();
            blocking(move || inner.delete(task)).await
        }
        .boxed()
    }

    fn refresh_files<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        self.inner.refresh(setup).boxed()
    }

    fn delete_files(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>> {
        async move {
            self.inner.steps.wait_until_finished(task).await;
            self.inner.files.remove(task).await
        }
        .boxed()
    }

    fn existing_tasks(&self) -> BoxFuture<'_, Result<Vec<TaskId>, RunError>> {
        let inner = self.inner.clone();
        blocking(move || inner.list()).boxed()
    }

    fn exec<'a>(
        &'a self,
        task: TaskId,
        command: &'a [String],
        limit: Duration,
    ) -> BoxFuture<'a, Result<CommandResult, RunError>> {
        async move {
            let ProcessTaskState::Running(_, launch) = self.inner.look(task).await? else {
                return Err(RunError::Fatal("the task is not running".into()));
            };
            let mut program = launch.program;
            program.command = command.to_vec();
            command::run(&self.inner.supervisor, &program, limit).await
        }
        .boxed()
    }

    fn addresses(&self, task: TaskId) -> BoxFuture<'_, Result<TaskAddresses, RunError>> {
        async move {
            let ProcessTaskState::Running(running, launch) = self.inner.look(task).await? else {
                return Ok(TaskAddresses::default());
            };
            // Connections to the task try its own loopback address first, and then 127.0.0.1, because many programs
            // listen only there.
            let addresses = task_address(&launch).into_iter().chain([Ipv4Addr::LOCALHOST]).map(IpAddr::V4);
            // `host_process` must be an ancestor of all processes that the task's program starts. The supervisor always
            // is, because it adopts orphaned processes.
            let addresses = addresses.collect();
            let host_process = Some(running.supervisor.pid);
            Ok(TaskAddresses { exposed_port: None, addresses, host_process, host_ports: launch.ports })
        }
        .boxed()
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<log_stream::ProcessLogStream, RunError>> {
        log_stream::open(self.inner.clone(), task, options).boxed()
    }
}
