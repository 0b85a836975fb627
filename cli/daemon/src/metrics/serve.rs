//! Serves the metrics page on its own port (`--metrics-addr`), without authentication. The only request is `GET
//! /metrics`.
//!
//! Each connection serves one request and has a time limit. Only a few connections are served at a time, and the others
//! wait in the kernel's queue.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use model::error_chain::Report;
use model::metrics::CONTENT_TYPE as PAGE_TYPE;
use system::shutdown::BackgroundTasks;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tracing::{debug, warn};

/// Maximum number of concurrent connections to the separate metrics port.
const METRICS_CONNECTIONS_MAX: usize = 8;
/// Maximum duration of a connection to the separate metrics port.
const METRICS_CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);

/// Function that creates the metrics page for each request.
pub type MakePage = Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

/// Serves the metrics page until the future is dropped.
pub async fn serve(listener: TcpListener, page: MakePage, tasks: BackgroundTasks) {
    let places = Arc::new(Semaphore::new(METRICS_CONNECTIONS_MAX));
    loop {
        let place = places.clone().acquire_owned().await.expect("never closed");
        match listener.accept().await {
            Ok((stream, _)) => {
                let page = page.clone();
                tasks.spawn_until_stopped(async move {
                    let served = tokio::time::timeout(METRICS_CONNECTION_TIME_MAX, connection(stream, page));
                    if let Ok(Err(error)) = served.await {
                        debug!(error = %Report(&error), "metrics connection failed");
                    }
                    drop(place);
                });
            }
            Err(error) => {
                warn!(error = %Report(&error), "could not accept metrics connection");
                // The process has probably reached its limit on open files. Pauses before the next attempt, because
                // connections may have ended by then.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn connection(stream: TcpStream, page: MakePage) -> Result<(), hyper::Error> {
    let service = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let page = page();
        async move { Ok::<_, Infallible>(answer(request.method(), request.uri().path(), page).await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).keep_alive(false);
    builder.serve_connection(TokioIo::new(stream), service).await
}

async fn answer(method: &Method, path: &str, page: impl Future<Output = String>) -> Response<Full<Bytes>> {
    let reads = [Method::GET, Method::HEAD].contains(method);
    let (status, text) = match path {
        "/metrics" if reads => (StatusCode::OK, page.await),
        "/metrics" => (StatusCode::METHOD_NOT_ALLOWED, "metrics are read-only\n".into()),
        _ => (StatusCode::NOT_FOUND, "not found, only /metrics is served here\n".into()),
    };
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(PAGE_TYPE));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_reading_metrics_is_allowed() {
        #[rustfmt::skip]
        let cases = [
            (Method::GET,    "/metrics",         200),
            (Method::HEAD,   "/metrics",         200),
            (Method::POST,   "/metrics",         405),
            (Method::GET,    "/",                404),
            (Method::GET,    "/metrics/",        404),
            (Method::GET,    "/swarm/x/metrics", 404),
            (Method::DELETE, "/services/web",    404),
        ];
        for (method, path, expected) in cases {
            assert_eq!(
                answer(&method, path, async { String::new() }).await.status(),
                expected,
                "{method} {path}"
            );
        }
    }
}
