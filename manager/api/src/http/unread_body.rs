//! The rest of a request body that its handler has not read, for example because the caller lacks a role.
//!
//! The server closes a connection with an unread body. A client that is still sending then reports "broken pipe"
//! instead of the error in the response.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use crate::http::body::{BoxError, HttpBody, discard_rest, empty_body};

/// Receives a request body back when its handler drops it.
pub(crate) struct UnreadBody(oneshot::Receiver<HttpBody>);

impl UnreadBody {
    /// Replaces `body` with one that has the same content, and that returns its rest when it is dropped.
    pub fn watch(body: &mut HttpBody) -> Self {
        let (owner, returned) = oneshot::channel();
        *body = LentBody { body: mem::replace(body, empty_body()), owner: Some(owner) }.boxed();
        Self(returned)
    }

    /// Reads and discards the rest of the body, unless the handler still has it.
    pub async fn discard(mut self) {
        if let Ok(mut body) = self.0.try_recv() {
            discard_rest(&mut body).await;
        }
    }
}

struct LentBody {
    body: HttpBody,
    owner: Option<oneshot::Sender<HttpBody>>,
}

impl Body for LentBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.take() {
            let _ = owner.send(mem::replace(&mut self.body, empty_body())); // the response may have started
        }
    }
}
