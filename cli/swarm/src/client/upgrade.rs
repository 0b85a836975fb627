//! Requests after which the connection becomes a raw stream, such as the input and output of a command in a task.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use hyper::header::{CONNECTION, HeaderValue, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use model::engine_api::live_container::{END_MARK, END_MARK_HEADER};
use serde_json::Value;
use system::http_client;
use tokio::io::{AsyncRead, Join, ReadBuf, ReadHalf, WriteHalf};

use super::stream::broken;
use super::{ApiClient, ClientError, error_from_response, read_response, request};

/// Connection that transfers bytes in both directions. Each direction can be closed separately.
pub type RawStream = Join<CheckedOutput<ReadHalf<TokioIo<Upgraded>>>, WriteHalf<TokioIo<Upgraded>>>;

/// Fails if the output ends without the mark that the daemon has promised.
pub struct CheckedOutput<R> {
    output: R,
    expects_mark: bool,
    last_bytes: [u8; END_MARK.len()],
}

impl ApiClient {
    /// Sends a POST request and returns the connection, which is a raw stream after the response headers. The timeout
    /// applies only until these headers arrive.
    pub async fn upgrade(&self, path: &str, body: &Value) -> Result<RawStream, ClientError> {
        self.respond_in_time(Method::POST, path, self.open_raw_stream(path, Some(body), false)).await
    }

    /// Like `upgrade`, for the streams of a command or task. Without a terminal, incomplete output is an error. A daemon
    /// that expects no body would treat a body as the first input.
    pub async fn attach(
        &self,
        path: &str,
        body: Option<&Value>,
        tty: bool,
    ) -> Result<RawStream, ClientError> {
        self.respond_in_time(Method::POST, path, self.open_raw_stream(path, body, !tty)).await
    }

    async fn open_raw_stream(
        &self,
        path: &str,
        body: Option<&Value>,
        wants_mark: bool,
    ) -> Result<RawStream, ClientError> {
        let body = body.map(|body| body.to_string().into_bytes());
        let method = Method::POST;
        let mut request = request(&method, path, body, None).map_err(|error| broken(&method, path, error))?;
        request.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        request.headers_mut().insert(UPGRADE, HeaderValue::from_static("tcp"));
        if wants_mark {
            request.headers_mut().insert(END_MARK_HEADER, HeaderValue::from_static("1"));
        }
        let stream = self.connect().await?;
        let response =
            http_client::send(stream, request).await.map_err(|error| broken(&method, path, error))?;
        let status = response.status();
        if status != StatusCode::SWITCHING_PROTOCOLS {
            return Err(error_from_response(status, &read_response(response, &method, path).await?));
        }
        let expects_mark = response.headers().contains_key(END_MARK_HEADER);
        let stream = http_client::upgrade(response).await.map_err(|error| broken(&method, path, error))?;
        let (output, input) = tokio::io::split(TokioIo::new(stream));
        Ok(tokio::io::join(CheckedOutput { output, expects_mark, last_bytes: Default::default() }, input))
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for CheckedOutput<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.output).poll_read(context, buffer))?;
        let new = &buffer.filled()[before..];
        let last = &new[new.len().saturating_sub(END_MARK.len())..];
        self.last_bytes[..last.len()].copy_from_slice(last);
        self.last_bytes.rotate_left(last.len());
        let has_ended = new.is_empty() && buffer.remaining() > 0;
        if has_ended && self.expects_mark && self.last_bytes != END_MARK {
            let text = "the connection was lost, so the output is incomplete";
            return Poll::Ready(Err(io::Error::new(ErrorKind::UnexpectedEof, text)));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn output_is_only_complete_with_its_whole_mark() {
        let whole = [b"output".as_slice(), &END_MARK].concat();
        for length in 0..=whole.len() {
            for split in 0..=length {
                let output = whole[..split].chain(&whole[split..length]);
                let mut checked =
                    CheckedOutput { output, expects_mark: true, last_bytes: Default::default() };
                assert_eq!(checked.read_to_end(&mut Vec::new()).await.is_ok(), length == whole.len());
            }
        }
    }
}
