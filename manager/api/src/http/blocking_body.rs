//! Lets a thread that blocks read or write a body, whose chunks pass through a channel.

use std::io::{self, Read, Write};

use bytes::Bytes;
use tokio::sync::mpsc;

use super::response::BodyChunk;

/// Size of one chunk that the writer sends.
const OUT_BYTES: usize = 64 << 10;

/// Blocking writer that sends the written bytes as chunks of a body.
pub(crate) struct BodyWriter {
    sender: mpsc::Sender<BodyChunk>,
    pending: Vec<u8>,
}

impl BodyWriter {
    pub fn new(sender: mpsc::Sender<BodyChunk>) -> Self {
        Self { sender, pending: Vec::with_capacity(OUT_BYTES) }
    }

    /// Sends the buffered bytes as one chunk.
    fn send(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let bytes = std::mem::replace(&mut self.pending, Vec::with_capacity(OUT_BYTES));
        self.sender.blocking_send(Ok(bytes.into())).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(OUT_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..taken]);
        if self.pending.len() == OUT_BYTES {
            self.send()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.send()
    }
}

/// Blocking reader of a body that is still arriving.
pub(crate) struct BodyReader {
    pieces: mpsc::Receiver<BodyChunk>,
    current: Bytes,
}

impl BodyReader {
    pub fn new(pieces: mpsc::Receiver<BodyChunk>) -> Self {
        Self { pieces, current: Bytes::new() }
    }
}

impl Read for BodyReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.pieces.blocking_recv() {
                None => return Ok(0),
                Some(piece) => self.current = piece.map_err(io::Error::other)?,
            }
        }
        let length = out.len().min(self.current.len());
        out[..length].copy_from_slice(&self.current.split_to(length));
        Ok(length)
    }
}
