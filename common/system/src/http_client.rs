//! Sends HTTP/1.1 requests on a connection that the caller has opened.
//!
//! Data is transferred while the caller reads the response, so no background task is needed. Dropping the response closes
//! the connection.
//! Callers must limit the time.

use std::error::Error;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::upgrade::Upgraded;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Transfers the bytes of a connection while it is polled.
pub type HttpConnection = BoxFuture<'static, hyper::Result<()>>;

pub struct ResponseBody {
    body: Incoming,
    connection: Fuse<HttpConnection>,
}

/// A connection for one request after the other.
pub struct PersistentConnection {
    sender: SendRequest<Full<Bytes>>,
    connection: Fuse<HttpConnection>,
}

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error(transparent)]
    Connection(Box<dyn Error + Send + Sync>),
    #[error("the response is too large")]
    TooLarge,
}

impl From<hyper::Error> for HttpError {
    fn from(error: hyper::Error) -> Self {
        Self::Connection(error.into())
    }
}

/// Returns the response when its headers have arrived.
pub async fn send<S, B>(stream: S, request: Request<B>) -> hyper::Result<Response<ResponseBody>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let (mut sender, connection) = start(WriteFirst { stream, has_written: false }).await?;
    let mut connection = connection.fuse();
    let response = drive(&mut connection, sender.send_request(request)).await?;
    Ok(response.map(|body| ResponseBody { body, connection }))
}

/// Starts HTTP on a connection, for callers that poll the connection in a task of their own.
pub async fn start<S, B>(stream: S) -> hyper::Result<(SendRequest<B>, HttpConnection)>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    Ok((sender, Box::pin(connection.with_upgrades())))
}

/// Receives the whole body of a response.
pub async fn receive<B: Body<Data = Bytes, Error = hyper::Error>>(
    response: Response<B>,
    bytes_max: usize,
) -> Result<Response<Bytes>, HttpError> {
    let (head, body) = response.into_parts();
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(HttpError::TooLarge);
    }
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
        Err(error) if error.is::<LengthLimitError>() => Err(HttpError::TooLarge),
        Err(error) => Err(HttpError::Connection(error)),
    }
}

/// Returns the connection of a response with the status 101.
pub async fn upgrade(mut response: Response<ResponseBody>) -> hyper::Result<Upgraded> {
    let upgraded = hyper::upgrade::on(&mut response);
    drive(&mut response.body_mut().connection, upgraded).await
}

/// If the connection fails, `wanted` returns the error.
async fn drive<T>(connection: &mut Fuse<HttpConnection>, wanted: impl Future<Output = T>) -> T {
    let mut wanted = pin!(wanted);
    std::future::poll_fn(|context| {
        let _ = connection.poll_unpin(context);
        wanted.as_mut().poll(context)
    })
    .await
}

impl PersistentConnection {
    pub async fn start(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> hyper::Result<Self> {
        let (sender, connection) = start(WriteFirst { stream, has_written: false }).await?;
        Ok(Self { sender, connection: connection.fuse() })
    }

    /// Sends a request, and receives the whole response.
    pub async fn exchange(
        &mut self,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let exchange = async {
            self.sender.ready().await?;
            receive(self.sender.send_request(request).await?, bytes_max).await
        };
        drive(&mut self.connection, exchange).await
    }
}

impl ResponseBody {
    /// Returns the next bytes, or `None` at the end. Cancel safe.
    pub async fn chunk(&mut self) -> hyper::Result<Option<Bytes>> {
        while let Some(frame) = self.frame().await {
            if let Ok(bytes) = frame?.into_data() {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        // Drive the connection, but ignore its result: `self.body` returns both the connection's errors and the
        // remaining data.
        let _ = self.connection.poll_unpin(context);
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Delays reads until the request has begun. Simple servers, such as a script with `nc`, respond without waiting for the
/// request, and hyper would reject a response that arrives first.
struct WriteFirst<S> {
    stream: S,
    has_written: bool,
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteFirst<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_written { Pin::new(&mut self.stream).poll_read(context, buffer) } else { Poll::Pending }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteFirst<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.has_written {
            self.has_written = true;
            context.waker().wake_by_ref(); // the same task has tried to read
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Empty;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn response_can_arrive_before_the_request() {
        let (near, mut far) = tokio::io::duplex(1_024);
        far.write_all(b"HTTP/1.1 204 No Content\n\n").await.unwrap();
        assert_eq!(send(near, Request::new(Empty::new())).await.unwrap().status(), 204);
    }

    #[tokio::test]
    async fn only_complete_responses_within_the_limit_are_received() {
        #[rustfmt::skip]
        let cases = [
            ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc", Ok(&b"abc"[..])),
            ("HTTP/1.0 200 OK\r\n\r\nabc",                      Ok(&b"abc"[..])),
            ("HTTP/1.0 200 OK\r\n\r\nabcde",                    Err("too large")),
            ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n",    Err("too large")),
            ("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nabc", Err("broken")),
            ("HTTP/1.1 2000 OK\r\n\r\n",                        Err("broken")),
            ("HTTP/1.0 200 OK\r\n",                             Err("broken")),
            ("SSH-2.0-OpenSSH\r\n",                             Err("broken")),
            ("",                                                Err("broken")),
        ];
        for (text, expected) in cases {
            let (near, mut far) = tokio::io::duplex(1_024);
            let server = async move {
                assert!(far.read(&mut [0; 256]).await.unwrap() > 0);
                far.write_all(text.as_bytes()).await.unwrap();
            };
            let client = async { receive(send(near, Request::new(Empty::new())).await?, 4).await };
            let (result, ()) = tokio::join!(client, server);
            let found = result.as_ref().map(|response| &response.body()[..]).map_err(|error| match error {
                HttpError::TooLarge => "too large",
                HttpError::Connection(_) => "broken",
            });
            assert_eq!(found, expected, "{text:?}");
        }
    }
}
