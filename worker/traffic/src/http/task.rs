//! Sends a request to a task of its route.
//!
//! A task can close an idle connection just when a request is on its way. Only requests that can be repeated therefore
//! use such connections: those without a body, with the method GET, HEAD or OPTIONS. Every other request gets a new
//! connection, which the task's node accepts before the first byte, and is never repeated.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use model::object::TaskId;
use model::object::ports::PortProtocol;
use model::wire::assignment::hash_words;
use model::wire::http::HttpRoute;
use model::wire::mesh::{EndpointState, MeshAccess, RoutedEndpoint};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::body::{self, HttpBody, LimitedUpload};
use super::head::{self, RequestOrigin};
use super::pool::BorrowedConnection;
use crate::TrafficState;
use crate::progress::Progress;
use crate::table::{MeshRoute, Reachability};

/// Maximum number of attempts for a request that can be repeated.
const ATTEMPTS_MAX: usize = 3;
/// Time between the end of a request and the start of its response, unless the route has another limit.
const RESPONSE_WAIT: Duration = Duration::from_secs(300);
/// Separates the values of cookies from other hashes that use the same function.
const COOKIE_HASH_KIND: u64 = 5;

pub struct TaskRequest<'a> {
    pub route: &'a HttpRoute,
    pub head: Parts,
    pub origin: RequestOrigin,
    pub progress: &'a Arc<Progress>,
}

/// Returns the response and the version of the service that has sent it, or the status for the client.
pub(super) async fn send(
    inner: &Arc<TrafficState>,
    TaskRequest { route, head, origin, progress }: TaskRequest<'_>,
    content: Incoming,
) -> Result<(Response<HttpBody>, u64), StatusCode> {
    let service = route.service;
    let target = route.port;
    let client = SocketAddr::new(origin.address, 0);
    let way =
        MeshRoute { service, task: None, through: MeshAccess::Route, target, protocol: PortProtocol::Tcp };
    let mut content = Some(content).filter(|content| !content.is_end_stream());
    let is_repeatable =
        content.is_none() && matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS);
    let cookie_name = route.is_sticky.then(|| format!("swarm_{}", cookie_value(service.0)));
    let cookie = cookie_name.as_ref().and_then(|name| head::cookie(&head.headers, name));
    let mut failed = BTreeSet::new();
    for attempt in 0..if is_repeatable { ATTEMPTS_MAX } else { 1 } {
        let first = cookie
            .and_then(|cookie| sticky_endpoint(inner, way, cookie))
            .filter(|endpoint| !failed.contains(&endpoint.task))
            .or_else(|| inner.pick_endpoint((way, origin.address), &failed));
        let reusable = first.as_ref().filter(|_| is_repeatable && attempt == 0);
        let idle = reusable
            .filter(|_| !route.is_h2c)
            .and_then(|endpoint| BorrowedConnection::idle(inner, endpoint, target));
        let is_new = idle.is_none();
        let mut connection = match idle {
            Some(connection) => connection,
            None => {
                let share =
                    inner.admit(way, client, Progress::new()).ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
                let accepted = inner.connect_first(way, client, Instant::now(), &share, first).await;
                let accepted = accepted.ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
                BorrowedConnection::open(inner, accepted, share, route)
                    .await
                    .ok_or(StatusCode::BAD_GATEWAY)?
            }
        };
        let (failure, uploaded) = oneshot::channel();
        let upload = content.take().map(|content| {
            LimitedUpload::new(
                content,
                progress.clone(),
                route.body_bytes_max.unwrap_or(u64::MAX),
                route.is_h2c,
                failure,
            )
        });
        let request = Request::from_parts(
            head.clone(),
            upload.map_or_else(|| body::full(""), |upload| body::holding(upload, ())),
        );
        let giving_up = async {
            if let Ok(status) = uploaded.await {
                return status;
            }
            sleep(route.response_wait.unwrap_or(RESPONSE_WAIT)).await;
            StatusCode::GATEWAY_TIMEOUT
        };
        let task = connection.task;
        let version = connection.version;
        let sent_at = Instant::now();
        let response = tokio::select! {
            biased;
            status = giving_up => {
                if status == StatusCode::GATEWAY_TIMEOUT {
                    connection.load.set_http_result(way, true);
                    count_missing_response(inner, way, version, sent_at);
                }
                return Err(status);
            }
            response = connection.send(request) => response,
        };
        let Ok(mut response) = response else {
            if is_new {
                // Only blame the task for a repeatable request, because a request with a body also fails
                // if its client disconnects.
                if is_repeatable {
                    connection.load.set_http_result(way, true);
                }
                count_missing_response(inner, way, version, sent_at);
            }
            // An idle connection that was closed is no fault of its task, which may have the session of the client.
            failed.extend(is_new.then_some(task));
            continue;
        };
        let has_failed = response.status().is_server_error();
        connection.load.set_http_result(way, has_failed);
        // An error must not bind a new client to a task that may be failing.
        if let Some(name) = &cookie_name
            && !has_failed
            && cookie != Some(cookie_value(task.0).as_str())
            && let Some(value) = sticky_cookie(name, task, origin)
        {
            response.headers_mut().append(header::SET_COOKIE, value);
        }
        return Ok((response.map(|content| body::holding(content, connection)), version));
    }
    Err(StatusCode::BAD_GATEWAY)
}

/// During a rollout, counts a request without a response as an error of its version. The gates would otherwise miss it,
/// because another task or this process responds to the client.
fn count_missing_response(inner: &TrafficState, way: MeshRoute, version: u64, sent_at: Instant) {
    let table = inner.table.borrow().clone();
    if table.service(way.service).is_some_and(|known| known.service.policy.split.is_some()) {
        inner.http.stats.record(
            way.service,
            Some(version),
            StatusCode::BAD_GATEWAY.as_u16(),
            sent_at.elapsed(),
        );
    }
}

/// Returns the task of a cookie, if it can still receive requests. A failing task keeps its sessions. Otherwise, one
/// client that provokes errors could end the sessions of all others.
fn sticky_endpoint(inner: &TrafficState, way: MeshRoute, cookie: &str) -> Option<RoutedEndpoint> {
    let table = inner.table.borrow().clone();
    let known = table.service(way.service).filter(|_| !table.needs_primary(way))?;
    let endpoint = known.endpoints.iter().find(|one| cookie_value(one.task.0) == cookie)?;
    let has_share = known.service.policy.split.is_none_or(|split| split.has_share(endpoint.version));
    (endpoint.state == EndpointState::Serving
        && has_share
        && inner.reachability(endpoint.node) != Reachability::Doubtful)
        .then(|| endpoint.clone())
}

fn sticky_cookie(name: &str, task: TaskId, origin: RequestOrigin) -> Option<HeaderValue> {
    let secure = if origin.is_https { "; Secure" } else { "" };
    format!("{name}={}; Path=/; HttpOnly; SameSite=Lax{secure}", cookie_value(task.0)).parse().ok()
}

/// Returns the same text on every node, which does not reveal the ID.
fn cookie_value(id: u128) -> String {
    format!("{:016x}", hash_words(COOKIE_HASH_KIND, [id as u64, (id >> 64) as u64]))
}
