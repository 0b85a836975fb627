//! Sends traces to an OpenTelemetry collector (OTLP over HTTP), if the user has configured one.
//!
//! Spans wait in memory, and a separate thread sends them, so that a slow collector does not delay any request. Spans
//! that do not fit into the buffer are dropped.

use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response, Uri};
use nix::unistd::gethostname;
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use system::http_client;
use system::traces::TRACED;
use tokio::net::TcpStream;
use tracing::{Level, Subscriber, warn};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::registry::LookupSpan;

/// Maximum time to send one batch of traces to the collector. Also limits the last batch when the daemon stops.
const TRACES_SENT_WITHIN: Duration = Duration::from_secs(3);

/// Default port of an OpenTelemetry collector.
const PORT: u16 = 4318;
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Collects traces and sends them to the collector. Dropping this object sends the remaining traces.
pub struct Traces(SdkTracerProvider);

impl Traces {
    pub fn to(endpoint: &str) -> anyhow::Result<Self> {
        let collector = Collector::at(endpoint)?;
        let path = format!("{}/v1/traces", endpoint.trim_end_matches('/'));
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(collector)
            .with_endpoint(path)
            .with_timeout(TRACES_SENT_WITHIN)
            .build()?;
        let host = gethostname().unwrap_or_default().to_string_lossy().into_owned();
        let resource = Resource::builder().with_service_name("swarm").with_attributes([
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::new("host.name", host),
        ]);
        let provider =
            SdkTracerProvider::builder().with_resource(resource.build()).with_batch_exporter(exporter);
        Ok(Self(provider.build()))
    }

    /// Returns the layer for the `tracing` library that collects the spans with the target `TRACED`.
    pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(&self) -> impl Layer<S> + use<S> {
        tracing_opentelemetry::layer()
            .with_tracer(self.0.tracer("swarm"))
            .with_location(false)
            .with_threads(false)
            .with_tracked_inactivity(false)
            .with_filter(Targets::new().with_target(TRACED, Level::INFO))
    }
}

impl Drop for Traces {
    fn drop(&mut self) {
        let _ = self.0.shutdown_with_timeout(TRACES_SENT_WITHIN); // `send_bytes` has already logged the error
    }
}

#[derive(Debug)]
struct Collector {
    authority: String,
}

impl Collector {
    fn at(endpoint: &str) -> anyhow::Result<Self> {
        let uri: Uri = endpoint.parse().with_context(|| format!("invalid --trace-endpoint '{endpoint}'"))?;
        let authority = uri.authority().filter(|_| uri.scheme_str() == Some("http"));
        let authority = authority.with_context(|| {
            format!("unsupported --trace-endpoint '{endpoint}': use http://HOST:{PORT}. For other protocols, run a collector next to the daemon")
        })?;
        let port = authority.port_u16().unwrap_or(PORT);
        Ok(Self { authority: format!("{}:{port}", authority.host()) })
    }

    async fn send(&self, request: Request<Bytes>) -> anyhow::Result<Response<Bytes>> {
        let stream = TcpStream::connect(&self.authority).await?;
        let (mut parts, body) = request.into_parts();
        parts.headers.insert(HOST, HeaderValue::from_str(&self.authority)?);
        parts.uri = parts.uri.path().parse()?;
        let response = http_client::send(stream, Request::from_parts(parts, Full::new(body))).await?;
        Ok(http_client::receive(response, ANSWER_BYTES_MAX).await?)
    }
}

#[async_trait]
impl HttpClient for Collector {
    /// Sends a batch of traces. The exporter calls this function in its own thread, where no async runtime is
    /// available, and also after the daemon's runtime has stopped. Therefore, it creates its own runtime.
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let sent = runtime.block_on(async {
            let sent = tokio::time::timeout(TRACES_SENT_WITHIN, self.send(request)).await;
            sent.unwrap_or_else(|_| Err(anyhow::anyhow!("no response within {TRACES_SENT_WITHIN:?}")))
        });
        match &sent {
            Ok(answer) if answer.status().is_success() => {}
            Ok(answer) => warn!(collector = self.authority, status = %answer.status(), "traces rejected"),
            Err(error) => warn!(collector = self.authority, error = %format!("{error:#}"), "traces not sent"),
        }
        Ok(sent?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collector_endpoint_is_validated() {
        for (endpoint, expected) in [
            ("http://127.0.0.1:4318", Some("127.0.0.1:4318")),
            ("http://collector", Some("collector:4318")),
            ("http://[::1]:9/", Some("[::1]:9")),
            ("https://collector:4318", None),
            ("collector:4318", None),
            ("", None),
            ("http://", None),
        ] {
            let found = Collector::at(endpoint);
            assert_eq!(found.as_ref().ok().map(|at| at.authority.as_str()), expected, "{endpoint}");
            if let Err(error) = found {
                assert!(format!("{error:#}").contains("--trace-endpoint"), "{error:#}");
            }
        }
    }
}
