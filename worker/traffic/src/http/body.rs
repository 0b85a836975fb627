//! Bodies of requests and responses. They are streamed, and never stored.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};

use super::server::RequestPermit;
use crate::progress::Progress;

/// Longest pause in the body of a request. After it, the request fails.
const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(60);

pub type HttpBody = UnsyncBoxBody<Bytes, io::Error>;

pub fn full(content: impl Into<Bytes>) -> HttpBody {
    holding(Full::new(content.into()), ())
}

/// Returns a body that keeps `guard` until the body has been sent or dropped.
pub fn holding<B>(body: B, guard: impl Send + 'static) -> HttpBody
where
    B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    let convert = move |error: B::Error| -> io::Error {
        let _guard = &guard;
        io::Error::other(error)
    };
    body.map_err(convert).boxed_unsync()
}

/// Returns the body of a task's response, which keeps `permit` and records the progress of the request.
pub fn of_task(body: HttpBody, permit: RequestPermit, is_http10: bool) -> HttpBody {
    TaskResponseBody { body, permit, is_http10 }.boxed_unsync()
}

struct TaskResponseBody {
    body: HttpBody,
    permit: RequestPermit,
    /// With HTTP/1.0, the end of the connection can mark the end of the body. Only a reset then shows a failure.
    is_http10: bool,
}

impl Body for TaskResponseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let progress = &self.permit.share.progress;
        match frame {
            Some(Err(_)) if self.is_http10 => progress.cut(),
            _ => progress.record(),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a request, with limits of its size and its pauses.
pub struct LimitedUpload {
    body: Incoming,
    progress: Arc<Progress>,
    bytes_left: u64,
    /// Set for gRPC, whose clients can be silent for any time.
    may_pause: bool,
    pause: Option<Pin<Box<Sleep>>>,
    /// Receives the status for the client if the body fails, and is dropped with the body.
    failure: Option<oneshot::Sender<StatusCode>>,
}

impl LimitedUpload {
    pub fn new(
        body: Incoming,
        progress: Arc<Progress>,
        bytes_max: u64,
        may_pause: bool,
        failure: oneshot::Sender<StatusCode>,
    ) -> Self {
        Self { body, progress, bytes_left: bytes_max, may_pause, pause: None, failure: Some(failure) }
    }
}

impl Body for LimitedUpload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let status = match Pin::new(&mut self.body).poll_frame(context) {
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Ready(Some(Err(_))) => StatusCode::BAD_REQUEST,
            Poll::Ready(Some(Ok(frame))) => {
                match self.bytes_left.checked_sub(frame.data_ref().map_or(0, Bytes::len) as u64) {
                    Some(left) => {
                        self.bytes_left = left;
                        self.pause = None;
                        self.progress.record();
                        return Poll::Ready(Some(Ok(frame)));
                    }
                    None => StatusCode::PAYLOAD_TOO_LARGE,
                }
            }
            Poll::Pending if self.may_pause => return Poll::Pending,
            Poll::Pending => {
                ready!(
                    self.pause
                        .get_or_insert_with(|| Box::pin(sleep(UPLOAD_PAUSE_MAX)))
                        .as_mut()
                        .poll(context)
                );
                StatusCode::REQUEST_TIMEOUT
            }
        };
        if let Some(failure) = self.failure.take() {
            let _ = failure.send(status); // the response may have begun
        }
        Poll::Ready(Some(Err(io::Error::other(status.to_string()))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
