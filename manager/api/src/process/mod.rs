//! Docker's requests for containers, for tasks that run as processes of this node. The ID of the task is the ID of its
//! "container".
//!
//! The requests come from this node's own API (`container`), and from managers on other nodes (`container::serve`).
//!
//! - `inspect`, `stats`: describe a task. `lifecycle`: sends signals to a task, and waits for its end.
//! - `exec`: commands for `docker exec`. `exec_table`: stores their state. `streams`: transfers their input and output.
//!   `exec_id`: finds the task of a command.
//! - `logs`: `docker logs`. It needs no leader.
//! - `archive`: `docker cp`. `path_stat`: paths and types of files. `query`: runs short commands for it.
//!
//! Not here: how commands run (`worker/agent/src/runtime/process`).

mod archive;
mod exec;
pub(crate) mod exec_id;
mod exec_table;
mod inspect;
mod lifecycle;
mod logs;
mod path_stat;
mod query;
mod stats;
mod streams;

use std::sync::Arc;

use hyper::{Request, StatusCode};
use model::limits::API_LARGE_BODIES_MAX;
use model::object::TaskId;
use system::process_tasks::{ProcessTask, ProcessTaskError, ProcessTasks};
use system::shutdown::BackgroundTasks;
use tokio::sync::Semaphore;

use self::exec_table::ExecTable;
use crate::http::body::{HttpBody, from_json, read_whole_body};
use crate::http::connection::ApiClientConnection;
use crate::http::error::{ApiError, ApiErrorKind};
use crate::http::json::RequestBody;
use crate::http::request::RequestTarget;
use crate::http::response::ApiResult;

/// Answers requests for the process tasks of this node. Clones share the list of `docker exec` commands.
#[derive(Clone)]
pub struct ProcessTaskServer {
    tasks: Arc<dyn ProcessTasks>,
    execs: Arc<ExecTable>,
    background: BackgroundTasks,
    large_bodies: Arc<Semaphore>,
}

/// A request for a process task.
pub(crate) struct ProcessCall {
    pub task: ProcessTask,
    pub target: RequestTarget,
    pub request: Request<HttpBody>,
    pub connection: ApiClientConnection,
}

impl ProcessTaskServer {
    pub fn new(tasks: Arc<dyn ProcessTasks>, background: BackgroundTasks) -> Self {
        Self {
            tasks,
            execs: Arc::default(),
            background,
            large_bodies: Arc::new(Semaphore::new(API_LARGE_BODIES_MAX)),
        }
    }

    /// Returns the process task of this node to which a path refers: `containers/<task ID>/…` or `exec/<command ID>/…`.
    pub(crate) fn find(&self, path: &[String]) -> Option<ProcessTask> {
        let task: TaskId = match path {
            [collection, id, ..] if collection == "containers" => id.parse().ok()?,
            [collection, id, ..] if collection == "exec" => exec_id::task_of(id)?,
            _ => return None,
        };
        self.tasks.find(task)
    }

    pub(crate) async fn answer(&self, call: ProcessCall) -> ApiResult {
        let method = call.request.method().clone();
        let path: Vec<String> = call.target.segments.clone();
        let [collection, id, rest @ ..] = path.as_slice() else {
            return Err(unsupported(&call.task, "this"));
        };
        let action = rest.iter().map(String::as_str).collect::<Vec<_>>().join("/");
        match (method.as_str(), collection.as_str(), action.as_str()) {
            ("GET", "containers", "json") => self.inspect(&call.task).await,
            ("GET", "containers", "top") => self.top(&call).await,
            ("GET", "containers", "stats") => self.stats(&call).await,
            ("GET", "containers", "logs") => self.logs(&call),
            ("POST", "containers", "kill") => self.kill(&call).await,
            ("POST", "containers", "wait") => Ok(self.wait(&call)),
            ("POST", "containers", "exec") => self.create_exec(call).await,
            ("HEAD", "containers", "archive") => self.stat_path(&call).await,
            ("GET", "containers", "archive") => self.read_archive(&call).await,
            ("PUT", "containers", "archive") => self.write_archive(call).await,
            ("GET", "exec", "json") => self.inspect_exec(id),
            ("POST", "exec", "start") => self.start_exec(id, call).await,
            ("POST", "exec", "resize") => self.resize_exec(id, &call),
            (_, _, action) => Err(unsupported(&call.task, action)),
        }
    }

    async fn json<T: RequestBody>(&self, body: HttpBody) -> Result<T, ApiError> {
        from_json(&read_whole_body(body, &self.large_bodies).await?)
    }
}

/// Returns the name of a task without its ID: `web.1`.
fn short_name(task: &ProcessTask) -> &str {
    task.name.rsplit_once('.').map_or(task.name.as_str(), |(name, _id)| name)
}

/// Creates the error for a request that requires a container, and suggests an alternative.
fn unsupported(task: &ProcessTask, action: &str) -> ApiError {
    let name = short_name(task);
    let service = &task.service_name;
    let instead = match action {
        "attach" | "attach/ws" => {
            format!("`docker logs -f {name}` shows its output, and `docker exec -it {name} sh` opens a shell")
        }
        "pause" | "unpause" => {
            format!("`docker kill --signal STOP {name}` and `--signal CONT` have a similar effect")
        }
        "export" | "changes" => format!("`docker cp {name}:/path -` copies its files"),
        "stop" => format!("`docker service scale {service}=0` stops the tasks of its service"),
        "restart" | "start" => {
            format!("`docker service update --force {service}` replaces the tasks of its service")
        }
        "update" => {
            format!("`docker service update {service}` changes the limits of all tasks of its service")
        }
        "" => format!("`docker service rm {service}` removes its service"),
        _ => format!("`docker service update {service}` changes the settings of its service"),
    };
    let action = if action.is_empty() { "remove" } else { action };
    ApiError::not_implemented(format!(
        "{name} runs as a process, which has no container, so `{action}` is not supported. {instead}"
    ))
}

/// Converts an error of the runtime. Docker uses the same words and the same status if a container is not running.
fn api_error(task: &ProcessTask, error: ProcessTaskError) -> ApiError {
    match error {
        ProcessTaskError::NotRunning => {
            let message = format!("Container {} is not running", short_name(task));
            ApiError::conflict(message).with_kind(ApiErrorKind::NotRunning)
        }
        ProcessTaskError::Invalid(reason) => ApiError::invalid(reason),
        ProcessTaskError::Forbidden(reason) => ApiError::new(StatusCode::FORBIDDEN, reason),
        ProcessTaskError::Failed(reason) => ApiError::internal(reason),
    }
}
