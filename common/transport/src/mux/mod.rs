//! Many streams on one shared connection, each with its own flow control.
//!
//! All frames that are ready at the same time are sent in one write, so small messages of many clients share the cost
//! of encryption and of the system call. A stream with a large transfer moves to a second connection, the bulk lane,
//! where it does not delay these messages. `common/design/traffic.md` compares this format with HTTP/2 and yamux.
//!
//! - `frame`: the format. `state`: streams and flow control.
//!
//! Not here: who the peer is (`traffic_tls`).

mod frame;
mod state;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_util::sync::CancellationToken;

use self::frame::FrameParser;
use self::state::MuxState;
use super::TransportStream;

/// Size of the buffer for reading from a lane. It holds one TLS record.
const READ_BYTES: usize = 16 << 10;

/// The part that one side has in a shared connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MuxRole {
    /// Opens streams, and accepts none.
    Client,
    /// Like `Client`, but also accepts streams.
    AcceptingClient,
    Server,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MuxLane {
    #[default]
    Main,
    /// The optional connection for large transfers.
    Bulk,
}

/// One side of a shared connection. Clones refer to the same connection.
#[derive(Clone)]
pub struct Mux(Arc<SharedMux>);

struct SharedMux {
    state: Mutex<MuxState>,
    /// Number of lanes on which the peer can still send.
    receiving_lanes: AtomicUsize,
    wants_bulk: CancellationToken,
    closed: CancellationToken,
}

impl Mux {
    /// Creates a connection. It transfers nothing until `run` is called for its main lane.
    pub fn new(role: MuxRole) -> Self {
        Self(Arc::new(SharedMux {
            state: Mutex::new(MuxState::new(role)),
            receiving_lanes: AtomicUsize::new(0),
            wants_bulk: CancellationToken::new(),
            closed: CancellationToken::new(),
        }))
    }

    /// Transfers the frames of a lane until the connection ends. If one lane fails, all streams are reset.
    pub async fn run(&self, lane: MuxLane, io: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        if !self.state().connect(lane) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.0.receiving_lanes.fetch_add(1, Ordering::Relaxed);
        let (recv, send) = tokio::io::split(io);
        let both = async { tokio::try_join!(self.receive(recv), self.send(lane, send)) };
        tokio::select! {
            Err(error) = both => {
                self.close();
                Err(error)
            }
            () = self.closed() => Ok(()),
        }
    }

    /// Opens a stream without waiting for the peer. Returns `None` if the connection is retired, closed or full.
    /// Dropping the stream before its end resets it.
    pub fn open(&self) -> Option<TransportStream> {
        let id = self.state().open()?;
        Some(self.stream(id))
    }

    /// Returns the next stream that the peer has opened, or `None` after the connection is closed. Cancel safe.
    pub async fn accept(&self) -> Option<TransportStream> {
        let id = poll_fn(|context| self.state().poll_accept(context.waker())).await?;
        Some(self.stream(id))
    }

    /// Stops both sides from opening streams. The connection closes after its last stream.
    pub fn retire(&self) {
        self.state().retire();
    }

    /// Closes the connection and resets all streams.
    pub fn close(&self) {
        self.state().close();
        self.0.closed.cancel();
    }

    pub async fn closed(&self) {
        self.0.closed.cancelled().await;
    }

    pub fn is_closed(&self) -> bool {
        self.0.closed.is_cancelled()
    }

    /// Waits until a stream needs the bulk lane. The client then connects it.
    pub async fn wants_bulk(&self) {
        self.0.wants_bulk.cancelled().await;
    }

    pub fn open_streams(&self) -> usize {
        self.state().open_streams()
    }

    /// Returns a number that increases whenever the peer has sent something.
    pub fn received_frames(&self) -> u64 {
        self.state().received_frames
    }

    async fn receive(&self, mut recv: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut parser = FrameParser::default();
        let mut buffer = vec![0; READ_BYTES];
        while let count @ 1.. = recv.read(&mut buffer).await? {
            let mut bytes = &buffer[..count];
            let mut state = self.state();
            while let Some(frame) = parser.next(&mut bytes).map_err(io::Error::other)? {
                state.receive(&frame).map_err(io::Error::other)?;
            }
            // Signal that the bulk lane is needed. The sender of a large transfer also runs this check, whenever it
            // receives credit.
            if state.wants_bulk {
                self.0.wants_bulk.cancel();
            }
        }
        // After an orderly end of one lane, the other one can still deliver data.
        let is_last = self.0.receiving_lanes.fetch_sub(1, Ordering::Relaxed) == 1;
        if is_last || !self.state().is_retired {
            self.close();
        }
        Ok(())
    }

    async fn send(&self, lane: MuxLane, mut send: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut bytes = Vec::new();
        while poll_fn(|context| self.state().poll_unsent(lane, &mut bytes, context.waker())).await {
            send.write_all(&bytes).await?;
            send.flush().await?;
            bytes.clear();
        }
        send.shutdown().await
    }

    fn stream(&self, id: u32) -> TransportStream {
        let stream = Arc::new(OpenStream { mux: self.clone(), id });
        TransportStream { send: Box::new(MuxHalf(stream.clone())), recv: Box::new(MuxHalf(stream)) }
    }

    fn state(&self) -> MutexGuard<'_, MuxState> {
        self.0.state.lock().expect("no holder panics")
    }
}

struct OpenStream {
    mux: Mux,
    id: u32,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.mux.state().remove(self.id);
    }
}

/// One direction of a stream. The stream is removed when both directions are dropped.
struct MuxHalf(Arc<OpenStream>);

impl AsyncRead for MuxHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.0.mux.state().poll_read(self.0.id, buffer, context.waker())
    }
}

impl AsyncWrite for MuxHalf {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.mux.state().poll_write(self.0.id, bytes, context.waker())
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.mux.state().end(self.0.id);
        Poll::Ready(Ok(()))
    }
}

/// Applies bytes from an untrusted peer to a server that echoes each stream. For fuzzing and property tests.
pub fn echo_untrusted(mut bytes: &[u8]) {
    let mut state = MuxState::new(MuxRole::Server);
    let mut parser = FrameParser::default();
    let waker = std::task::Waker::noop();
    let mut streams = Vec::new();
    state.connect(MuxLane::Bulk);
    while let Ok(Some(frame)) = parser.next(&mut bytes) {
        if state.receive(&frame).is_err() {
            break;
        }
        if let Poll::Ready(Some(id)) = state.poll_accept(waker) {
            streams.push(id);
        }
        let mut buffer = [0; 64];
        let mut read = ReadBuf::new(&mut buffer);
        if streams.contains(&frame.stream) && state.poll_read(frame.stream, &mut read, waker).is_ready() {
            let _ = state.poll_write(frame.stream, read.filled(), waker);
        }
    }
    streams.into_iter().for_each(|id| state.remove(id));
    assert_eq!(state.open_streams(), 0);
}
