//! Runtimes start, watch and stop tasks. All of them implement one trait, [`TaskRuntime`].
//!
//! - `docker`: runs tasks as containers of the node's Docker Engine. `process`: runs tasks as processes of this node.
//!   `fake`: simulates tasks for tests.
//! - `files`: provides secrets and configs to tasks as files in memory. `steps`: runs steps that must not be
//!   interrupted. `port_conflict`: finds the program that uses a port which a task needs. `health`: evaluates
//!   the health checks that the engine does not run.
//!
//! A runtime performs single steps and keeps no state that it cannot recover: after a restart of the daemon, `look` and
//! `existing_tasks` return what exists. `task::next_step` decides which step follows.

pub(crate) mod dns_config;
pub mod docker;
pub mod fake;
pub mod files;
pub(crate) mod first_checks;
pub(crate) mod health;
mod port_conflict;
pub mod process;
mod steps;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use model::object::data_stamp::{AssignedData, TaskData};
use model::object::group::GroupRole;
use model::object::ports::PortConfig;
use model::object::project::ChangedFiles;
use model::object::resources::GenericGrant;
use model::object::sandbox::TaskSandbox;
use model::object::sensitive::{Sensitive, SensitiveBytes};
use model::object::service::RuntimeKind;
use model::object::task::{ContainerStatus, ForeignWriter};
use model::object::task_error::TaskError;
use model::object::{Cidr, NodeId, PayloadKind, ServiceId, TaskId, TaskSlot, TaskSpec};
use model::policy::Labels;
use model::wire::logs::LogLine;
use serde::{Deserialize, Serialize};
use traffic::dns::NetworkNotReady;
use traffic::task_port::TaskAddresses;

/// A task as a runtime receives it, with expanded templates and its final name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskSetup {
    pub task: TaskId,
    pub service: ServiceId,
    pub service_name: String,
    pub service_labels: Labels,
    pub slot: TaskSlot,
    pub predecessor: Predecessor,
    /// Name of the task and of its container: `web.1.<task id>`.
    pub name: String,
    pub node: NodeId,
    pub node_hostname: String,
    pub spec: Arc<TaskSpec>,
    /// Number of the spec in its service.
    pub spec_number: u64,
    /// Ports of the task that are published in host mode. The routing mesh handles all other ports.
    pub ports: Vec<PortConfig>,
    pub granted: Vec<GenericGrant>,
    /// Secrets and configs of the task. Empty after the task has ended, and as long as this node has not received all
    /// of them.
    pub files: Vec<TaskFile>,
    /// Environment variables with the values of secrets. Empty after the task has ended, and until this node has
    /// received all secrets and configs of the task.
    pub variables: SecretVariables,
    /// Addresses of the task, in the order of its networks. Only set for `prepare`.
    pub addresses: Vec<ClusterAddress>,
    pub data: Vec<AssignedData>,
    /// Set if an operator has changed the stack of the task (see `docker::sandbox`).
    pub sandbox: Option<Box<TaskSandbox>>,
    pub group: Option<Box<GroupRole>>,
}

/// Variables with the values of secrets, by name. They replace variables of the spec with the same name.
pub type SecretVariables = BTreeMap<String, Sensitive>;

/// The address of a task on a cluster network. Labels of containers store this type as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterAddress {
    pub address: Ipv4Addr,
    /// All subnets of the network.
    pub subnets: Vec<Cidr>,
}

/// Relation of a task to the earlier task in its slot, which can have data on the same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predecessor {
    /// The managers start the task after its predecessor has ended.
    EndsBefore,
    /// The predecessor may run at the same time, for example until the task is ready.
    MayRun,
    /// The task must not get data of earlier tasks, because it belongs to a job.
    Unrelated,
}

/// A secret or config that a task gets as a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFile {
    pub kind: PayloadKind,
    /// Name of the secret or config, for messages.
    pub name: String,
    /// Path at which the task finds the file, as given in the service's spec.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    /// If set, the file's content may be replaced while the task is running, and the task then receives this signal. An
    /// empty string replaces the content without a signal.
    pub refresh: Option<String>,
    pub data: SensitiveBytes,
}

/// State of a task as observed on its runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObservedTask {
    Absent,
    /// The task was prepared but never started. For example, its container exists.
    Prepared,
    Running {
        container: ContainerStatus,
        /// Ports published in host mode, with the port numbers that were assigned.
        ports: Vec<PortConfig>,
        health: TaskHealth,
    },
    Ended(TaskExit),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskHealth {
    /// The task has no health check, or its runtime ignores the health check.
    Unchecked,
    /// The health check of the task has not succeeded yet. Also the health of a task that represents a user's
    /// container, until the user starts this container.
    Starting,
    Healthy,
    /// The program has exited, but the runtime does not know its result yet.
    Exited,
    Unhealthy {
        reason: String,
    },
}

/// How a task ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskExit {
    pub container: ContainerStatus,
    /// Exit code. If signal N killed the process, the code is 128 + N.
    pub code: i64,
    /// Additional cause of the exit, such as "out of memory". Empty if unknown.
    pub reason: TaskError,
}

/// Why a step of a task failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// The step may succeed later, for example because the Docker Engine is unavailable or overloaded.
    #[error("{0}")]
    Temporary(TaskError),
    /// The step would fail again on this node, however often it is repeated.
    #[error("{0}")]
    Fatal(TaskError),
}

impl From<NetworkNotReady> for RunError {
    fn from(error: NetworkNotReady) -> Self {
        Self::Temporary(error.to_string().into())
    }
}

impl RunError {
    /// Replaces the text by `describe(text)`, and keeps the cause.
    pub(crate) fn describe(self, describe: impl FnOnce(&str) -> String) -> Self {
        match self {
            Self::Temporary(error) => Self::Temporary(error.describe(describe)),
            Self::Fatal(error) => Self::Fatal(error.describe(describe)),
        }
    }
}

/// Result of a command that was executed inside a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandResult {
    pub code: i64,
    /// The last part of the command's output.
    pub output: String,
}

pub struct LogOptions {
    pub stdout: bool,
    pub stderr: bool,
    pub follow: bool,
    pub since: Option<model::time::Timestamp>,
    pub until: Option<model::time::Timestamp>,
    /// Maximum number of lines, counted from the end of the log. `None` returns all lines.
    pub tail: Option<u64>,
}

/// Callback that receives the progress of a long step, such as "pulling 12 of 40 MB".
pub type ProgressCallback<'a> = &'a (dyn Fn(String) + Send + Sync);

/// Runs tasks in one way, for example as containers. The caller may repeat every step and may cancel it at any point. A
/// repeated step continues where the last attempt stopped.
pub trait TaskRuntime: Send + Sync + 'static {
    fn kind(&self) -> RuntimeKind;

    /// Returns this runtime if it runs tasks as processes, for requests that only such tasks need.
    fn as_process_runtime(&self) -> Option<&process::ProcessRuntime> {
        None
    }

    /// Pulls the image and creates everything that the task needs, such as its volumes and container, without starting
    /// it.
    fn prepare<'a>(
        &'a self,
        setup: &'a TaskSetup,
        progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<(), RunError>>;

    /// Returns an error with the cause `UnusableData` if this node does not have the data of the task.
    fn check_data<'a>(&'a self, _setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async { Ok(()) })
    }

    /// Stamps the checked data of a prepared task. Returns `None` if the task has no data.
    fn take_data_into_use<'a>(
        &'a self,
        _setup: &'a TaskSetup,
    ) -> BoxFuture<'a, Result<Option<TaskData>, RunError>> {
        Box::pin(async { Ok(None) })
    }

    /// Starts a prepared task. Returns when the task is running, whether it is healthy or not.
    fn start<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>>;

    /// Starts a task again that has ended.
    fn restart<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>> {
        Box::pin(async move {
            self.remove(setup.task).await?;
            self.prepare(setup, &drop).await?;
            self.start(setup).await
        })
    }

    /// Returns `true` if the engine or a shutdown of the machine has stopped an ended task. Its exit code does not show this.
    /// In doubt, a service counts as interrupted, and a job does not.
    fn was_interrupted(&self, _task: TaskId, _is_job: bool) -> BoxFuture<'_, Result<bool, RunError>> {
        Box::pin(async { Ok(false) })
    }

    /// Returns the most dangerous container that can write to the data of a prepared task, and that this node does not manage.
    fn find_foreign_writer<'a>(
        &'a self,
        _setup: &'a TaskSetup,
    ) -> BoxFuture<'a, Result<Option<ForeignWriter>, RunError>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns when the IDs of the containers that this node does not manage differ from `seen`, and updates `seen`.
    fn wait_for_other_containers<'a>(&'a self, _seen: &'a mut Option<Vec<String>>) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }

    /// Returns `true` if the runtime only runs the first health check of a task after a whole interval.
    fn delays_first_health_check(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }

    /// Returns the name by which `lease::guard` finds the processes of a prepared task.
    fn process_group(&self, task: TaskId) -> BoxFuture<'_, Result<String, RunError>> {
        Box::pin(std::future::ready(Ok(task.to_string())))
    }

    /// Returns the current state of a task.
    fn look(&self, task: TaskId) -> BoxFuture<'_, Result<ObservedTask, RunError>>;

    /// Waits until the state of a task differs from `before`, and returns the new state. Uses events instead of polling
    /// where possible.
    fn wait_until_changed<'a>(
        &'a self,
        task: TaskId,
        before: &'a ObservedTask,
    ) -> BoxFuture<'a, Result<ObservedTask, RunError>>;

    /// Stops a task: sends the stop signal and kills the task after the grace period. Returns when the task has ended.
    /// Succeeds if the task does not exist.
    fn stop<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>>;

    /// Removes everything that belongs to a task, even if the task is still running.
    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>>;

    /// Replaces outdated secrets and configs of a running task, if they may change, and sends the signals that the
    /// task's spec requests for such changes. Each file is replaced atomically. If an earlier refresh was interrupted,
    /// also sends the signals that it has not sent.
    fn refresh_files<'a>(&'a self, setup: &'a TaskSetup) -> BoxFuture<'a, Result<(), RunError>>;

    /// Closes the sockets on which a task uses the API, and their connections.
    fn end_api_access(&self, _task: TaskId) {}

    /// Deletes the secrets and configs of a task that has ended or will never start.
    fn delete_files(&self, task: TaskId) -> BoxFuture<'_, Result<(), RunError>>;

    /// Compares the writable project files of a task with the project. Returns `None` if the task has none.
    fn changed_files(
        &self,
        _task: TaskId,
        _has_ended: bool,
    ) -> BoxFuture<'_, Result<Option<ChangedFiles>, RunError>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns the tasks of this node that still have a container, process or files in this runtime.
    fn existing_tasks(&self) -> BoxFuture<'_, Result<Vec<TaskId>, RunError>>;

    /// Executes a command inside a running task.
    fn exec<'a>(
        &'a self,
        task: TaskId,
        command: &'a [String],
        limit: Duration,
    ) -> BoxFuture<'a, Result<CommandResult, RunError>>;

    /// Returns the addresses at which the task's ports can be reached from this node.
    fn addresses(&self, task: TaskId) -> BoxFuture<'_, Result<TaskAddresses, RunError>>;

    /// Returns the task's log, oldest lines first. The stream ends after the last existing line or, with `follow`, when
    /// the task has ended.
    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<LogLine, RunError>>, RunError>>;
}

/// Runs work that blocks, such as disk access, on a thread where blocking is allowed.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RunError> + Send + 'static,
) -> Result<T, RunError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(RunError::Temporary(format!("a step was interrupted: {error}").into())),
    }
}
