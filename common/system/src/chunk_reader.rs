//! Reads the chunks of a stream, such as the body of an HTTP response, as one sequence of bytes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use futures_util::Stream;
use tokio::io::{AsyncRead, ReadBuf};

pub struct ChunkReader<S> {
    chunks: S,
    /// The part of the current chunk that was not read yet.
    chunk: Bytes,
}

impl<S> ChunkReader<S> {
    pub fn new(chunks: S) -> Self {
        Self { chunks, chunk: Bytes::new() }
    }
}

impl<E, S> AsyncRead for ChunkReader<S>
where
    E: std::error::Error + Send + Sync + 'static,
    S: Stream<Item = Result<Bytes, E>> + Unpin,
{
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.chunk.is_empty() {
            match std::task::ready!(Pin::new(&mut self.chunks).poll_next(context)) {
                Some(chunk) => self.chunk = chunk.map_err(io::Error::other)?,
                None => return Poll::Ready(Ok(())),
            }
        }
        let length = self.chunk.len().min(buffer.remaining());
        buffer.put_slice(&self.chunk[..length]);
        self.chunk.advance(length);
        Poll::Ready(Ok(()))
    }
}
