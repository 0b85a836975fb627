//! Requests after which the connection becomes a raw stream, such as the input and output of a command in a task.

use common::http_client;
use hyper::header::{CONNECTION, HeaderValue, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Serialize;

use super::stream::broken;
use super::{ApiClient, ClientError, error_from_response, read_response, request};

/// Connection that transfers bytes in both directions. Each direction can be closed separately.
pub type RawStream = TokioIo<Upgraded>;

impl ApiClient {
    /// Sends a POST request and returns the connection, which is a raw stream after the response headers. The timeout
    /// applies only until these headers arrive.
    pub async fn upgrade(&self, path: &str, body: &impl Serialize) -> Result<RawStream, ClientError> {
        let body = serde_json::to_vec(body).map_err(|source| ClientError::InvalidRequest {
            method: Method::POST,
            path: path.into(),
            source,
        })?;
        self.upgrade_with(path, Some(body)).await
    }

    /// Sends the same request as `upgrade`, but without a body. A daemon that expects no body would treat a body as the
    /// first data of the raw stream.
    pub async fn upgrade_empty(&self, path: &str) -> Result<RawStream, ClientError> {
        self.upgrade_with(path, None).await
    }

    async fn upgrade_with(&self, path: &str, body: Option<Vec<u8>>) -> Result<RawStream, ClientError> {
        self.respond_in_time(Method::POST, path, self.open_raw_stream(path, body)).await
    }

    async fn open_raw_stream(&self, path: &str, body: Option<Vec<u8>>) -> Result<RawStream, ClientError> {
        let method = Method::POST;
        let mut request = request(&method, path, body, None).map_err(|error| broken(&method, path, error))?;
        request.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        request.headers_mut().insert(UPGRADE, HeaderValue::from_static("tcp"));
        let stream = self.connect().await?;
        let response =
            http_client::send(stream, request).await.map_err(|error| broken(&method, path, error))?;
        let status = response.status();
        if status != StatusCode::SWITCHING_PROTOCOLS {
            return Err(error_from_response(status, &read_response(response, &method, path).await?));
        }
        http_client::upgrade(response).await.map(TokioIo::new).map_err(|error| broken(&method, path, error))
    }
}
