//! Client of this node's Docker Engine. Forwards all requests to it that do not concern the cluster.
//!
//! Each request has its own connection to the engine. If the client disconnects, the engine therefore also notices
//! this. `exchange` forwards the request and the response.
//!
//! The engine may support only older API versions than the client uses. The version in the path is then replaced by the
//! engine's version.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName};
use hyper::{Request, Response, StatusCode};
use model::engine_api::{API_VERSION, API_VERSION_MIN};
use model::error_chain::Report;
use model::limits::{ENGINE_DOCUMENT_BYTES_MAX, ENGINE_DOCUMENT_TIME_MAX};
use model::time::{Clock, Monotonic};
use serde::de::DeserializeOwned;
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tokio::net::UnixStream;
use tracing::debug;

use crate::engine::exchange::{exchange, mark, start_http, with_uri};
use crate::http::body::{BoxError, HttpBody, empty_body, full_body};
use crate::http::connection::ApiClientConnection;
use crate::http::error::ApiError;
use crate::http::request::{ApiVersion, RequestTarget};

/// Maximum time to connect to the local Docker Engine.
const ENGINE_CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
/// How long the API version of the Docker Engine is cached.
const ENGINE_VERSION_CACHE_TIME: Duration = Duration::from_secs(10);

/// How the API reaches the Docker Engine of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineSettings {
    /// Unix socket of the Docker Engine, or `None` if the node has no engine.
    pub socket: Option<PathBuf>,
}

/// API version and headers from the engine's response to `/_ping`.
#[derive(Clone, Debug)]
pub(crate) struct EngineFeatures {
    pub api_version: ApiVersion,
    /// Headers that the API of this node copies to its own `/_ping` response. The Docker CLI selects the builder by
    /// them.
    pub headers: HeaderMap,
}

/// Why a request to the Docker Engine of this node failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EngineError {
    #[error("this node has no Docker Engine")]
    NotConfigured,
    #[error("cannot connect to the Docker Engine of this node at {}", socket.display())]
    Connect {
        socket: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("cannot read the response to {what} from the Docker Engine of this node")]
    Exchange {
        what: String,
        #[source]
        source: BoxError,
    },
    #[error("the Docker Engine of this node did not answer {what} in time")]
    Timeout { what: String },
    #[error("the Docker Engine of this node answered {what} with {status}")]
    ErrorStatus { what: String, status: StatusCode },
}

/// Headers of the engine's `/_ping` response that this API copies to its own response.
const REPEATED_HEADERS: [HeaderName; 2] =
    [HeaderName::from_static("builder-version"), HeaderName::from_static("docker-experimental")];

/// Client of this node's Docker Engine. If the node has no engine, all requests fail with `NotConfigured`.
pub(crate) struct EngineProxy {
    socket: Option<PathBuf>,
    tasks: BackgroundTasks,
    cached: Mutex<CachedFeatures>,
    /// Lock of the background task that refreshes `cached`, so that only one such task runs.
    refresh_lock: Arc<tokio::sync::Mutex<()>>,
}

/// Cached API version and headers of the engine. They are kept if the engine stops responding, because clients have
/// already adapted to this version.
#[derive(Default)]
struct CachedFeatures {
    features: Option<EngineFeatures>,
    /// Time of the latest query, whether or not the engine responded.
    queried_at: Option<Monotonic>,
}

impl CachedFeatures {
    fn is_stale(&self, now: Monotonic) -> bool {
        self.queried_at.is_none_or(|queried_at| now.since(queried_at) >= ENGINE_VERSION_CACHE_TIME)
    }
}

impl EngineProxy {
    pub fn new(settings: EngineSettings, tasks: BackgroundTasks) -> Self {
        Self { socket: settings.socket, tasks, cached: Mutex::default(), refresh_lock: Arc::default() }
    }

    pub fn is_configured(&self) -> bool {
        self.socket.is_some()
    }

    /// Returns the API version that this node reports to clients: at most the version of the engine. Never waits.
    ///
    /// The Docker CLI uses this version to decide which options it can send for containers, images and builds. An old
    /// engine silently ignores options that it does not know, such as `--mac-address` or `--annotation`.
    ///
    /// The endpoints of the cluster need only version 1.41. Requests with a newer version in the path are also
    /// accepted.
    pub fn reported_version(&self) -> ApiVersion {
        let ours = ApiVersion::from_constant(API_VERSION);
        self.known().map_or(ours, |features| features.api_version.min(ours))
    }

    fn known(&self) -> Option<EngineFeatures> {
        self.cached.lock().expect("no holder panics").features.clone()
    }

    /// Returns the cached API version and headers of the engine, or `None` if it has never responded. Never waits: if
    /// the cache is outdated, a background task refreshes it.
    pub fn cached_features(self: &Arc<Self>) -> Option<EngineFeatures> {
        let stale = self.cached.lock().expect("no holder panics").is_stale(SystemClock.monotonic());
        if self.is_configured()
            && stale
            && let Ok(turn) = self.refresh_lock.clone().try_lock_owned()
        {
            let engine = self.clone();
            self.tasks.spawn_until_stopped(async move {
                if let Err(error) = engine.query_features().await {
                    debug!(error = %Report(&error), "could not query the Docker Engine");
                }
                drop(turn);
            });
        }
        self.known()
    }

    /// Returns the API version and headers of the engine. Queries the engine if the cache is empty or outdated.
    pub async fn features(&self) -> Result<EngineFeatures, EngineError> {
        let now = SystemClock.monotonic();
        let fresh = {
            let cached = self.cached.lock().expect("no holder panics");
            if cached.is_stale(now) { None } else { cached.features.clone() }
        };
        match fresh {
            Some(features) => Ok(features),
            None => self.query_features().await,
        }
    }

    async fn query_features(&self) -> Result<EngineFeatures, EngineError> {
        let response = self.get("/_ping", ENGINE_DOCUMENT_TIME_MAX).await;
        let mut cached = self.cached.lock().expect("no holder panics");
        cached.queried_at = Some(SystemClock.monotonic());
        let headers = response?.headers().clone();
        let version = headers.get("api-version").and_then(|value| value.to_str().ok()?.parse().ok());
        let features = EngineFeatures {
            // Like the Docker CLI, assumes the oldest version if the engine does not report one.
            api_version: version.unwrap_or(ApiVersion::from_constant(API_VERSION_MIN)),
            headers: REPEATED_HEADERS
                .into_iter()
                .filter_map(|name| Some((name.clone(), headers.get(name)?.clone())))
                .collect(),
        };
        cached.features = Some(features.clone());
        Ok(features)
    }

    /// Checks that the engine responds within `time_max`. Even a busy engine responds to a ping.
    pub async fn ping(&self, time_max: Duration) -> Result<(), EngineError> {
        self.get("/_ping", time_max).await.map(drop)
    }

    /// Requests a JSON document from the engine, such as `/info`.
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, EngineError> {
        self.get_json_within(ENGINE_DOCUMENT_TIME_MAX, path).await
    }

    /// Requests a JSON document from the engine, with a custom timeout.
    pub async fn get_json_within<T: DeserializeOwned>(
        &self,
        time_max: Duration,
        path: &str,
    ) -> Result<T, EngineError> {
        let exchange = |source| EngineError::Exchange { what: path.into(), source };
        let reading = async {
            let version = self.features().await?.api_version;
            let response = self.get(&format!("/v{version}{path}"), time_max).await?;
            let body = Limited::new(response.into_body(), ENGINE_DOCUMENT_BYTES_MAX);
            let bytes = body.collect().await.map_err(exchange)?.to_bytes();
            serde_json::from_slice(&bytes).map_err(|error| exchange(error.into()))
        };
        tokio::time::timeout(time_max, reading)
            .await
            .unwrap_or_else(|_| Err(EngineError::Timeout { what: path.into() }))
    }

    /// Requests a streaming response from the engine, such as events. Only the time until the response begins is
    /// limited.
    pub async fn open(&self, path: &str) -> Result<Response<Incoming>, EngineError> {
        let version = self.features().await?.api_version;
        let mut request = Request::new(empty_body());
        let invalid = |error: hyper::http::uri::InvalidUri| EngineError::Exchange {
            what: path.into(),
            source: error.into(),
        };
        *request.uri_mut() = format!("/v{version}{path}").parse().map_err(invalid)?;
        mark(request.headers_mut());
        let asking = async {
            let exchange =
                |source: hyper::Error| EngineError::Exchange { what: path.into(), source: source.into() };
            self.connect().await?.send_request(request).await.map_err(exchange)
        };
        tokio::time::timeout(ENGINE_DOCUMENT_TIME_MAX, asking)
            .await
            .unwrap_or_else(|_| Err(EngineError::Timeout { what: path.into() }))
    }

    /// Sends a GET request to the engine, and returns the response as soon as it begins. Its status must be 200.
    pub async fn get(&self, path: &str, time_max: Duration) -> Result<Response<Incoming>, EngineError> {
        let mut request = Request::new(empty_body());
        *request.uri_mut() = path.parse().expect("callers pass valid paths");
        mark(request.headers_mut());
        let asking = async {
            let mut sender = self.connect().await?;
            let exchange =
                |source: hyper::Error| EngineError::Exchange { what: path.into(), source: source.into() };
            sender.send_request(request).await.map_err(exchange)
        };
        let response = tokio::time::timeout(time_max, asking)
            .await
            .unwrap_or_else(|_| Err(EngineError::Timeout { what: path.into() }))?;
        match response.status() {
            StatusCode::OK => Ok(response),
            status => Err(EngineError::ErrorStatus { what: path.into(), status }),
        }
    }

    /// Sends a POST request with a JSON document to the engine. Returns the status of the response, and its body as text.
    pub async fn post_json(
        &self,
        path: &str,
        document: Vec<u8>,
        time_max: Duration,
    ) -> Result<(StatusCode, String), EngineError> {
        self.post(path, "application/json", full_body(document), time_max).await
    }

    /// Like `post_json`, for any content.
    pub async fn post(
        &self,
        path: &str,
        content_type: &str,
        body: HttpBody,
        time_max: Duration,
    ) -> Result<(StatusCode, String), EngineError> {
        let exchange = |source: BoxError| EngineError::Exchange { what: path.into(), source };
        let asking = async {
            let version = self.features().await?.api_version;
            let mut request = Request::post(format!("/v{version}{path}"))
                .header(CONTENT_TYPE, content_type)
                .body(body)
                .map_err(|error| exchange(error.into()))?;
            mark(request.headers_mut());
            let response = self.connect().await?.send_request(request).await;
            let response = response.map_err(|error| exchange(error.into()))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), ENGINE_DOCUMENT_BYTES_MAX);
            let bytes = body.collect().await.map_err(exchange)?.to_bytes();
            Ok((status, String::from_utf8_lossy(&bytes).into_owned()))
        };
        tokio::time::timeout(time_max, asking)
            .await
            .unwrap_or_else(|_| Err(EngineError::Timeout { what: path.into() }))
    }

    async fn connect(&self) -> Result<http1::SendRequest<HttpBody>, EngineError> {
        let socket = self.socket.as_deref().ok_or(EngineError::NotConfigured)?;
        let stream = tokio::time::timeout(ENGINE_CONNECT_TIME_MAX, UnixStream::connect(socket))
            .await
            .unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
            .map_err(|source| EngineError::Connect { socket: socket.into(), source })?;
        start_http(stream, &self.tasks)
            .await
            .map_err(|error| EngineError::Exchange { what: "the handshake".into(), source: error.into() })
    }

    /// Returns `Some(true)` if the engine has a network with this name or ID, `Some(false)` if not, and `None` if this
    /// is unknown, for example because the engine does not respond.
    pub async fn has_network(&self, name: &str) -> Option<bool> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
        if !name.bytes().all(is_plain) {
            return None; // the engine allows no such names, and the path would need escaping
        }
        match self.get_json::<serde_json::Value>(&format!("/networks/{name}")).await {
            Ok(_) => Some(true),
            Err(EngineError::ErrorStatus { status: StatusCode::NOT_FOUND, .. }) => Some(false),
            Err(_) => None,
        }
    }

    /// Forwards a request to the engine and returns the engine's response. Neither body is buffered.
    pub async fn forward(
        &self,
        target: &RequestTarget,
        request: Request<HttpBody>,
        connection: ApiClientConnection,
    ) -> Result<Response<HttpBody>, ApiError> {
        if !self.is_configured() {
            // `docker inspect` continues with services, nodes and tasks only if the error contains "not supported".
            return Err(ApiError::not_implemented(format!(
                "this node has no Docker Engine, so {} {} is not supported",
                request.method(),
                Path::new("/").join(target.segments.join("/")).display()
            )));
        }
        let spoken = self.features().await.map_err(unavailable)?.api_version;
        let uri = match target.version {
            Some(version) => format!("/v{}{}", version.min(spoken), target.raw),
            None => target.raw.clone(),
        };
        let request = with_uri(request, &uri)?;
        let sender = self.connect().await.map_err(unavailable)?;
        exchange(sender, request, connection, &self.tasks).await.map_err(|error| {
            // Omit the query from the error, because it can contain secrets, such as the arguments of a build.
            let what = uri.split('?').next().unwrap_or_default().to_owned();
            let source = EngineError::Exchange { what, source: error.into() };
            ApiError::new(StatusCode::BAD_GATEWAY, Report(&source).to_string())
        })
    }
}

fn unavailable(error: EngineError) -> ApiError {
    ApiError::unavailable(Report(&error).to_string())
}
