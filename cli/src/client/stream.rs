//! Streaming responses such as events and logs. The client returns each chunk as soon as it arrives.

use std::pin::Pin;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Method;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper_util::rt::TokioIo;
use transport::tls::TlsIo;

use super::{ApiClient, ClientError, drive, error_from_response, request};

type Connection = http1::Connection<TokioIo<Box<dyn TlsIo>>, Full<Bytes>>;

/// Body of a response that is still arriving.
pub struct ResponseStream {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Incoming,
    /// Connection that transfers the body, or `None` after the connection was closed. Data that was received before is
    /// still available in `body`.
    connection: Option<Pin<Box<Connection>>>,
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

    /// Sends the same request as `post_stream`, with credentials for an image registry.
    pub async fn post_stream_with(
        &self,
        path: &str,
        registry_auth: Option<&str>,
    ) -> Result<ResponseStream, ClientError> {
        let header = registry_auth.map(|auth| ("X-Registry-Auth", auth));
        self.stream_within(Method::POST, path, header.as_slice()).await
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
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| broken(method, path, error))?;
        let mut connection = Box::pin(connection);
        let response = drive(sender.send_request(request), connection.as_mut()).await;
        let response = response.map_err(|error| broken(method, path, error))?;
        if !response.status().is_success() {
            let status = response.status();
            let body = drive(response.into_body().collect(), connection).await;
            return Err(error_from_response(
                status,
                &body.map_err(|error| broken(method, path, error))?.to_bytes(),
            ));
        }
        let (head, body) = response.into_parts();
        Ok(ResponseStream {
            method: method.clone(),
            path: path.into(),
            headers: head.headers,
            body,
            connection: Some(connection),
        })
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
        loop {
            let frame = match self.connection.as_mut() {
                None => self.body.frame().await,
                Some(connection) => {
                    tokio::select! {
                        frame = self.body.frame() => frame,
                        _ = connection => {
                            self.connection = None;
                            continue;
                        }
                    }
                }
            };
            match frame {
                None => return Ok(None),
                Some(Err(error)) => return Err(broken(&self.method, &self.path, error)),
                Some(Ok(frame)) => {
                    if let Ok(bytes) = frame.into_data() {
                        return Ok(Some(bytes));
                    }
                }
            }
        }
    }
}

pub(super) fn broken(
    method: &Method,
    path: &str,
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> ClientError {
    ClientError::ConnectionFailed { method: method.clone(), path: path.into(), source: error.into() }
}
