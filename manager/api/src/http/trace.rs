//! Creates the tracing span of a request. It belongs to the client's trace if the request has a `traceparent` header.

use hyper::{Request, StatusCode};
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry_http::HeaderExtractor;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use system::traces::TRACED;
use tracing::field::Empty;
use tracing::{Span, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Creates the span of a request. Its name consists of the method and the kind of object, so that the number of
/// different names stays small.
pub fn span<B>(request: &Request<B>, id: &str) -> Span {
    let path = request.uri().path();
    let span = info_span!(
        target: TRACED,
        "request",
        otel.name = format!("{} /{}", request.method(), kind(path)),
        otel.kind = "server",
        otel.status_code = Empty,
        http.request.method = %request.method(),
        url.path = path,
        http.response.status_code = Empty,
        swarm.request.id = id,
    );
    if !span.is_disabled() {
        let caller = TraceContextPropagator::new().extract(&HeaderExtractor(request.headers()));
        let _ = span.set_parent(caller); // fails if traces are not collected
    }
    span
}

/// Records the status of the response in the span.
pub fn record_status(span: &Span, status: StatusCode) {
    span.record("http.response.status_code", status.as_u16());
    if status.is_server_error() {
        span.record("otel.status_code", "ERROR");
    }
}

/// Returns the kind of object in a path: `services` for `/v1.47/services/web/update`.
fn kind(path: &str) -> &str {
    let mut segments = path.split('/').filter(|segment| !segment.is_empty());
    let is_version =
        |segment: &&str| segment.starts_with('v') && segment[1..].starts_with(|c: char| c.is_ascii_digit());
    let first = segments.next().unwrap_or_default();
    if is_version(&first) { segments.next().unwrap_or_default() } else { first }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn span_is_named_after_the_kind_of_object() {
        for (path, expected) in [
            ("/services", "services"),
            ("/v1.47/services/web/update", "services"),
            ("/volumes", "volumes"),
            ("/version", "version"),
            ("/v1.47", ""),
            ("//v9/nodes", "nodes"),
            ("/", ""),
            ("", ""),
            ("/vä", "vä"),
        ] {
            assert_eq!(kind(path), expected, "{path}");
        }
    }
}
