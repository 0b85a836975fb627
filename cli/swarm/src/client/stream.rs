//! Streaming responses such as events and logs. The client returns each chunk as soon as it arrives.

use bytes::Bytes;
use hyper::Method;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use system::http_client::{self, ResponseBody};

use super::{ApiClient, ClientError, error_from_response, read_response, request};

/// Body of a response that is still arriving.
pub struct ResponseStream {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: ResponseBody,
}

impl ApiClient {
    /// Sends a GET request and returns the response body as a stream. The timeout applies only until the response
    /// headers arrive.
    pub async fn stream(&self, path: &str) -> Result<ResponseStream, ClientError> {
        self.stream_within(Method::GET, path, &[]).await
    }

    /// Sends a POST request without a body, and returns the response body as a stream. The timeout applies only until
    /// the response headers arrive.
    pub async fn post_stream(&self, path: &str) -> Result<ResponseStream, ClientError> {
        self.stream_within(Method::POST, path, &[]).await
    }

    pub(super) async fn stream_within(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<ResponseStream, ClientError> {
        let stream = self.open_stream(&method, path, headers);
        self.respond_in_time(method.clone(), path, stream).await
    }

    async fn open_stream(
        &self,
        method: &Method,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<ResponseStream, ClientError> {
        let mut request = request(method, path, None, None).map_err(|error| broken(method, path, error))?;
        for (name, value) in headers {
            let name = HeaderName::try_from(*name).map_err(|error| broken(method, path, error))?;
            let value = HeaderValue::try_from(*value).map_err(|error| broken(method, path, error))?;
            request.headers_mut().insert(name, value);
        }
        let stream = self.connect().await?;
        let response =
            http_client::send(stream, request).await.map_err(|error| broken(method, path, error))?;
        let status = response.status();
        if !status.is_success() {
            return Err(error_from_response(status, &read_response(response, method, path).await?));
        }
        let (head, body) = response.into_parts();
        Ok(ResponseStream { method: method.clone(), path: path.into(), headers: head.headers, body })
    }
}

impl ResponseStream {
    /// Returns the value of a response header, or an empty string if it is missing or not text.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the next bytes of the response body, or `None` at its end. Cancel safe: no data is lost if the caller
    /// drops the future.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        self.body.chunk().await.map_err(|error| broken(&self.method, &self.path, error))
    }
}

pub(super) fn broken(
    method: &Method,
    path: &str,
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> ClientError {
    ClientError::ConnectionFailed { method: method.clone(), path: path.into(), source: error.into() }
}
