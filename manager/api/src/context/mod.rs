//! Parameters of request handlers: `ApiContext` with what all requests share, and `ApiCall` with one request.

mod change;
mod limited;
mod locations;
mod shared_lookups;
mod view;

use std::borrow::Cow;
use std::sync::Arc;

use hyper::header::{HeaderMap, USER_AGENT};
use hyper::{Method, Request};
use model::limits::API_LARGE_BODIES_MAX;
use model::object::AccessRole;
use model::object::image::ImageContent;
use model::object::stack_access::StackScope;
use system::permits::PermitPool;
use system::shutdown::BackgroundTasks;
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
use limited::LimitedControl;
pub(crate) use limited::StackLimit;
use locations::ContainerLocations;
use shared_lookups::SharedLookups;
pub(crate) use view::ClusterView;

/// Maximum number of API requests that read all tasks at the same time. Further requests wait.
const API_COMPUTATIONS_MAX: usize = 2;
/// Maximum number of backups and restores that one daemon processes at the same time. Further ones are rejected.
const BACKUPS_AT_ONCE_MAX: usize = 2;
/// Maximum number of images that one daemon receives from clients at the same time. Further uploads are rejected.
const UPLOADS_MAX: usize = 8;
const UPLOADS_PER_CALLER_MAX: usize = 3;

/// State that all request handlers share, and the limit of the current caller.
#[derive(Clone)]
pub(crate) struct ApiContext {
    pub host: Arc<dyn ApiHost>,
    pub engine: Arc<EngineProxy>,
    pub tasks: BackgroundTasks,
    /// Permits for request bodies over `API_SMALL_BODY_BYTES_MAX`, which limit the memory for bodies.
    pub large_bodies: Arc<Semaphore>,
    /// Permits for backups and restores in progress.
    pub backups: Arc<Semaphore>,
    /// Permits for uploads of images, by the name of the caller.
    pub uploads: Arc<PermitPool<String>>,
    /// Limits how many functions `compute` runs at the same time.
    computations: Arc<Semaphore>,
    pub audit: Audit,
    /// Nodes of the containers that `cluster.sock` has listed.
    pub container_locations: Arc<ContainerLocations>,
    pub image_lookups: Arc<SharedLookups<Option<ImageContent>>>,
    /// `None` if the caller may see the whole cluster.
    pub limit: Option<StackLimit>,
}

impl ApiContext {
    pub fn new(host: Arc<dyn ApiHost>, engine: EngineSettings, audit: Audit, tasks: BackgroundTasks) -> Self {
        Self {
            host,
            engine: Arc::new(EngineProxy::new(engine, tasks.clone())),
            tasks,
            large_bodies: Arc::new(Semaphore::new(API_LARGE_BODIES_MAX)),
            backups: Arc::new(Semaphore::new(BACKUPS_AT_ONCE_MAX)),
            computations: Arc::new(Semaphore::new(API_COMPUTATIONS_MAX)),
            uploads: PermitPool::new(UPLOADS_MAX, UPLOADS_PER_CALLER_MAX),
            audit,
            container_locations: Arc::default(),
            image_lookups: Arc::new(SharedLookups::new()),
            limit: None,
        }
    }

    /// Returns the context for the requests of a caller. A worker does not know the stacks of its tasks, so they get none there.
    pub fn for_caller(&self, caller: &ApiCaller) -> Cow<'_, Self> {
        let role = caller.role().unwrap_or(AccessRole::Viewer);
        if role == AccessRole::Admin {
            return Cow::Borrowed(self);
        }
        match self.host.manager().map_or(StackScope::NONE, |control| caller.stacks(&control.local_tables())) {
            StackScope::Cluster => Cow::Borrowed(self),
            stacks => Cow::Owned(Self { limit: Some(StackLimit { role, stacks }), ..self.clone() }),
        }
    }

    /// Returns the interface to the caller's part of the cluster, or an error if this node is not an active manager.
    pub fn control(&self) -> Result<Arc<dyn ClusterControl>, ApiError> {
        let whole = view::control(&*self.host)?;
        Ok(match self.limit.clone() {
            Some(limit) => Arc::new(LimitedControl { whole, limit }),
            None => whole,
        })
    }

    /// Rejects a limited caller. For responses that do not come from the store, and that describe all stacks.
    pub fn require_whole_cluster(&self) -> Result<(), ApiError> {
        match self.limit {
            Some(_) => Err(ApiError::needs_role(
                "this request concerns all stacks, so it needs an admin or a viewer of the whole cluster",
            )),
            None => Ok(()),
        }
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

    /// Returns `true` for requests of the command `swarm`. Requests of other clients keep Docker's meaning.
    pub fn is_from_swarm(&self) -> bool {
        self.headers().get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"swarm/"))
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
