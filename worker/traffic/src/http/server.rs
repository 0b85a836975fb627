//! Serves the connection of one client: TLS, the version of HTTP, and the limits for slow and idle clients.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::Service;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use model::limits::MESH_STALL_MAX;
use model::object::ServiceId;
use model::object::http::DomainChallenge;
use system::shutdown::BackgroundTasks;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use transport::domain_tls::{DomainHandshake, DomainTls};
use transport::tls::TlsIo;

use super::body::HttpBody;
use super::proxies::is_trusted;
use super::quota::ClientPermit;
use super::request;
use super::routes::RouteIndex;
use super::socket::ClientSocket;
use crate::limits::TrafficLimit;
use crate::progress::Progress;
use crate::shares::ResourceShare;
use crate::{TrafficState, proxy};

/// The connections of clients share their sockets like one service, because their routes are not known yet.
const CLIENTS: ServiceId = ServiceId(0);
/// Maximum time for the TLS handshake, and for the headers of the next request. The connection is then closed.
const HEAD_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum size of the URL and the headers of a request. Larger requests are rejected.
pub(super) const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum number of concurrent requests on a connection with HTTP/2. Further ones wait in the client.
const STREAMS_MAX: u32 = 100;
/// Maximum size of the data that waits for the client of one request with HTTP/2.
const STREAM_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Maximum size of the request bodies that wait for tasks, on one connection with HTTP/2.
const WINDOW_BYTES_MAX: u32 = 256 << 10;
/// Maximum number of connections, and of requests in progress, of a client that is no trusted proxy. Further ones are
/// rejected.
const CLIENT_LOAD_MAX: usize = 1_000;
/// How long an ACME server waits for a challenge that has not reached this node yet.
const CHALLENGE_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of requests of one client, and of all clients, that wait for a challenge. They have passed no limit of a
/// route yet. Further ones do not wait.
const CLIENT_CHALLENGE_WAITS_MAX: usize = 4;
const CHALLENGE_WAITS_MAX: usize = 256;

/// The connection of a client. Each request that is in progress has a reference to it.
pub struct HttpClientConnection {
    pub inner: Arc<TrafficState>,
    pub peer: SocketAddr,
    pub is_tls: bool,
    requests: AtomicU64,
    load_max: usize,
    pub share: ResourceShare,
    _permit: ClientPermit,
}

/// Lets a request for a route proceed. Its units are released when this value is dropped.
pub struct RequestPermit {
    pub share: ResourceShare,
    _of_client: ClientPermit,
    /// Keeps the connection from counting as idle.
    _connection: Arc<HttpClientConnection>,
}

impl HttpClientConnection {
    /// Returns `None` if the client or the service has too many requests in progress. `client` is the address behind a trusted
    /// proxy.
    pub fn admit(self: &Arc<Self>, service: ServiceId, client: IpAddr) -> Option<RequestPermit> {
        let TrafficState { http, drops, .. } = &*self.inner;
        let of_client = http.client_requests.take(self.peer.ip(), self.load_max, usize::MAX);
        let of_client = drops.count_refusal(TrafficLimit::HttpRequests, of_client)?;
        let share = http.requests.take(service, client, Progress::of_request(&self.share.progress))?;
        Some(RequestPermit { share, _of_client: of_client, _connection: self.clone() })
    }
}

#[derive(Clone)]
pub struct StreamSpawner(pub BackgroundTasks);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamSpawner {
    fn execute(&self, future: F) {
        self.0.spawn_until_stopped(future);
    }
}

pub(crate) async fn serve(
    inner: &Arc<TrafficState>,
    mut stream: TcpStream,
    mut peer: SocketAddr,
    is_tls: bool,
) -> io::Result<()> {
    if is_trusted(inner, peer.ip()) {
        let _waiting =
            inner.shares.take(CLIENTS, peer.ip(), Progress::new()).ok_or(io::ErrorKind::ConnectionRefused)?;
        peer = timeout(HEAD_TIME_MAX, Box::pin(proxy::read_if_present(&mut stream))).await??.unwrap_or(peer);
    }
    let load_max = if is_trusted(inner, peer.ip()) { usize::MAX } else { CLIENT_LOAD_MAX };
    let permit = inner.http.connections.take(peer.ip(), load_max, usize::MAX);
    let permit = inner
        .drops
        .count_refusal(TrafficLimit::HttpConnections, permit)
        .ok_or(io::ErrorKind::ConnectionRefused)?;
    let progress = Progress::new();
    let share =
        inner.shares.take(CLIENTS, peer.ip(), progress.clone()).ok_or(io::ErrorKind::ConnectionRefused)?;
    // The kernel closes the connection of a client that does not read.
    rustix::net::sockopt::set_tcp_user_timeout(&stream, MESH_STALL_MAX.as_millis() as u32)?;
    let socket = ClientSocket { stream, progress: progress.clone() };
    // The future is boxed, so that idle connections do not keep its memory.
    let (stream, is_http2) = tokio::select! {
        opened = timeout(HEAD_TIME_MAX, Box::pin(open(inner, socket, peer.ip(), is_tls))) => opened??,
        error = progress.wait_until_cut() => return Err(error),
    };
    let client = Arc::new(HttpClientConnection {
        inner: inner.clone(),
        peer,
        is_tls,
        requests: AtomicU64::new(0),
        load_max,
        share,
        _permit: permit,
    });
    let stream = TokioIo::new(stream);
    let serving: BoxFuture<'_, hyper::Result<()>> = if is_http2 {
        Box::pin(serve_http2(client, stream))
    } else {
        Box::pin(
            http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEAD_TIME_MAX)
                .max_buf_size(HEAD_BYTES_MAX)
                .serve_connection(stream, ClientService { client, is_http2 })
                .with_upgrades(),
        )
    };
    tokio::select! {
        biased;
        error = progress.wait_until_cut() => Err(error),
        served = serving => served.map_err(io::Error::other),
    }
}

/// Returns the decrypted connection, and `true` if it uses HTTP/2.
async fn open(
    inner: &TrafficState,
    socket: ClientSocket,
    client: IpAddr,
    is_tls: bool,
) -> io::Result<(Box<dyn TlsIo>, bool)> {
    if !is_tls {
        let mut start = [0; 4];
        socket.stream.peek(&mut start).await?;
        return Ok((Box::new(socket), start == *b"PRI "));
    }
    let handshake = DomainHandshake::begin(socket).await?;
    let domain = handshake.domain();
    if handshake.is_challenge() {
        let challenge = find_challenge(inner, client, &domain, None).await;
        if let Some(tls) =
            challenge.and_then(|found| DomainTls::for_challenge(&domain, &found.key_authorization))
        {
            handshake.finish(tls).await?.0.shutdown().await?;
        }
        return Err(io::Error::other("the connection was only for a challenge"));
    }
    let tls = inner.http.routes.borrow().certificate(&domain);
    let tls = tls.or_else(|| inner.http.untrusted.get_or_init(DomainTls::untrusted).clone());
    handshake.finish(tls.ok_or(io::ErrorKind::Unsupported)?).await
}

/// Returns the challenge of a domain whose certificate the cluster orders.
pub(super) async fn find_challenge(
    inner: &TrafficState,
    client: IpAddr,
    domain: &str,
    token: Option<&str>,
) -> Option<DomainChallenge> {
    let find = |routes: &RouteIndex| {
        let challenge = routes.table.domains.get(domain).filter(|known| known.is_managed)?.challenge.as_ref();
        Some(challenge.filter(|challenge| token.is_none_or(|token| token == challenge.token)).cloned())
    };
    let mut routes = inner.http.routes.subscribe();
    let Some(_waiting) = inner.http.challenges.take(client, CLIENT_CHALLENGE_WAITS_MAX, CHALLENGE_WAITS_MAX)
    else {
        return find(&routes.borrow())?;
    };
    let routes =
        timeout(CHALLENGE_WAIT, routes.wait_for(|routes| find(routes) != Some(None))).await.ok()?.ok()?;
    find(&routes)?
}

async fn serve_http2(
    client: Arc<HttpClientConnection>,
    stream: TokioIo<Box<dyn TlsIo>>,
) -> hyper::Result<()> {
    let service = ClientService { client: client.clone(), is_http2: true };
    let connection = http2::Builder::new(StreamSpawner(client.inner.tasks.clone()))
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .initial_connection_window_size(WINDOW_BYTES_MAX)
        .max_send_buf_size(STREAM_BUFFER_BYTES_MAX)
        .keep_alive_interval(MESH_STALL_MAX)
        .serve_connection(stream, service);
    let mut connection = std::pin::pin!(connection);
    let mut requests = 0;
    let mut idle_checks = 0;
    loop {
        if let Ok(result) = timeout(HEAD_TIME_MAX, &mut connection).await {
            return result;
        }
        // The connection is idle if no request has arrived, and only this function and the hyper service
        // refer to `client`.
        let before = std::mem::replace(&mut requests, client.requests.load(Ordering::Relaxed));
        idle_checks = if before == requests && Arc::strong_count(&client) <= 2 { idle_checks + 1 } else { 0 };
        // The last data of a response can still wait for a slow client, which gets time to receive it.
        if HEAD_TIME_MAX * idle_checks > if requests == 0 { HEAD_TIME_MAX } else { MESH_STALL_MAX } {
            return Ok(());
        }
        if idle_checks > 0 || client.inner.retired_at.get().is_some() {
            connection.as_mut().graceful_shutdown();
        }
    }
}

struct ClientService {
    client: Arc<HttpClientConnection>,
    is_http2: bool,
}

impl Service<Request<Incoming>> for ClientService {
    type Response = Response<HttpBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let client = self.client.clone();
        let is_http2 = self.is_http2;
        client.requests.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let mut response = request::respond(&client, request).await;
            // The client sends its next request to the process that has taken over.
            if !is_http2
                && client.inner.retired_at.get().is_some()
                && response.status() != StatusCode::SWITCHING_PROTOCOLS
            {
                response.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("close"));
            }
            Ok(response)
        })
    }
}
