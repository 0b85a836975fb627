//! Sends requests to the Docker Engine of any node, over a stream from `ClusterControl::open_engine`. `serve` handles
//! them on the node.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use model::engine_api::ErrorBody;
use model::error_chain::Report;
use model::limits::ENGINE_STREAM_OPEN_WAIT;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use system::shutdown::BackgroundTasks;
use tokio::time::timeout;
use transport::{OpenStreamError, TransportStream};

use crate::engine::exchange::{mark, start_http};
use crate::http::body::empty_body;

/// Maximum time for a request to the Docker Engine of a node about its images. Removing a large image takes seconds.
const IMAGE_CALL_TIME_MAX: Duration = Duration::from_secs(15);
/// Maximum size of the list of a node's images. An entry has about 500 bytes.
const IMAGE_LIST_BYTES_MAX: usize = 4 << 20;

/// Maximum size of an error response.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Why a request to the Docker Engine of a node failed.
#[derive(Debug, thiserror::Error)]
pub enum NodeEngineError {
    #[error("{message}")]
    ErrorStatus { status: StatusCode, message: String },
    #[error("{0}")]
    Failed(String),
}

impl NodeEngineError {
    pub fn is(&self, expected: StatusCode) -> bool {
        matches!(self, Self::ErrorStatus { status, .. } if *status == expected)
    }
}

/// Result of opening a stream to the Docker Engine of a node.
type OpenedStream = Result<TransportStream, OpenStreamError>;

/// Sends a request without a body to the Docker Engine of a node, over the stream that `opening` provides. Returns the
/// JSON document in the response. The size of the document and the total time are limited.
pub async fn call<T: DeserializeOwned>(
    opening: impl Future<Output = OpenedStream>,
    method: Method,
    path: &str,
    tasks: &BackgroundTasks,
) -> Result<T, NodeEngineError> {
    call_within(IMAGE_CALL_TIME_MAX, opening, method, path, tasks).await
}

/// Like `call`, with another time limit.
pub async fn call_within<T: DeserializeOwned>(
    time_max: Duration,
    opening: impl Future<Output = OpenedStream>,
    method: Method,
    path: &str,
    tasks: &BackgroundTasks,
) -> Result<T, NodeEngineError> {
    let calling = async {
        let response = open(opening, method, path, tasks).await?;
        let body = Limited::new(response.into_body(), IMAGE_LIST_BYTES_MAX).collect().await;
        let body = body.map_err(|error| failed(Report(&*error).to_string()))?.to_bytes();
        serde_json::from_slice(&body).map_err(|error| failed(format!("invalid response: {error}")))
    };
    let late = || failed(format!("the node did not respond within {} s", time_max.as_secs()));
    timeout(time_max, calling).await.unwrap_or_else(|_| Err(late()))
}

/// Like `call`, but returns the response as soon as it begins, and accepts any content. Returns an error unless the
/// status is successful.
pub async fn open(
    opening: impl Future<Output = OpenedStream>,
    method: Method,
    path: &str,
    tasks: &BackgroundTasks,
) -> Result<Response<Incoming>, NodeEngineError> {
    let opened = timeout(ENGINE_STREAM_OPEN_WAIT, opening).await;
    let stream =
        opened.unwrap_or(Err(OpenStreamError::Timeout)).map_err(|error| failed(error.to_string()))?;
    let broken = |error: hyper::Error| failed(Report(&error).to_string());
    let mut sender = start_http(tokio::io::join(stream.recv, stream.send), tasks).await.map_err(broken)?;
    let mut request = Request::new(empty_body());
    *request.method_mut() = method;
    *request.uri_mut() = path.parse().map_err(|error| failed(format!("invalid path: {error}")))?;
    mark(request.headers_mut());
    let response = sender.send_request(request).await.map_err(broken)?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = Limited::new(response.into_body(), ERROR_BYTES_MAX).collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let message = serde_json::from_slice::<ErrorBody>(&body).map(|body| body.text().to_owned());
    Err(NodeEngineError::ErrorStatus { status, message: message.unwrap_or_else(|_| status.to_string()) })
}

/// Percent-encodes an image reference for a URL path. Keeps the slashes, which separate the parts of the name.
pub fn image_path(image: &str) -> String {
    let parts = image.split('/').map(|part| utf8_percent_encode(part, NON_ALPHANUMERIC).to_string());
    parts.collect::<Vec<_>>().join("/")
}

fn failed(reason: impl Into<String>) -> NodeEngineError {
    NodeEngineError::Failed(reason.into())
}
