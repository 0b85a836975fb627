//! The folder of a process task and the records in it.
//!
//! ```text
//! <tasks>/<id>/setup     how to run the task: written before the start, never changed
//!              lock      locked by the supervisor while it is running
//!              alive     a pipe that the supervisor keeps open, so that its exit closes the pipe
//!              control   a pipe through which the daemon sends orders to the supervisor
//!              stopped   exists if the task must not start any more
//!              running   process IDs of the task and its supervisor
//!              exit      how the task ended
//!              health    last result of the health checks
//!              log/      output of the task
//!              work/     working folder of the task, unless its spec sets another one
//! ```
//!
//! Records must survive the exit of every process, but they are useless after a restart of the machine. They are
//! therefore replaced atomically but not synced to disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::object::ServiceId;
use model::object::container::HealthCheck;
use model::object::ports::PortConfig;
use model::object::task_error::TaskError;
use model::time::Timestamp;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use system::disk::{self, DiskError};

use super::cgroup::TaskCgroup;
use super::log::LogBounds;
use super::program::Program;
use crate::machine::procfs::ProcessIdentity;

const FORMAT: u32 = 1;

/// Everything that the supervisor must know to run a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessLaunch {
    pub service: ServiceId,
    pub program: Program,
    pub groups: Vec<TaskCgroup>,
    /// Size limits of the task's log. `None` if the task's output is discarded.
    pub log: Option<LogBounds>,
    /// Number of the signal that stops the task. If the task is still running after `stop_grace`, it is killed.
    pub stop_signal: i32,
    pub stop_grace: Duration,
    /// Ports published in host mode, with the assigned port numbers.
    pub ports: Vec<PortConfig>,
    pub health: Option<HealthCheck>,
    /// `true` if the task is on a cluster network. The routing mesh of its node must then be able to identify its
    /// processes.
    #[serde(default)]
    pub is_attached: bool,
    /// `true` if the task has further variables, which this record omits (see `variables`).
    #[serde(default)]
    pub has_secret_variables: bool,
}

/// Record of the first process and the supervisor of a running task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningRecord {
    pub process: ProcessIdentity,
    pub supervisor: ProcessIdentity,
    /// Boot ID of the machine. After a restart of the machine, the recorded process IDs are no longer valid.
    pub boot: String,
    pub at: Timestamp,
}

/// Record of how a task ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    pub pid: i32,
    pub code: i64,
    pub reason: TaskError,
    pub at: Timestamp,
}

/// Last result of a task's health checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthRecord {
    /// Why the task is unhealthy. `None` if it is healthy.
    pub unhealthy: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFolder(PathBuf);

impl TaskFolder {
    pub fn new(path: PathBuf) -> Self {
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn work(&self) -> PathBuf {
        self.0.join("work")
    }

    pub fn log(&self) -> PathBuf {
        self.0.join("log")
    }

    /// Creates the task's folder with its subfolders, pipes and lock file, but without any record. Existing files are
    /// kept.
    pub fn create(&self) -> Result<(), DiskError> {
        // The task's user must be able to reach its working folder, but not to list the folders on the way there.
        make_dir(&self.0, 0o711)?;
        make_dir(&self.work(), 0o700)?;
        make_dir(&self.log(), 0o700)?;
        for name in ["alive", "control"] {
            make_pipe(&self.0.join(name))?;
        }
        let lock = self.0.join("lock");
        let made = OpenOptions::new().create(true).append(true).mode(0o600).open(&lock);
        made.map(drop).map_err(error("create", &lock))
    }

    /// Returns `true` if the daemon was killed while it created the task's folder. The folder then contains no records,
    /// because they are written last.
    pub fn is_half_created(&self) -> bool {
        matches!((self.launch(), self.running(), self.exit()), (Ok(None), Ok(None), Ok(None)))
    }

    pub fn launch(&self) -> Result<Option<ProcessLaunch>, DiskError> {
        self.load("setup")
    }

    pub fn save_launch(&self, launch: &ProcessLaunch) -> Result<(), DiskError> {
        self.save("setup", launch)
    }

    pub fn running(&self) -> Result<Option<RunningRecord>, DiskError> {
        self.load("running")
    }

    pub fn save_running(&self, running: &RunningRecord) -> Result<(), DiskError> {
        self.save("running", running)
    }

    pub fn exit(&self) -> Result<Option<ExitRecord>, DiskError> {
        self.load("exit")
    }

    pub fn save_exit(&self, exit: &ExitRecord) -> Result<(), DiskError> {
        self.save("exit", exit)
    }

    pub fn health(&self) -> Result<Option<HealthRecord>, DiskError> {
        self.load("health")
    }

    pub fn save_health(&self, health: &HealthRecord) -> Result<(), DiskError> {
        self.save("health", health)
    }

    /// Prevents the task from starting. A supervisor that is just starting checks this before it runs the program.
    pub fn forbid_start(&self) -> Result<(), DiskError> {
        let path = self.0.join("stopped");
        let made = OpenOptions::new().create(true).append(true).mode(0o600).open(&path);
        made.map(drop).map_err(error("create", &path))
    }

    pub fn may_start(&self) -> bool {
        !self.0.join("stopped").exists()
    }

    /// Takes the lock that a supervisor must hold while it runs the task. Returns `None` if another supervisor already
    /// holds the lock.
    pub fn lock(&self) -> Result<Option<File>, DiskError> {
        let path = self.0.join("lock");
        let file = File::open(&path).map_err(error("open", &path))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(cause)) => Err(error("lock", &path)(cause)),
        }
    }

    /// Returns `true` if `lock` is still the lock file of this folder, which means that the folder was neither deleted
    /// nor replaced. Also returns `true` if the folder cannot be checked.
    pub fn is_locked_by(&self, lock: &File) -> bool {
        let identity = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        match (fs::metadata(self.0.join("lock")), lock.metadata()) {
            (Ok(there), Ok(held)) => identity(there) == identity(held),
            (Err(error), _) => {
                !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
            }
            (Ok(_), Err(_)) => true,
        }
    }

    /// Opens the supervisor's end of a pipe for reading and writing, so that opening it does not wait for the daemon.
    pub fn open_own_pipe(&self, name: &'static str) -> Result<File, DiskError> {
        let path = self.0.join(name);
        let opened =
            OpenOptions::new().read(true).write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path);
        opened.map_err(error("open", &path))
    }

    /// Opens a pipe that closes when the task's supervisor exits. Returns `None` if no supervisor is running.
    pub fn watch_alive(&self) -> Result<Option<File>, DiskError> {
        let path = self.0.join("alive");
        let nonblock = OFlag::O_NONBLOCK.bits();
        let mut pipe = match OpenOptions::new().read(true).custom_flags(nonblock).open(&path) {
            Ok(pipe) => pipe,
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(cause) => return Err(error("open", &path)(cause)),
        };
        // Check with one read whether a supervisor has the pipe open. `poll` would wait forever for the end of a pipe
        // that had no writer from the start.
        match pipe.read(&mut [0; 1]) {
            Ok(_) => Ok(None),
            Err(cause) if cause.kind() == io::ErrorKind::WouldBlock => Ok(Some(pipe)),
            Err(cause) => Err(error("read", &path)(cause)),
        }
    }

    /// Sends an order to the task's supervisor. Returns `false` if no supervisor is running.
    pub fn send_order(&self, order: &str) -> Result<bool, DiskError> {
        let path = self.0.join("control");
        let nonblock = OFlag::O_NONBLOCK.bits();
        match OpenOptions::new().write(true).custom_flags(nonblock).open(&path) {
            // The kernel never splits a single small write to a pipe, so orders from several writers do not mix.
            Ok(mut pipe) => io::Write::write_all(&mut pipe, order.as_bytes())
                .map(|()| true)
                .map_err(error("write", &path)),
            Err(cause) if cause.raw_os_error() == Some(nix::errno::Errno::ENXIO as i32) => Ok(false),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(cause) => Err(error("open", &path)(cause)),
        }
    }

    fn load<T: DeserializeOwned>(&self, name: &'static str) -> Result<Option<T>, DiskError> {
        let path = self.0.join(name);
        let Some((format, content)) = disk::load(&path, &kind(name))? else { return Ok(None) };
        let damaged = |reason: String| DiskError::Damaged { path: path.clone(), reason };
        if format != FORMAT {
            return Err(damaged(format!("it has format {format}, but this program supports {FORMAT}")));
        }
        serde_json::from_slice(&content).map(Some).map_err(|error| damaged(error.to_string()))
    }

    fn save<T: Serialize>(&self, name: &'static str, record: &T) -> Result<(), DiskError> {
        let content = serde_json::to_vec(record).expect("records can be serialized");
        disk::save_without_sync(&self.0.join(name), &kind(name), FORMAT, &content)
    }
}

fn kind(name: &str) -> String {
    format!("process-{name}")
}

/// Creates a folder with exactly these permissions, regardless of the daemon's umask. An existing folder keeps its
/// permissions.
pub fn make_dir(path: &Path, mode: u32) -> Result<(), DiskError> {
    match fs::DirBuilder::new().mode(mode).create(path) {
        Ok(()) => fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(error("create", path)),
        Err(cause) if cause.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(cause) => Err(error("create", path)(cause)),
    }
}

/// Allows all users to pass through a folder, but not to list it. Some programs look up their working folder by its
/// full path and would fail otherwise. The other files in the folder have restrictive permissions of their own.
pub fn allow_traversal(path: &Path) -> Result<(), DiskError> {
    let mode = fs::metadata(path).map_err(error("inspect", path))?.permissions().mode() & 0o7777;
    if mode & 0o011 == 0o011 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode | 0o011)).map_err(error("open", path))
}

fn make_pipe(path: &Path) -> Result<(), DiskError> {
    match nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR) {
        Ok(()) | Err(nix::errno::Errno::EEXIST) => Ok(()),
        Err(cause) => Err(error("create", path)(cause.into())),
    }
}

fn error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
    let path = path.to_path_buf();
    move |source| DiskError::Io { action, path, source }
}
