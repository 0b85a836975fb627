//! Selects the response to a request of the browser.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;
use tokio::sync::mpsc;

use super::guard::{RequestOrigin, path_after_token};
use super::pages::{PageAddress, describe, parameter};
use super::{BrowserConnection, Dashboard, actions, browser, live, shell};
use crate::exit::ExitReason;

/// Maximum size of a request from the browser to the dashboard.
const DASHBOARD_REQUEST_BYTES_MAX: usize = 64 * 1024;

pub type PageBody = UnsyncBoxBody<Bytes, Infallible>;

/// Headers of all responses. The browser does not load files of other websites into a page of the dashboard, and other
/// websites cannot embed a page.
const HEADERS: [(HeaderName, &str); 6] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
];

/// Maximum number of updates of one page that wait for a slow browser.
const EVENTS_QUEUED_MAX: usize = 4;

pub async fn respond(
    dashboard: Arc<Dashboard>,
    connection: &BrowserConnection,
    request: Request<Incoming>,
) -> Response<PageBody> {
    let mut response = match check(&dashboard, connection, &request) {
        Ok(path) => {
            connection.trust();
            find_response(dashboard, &path, request).await
        }
        Err(refused) => {
            let mut response = *refused;
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            response
        }
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Checks the origin and the secret token of a request. Returns the path after the token, or a response that rejects or
/// redirects the request.
fn check(
    dashboard: &Dashboard,
    connection: &BrowserConnection,
    request: &Request<Incoming>,
) -> Result<String, Box<Response<PageBody>>> {
    let refused = |_| {
        let help = "Not found. Use the address that `swarm dashboard` has printed.";
        Box::new(text(StatusCode::NOT_FOUND, help))
    };
    RequestOrigin::of(request.method(), request.headers()).check().map_err(refused)?;
    let path = request.uri().path();
    if let Some(code) = path.strip_prefix("/open")
        && path_after_token(&format!("{code}/"), &dashboard.opening_code).is_ok()
        && browser::is_same_user(connection.client, dashboard.address)
    {
        let mut response = text(StatusCode::SEE_OTHER, "");
        let location = format!("/{}/", dashboard.token);
        let location = HeaderValue::try_from(location).expect("hexadecimal digits and slashes");
        response.headers_mut().insert(header::LOCATION, location);
        return Err(Box::new(response));
    }
    path_after_token(path, &dashboard.token).map(Into::into).map_err(refused)
}

async fn find_response(
    dashboard: Arc<Dashboard>,
    path: &str,
    request: Request<Incoming>,
) -> Response<PageBody> {
    let query = request.uri().query().unwrap_or_default();
    match (request.method(), path) {
        (&Method::GET, "style.css") => content("text/css; charset=utf-8", dashboard::STYLE),
        (&Method::GET, "script.js") => content("text/javascript; charset=utf-8", dashboard::SCRIPT),
        (&Method::GET, "shell.js") => content("text/javascript; charset=utf-8", dashboard::SHELL_SCRIPT),
        (&Method::GET, "shell") => match parameter(query, "task") {
            Some(task) => content("text/html; charset=utf-8", shell::page(&dashboard, &task)),
            None => text(StatusCode::NOT_FOUND, "Page not found."),
        },
        (&Method::GET, "live/shell") => {
            let task = parameter(query, "task").unwrap_or_default();
            let (sender, response) = event_stream();
            dashboard.tasks.clone().spawn(shell::run(dashboard, task, sender));
            response
        }
        (&Method::POST, "shell") => {
            let session = parameter(query, "session").unwrap_or_default();
            shell_input(&dashboard, &session, request.into_body()).await
        }
        (&Method::GET, path) => {
            let (is_live, path) = path.strip_prefix("live/").map_or((false, path), |path| (true, path));
            match PageAddress::parse(path, query) {
                Some(address) if is_live => live_updates(dashboard, address, &request),
                Some(address) => page(&dashboard, &address).await,
                None => text(StatusCode::NOT_FOUND, "Page not found."),
            }
        }
        (&Method::POST, "run") => run_action(&dashboard, request.into_body()).await,
        _ => text(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed."),
    }
}

async fn page(dashboard: &Dashboard, address: &PageAddress) -> Response<PageBody> {
    let (page, ()) = tokio::join!(dashboard.page(address), dashboard.refresh_role());
    match page {
        Ok((page, context)) => content("text/html; charset=utf-8", page.to_html(&context)),
        Err(error) => {
            let (status, title) = match error.exit() {
                ExitReason::NotFound => (StatusCode::NOT_FOUND, "Not found"),
                _ => (StatusCode::BAD_GATEWAY, "No data"),
            };
            // This page explains the error. Its script requests updates, and displays the data as soon as the daemon
            // responds.
            let page = dashboard::unavailable::page(title, &describe(&error));
            let context = dashboard.context_at(SystemClock.now());
            let mut response = content("text/html; charset=utf-8", page.to_html(&context));
            *response.status_mut() = status;
            response
        }
    }
}

/// Runs the command line in the body of the request. The response describes the result, also if the command fails.
async fn run_action(dashboard: &Dashboard, body: Incoming) -> Response<PageBody> {
    let Ok(body) = Limited::new(body, DASHBOARD_REQUEST_BYTES_MAX).collect().await else {
        return text(StatusCode::BAD_REQUEST, "The request is too large or incomplete.");
    };
    let line = dashboard.options.remove_from_line(&String::from_utf8_lossy(&body.to_bytes()));
    let client = dashboard.client.clone();
    // Runs the command in a separate task, so that the command is completed even if the browser disconnects.
    let command = dashboard.tasks.spawn(async move { actions::run(client.endpoint(), &line).await });
    match command.await.expect("the task does not panic") {
        Some(outcome) => {
            let json = serde_json::to_string(&outcome).expect("the outcome has only string keys");
            content("application/json", json)
        }
        None => text(StatusCode::BAD_REQUEST, "The dashboard cannot run this command. Run it in a terminal."),
    }
}

/// Returns a stream of updates for an open page. The stream and its requests to the daemon end when the browser
/// disconnects.
fn live_updates(
    dashboard: Arc<Dashboard>,
    address: PageAddress,
    request: &Request<Incoming>,
) -> Response<PageBody> {
    // A browser that connects again sends the time of the last log line that it has received.
    let last = request.headers().get("last-event-id").and_then(|value| value.to_str().ok());
    let after = last.map(Into::into).or_else(|| parameter(request.uri().query()?, "after"));
    let after = after.as_deref().and_then(Timestamp::from_rfc3339);
    let (sender, response) = event_stream();
    dashboard.tasks.clone().spawn_until_stopped(async move {
        tokio::select! {
            () = live::send_updates(&dashboard, &address, after, &sender) => {}
            () = sender.closed() => {}
        }
    });
    response
}

/// Returns a response that sends events to the browser, and the sender for these events. The channel is closed when the
/// browser disconnects.
fn event_stream() -> (mpsc::Sender<Bytes>, Response<PageBody>) {
    let (sender, receiver) = mpsc::channel(EVENTS_QUEUED_MAX);
    let chunks = stream::unfold(receiver, async |mut receiver| {
        let chunk: Bytes = receiver.recv().await?;
        Some((Ok(Frame::data(chunk)), receiver))
    });
    (sender, with_type("text/event-stream", StreamBody::new(chunks).boxed_unsync()))
}

/// Forwards keys and pasted text to a shell.
async fn shell_input(dashboard: &Dashboard, session: &str, body: Incoming) -> Response<PageBody> {
    let body = Limited::new(body, DASHBOARD_REQUEST_BYTES_MAX).collect().await;
    let inputs = body.ok().and_then(|body| serde_json::from_slice(&body.to_bytes()).ok());
    let Some(inputs) = inputs else { return text(StatusCode::BAD_REQUEST, "Invalid input.") };
    if dashboard.shells.send(session, inputs).await {
        text(StatusCode::OK, "")
    } else {
        text(StatusCode::GONE, "The shell has ended.")
    }
}

fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<PageBody> {
    let mut response = content("text/plain; charset=utf-8", text);
    *response.status_mut() = status;
    response
}

fn content(kind: &'static str, text: impl Into<Bytes>) -> Response<PageBody> {
    with_type(kind, Full::new(text.into()).boxed_unsync())
}

fn with_type(kind: &'static str, body: PageBody) -> Response<PageBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
