//! Connections to tasks, which are kept open for further requests.
//!
//! hyper uses each connection through a pipe in memory, whose other end is forwarded like a client of a published
//! port. Statistics therefore work in the same way, and a stopping task waits for these connections.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use model::object::{ServiceId, TaskId};
use model::wire::http::HttpRoute;
use model::wire::mesh::{EndpointState, MeshAccess, RoutedEndpoint};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout};

use super::body::HttpBody;
use super::request::side;
use super::server::StreamSpawner;
use crate::activity::ConnectionActivity;
use crate::balancer::TaskLoad;
use crate::connect::TaskConnection;
use crate::forward::EARLY_RESPONSE_WAIT;
use crate::shares::ResourceShare;
use crate::table::MeshTable;
use crate::{TrafficState, listen};

/// Idle connections are closed after this time, which is shorter than the limit of most servers.
const IDLE_TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum number of idle connections to a port of a task. At the limit, the oldest one is closed.
const IDLE_CONNECTIONS_MAX: usize = 128;
const PIPE_BYTES: usize = 64 << 10;

type IdleConnections = VecDeque<(http1::SendRequest<HttpBody>, Instant)>;

/// The idle connections by service, task and port, the oldest first.
#[derive(Default)]
pub struct ConnectionPool(Mutex<HashMap<(ServiceId, TaskId, u16), IdleConnections>>);

impl ConnectionPool {
    /// Closes expired connections, and those that would delay the stop of their task.
    pub fn close_unneeded(&self, table: &MeshTable) {
        self.0.lock().expect("no holder panics").retain(|(service, task, _), idle| {
            idle.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < IDLE_TIME_MAX);
            let endpoint = table.service(*service).and_then(|known| known.endpoint(*task));
            !idle.is_empty() && endpoint.is_some_and(|endpoint| endpoint.state != EndpointState::Leaving)
        });
    }
}

/// A connection that one request uses. It counts as load of its task, and returns to the pool when it is dropped.
pub struct BorrowedConnection {
    inner: Arc<TrafficState>,
    service: ServiceId,
    pub task: TaskId,
    pub version: u64,
    port: u16,
    sender: Option<TaskSender>,
    pub load: TaskLoad,
}

enum TaskSender {
    Http1(http1::SendRequest<HttpBody>),
    /// Is used for one request. Most requests of gRPC cannot be repeated, and need a new connection anyway.
    Http2(http2::SendRequest<HttpBody>),
}

impl BorrowedConnection {
    pub(super) fn idle(inner: &Arc<TrafficState>, endpoint: &RoutedEndpoint, port: u16) -> Option<Self> {
        let RoutedEndpoint { service, task, version, .. } = *endpoint;
        let sender = {
            let mut pool = inner.http.pool.0.lock().expect("no holder panics");
            let idle = pool.get_mut(&(service, task, port))?;
            idle.remove(idle.iter().rposition(|(sender, _)| sender.is_ready())?)?.0
        };
        let sender = Some(TaskSender::Http1(sender));
        Some(Self {
            inner: inner.clone(),
            service,
            task,
            version,
            port,
            sender,
            load: TaskLoad::new(inner, task),
        })
    }

    pub(super) async fn open(
        inner: &Arc<TrafficState>,
        TaskConnection { end, busy, tally }: TaskConnection,
        share: ResourceShare,
        route: &HttpRoute,
    ) -> Option<Self> {
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let has_failed = Arc::new(AtomicBool::new(false));
        let (recv, send) = tokio::io::split(near);
        let near = tokio::io::join(recv.chain(EndOfPipe(has_failed.clone())), send);
        inner.tasks.spawn_until_stopped(async move {
            let mut far = side(far);
            let flow = ConnectionActivity::new(MeshAccess::Route, &share.progress, Some(&tally));
            let result = listen::forward_to_end(&mut far, end, &flow, &share).await;
            has_failed.store(result.is_err(), Ordering::Release);
            // hyper would discard an early response if the rest of its request could not be written.
            let _ = far.send.shutdown().await;
            let _ =
                timeout(EARLY_RESPONSE_WAIT, tokio::io::copy(&mut far.recv, &mut tokio::io::sink())).await;
        });
        let near = TokioIo::new(near);
        let task = busy.task;
        // Errors of a connection reach its request.
        let sender = if route.is_h2c {
            let (sender, connection) =
                http2::handshake(StreamSpawner(inner.tasks.clone()), near).await.ok()?;
            inner.tasks.spawn_until_stopped(async move { drop(connection.await) });
            TaskSender::Http2(sender)
        } else {
            let (sender, connection) =
                http1::Builder::new().max_buf_size(PIPE_BYTES).handshake(near).await.ok()?;
            inner.tasks.spawn_until_stopped(async move { drop(connection.with_upgrades().await) });
            TaskSender::Http1(sender)
        };
        let version =
            inner.table.borrow().service(route.service).and_then(|known| Some(known.endpoint(task)?.version));
        let version = version.unwrap_or_default();
        let sender = Some(sender);
        Some(Self {
            inner: inner.clone(),
            service: route.service,
            task,
            version,
            port: route.port,
            sender,
            load: busy,
        })
    }

    pub async fn send(&mut self, request: Request<HttpBody>) -> hyper::Result<Response<Incoming>> {
        match self.sender.as_mut().expect("only `drop` takes the sender") {
            TaskSender::Http1(sender) => sender.send_request(request).await,
            TaskSender::Http2(sender) => sender.send_request(request).await,
        }
    }
}

/// Reports the failure of a connection after its data, so that a truncated response does not look complete.
struct EndOfPipe(Arc<AtomicBool>);

impl AsyncRead for EndOfPipe {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(if self.0.load(Ordering::Acquire) {
            Err(io::ErrorKind::ConnectionReset.into())
        } else {
            Ok(())
        })
    }
}

impl Drop for BorrowedConnection {
    /// If the response is incomplete, hyper closes the connection, which then never becomes ready again.
    fn drop(&mut self) {
        let Some(TaskSender::Http1(sender)) = self.sender.take() else { return };
        if !sender.is_closed() {
            let mut pool = self.inner.http.pool.0.lock().expect("no holder panics");
            let idle = pool.entry((self.service, self.task, self.port)).or_default();
            if idle.len() >= IDLE_CONNECTIONS_MAX {
                idle.pop_front();
            }
            idle.push_back((sender, Instant::now()));
        }
    }
}
