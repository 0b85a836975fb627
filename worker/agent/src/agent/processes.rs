//! Gives the API of this node access to its process tasks.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::BoxStream;
use model::object::TaskId;
use model::object::service::RuntimeKind;
use model::wire::logs::{LogLine, LogRequest};
use system::process_tasks::{
    CommandSession, ProcessTask, ProcessTaskError, ProcessTasks, TaskCommand, TaskProcess, TaskUsage,
};

use super::AgentHandle;
use crate::payloads::TaskPayloads;
use crate::runtime::TaskRuntime;
use crate::runtime::process::ProcessRuntime;
use crate::setup::task_setup;

impl AgentHandle {
    /// Calls `run` with the runtime of `task`. Returns an error if this node does not run the task as a process, but in
    /// a container or not at all.
    async fn with_process_runtime<T>(
        &self,
        task: TaskId,
        run: impl AsyncFnOnce(&ProcessRuntime) -> Result<T, ProcessTaskError>,
    ) -> Result<T, ProcessTaskError> {
        let runtime: Option<Arc<dyn TaskRuntime>> = self.runtime_of(task);
        match runtime.as_ref().and_then(|runtime| runtime.as_process_runtime()) {
            Some(runtime) => run(runtime).await,
            None => Err(ProcessTaskError::NotRunning),
        }
    }
}

impl ProcessTasks for AgentHandle {
    fn find(&self, task: TaskId) -> Option<ProcessTask> {
        let place = self.shared.local_node();
        self.shared.with_entry(task, |entry| {
            let desired = entry.desired.borrow();
            if desired.spec.task.runtime != RuntimeKind::Process {
                return None;
            }
            // Omit the contents of secrets and configs, because the result is visible to clients of the API.
            let (setup, _) =
                task_setup(&desired.assigned, &desired.spec, &TaskPayloads::default(), place).ok()?;
            Some(ProcessTask {
                id: task,
                name: setup.name,
                service: setup.service,
                service_name: setup.service_name,
                node: setup.node,
                hostname: setup.node_hostname,
                spec: setup.spec,
                status: entry.status.subscribe(),
            })
        })?
    }

    fn start_command(
        &self,
        task: TaskId,
        command: TaskCommand,
    ) -> BoxFuture<'_, Result<CommandSession, ProcessTaskError>> {
        self.with_process_runtime(task, async move |runtime| runtime.start_command(task, command).await)
            .boxed()
    }

    fn processes(&self, task: TaskId) -> BoxFuture<'_, Result<Vec<TaskProcess>, ProcessTaskError>> {
        self.with_process_runtime(task, async move |runtime| runtime.processes(task).await).boxed()
    }

    fn usage(&self, task: TaskId) -> BoxFuture<'_, Result<TaskUsage, ProcessTaskError>> {
        self.with_process_runtime(task, async move |runtime| runtime.usage(task).await).boxed()
    }

    fn send_signal(&self, task: TaskId, signal: String) -> BoxFuture<'_, Result<(), ProcessTaskError>> {
        self.with_process_runtime(task, async move |runtime| runtime.send_signal(task, &signal).await).boxed()
    }

    fn logs(&self, task: TaskId, request: LogRequest) -> BoxStream<'static, anyhow::Result<LogLine>> {
        super::logs::of_task(self.clone(), task, request)
    }
}
