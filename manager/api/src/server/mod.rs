//! Listeners of the API. They limit the number of connections, close connections of clients that are too slow, and shut
//! down gracefully. This module contains the listener on the Unix sockets, `tcp` the listener for remote clients, and
//! `nodes` receives requests of users of other nodes. `access_changes` detects when open connections must be checked.

mod access_changes;
mod nodes;
mod tcp;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use model::error_chain::Report;
use model::identity::ApiServerNames;
use model::limits::{API_HEAD_TIME_MAX, API_WRITE_STALL_MAX};
use model::object::task_socket::TaskGrant;
use system::open_files::FileShares;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use transport::IncomingStream;

use crate::access::caller::{ApiCaller, CallerIdentity};
use crate::audit::Audit;
use crate::context::ApiContext;
use crate::engine::proxy::EngineSettings;
use crate::host::ApiHost;
use crate::http::body::HttpBody;
use crate::http::connection::{ApiClientConnection, SocketScope};
use crate::http::error::ApiError;
use crate::http::response;
use crate::http::stall::StallTimeoutStream;
use crate::http::unread_body::UnreadBody;
use crate::router::Router;
use crate::server::access_changes::close_after_grant;
use crate::server::tcp::TcpApiServer;
use crate::worker_access::apply_headers;

/// Maximum number of clients of the local socket that get an error response at the same time because too many
/// connections are open. Further connections are closed without a response.
const API_REFUSALS_MAX: usize = 64;
/// Maximum number of connections of all tasks with the same role. Further ones get an error.
const TASK_CONNECTIONS_MAX: usize = 64;
/// API connections that each task may open beyond `TASK_CONNECTIONS_MAX`, so that other tasks cannot lock it out.
const TASK_CONNECTIONS_RESERVED: usize = 8;
/// Maximum size of the request line and the headers of an API request. The value is large because `docker build`
/// sends its build arguments there.
const API_HEAD_BYTES_MAX: usize = 256 << 10;
/// How long open API connections can continue when the daemon stops.
const API_STOP_TIME_MAX: Duration = Duration::from_secs(2);

/// The socket of one task.
pub struct TaskListener {
    pub listener: UnixListener,
    pub grant: TaskGrant,
    /// Is cancelled when the task begins to stop. This also closes its connections.
    pub closed: CancellationToken,
}

/// Limits the connections of one socket. Clones share the limit.
#[derive(Clone)]
struct SocketLimit {
    connections_max: usize,
    permits: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
}

impl SocketLimit {
    fn new(connections_max: usize) -> Self {
        let permits = Arc::new(Semaphore::new(connections_max));
        Self { connections_max, permits, refusals: Arc::new(Semaphore::new(API_REFUSALS_MAX)) }
    }
}

/// The API of one node. Its clones can serve several listeners.
#[derive(Clone)]
pub struct ApiServer {
    router: Arc<Router>,
    tasks: BackgroundTasks,
}

impl ApiServer {
    pub fn new(host: Arc<dyn ApiHost>, engine: EngineSettings, audit: Audit, tasks: BackgroundTasks) -> Self {
        let context = ApiContext::new(host, engine, audit, tasks.clone());
        Self { router: Arc::new(Router::new(context)), tasks }
    }

    /// Serves clients on a Unix socket until the API stops.
    pub fn serve_socket(self, listener: UnixListener) -> BoxFuture<'static, ()> {
        self.serve_socket_with(listener, SocketScope::Node)
    }

    /// Serves clients on the Unix socket `cluster.sock` until the API stops. Requests on this socket concern the
    /// containers, images and volumes of all nodes.
    pub fn serve_cluster_socket(self, listener: UnixListener) -> BoxFuture<'static, ()> {
        self.serve_socket_with(listener, SocketScope::Cluster)
    }

    /// Serves the tasks of this node on their sockets, with the same view as on `cluster.sock`.
    pub fn serve_tasks(self, mut sockets: mpsc::Receiver<TaskListener>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { router, tasks } = self;
            let mut limits = BTreeMap::new();
            while let Some(Some(socket)) = tasks.token().run_until_cancelled(sockets.recv()).await {
                let TaskListener { listener, grant, closed } = socket;
                let limit =
                    limits.entry(grant.role).or_insert_with(|| SocketLimit::new(TASK_CONNECTIONS_MAX));
                let accepting = accept(
                    listener,
                    SocketScope::Cluster,
                    Some((grant, closed.clone())),
                    limit.clone(),
                    router.clone(),
                    tasks.clone(),
                );
                tasks.spawn(async move {
                    closed.run_until_cancelled(accepting).await;
                });
            }
        })
    }

    fn serve_socket_with(self, listener: UnixListener, scope: SocketScope) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { router, tasks } = self;
            tokio::select! {
                () = tasks.stopping() => return,
                () = router.query_engine_version() => {}
            }
            let limit = SocketLimit::new(FileShares::current().api_connections);
            accept(listener, scope, None, limit, router, tasks).await;
        })
    }

    /// Serves the users of other nodes until the API stops. Each stream contains one request that a node has forwarded.
    pub fn serve_nodes(self, streams: mpsc::Receiver<IncomingStream>) -> BoxFuture<'static, ()> {
        Box::pin(nodes::serve(self.router, self.tasks, streams))
    }

    /// Returns the same API for listeners that stop with `tasks`.
    pub fn with_tasks(&self, tasks: BackgroundTasks) -> Self {
        Self { router: self.router.clone(), tasks }
    }

    /// Serves clients with certificates on TCP until the API stops.
    pub fn serve_tcp(self, listener: TcpListener, names: ApiServerNames) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            TcpApiServer::new(self.router, self.tasks, names).serve(listener).await;
        })
    }
}

/// Serves the API on a Unix socket, without an audit log, until `tasks` stops. Used by the tests of the API.
pub async fn serve(
    listener: UnixListener,
    host: Arc<dyn ApiHost>,
    engine: EngineSettings,
    tasks: BackgroundTasks,
) {
    ApiServer::new(host, engine, Audit::default(), tasks).serve_socket(listener).await;
}

async fn accept(
    listener: UnixListener,
    scope: SocketScope,
    of_task: Option<(TaskGrant, CancellationToken)>,
    limit: SocketLimit,
    router: Arc<Router>,
    tasks: BackgroundTasks,
) {
    let path =
        listener.local_addr().ok().and_then(|addr| addr.as_pathname().map(|path| path.display().to_string()));
    let path = path.map_or_else(|| "unix".into(), |path| format!("unix://{path}"));
    let SocketLimit { connections_max, permits, refusals } = limit;
    let reserved = Arc::new(Semaphore::new(if of_task.is_some() { TASK_CONNECTIONS_RESERVED } else { 0 }));
    loop {
        let stream = tokio::select! {
            () = tasks.stopping() => return,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                Err(error) => {
                    warn!(error = %Report(&error), "could not accept API connection");
                    // If a connection cannot be accepted, this process usually has no free file descriptors. Wait until
                    // other connections end and release theirs.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            },
        };
        let caller = match of_task.as_ref().map(|(grant, _)| *grant) {
            Some(grant) => ApiCaller { from: path.clone(), who: CallerIdentity::Task { grant, node: None } },
            None => ApiCaller::of_socket(&path, &stream),
        };
        if let Some(admitted) =
            ApiClientConnection::admit(&reserved).or_else(|| ApiClientConnection::admit(&permits))
        {
            let cut = of_task.as_ref().map_or(admitted.cut.clone(), |(_, closed)| closed.child_token());
            let admitted = ApiClientConnection { scope, cut, ..admitted };
            tasks.spawn(connection(stream, router.clone(), admitted, Arc::new(caller), tasks.clone()));
        } else if let Ok(permit) = refusals.clone().try_acquire_owned() {
            warn!(connections = connections_max, "rejected API connection, too many are open");
            tasks.spawn_until_stopped(refuse(stream, connections_max, permit));
        }
    }
}

/// Serves the requests on one connection until the client disconnects, its access is revoked, or the API stops.
pub(crate) async fn connection<S>(
    stream: S,
    router: Arc<Router>,
    admitted: ApiClientConnection,
    caller: Arc<ApiCaller>,
    tasks: BackgroundTasks,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let cut = admitted.cut.clone();
    let stream = StallTimeoutStream::new(stream, API_WRITE_STALL_MAX, admitted.may_pause.clone());
    let is_watched = AtomicBool::new(false);
    let service = service_fn(move |request: Request<Incoming>| {
        let router = router.clone();
        let mut admitted = admitted.clone();
        let mut request = request.map(|body| body.map_err(Into::into).boxed());
        let caller = apply_headers(&mut request, &mut admitted, caller.clone());
        // A local connection has one role, and needs one watcher. A forwarded request has its role in a header.
        if caller.is_task() && (caller.is_on_other_node() || !is_watched.swap(true, Ordering::Relaxed)) {
            router.context.tasks.spawn_until_stopped(close_after_grant(
                router.clone(),
                caller.clone(),
                &admitted,
            ));
        }
        async move {
            let unread = UnreadBody::watch(request.body_mut());
            let response = router.answer(request, admitted, caller).await;
            let is_error = response.status().is_client_error() || response.status().is_server_error();
            // After a body that is too large or too slow, the connection closes on purpose.
            if is_error && !response.headers().contains_key(CONNECTION) {
                unread.discard().await;
            }
            Ok::<_, Infallible>(response)
        }
    });
    let connection = builder().serve_connection(TokioIo::new(stream), service).with_upgrades();
    tokio::pin!(connection);
    let served = tokio::select! {
        served = connection.as_mut() => served,
        () = cut.cancelled() => return,
        () = tasks.stopping() => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(API_STOP_TIME_MAX, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = served {
        debug!(error = %Report(&error), "API connection failed");
    }
}

fn builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(API_HEAD_TIME_MAX).max_buf_size(API_HEAD_BYTES_MAX);
    builder
}

/// Responds with an error to a client that connects while `connections_max` connections of all clients are open.
/// Otherwise, the client would wait without a message.
async fn refuse(stream: UnixStream, connections_max: usize, permit: OwnedSemaphorePermit) {
    let service = service_fn(|_| async move { Ok::<_, Infallible>(refusal(connections_max)) });
    let refusing = builder().serve_connection(TokioIo::new(stream), service);
    let _ = tokio::time::timeout(Duration::from_secs(1), refusing).await;
    drop(permit);
}

fn refusal(connections_max: usize) -> Response<HttpBody> {
    let mut response = response::error(ApiError::unavailable(format!(
        "too many connections to this node: at most {connections_max} are allowed"
    )));
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
