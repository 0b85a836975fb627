//! Passes the data of an archive between the connection and the thread that reads or writes files. The channel is
//! short, so the faster side waits for the slower one.

use std::io::{self, ErrorKind, Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use tokio::sync::mpsc;

use super::progress::CopyProgress;

const PIECE_BYTES: usize = 64 << 10;
/// Maximum number of pieces in the channel. If the channel is full, the sender waits for the receiver.
pub const PIECES_WAITING_MAX: usize = 8;

/// Reads an archive from a channel. The archive ends when the channel is closed.
pub struct PieceReader {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    current: Bytes,
}

impl PieceReader {
    pub fn new(pieces: mpsc::Receiver<io::Result<Bytes>>) -> Self {
        Self { pieces, current: Bytes::new() }
    }
}

impl Read for PieceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.pieces.blocking_recv() {
                Some(piece) => self.current = piece?,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

/// Writes an archive to a channel, and counts its bytes.
pub struct PieceWriter {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    buffer: BytesMut,
    progress: CopyProgress,
}

impl PieceWriter {
    pub fn new(pieces: mpsc::Sender<io::Result<Bytes>>, progress: CopyProgress) -> Self {
        Self { pieces, buffer: BytesMut::with_capacity(PIECE_BYTES), progress }
    }

    /// Returns `true` if the receiver needs no more data, for example because the request has failed.
    pub fn is_closed(&self) -> bool {
        self.pieces.is_closed()
    }

    /// Aborts the transfer, so that the receiver does not treat the archive as complete.
    pub fn abort(&self) {
        let error = io::Error::other("the archive is incomplete");
        let _ = self.pieces.blocking_send(Err(error)); // fails only if the transfer has already ended
    }
}

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(PIECE_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..length]);
        if self.buffer.len() == PIECE_BYTES {
            self.flush()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let piece = self.buffer.split().freeze();
        self.buffer.reserve(PIECE_BYTES);
        self.progress.add(piece.len());
        self.pieces.blocking_send(Ok(piece)).map_err(|_| ErrorKind::BrokenPipe.into())
    }
}
