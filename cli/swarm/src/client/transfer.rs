//! Uploads and downloads of files of any size. Only one chunk of a file is in memory at a time.

use std::fs::File;
use std::io::{self, Read};

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::{Method, Request, header};
use serde::de::DeserializeOwned;
use system::http_client;
use tokio::sync::mpsc;

use super::stream::ResponseStream;
use super::{ApiClient, ClientError, parse, read_response};

const PIECE_BYTES: usize = 64 << 10;

/// Names and values of HTTP headers. Error messages never contain the values, because they can be secret.
pub type Headers<'a> = &'a [(&'a str, &'a str)];

impl ApiClient {
    /// Sends a GET request and returns the response body as a stream, so that a download of any size fits into memory.
    pub async fn download(&self, path: &str, headers: Headers<'_>) -> Result<ResponseStream, ClientError> {
        self.stream_within(Method::GET, path, headers).await
    }

    /// Sends the content of `file` in a POST request and returns the daemon's response. There is no time limit, because
    /// a file can have any size.
    pub async fn upload<T: DeserializeOwned>(
        &self,
        path: &str,
        headers: Headers<'_>,
        file: Box<dyn Read + Send + Sync>,
    ) -> Result<T, ClientError> {
        let pieces = stream::unfold(Some(file), |file| async move {
            let mut file = file?;
            let mut piece = vec![0; PIECE_BYTES];
            match file.read(&mut piece) {
                Ok(0) => None,
                Ok(length) => {
                    piece.truncate(length);
                    Some((Ok(Bytes::from(piece)), Some(file)))
                }
                Err(error) => Some((Err(error), None)),
            }
        });
        let body = self.send_pieces(Method::POST, path, headers, pieces).await?;
        parse(Method::POST, path, &body)
    }

    /// Sends the data from a channel in a PUT request, until all senders of the channel are dropped. If the channel
    /// contains an error, the request is aborted, so that the daemon does not treat the incomplete data as complete.
    pub async fn put_pieces(
        &self,
        path: &str,
        pieces: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<(), ClientError> {
        let pieces =
            stream::unfold(
                pieces,
                |mut pieces| async move { pieces.recv().await.map(|piece| (piece, pieces)) },
            );
        self.send_pieces(Method::PUT, path, &[], pieces).await.map(drop)
    }

    async fn send_pieces(
        &self,
        method: Method,
        path: &str,
        headers: Headers<'_>,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<Bytes, ClientError> {
        let broken = |source: Box<dyn std::error::Error + Send + Sync>| ClientError::ConnectionFailed {
            method: method.clone(),
            path: path.into(),
            source,
        };
        let mut request = Request::builder()
            .method(method.clone())
            .uri(path)
            .header(header::HOST, "swarm")
            .header(header::CONTENT_TYPE, "application/octet-stream");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let frames = pieces.map(|piece| piece.map(Frame::data));
        let request =
            request.body(Box::pin(StreamBody::new(frames))).map_err(|error| broken(error.into()))?;
        let connection = self.connect().await?;
        let response = http_client::send(connection, request).await.map_err(|error| broken(error.into()))?;
        read_response(response, &method, path).await
    }

    /// Sends a HEAD request, and returns the value of one response header.
    pub async fn head(&self, path: &str, header: &str) -> Result<String, ClientError> {
        Ok(self.stream_within(Method::HEAD, path, &[]).await?.header(header).to_owned())
    }
}

/// Opens a file for reading. The path `-` selects standard input.
pub fn source(path: &std::path::Path) -> std::io::Result<Box<dyn Read + Send + Sync>> {
    if path.as_os_str() == "-" {
        return Ok(Box::new(std::io::stdin()));
    }
    Ok(Box::new(File::open(path)?))
}
