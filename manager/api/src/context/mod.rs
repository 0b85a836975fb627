//! Parameters of request handlers: `ApiContext` with what all requests share, and `ApiCall` with one request.

mod change;
mod locations;
mod shared_lookups;
mod view;

use std::sync::Arc;

use common::shutdown::BackgroundTasks;
use hyper::header::HeaderMap;
use hyper::{Method, Request};
use model::limits::API_LARGE_BODIES_MAX;
use model::object::AccessRole;
use model::object::image::ImageContent;
use tokio::sync::Semaphore;

use crate::access::caller::ApiCaller;
use crate::audit::Audit;
use crate::engine::proxy::{EngineProxy, EngineSettings};
use crate::host::{ApiHost, ClusterControl};
use crate::http::body::{HttpBody, empty_body, from_json, read_whole_body};
use crate::http::connection::ApiClientConnection;
use crate::http::error::ApiError;
use crate::http::json::RequestBody;
use crate::http::request::{Query, RequestTarget};
pub(crate) use change::change;
use locations::ContainerLocations;
use shared_lookups::SharedLookups;
pub(crate) use view::ClusterView;

/// Maximum number of API requests that read all tasks at the same time. Further requests wait.
const API_COMPUTATIONS_MAX: usize = 2;
/// Maximum number of backups and restores that one daemon processes at the same time. Further ones are rejected.
const BACKUPS_AT_ONCE_MAX: usize = 2;

/// State that all request handlers share.
pub(crate) struct ApiContext {
    pub host: Arc<dyn ApiHost>,
    pub engine: Arc<EngineProxy>,
    pub tasks: BackgroundTasks,
    /// Permits for request bodies over `API_SMALL_BODY_BYTES_MAX`, which limit the memory for bodies.
    pub large_bodies: Semaphore,
    /// Permits for backups and restores in progress.
    pub backups: Arc<Semaphore>,
    /// Limits how many functions `compute` runs at the same time.
    computations: Arc<Semaphore>,
    pub audit: Audit,
    /// Nodes of the containers that `cluster.sock` has listed.
    pub container_locations: ContainerLocations,
    pub image_lookups: SharedLookups<Option<ImageContent>>,
}

impl ApiContext {
    pub fn new(host: Arc<dyn ApiHost>, engine: EngineSettings, audit: Audit, tasks: BackgroundTasks) -> Self {
        Self {
            host,
            engine: Arc::new(EngineProxy::new(engine, tasks.clone())),
            tasks,
            large_bodies: Semaphore::new(API_LARGE_BODIES_MAX),
            backups: Arc::new(Semaphore::new(BACKUPS_AT_ONCE_MAX)),
            computations: Arc::new(Semaphore::new(API_COMPUTATIONS_MAX)),
            audit,
            container_locations: ContainerLocations::default(),
            image_lookups: SharedLookups::new(),
        }
    }

    /// Returns the interface to the cluster, or an error if this node is not an active manager.
    pub fn control(&self) -> Result<Arc<dyn ClusterControl>, ApiError> {
        view::control(&*self.host)
    }

    /// Runs `function` on a separate thread. Used for functions that read all tasks, which can take many milliseconds
    /// in a large cluster. At most `API_COMPUTATIONS_MAX` functions run at once, because clients repeat such requests
    /// all the time.
    pub async fn compute<T: Send + 'static>(
        &self,
        function: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let permit = self.computations.clone().acquire_owned().await.expect("the semaphore is never closed");
        let computing = tokio::task::spawn_blocking(move || {
            let _permit = permit; // held until the function ends, even if the client disconnects
            function()
        });
        computing.await.map_err(|_| ApiError::internal("the request has failed: see the log of this node"))
    }
}

/// One request to an endpoint, with its caller and its connection.
pub(crate) struct ApiCall {
    pub target: RequestTarget,
    /// Name or ID of the object in the path, such as `web` in `/services/web/logs`. Empty if the path contains none.
    pub name: String,
    pub request: Request<HttpBody>,
    pub caller: Arc<ApiCaller>,
    pub connection: ApiClientConnection,
}

impl ApiCall {
    pub fn method(&self) -> &Method {
        self.request.method()
    }

    pub fn query(&self) -> &Query {
        &self.target.query
    }

    pub fn headers(&self) -> &HeaderMap {
        self.request.headers()
    }

    pub fn role(&self) -> AccessRole {
        self.caller.role().unwrap_or(AccessRole::Viewer)
    }

    /// Removes the body from the request and returns it.
    pub fn take_body(&mut self) -> HttpBody {
        std::mem::replace(self.request.body_mut(), empty_body())
    }

    /// Reads and parses the JSON body of the request. Its size and the time to receive it are limited.
    pub async fn json<T: RequestBody>(&mut self, context: &ApiContext) -> Result<T, ApiError> {
        from_json(&read_whole_body(self.take_body(), &context.large_bodies).await?)
    }
}
