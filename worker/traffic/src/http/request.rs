//! Responds to one request: finds its route, applies the rules of the route, and lets a task respond.
//!
//! The responses of this process name no service, task or node, because anybody can read them.

use std::sync::Arc;

use hyper::body::{Body, Incoming};
use hyper::http::request::Parts;
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode, Uri, Version};
use hyper_util::rt::TokioIo;
use model::wire::mesh::MeshAccess;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout};
use tracing::info;

use super::body::{self, HttpBody};
use super::head::{self, RequestOrigin, RequestTarget};
use super::password::PASSWORD_WAIT;
use super::proxies::is_trusted;
use super::request_id::RequestIds;
use super::routes::ServedRoute;
use super::server::{HEAD_BYTES_MAX, HttpClientConnection, find_challenge};
use super::task::{self, TaskRequest};
use crate::activity::ConnectionActivity;
use crate::forward::{ConnectionSide, forward_connection};
use crate::limits::TrafficLimit;

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// Load balancers check this path, with any domain or none.
const HEALTH_PATH: &str = "/.well-known/swarm/health";
/// Longer paths are truncated in the access log.
const LOGGED_PATH_CHARS_MAX: usize = 500;

/// A response, with the version of the service if a task has sent it.
type VersionedResponse = (Response<HttpBody>, Option<u64>);

pub async fn respond(client: &Arc<HttpClientConnection>, request: Request<Incoming>) -> Response<HttpBody> {
    let inner = &client.inner;
    let arrived = Instant::now();
    let (mut head, content) = request.into_parts();
    // hyper only limits the size of its buffer, and can read beyond the limit.
    if head::size(&head) > HEAD_BYTES_MAX {
        return page(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the headers are too large");
    }
    if head.uri.path() == HEALTH_PATH {
        return if inner.http.routes.borrow().table.drained.contains(&inner.node) {
            page(StatusCode::SERVICE_UNAVAILABLE, "this node is drained")
        } else {
            page(StatusCode::OK, "this node accepts requests")
        };
    }
    let target = match head::target(&head) {
        Ok(target) => target,
        Err(reason) => return page(StatusCode::BAD_REQUEST, reason),
    };
    if let Some(token) = head.uri.path().strip_prefix(CHALLENGE_PATH)
        && let Some(challenge) = find_challenge(inner, client.peer.ip(), &target.domain, Some(token)).await
    {
        return Response::new(body::full(challenge.key_authorization));
    }
    let routes = inner.http.routes.borrow().clone();
    let origin =
        head::origin(&head.headers, client.peer.ip(), client.is_tls, |address| is_trusted(inner, address));
    let find = |is_https, path| routes.find(&target.domain, is_https, path);
    // A proxy in front of this node serves HTTPS at the usual port.
    let https_port = routes.table.https_port.filter(|_| !origin.is_proxied).unwrap_or(443);
    // A route without TLS also gets the requests that a proxy has decrypted.
    let lookup = |path| find(origin.is_https, path).or_else(|| find(false, path).filter(|_| !client.is_tls));
    let served = lookup(head.uri.path());
    if target.plain_path != head.uri.path()
        && served.map(Arc::as_ptr) != lookup(&target.plain_path).map(Arc::as_ptr)
    {
        return page(StatusCode::BAD_REQUEST, "the path is ambiguous");
    }
    let Some(served) = served else {
        return match find(true, head.uri.path()) {
            Some(_) => redirect(&head, &target, https_port),
            None => page(StatusCode::NOT_FOUND, "no route has this domain and path"),
        };
    };
    let route = &served.route;
    let ids = RequestIds::assign(&mut head.headers);
    let method = head.method.clone();
    let uri = head.uri.clone();
    let is_http10 = head.version == Version::HTTP_10;
    let permit = client.admit(route.service, origin.address);
    let (mut response, version) = match &permit {
        None => (page(StatusCode::SERVICE_UNAVAILABLE, "too many requests are in progress"), None),
        Some(_) if route.redirects && !origin.is_https && !route.is_closed => {
            (redirect(&head, &target, https_port), None)
        }
        Some(permit) => match check(client, served, &head, origin, content.size_hint().lower()).await {
            Some(rejection) => (rejection, None),
            None => {
                let result = inner.http.results.begin(
                    route,
                    origin.address,
                    content.is_end_stream().then_some(arrived),
                );
                let request = TaskRequest { route, head, origin, progress: &permit.share.progress };
                let forwarded = forward(client, request, content, &target).await;
                result
                    .end(forwarded.as_ref().map_or_else(|status| *status, |(response, _)| response.status()));
                forwarded.unwrap_or_else(|status| {
                    (page(status, "the service has not responded to this request"), None)
                })
            }
        },
    };
    ids.set_header(response.headers_mut());
    route.response_headers.iter().for_each(|(name, value)| head::set(response.headers_mut(), name, value));
    let status = response.status().as_u16();
    let time = arrived.elapsed();
    inner.http.stats.record(route.service, version, status, time);
    if route.is_logged {
        // The query is left out, because it often contains tokens.
        let path: String = uri.path().chars().take(LOGGED_PATH_CHARS_MAX).collect();
        let host = target.domain.as_str();
        let time_ms = time.as_millis() as u64;
        info!(service.id = %route.service, client = %origin.address, %method, host, path, status, time_ms,
            request_id = ids.request(), traceparent = ids.traceparent(), "HTTP request");
    }
    // The pages of this process keep no permit. Otherwise, clients that never read them could block all routes.
    match permit.filter(|_| version.is_some()) {
        Some(permit) => response.map(|content| body::of_task(content, permit, is_http10)),
        None => response,
    }
}

/// Returns the response if the route rejects the request.
async fn check(
    client: &HttpClientConnection,
    served: &ServedRoute,
    head: &Parts,
    origin: RequestOrigin,
    body_bytes: u64,
) -> Option<Response<HttpBody>> {
    let route = &served.route;
    let with_header = |mut response: Response<HttpBody>, name, value| {
        head::set(response.headers_mut(), name, value);
        Some(response)
    };
    if route.is_closed {
        return Some(page(StatusCode::SERVICE_UNAVAILABLE, "the route is closed"));
    }
    if !route.allowed.is_empty() && !route.allowed.iter().any(|range| range.contains(origin.address)) {
        return Some(page(StatusCode::FORBIDDEN, "this address is not allowed"));
    }
    if !served.admits(origin.address) {
        return with_header(page(StatusCode::TOO_MANY_REQUESTS, "try again later"), "retry-after", "1");
    }
    if !route.users.is_empty() {
        let hashing = &client.inner.http.hashing;
        let tasks = &client.inner.tasks;
        let checking = served.passwords.accepts(&route.users, &head.headers, origin.address, hashing, tasks);
        match timeout(PASSWORD_WAIT, checking).await {
            Ok(Some(true)) => {}
            Ok(Some(false)) => {
                let response = page(StatusCode::UNAUTHORIZED, "a user and a password are required");
                return with_header(response, "www-authenticate", "Basic realm=\"swarm\", charset=\"UTF-8\"");
            }
            Ok(None) | Err(_) => {
                client.inner.drops.add(TrafficLimit::PasswordChecks);
                return Some(page(StatusCode::SERVICE_UNAVAILABLE, "too many passwords are being checked"));
            }
        }
    }
    let is_too_large = route.body_bytes_max.is_some_and(|max| body_bytes > max);
    is_too_large.then(|| page(StatusCode::PAYLOAD_TOO_LARGE, "the request is too large"))
}

async fn forward(
    client: &Arc<HttpClientConnection>,
    TaskRequest { route, mut head, origin, progress }: TaskRequest<'_>,
    content: Incoming,
    target: &RequestTarget,
) -> Result<VersionedResponse, StatusCode> {
    let is_websocket = !route.is_h2c && head::is_websocket(&head.headers);
    let upgrade = head.extensions.remove::<OnUpgrade>().filter(|_| is_websocket);
    let headers = &mut head.headers;
    head::forward_headers(headers, target, origin);
    // The path of `https://example.com` equals `/`, but would be sent as an empty text.
    let mut url =
        head.uri.path_and_query().filter(|path| *path != "/").cloned().map(Uri::from).unwrap_or_default();
    if let Some(prefix) = route.stripped.iter().find(|prefix| url.path().starts_with(prefix.as_str())) {
        let path = head::strip(url.path(), prefix).ok_or(StatusCode::BAD_REQUEST)?;
        url = parse_url(url.query().map_or(path.clone(), |query| format!("{path}?{query}")))?;
        head::set(headers, "x-forwarded-prefix", prefix);
    }
    if !route.users.is_empty() {
        head::set(headers, "authorization", "");
    }
    if upgrade.is_some() {
        set_websocket(headers);
    }
    // Without this header, hyper sends no body with the methods that rarely have one.
    if !route.is_h2c && !content.is_end_stream() && content.size_hint().exact().is_none() {
        head::set(headers, "transfer-encoding", "chunked");
    }
    route.request_headers.iter().for_each(|(name, value)| head::set(headers, name, value));
    if route.is_h2c {
        let host = headers.remove("host").unwrap_or_else(|| target.authority.clone());
        url = parse_url(format!("http://{}{url}", host.to_str().unwrap_or_default()))?;
        head::set(headers, "te", "trailers");
    }
    head.uri = url;
    head.version = if route.is_h2c { Version::HTTP_2 } else { Version::HTTP_11 };
    let (mut response, version) =
        task::send(&client.inner, TaskRequest { route, head, origin, progress }, content).await?;
    head::remove_connection_headers(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let ends =
            upgrade.zip(response.extensions_mut().remove::<OnUpgrade>()).ok_or(StatusCode::BAD_GATEWAY)?;
        set_websocket(response.headers_mut());
        // The body counts as load of the task for as long as it exists.
        let load = std::mem::replace(response.body_mut(), body::full(""));
        client.inner.tasks.spawn_until_stopped(join_websocket(ends, client.clone(), load));
    }
    Ok((response, Some(version)))
}

fn parse_url(text: String) -> Result<Uri, StatusCode> {
    text.try_into().map_err(|_| StatusCode::BAD_REQUEST)
}

fn set_websocket(headers: &mut hyper::HeaderMap) {
    head::set(headers, "connection", "upgrade");
    head::set(headers, "upgrade", "websocket");
}

async fn join_websocket(
    (client, task): (OnUpgrade, OnUpgrade),
    connection: Arc<HttpClientConnection>,
    _load: HttpBody,
) {
    if let Ok((client, task)) = tokio::try_join!(client, task) {
        let mut client = side(TokioIo::new(client));
        let mut task = side(TokioIo::new(task));
        let progress = &connection.share.progress;
        let flow = ConnectionActivity::new(MeshAccess::Published, progress, None);
        if forward_connection(&mut client, &mut task, &flow, None).await.is_err() {
            progress.cut();
        }
    }
}

pub fn side(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
) -> ConnectionSide<Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>> {
    let (recv, send) = tokio::io::split(stream);
    ConnectionSide { recv: Box::new(recv), send: Box::new(send) }
}

fn redirect(head: &Parts, target: &RequestTarget, https_port: u16) -> Response<HttpBody> {
    let port = if https_port == 443 { String::new() } else { format!(":{https_port}") };
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let mut response = page(StatusCode::PERMANENT_REDIRECT, "use HTTPS");
    head::set(response.headers_mut(), "location", &format!("https://{}{port}{path}", target.domain));
    response
}

pub fn page(status: StatusCode, reason: &str) -> Response<HttpBody> {
    let mut response = Response::new(body::full(format!("{status}: {reason}\n")));
    *response.status_mut() = status;
    head::set(response.headers_mut(), "content-type", "text/plain; charset=utf-8");
    response
}
