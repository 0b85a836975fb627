//! Handles requests of managers for the containers of this node's tasks, and for its images.
//!
//! Requests for tasks that run as processes are answered by `process`, and all others by the Docker Engine.
//!
//! Each stream uses HTTP, like the socket of the Docker Engine, so that upgraded connections, bodies of any size and
//! the engine's errors need no format of their own. Requests are limited to the containers of tasks, and to the
//! commands that run in them (`docker exec`). Managers can also list, inspect, read and remove images. Other containers
//! on this machine do not belong to the cluster.
//!
//! Requests from `cluster.sock` are marked, and can concern all containers, images and volumes. `responder::all_nodes`
//! lists them. All other requests are rejected.

use std::convert::Infallible;
use std::sync::Arc;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use model::error_chain::Report;
use model::limits::API_HEAD_TIME_MAX;
use serde::Deserialize;
use system::shutdown::BackgroundTasks;
use tokio::sync::Semaphore;
use tracing::debug;
use transport::TransportStream;

use crate::engine::fetch::{self, FETCH_PATH, ImageFetcher};
use crate::engine::program::{self, NodeProgram, PROGRAM_PATH};
use crate::engine::proxy::{EngineError, EngineProxy, EngineSettings};
use crate::engine::storage::{self, BUILT_PATH, DISK_PATH, NodeStorage};
use crate::http::connection::ApiClientConnection;
use crate::http::error::ApiError;
use crate::http::request::RequestTarget;
use crate::http::response::{self, ApiResult};
use crate::process::{ProcessCall, ProcessTaskServer};
use crate::responder::all_nodes::ClusterViewRequest;
use crate::responder::mark::is_cluster_view;

/// Maximum number of requests that managers can forward to one node at the same time, for example for `docker exec` or
/// to list images.
const ENGINE_STREAMS_MAX: usize = 512;

/// Gives managers access to the containers of this node's tasks, and to its images. Clones share the limit on
/// concurrent requests.
#[derive(Clone)]
pub struct TaskContainerServer {
    /// Hostname of this node. It precedes the errors of this node, because users see them on another node.
    hostname: Arc<str>,
    engine: Arc<EngineProxy>,
    /// Returns `true` if the container with this complete ID belongs to a task of this node.
    is_task_container: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// Receives images from other nodes. `None` if this node cannot do this.
    fetcher: Option<ImageFetcher>,
    storage: Option<Arc<dyn NodeStorage>>,
    program: Option<Arc<dyn NodeProgram>>,
    /// Answers the requests for tasks that run as processes.
    processes: Option<ProcessTaskServer>,
    tasks: BackgroundTasks,
    permits: Arc<Semaphore>,
}

/// The engine's response to `/exec/{id}/json`, which describes a command in a container. Only the container ID is
/// needed.
#[derive(Deserialize)]
struct ExecDescription {
    #[serde(rename = "ContainerID")]
    container_id: String,
}

impl TaskContainerServer {
    pub fn new(
        hostname: &str,
        engine: EngineSettings,
        is_task_container: Arc<dyn Fn(&str) -> bool + Send + Sync>,
        tasks: BackgroundTasks,
    ) -> Self {
        Self {
            hostname: hostname.into(),
            engine: Arc::new(EngineProxy::new(engine, tasks.clone())),
            is_task_container,
            fetcher: None,
            storage: None,
            program: None,
            processes: None,
            tasks,
            permits: Arc::new(Semaphore::new(ENGINE_STREAMS_MAX)),
        }
    }

    /// Sets the function that receives images from other nodes.
    pub fn with_image_fetcher(self, fetcher: ImageFetcher) -> Self {
        Self { fetcher: Some(fetcher), ..self }
    }

    /// Also answers the requests about the disk of this node.
    pub fn with_storage(self, storage: Arc<dyn NodeStorage>) -> Self {
        Self { storage: Some(storage), ..self }
    }

    /// Also lets managers upgrade this node.
    pub fn with_program(self, program: Arc<dyn NodeProgram>) -> Self {
        Self { program: Some(program), ..self }
    }

    /// Also gives managers access to the tasks of this node that run as processes.
    pub fn with_process_tasks(self, processes: ProcessTaskServer) -> Self {
        Self { processes: Some(processes), ..self }
    }

    /// Serves the requests on a stream that a manager has opened. An upgraded connection continues in the background.
    pub async fn serve(&self, stream: TransportStream) {
        let connection = ApiClientConnection::admit(&self.permits);
        let service = service_fn(|request: Request<Incoming>| {
            let connection = connection.clone();
            async move {
                let result = match connection {
                    Some(connection) => self.answer(request, connection).await,
                    None => Err(ApiError::unavailable(format!(
                        "too many requests for containers: at most {ENGINE_STREAMS_MAX} can run at the same time"
                    ))),
                };
                let response = result.unwrap_or_else(|error| {
                    let message = format!("node {}: {}", self.hostname, error.message);
                    response::error(ApiError { message, ..error })
                });
                Ok::<_, Infallible>(response)
            }
        });
        let io = TokioIo::new(tokio::io::join(stream.recv, stream.send));
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(API_HEAD_TIME_MAX);
        if let Err(error) = server.serve_connection(io, service).with_upgrades().await {
            debug!(error = %Report(&error), "stream to the Docker Engine failed");
        }
    }

    async fn answer(&self, request: Request<Incoming>, connection: ApiClientConnection) -> ApiResult {
        let target = RequestTarget::parse(request.uri())?;
        if target.segments == FETCH_PATH && request.method() == Method::POST {
            return fetch::serve(self.fetcher.as_ref(), &target.query, &self.tasks);
        }
        if let Some(storage) = &self.storage {
            if target.segments == DISK_PATH && request.method() == Method::GET {
                return response::json(&storage::usage(&**storage, &self.engine).await);
            }
            if target.segments == BUILT_PATH && request.method() == Method::POST {
                let query = &target.query;
                let names = Vec::from_iter(target.query.all("name"));
                storage.record_build(query.get("id"), query.flag("new"), &names);
                return response::json(&());
            }
        }
        let request = request.map(|body| body.map_err(Into::into).boxed());
        if target.segments == PROGRAM_PATH {
            return program::serve(self.program.clone(), &target.query, request).await;
        }
        if let Some(processes) = &self.processes
            && let Some(task) = processes.find(&target.segments)
        {
            return processes.answer(ProcessCall { task, target, request, connection }).await;
        }
        if is_cluster_view(request.headers()) {
            if ClusterViewRequest::of(request.method(), &target.segments).is_none() {
                return Err(ApiError::not_found("this request is not available to other nodes"));
            }
        } else if !is_image_request(request.method(), &target.segments) {
            self.check(&target.segments).await?;
        }
        self.engine.forward(&target, request, connection).await
    }

    /// Rejects a request unless it is for the container of a task, or for a command in such a container.
    async fn check(&self, path: &[String]) -> Result<(), ApiError> {
        let container = match path {
            [collection, id, ..] if collection == "containers" => id.clone(),
            [collection, id, ..] if collection == "exec" => self.container_of_exec(id).await?,
            _ => {
                return Err(ApiError::not_found("only the containers of tasks are available to other nodes"));
            }
        };
        if (self.is_task_container)(&container) {
            return Ok(());
        }
        Err(ApiError::no_such_container(format!(
            "{container}. Either its task was removed, or it never belonged to a task"
        )))
    }

    async fn container_of_exec(&self, id: &str) -> Result<String, ApiError> {
        let unknown = || ApiError::not_found(format!("No such exec instance: {id}"));
        if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(unknown());
        }
        match self.engine.get_json::<ExecDescription>(&format!("/exec/{id}/json")).await {
            Ok(exec) => Ok(exec.container_id),
            Err(EngineError::ErrorStatus { status: StatusCode::NOT_FOUND, .. }) => Err(unknown()),
            Err(error) => Err(ApiError::unavailable(Report(&error).to_string())),
        }
    }
}

/// Returns `true` for requests that list, inspect, read or remove images. Managers read an image to find out what it
/// contains (`engine::image_content`).
fn is_image_request(method: &Method, path: &[String]) -> bool {
    match path {
        [collection, _, ..] if collection != "images" => false,
        [_, .., last] if last == "json" => method == Method::GET,
        [_, _, .., last] if last == "get" => method == Method::GET,
        [_, _, ..] => method == Method::DELETE,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_can_read_and_remove_images() {
        #[rustfmt::skip]
        let cases = [
            ("GET",    "images/json",             true),
            ("GET",    "images/shop:1/json",      true),
            ("GET",    "images/r:5000/shop/json", true),
            ("DELETE", "images/r:5000/shop:1",    true),
            ("DELETE", "images",                  false),
            ("GET",    "images/shop:1/get",       true),
            ("POST",   "images/shop:1/get",       false),
            ("GET",    "images/get",              false),
            ("POST",   "images/create",           false),
            ("POST",   "images/shop:1/json",      false),
            ("DELETE", "volumes/data",            false),
            ("GET",    "containers/json",         false),
        ];
        for (method, path, expected) in cases {
            let path: Vec<String> = path.split('/').map(Into::into).collect();
            let method = method.parse().expect("valid method");
            assert_eq!(is_image_request(&method, &path), expected, "{method} {path:?}");
        }
    }
}
