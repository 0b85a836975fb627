//! One direction of an in-memory stream. Bytes arrive in order, each after its simulated delay.
//!
//! A blocked pipe holds its data back, like an unplugged cable. If it is blocked for too long, it breaks. There are no
//! background tasks: readers and writers wait on tokio's clock, so the pipe also works with paused time.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use model::limits::STREAM_WINDOW_BYTES;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// How long a simulated fault can block a pipe before both ends get an error.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Maximum size of the data that one write adds to the pipe.
const CHUNK_BYTES: usize = 64 << 10;

/// Function that returns the time at which data arrives if it is sent now.
pub(super) type Arrival = Box<dyn Fn() -> Instant + Send + Sync>;

/// One direction of an in-memory stream, which its writer and its reader share.
#[derive(Default)]
pub(super) struct MemoryPipe(Mutex<MemoryPipeState>);

#[derive(Default)]
struct MemoryPipeState {
    /// Data in transit, with the time at which it arrives.
    chunks: VecDeque<(Instant, Bytes)>,
    /// Total size of `chunks`.
    bytes: usize,
    /// Time at which the end of the stream arrives, if the writer has ended it.
    ended: Option<Instant>,
    /// Arrival time of the newest chunk. Later chunks never arrive earlier.
    last_arrival: Option<Instant>,
    /// Error that both ends get, if the pipe is broken.
    broken: Option<io::ErrorKind>,
    /// Time since which the pipe is blocked. `None` if it is not blocked.
    blocked: Option<Instant>,
    /// Set if one end was killed. Nothing more is sent, not even the end of the stream.
    dead: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl MemoryPipeState {
    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
    }

    fn break_with(&mut self, kind: io::ErrorKind) {
        self.broken.get_or_insert(kind);
        self.chunks.clear();
        self.wake();
    }

    /// Returns an error if the pipe is broken. Also breaks a pipe that was blocked for too long.
    fn check(&mut self) -> io::Result<()> {
        if self.blocked.is_some_and(|since| since.elapsed() >= SILENCE_MAX) {
            self.break_with(io::ErrorKind::TimedOut);
        }
        self.broken.map_or(Ok(()), |kind| Err(kind.into()))
    }
}

impl MemoryPipe {
    /// Creates a pipe. Returns both ends, and a handle for simulated faults.
    pub fn create(arrival: Arrival) -> (MemoryPipeWriter, MemoryPipeReader, Arc<MemoryPipe>) {
        let pipe = Arc::new(MemoryPipe::default());
        let writer = MemoryPipeWriter { pipe: pipe.clone(), arrival, timer: None };
        (writer, MemoryPipeReader { pipe: pipe.clone(), timer: None }, pipe)
    }

    /// Starts or ends a simulated network fault. A blocked pipe transfers no data. A killed pipe stays blocked.
    pub fn set_blocked(&self, blocked: bool) {
        let mut state = self.state();
        if state.dead {
            return;
        }
        match (blocked, state.blocked) {
            (true, None) => state.blocked = Some(Instant::now()),
            (false, Some(_)) => state.blocked = None,
            (true, Some(_)) | (false, None) => return,
        }
        state.wake();
    }

    /// Simulates that the process at one end was killed: blocks the pipe permanently.
    pub fn kill(&self) {
        let mut state = self.state();
        state.dead = true;
        state.blocked.get_or_insert_with(Instant::now);
        state.wake();
    }

    /// Breaks the pipe: both ends get this error.
    pub fn break_with(&self, kind: io::ErrorKind) {
        self.state().break_with(kind);
    }

    pub fn is_blocked(&self) -> bool {
        self.state().blocked.is_some()
    }

    fn state(&self) -> MutexGuard<'_, MemoryPipeState> {
        self.0.lock().expect("no holder panics")
    }
}

pub(super) struct MemoryPipeWriter {
    pipe: Arc<MemoryPipe>,
    arrival: Arrival,
    timer: Option<Pin<Box<Sleep>>>,
}

pub(super) struct MemoryPipeReader {
    pipe: Arc<MemoryPipe>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl AsyncWrite for MemoryPipeWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let arrival = (self.arrival)();
        let this = &mut *self;
        loop {
            let mut state = this.pipe.state();
            state.check()?;
            if state.ended.is_some() {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            if bytes.is_empty() {
                return Poll::Ready(Ok(0)); // the reader would treat an empty chunk as the end of the stream
            }
            if state.bytes < STREAM_WINDOW_BYTES as usize {
                let chunk = Bytes::copy_from_slice(&bytes[..bytes.len().min(CHUNK_BYTES)]);
                let arrival = state.last_arrival.map_or(arrival, |last| last.max(arrival));
                let written = chunk.len();
                state.last_arrival = Some(arrival);
                state.bytes += written;
                state.chunks.push_back((arrival, chunk));
                state.reader.take().map(Waker::wake).unwrap_or_default();
                return Poll::Ready(Ok(written));
            }
            state.writer = Some(context.waker().clone());
            let until = state.blocked.map(|since| since + SILENCE_MAX);
            drop(state);
            std::task::ready!(wait(&mut this.timer, until, context));
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.end();
        Poll::Ready(Ok(()))
    }
}

impl MemoryPipeWriter {
    fn end(&self) {
        let arrival = (self.arrival)();
        let mut state = self.pipe.state();
        if !state.dead && state.ended.is_none() {
            state.ended = Some(state.last_arrival.map_or(arrival, |last| last.max(arrival)));
            state.wake();
        }
    }
}

impl Drop for MemoryPipeWriter {
    fn drop(&mut self) {
        self.end();
    }
}

impl AsyncRead for MemoryPipeReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            let mut state = this.pipe.state();
            state.check()?;
            let next = match (state.blocked, state.chunks.front().map(|(arrival, _)| *arrival), state.ended) {
                (Some(since), _, _) => Some(since + SILENCE_MAX),
                (None, Some(arrival), _) if arrival <= Instant::now() => {
                    let (_, chunk) = state.chunks.front_mut().expect("the queue has a first chunk");
                    let taken = chunk.len().min(buffer.remaining());
                    buffer.put_slice(&chunk[..taken]);
                    chunk.advance(taken);
                    if chunk.is_empty() {
                        state.chunks.pop_front();
                    }
                    state.bytes -= taken;
                    state.writer.take().map(Waker::wake).unwrap_or_default();
                    return Poll::Ready(Ok(()));
                }
                (None, None, Some(end)) if end <= Instant::now() => return Poll::Ready(Ok(())),
                (None, arrival, end) => arrival.or(end),
            };
            state.reader = Some(context.waker().clone());
            drop(state);
            std::task::ready!(wait(&mut this.timer, next, context));
        }
    }
}

impl Drop for MemoryPipeReader {
    fn drop(&mut self) {
        let mut state = self.pipe.state();
        // After the reader is dropped, the writer gets an error, unless it has already ended the stream and the reader
        // has received all data.
        if !state.dead && state.ended.is_none_or(|_| state.bytes > 0) {
            state.break_with(io::ErrorKind::ConnectionReset);
        }
    }
}

/// Waits until the time `until`. If `until` is `None`, always returns `Pending`, and another event must wake the
/// caller.
fn wait(timer: &mut Option<Pin<Box<Sleep>>>, until: Option<Instant>, context: &mut Context<'_>) -> Poll<()> {
    let Some(until) = until else { return Poll::Pending };
    let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(until)));
    if timer.deadline() != until {
        timer.as_mut().reset(until);
    }
    timer.as_mut().poll(context)
}
