//! Interface to the tasks of this node that run as processes, without a container. The agent of the node implements it,
//! and the API uses it to answer Docker's requests for containers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use model::object::{NodeId, ServiceId, TaskId, TaskSpec, TaskStatus};
use model::time::Timestamp;
use model::wire::logs::{LogLine, LogRequest};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// Gives access to the tasks of this node that run as processes, without a container.
pub trait ProcessTasks: Send + Sync + 'static {
    /// Returns a process task of this node, or `None` if it does not exist or runs as a container. Never waits.
    fn find(&self, task: TaskId) -> Option<ProcessTask>;

    /// Starts a command inside a running task, with the task's environment, working folder, user and limits.
    fn start_command(
        &self,
        task: TaskId,
        command: TaskCommand,
    ) -> BoxFuture<'_, Result<CommandSession, ProcessTaskError>>;

    /// Lists the processes of a running task, including commands that were started inside it.
    fn processes(&self, task: TaskId) -> BoxFuture<'_, Result<Vec<TaskProcess>, ProcessTaskError>>;

    /// Measures the resources that a running task uses.
    fn usage(&self, task: TaskId) -> BoxFuture<'_, Result<TaskUsage, ProcessTaskError>>;

    /// Sends a signal, such as `SIGHUP` or `9`, to the first process of a running task.
    fn send_signal(&self, task: TaskId, signal: String) -> BoxFuture<'_, Result<(), ProcessTaskError>>;

    /// Reads the log of a task, even if the task has ended. `request.tasks` is ignored. An error in the stream is the
    /// reason why the rest of the log is missing.
    fn logs(&self, task: TaskId, request: LogRequest) -> BoxStream<'static, anyhow::Result<LogLine>>;
}

/// A task that runs as a process.
#[derive(Clone, Debug)]
pub struct ProcessTask {
    pub id: TaskId,
    /// Full name of the task: `web.1.<task id>`.
    pub name: String,
    pub service: ServiceId,
    pub service_name: String,
    pub node: NodeId,
    pub hostname: String,
    /// Spec of the task with expanded templates.
    pub spec: Arc<TaskSpec>,
    /// Status of the task. The channel is closed when the task is removed from this node.
    pub status: watch::Receiver<TaskStatus>,
}

/// A command to run inside a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskCommand {
    /// Name or path of the program, followed by its arguments.
    pub command: Vec<String>,
    /// Additional variables: `NAME=VALUE`, or `NAME` to remove a variable of the task.
    pub env: Vec<String>,
    /// Working folder. A relative path starts in the working folder of the task, which is also the default.
    pub folder: String,
    /// User as `name`, `uid`, `name:group` or `uid:gid`. Empty for the user of the task.
    pub user: String,
    /// `true` if the client requests more privileges than the task has, with `docker exec --privileged`.
    pub privileged: bool,
    /// Runs the command on a new terminal with this size.
    pub terminal: Option<TerminalSize>,
}

/// Size of a terminal in characters. Zero means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TerminalSize {
    pub rows: u16,
    pub columns: u16,
}

/// A running command inside a task. Dropping `output` kills the command and all processes that the command has started.
/// The end of the task also kills these processes, but only while `exit` is polled.
pub struct CommandSession {
    /// ID of the process that supervises the command.
    pub pid: u32,
    /// Standard input. Dropping this writer closes the input, but a command on a terminal is not notified.
    pub input: Box<dyn AsyncWrite + Send + Unpin>,
    pub output: Box<dyn AsyncRead + Send + Unpin>,
    /// Standard error. `None` on a terminal, where it is part of the output.
    pub errors: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// Changes the size of the terminal. `None` without a terminal.
    pub resize: Option<ResizeTerminal>,
    /// Returns the exit code of the command: 126 or 127 if it could not be executed, as in shells.
    pub exit: BoxFuture<'static, i64>,
}

pub type ResizeTerminal = Arc<dyn Fn(TerminalSize) -> io::Result<()> + Send + Sync>;

/// A process of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskProcess {
    pub pid: i32,
    pub parent: i32,
    pub user: String,
    pub started: Timestamp,
    /// Processor time that the process has used.
    pub processor_time: Duration,
    /// Name of the terminal, such as `pts/0`.
    pub terminal: Option<String>,
    pub command: String,
}

/// Resources that a task uses, and the totals of the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskUsage {
    /// Processor time that all processes of the task have used since its start.
    pub processor_time: Duration,
    /// Sum of the busy and idle time of all processors since the machine was started.
    pub machine_time: Duration,
    pub processors: u32,
    /// Memory that belongs to the task alone: without program files and other files in the page cache.
    pub memory_bytes: u64,
    /// Memory limit of the task, or the memory of the machine.
    pub memory_limit_bytes: u64,
    pub processes: u64,
}

/// Why a request for a process task failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProcessTaskError {
    #[error("the task is not running")]
    NotRunning,
    #[error("{0}")]
    Invalid(String),
    /// The request would exceed the privileges of the task.
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    Failed(String),
}
