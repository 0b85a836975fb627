//! Forwards the bytes of one connection in both directions, until both sides have closed their direction or one side
//! fails.
//!
//! If one side closes its direction, the end of the data is forwarded to the other side. If one side fails, the caller
//! resets both, because it owns the sockets. A side that does not read slows down the other side. While the task is
//! about to stop, the connection is closed as soon as no request is in progress.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use model::limits::MESH_STALL_MAX;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::Instant;

use super::gate::{GatePass, quiet_time};
use super::splice::{SplicePipe, StreamHalf};
use super::stats::CountedConnection;

/// Number of consecutive large reads in one direction of a connection after which the kernel takes over the
/// transfer of its data, with `splice` and a pipe.
const MESH_PIPE_AFTER: u32 = 8;
/// Size of the buffer through which the data of connections is copied.
const MESH_BUFFER_BYTES: usize = 64 << 10;
/// A read of at least this size counts towards `MESH_PIPE_AFTER`.
const MESH_LARGE_READ_BYTES: usize = 16 << 10;
/// How long a mesh connection can be idle before it is closed.
const MESH_IDLE_TIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long a mesh connection can be idle after one side has finished sending. Then it is closed.
const MESH_HALF_CLOSED_IDLE_MAX: Duration = Duration::from_secs(10 * 60);
/// Like `MESH_QUIET_MIN`, but for new connections without any data. It is longer, because the client of such a
/// connection is probably about to send a request. On an overloaded machine, the client can need more than a second.
const MESH_QUIET_FRESH_MIN: Duration = Duration::from_secs(2);

/// The two halves of one side of a connection: the client's or the task's.
pub struct ConnectionSide<R, W> {
    pub recv: R,
    pub send: W,
}

/// Recent activity on a connection. Decides when an idle connection, or a connection to a stopping task, is closed.
pub struct ConnectionActivity<'a> {
    /// Statistics to which the bytes of the connection are added.
    tally: Option<&'a CountedConnection>,
    began: Instant,
    /// Time of the last transferred bytes, in milliseconds after `began`.
    moved_ms: AtomicU64,
    /// `true` if the last bytes came from the task, or if no bytes have been sent yet. Otherwise, a request may be in
    /// progress.
    is_task_last_sender: AtomicBool,
    /// `true` until the first bytes of the connection are transferred, in either direction.
    is_fresh: AtomicBool,
    /// `true` after one side has closed its direction.
    is_half_closed: AtomicBool,
}

impl<'a> ConnectionActivity<'a> {
    pub fn new(tally: Option<&'a CountedConnection>) -> Self {
        Self {
            tally,
            began: Instant::now(),
            moved_ms: AtomicU64::new(0),
            is_task_last_sender: AtomicBool::new(true),
            is_fresh: AtomicBool::new(true),
            is_half_closed: AtomicBool::new(false),
        }
    }

    /// Records that `bytes` bytes were received, from the task or from the client.
    pub fn record(&self, from_task: bool, bytes: usize) {
        if let Some(tally) = self.tally {
            tally.add(from_task, bytes);
        }
        self.moved_ms.store(self.began.elapsed().as_millis() as u64, Ordering::Relaxed);
        self.is_task_last_sender.store(from_task, Ordering::Relaxed);
        self.is_fresh.store(false, Ordering::Relaxed);
    }

    fn moved(&self) -> Instant {
        self.began + Duration::from_millis(self.moved_ms.load(Ordering::Relaxed))
    }

    /// Waits until no bytes have been transferred for `limit`. After one side has closed its direction, `limit` is at
    /// most `MESH_HALF_CLOSED_IDLE_MAX`.
    pub async fn wait_until_idle(&self, limit: Duration) {
        loop {
            let half_closed = self.is_half_closed.load(Ordering::Relaxed);
            let limit = if half_closed { limit.min(MESH_HALF_CLOSED_IDLE_MAX) } else { limit };
            let ends = self.moved() + limit;
            if Instant::now() >= ends {
                return;
            }
            // If one side closes its direction during the sleep, `MESH_HALF_CLOSED_IDLE_MAX` applies. Never sleep
            // longer than that, so that the connection is closed in time.
            tokio::time::sleep_until(ends.min(Instant::now() + MESH_HALF_CLOSED_IDLE_MAX)).await;
        }
    }

    /// Waits until the task is about to stop and no request is in progress on this connection. Waits forever without
    /// `pass`: either the task runs on another node, which closes the connection in this case, or the connection was
    /// opened while the task was already stopping, and stays open until the task ends.
    pub async fn wait_until_drained(&self, pass: Option<&GatePass>) {
        let Some(pass) = pass else { return std::future::pending().await };
        let ends = pass.closed().await;
        loop {
            let now = Instant::now();
            let quiet = quiet_time(ends.saturating_duration_since(now));
            // The client of a new connection is probably about to send its first request, so the connection stays open
            // longer.
            let is_fresh = self.is_fresh.load(Ordering::Relaxed);
            let quiet = if is_fresh { quiet.max(MESH_QUIET_FRESH_MIN) } else { quiet };
            let enough = self.moved() + quiet;
            if self.is_task_last_sender.load(Ordering::Relaxed) && now >= enough {
                return;
            }
            // If the client was the last sender, it is waiting for a response. The connection then stays open, even if
            // it has been idle for `quiet`. Check it again after a quarter of `quiet`, to avoid a busy loop.
            tokio::time::sleep_until(enough.max(now + quiet / 4)).await;
        }
    }
}

/// Forwards a connection until it ends. After an error, the caller must reset both sides, so that neither mistakes the
/// failure for a regular end.
pub async fn forward_connection<R1, W1, R2, W2>(
    client: &mut ConnectionSide<R1, W1>,
    task: &mut ConnectionSide<R2, W2>,
    pass: Option<&GatePass>,
    tally: Option<&CountedConnection>,
) -> io::Result<()>
where
    R1: AsyncRead + StreamHalf + Unpin,
    W1: AsyncWrite + StreamHalf + Unpin,
    R2: AsyncRead + StreamHalf + Unpin,
    W2: AsyncWrite + StreamHalf + Unpin,
{
    let flow = ConnectionActivity::new(tally);
    let both = async {
        let up = pump(&mut client.recv, &mut task.send, &flow, false);
        let down = pump(&mut task.recv, &mut client.send, &flow, true);
        tokio::try_join!(up, down).map(drop)
    };
    tokio::select! {
        result = both => return result,
        () = flow.wait_until_idle(MESH_IDLE_TIME_MAX) => return Err(io::ErrorKind::TimedOut.into()),
        () = flow.wait_until_drained(pass) => {}
    }
    client.send.shutdown().await?;
    task.send.shutdown().await
}

/// Forwards the data of one direction until `from` has no more data, and then also closes this direction of `to`.
async fn pump(
    from: &mut (impl AsyncRead + StreamHalf + Unpin),
    to: &mut (impl AsyncWrite + StreamHalf + Unpin),
    flow: &ConnectionActivity<'_>,
    from_task: bool,
) -> io::Result<()> {
    let mut full_in_a_row = 0;
    loop {
        let CopiedBytes { count, rest } = poll_fn(|context| copy_available(context, from, to)).await?;
        if count == 0 {
            flow.is_half_closed.store(true, Ordering::Relaxed);
            return to.shutdown().await;
        }
        flow.record(from_task, count);
        if !rest.is_empty() {
            let stalled = |_| io::Error::from(io::ErrorKind::TimedOut);
            tokio::time::timeout(MESH_STALL_MAX, to.write_all(&rest)).await.map_err(stalled)??;
        }
        full_in_a_row = if count >= MESH_LARGE_READ_BYTES { full_in_a_row + 1 } else { 0 };
        if full_in_a_row == MESH_PIPE_AFTER
            && let (Some(from), Some(socket)) = (from.socket(), to.socket())
            && let Ok(pipe) = SplicePipe::new()
        {
            pipe.pump(from, socket, |count| flow.record(from_task, count)).await?;
            flow.is_half_closed.store(true, Ordering::Relaxed);
            return to.shutdown().await;
        }
    }
}

struct CopiedBytes {
    /// Number of bytes that were read. Zero means the end of the stream.
    count: usize,
    /// The bytes that were read but that the receiver has not accepted yet.
    rest: Vec<u8>,
}

thread_local! {
    /// One buffer for all connections on this thread, so that idle connections need no buffer. If the receiver accepts
    /// the bytes immediately, they are copied only once.
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; MESH_BUFFER_BYTES].into());
}

/// Reads the available bytes and writes as many of them as the receiver accepts without waiting.
fn copy_available(
    context: &mut Context<'_>,
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
) -> Poll<io::Result<CopiedBytes>> {
    BUFFER.with_borrow_mut(|buffer| {
        let mut read = ReadBuf::new(buffer);
        ready!(Pin::new(from).poll_read(context, &mut read))?;
        let bytes = read.filled();
        let taken = match bytes {
            [] => 0,
            _ => match Pin::new(to).poll_write(context, bytes) {
                Poll::Ready(taken) => taken?,
                Poll::Pending => 0,
            },
        };
        let rest = bytes.get(taken..).unwrap_or_default().to_vec();
        Poll::Ready(Ok(CopiedBytes { count: bytes.len(), rest }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gate::TaskGates;
    use model::object::TaskId;
    use tokio::io::{AsyncReadExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};

    type SimulatedSide = ConnectionSide<ReadHalf<DuplexStream>, WriteHalf<DuplexStream>>;

    /// Returns one side of a connection to forward, and the stream of the simulated client or task.
    fn side() -> (SimulatedSide, DuplexStream) {
        let (near, far) = duplex(1 << 16);
        let (recv, send) = split(near);
        (ConnectionSide { recv, send }, far)
    }

    async fn say(stream: &mut DuplexStream, text: &str) {
        stream.write_all(text.as_bytes()).await.unwrap();
    }

    async fn hear(stream: &mut DuplexStream, length: usize) -> String {
        let mut text = vec![0; length];
        stream.read_exact(&mut text).await.unwrap();
        String::from_utf8(text).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn end_of_each_direction_is_passed_on() {
        let ((mut near, mut client), (mut far, mut task)) = (side(), side());
        let script = async {
            say(&mut client, "all of it").await;
            client.shutdown().await.unwrap();
            assert_eq!(hear(&mut task, 9).await, "all of it");
            assert_eq!(
                task.read(&mut [0; 1]).await.unwrap(),
                0,
                "the task sees that the client has closed its direction"
            );
            tokio::time::sleep(Duration::from_secs(30)).await;
            say(&mut task, "answer").await;
            assert_eq!(hear(&mut client, 6).await, "answer");
            task.shutdown().await.unwrap();
            assert_eq!(client.read(&mut [0; 1]).await.unwrap(), 0);
        };
        let (carried, ()) = tokio::join!(forward_connection(&mut near, &mut far, None, None), script);
        carried.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reader_causes_backpressure_and_then_a_timeout() {
        let ((mut near, client), (mut far, mut task)) = (side(), side());
        let script = async {
            let mut written = 0usize;
            while let Ok(count) = task.write(&[7; 4096]).await {
                written += count;
                assert!(written < 1 << 20, "the written bytes exceed all buffers");
            }
        };
        let carrying = async {
            let carried = forward_connection(&mut near, &mut far, None, None).await;
            drop((near, far));
            carried
        };
        let (carried, ()) = tokio::join!(carrying, script);
        assert_eq!(carried.unwrap_err().kind(), io::ErrorKind::TimedOut);
        drop(client);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_times_out_earlier_when_half_closed() {
        for (half, expected) in [(false, MESH_IDLE_TIME_MAX), (true, MESH_HALF_CLOSED_IDLE_MAX)] {
            let ((mut near, mut client), (mut far, task)) = (side(), side());
            if half {
                client.shutdown().await.unwrap();
            }
            let started = Instant::now();
            let error = forward_connection(&mut near, &mut far, None, None).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert!(
                started.elapsed() >= expected && started.elapsed() <= expected + MESH_HALF_CLOSED_IDLE_MAX
            );
            drop(task);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stopping_task_finishes_its_response_before_the_connection_closes() {
        let gates = TaskGates::default();
        let pass = gates.enter(TaskId(1)).unwrap();
        let ((mut near, mut client), (mut far, mut task)) = (side(), side());
        let script = async {
            say(&mut client, "ask").await;
            hear(&mut task, 3).await;
            gates.close(TaskId(1), Duration::from_secs(10));
            let closed = Instant::now();
            // The task takes several seconds to respond. The connection stays open for the response.
            tokio::time::sleep(Duration::from_secs(6)).await;
            say(&mut task, "answer").await;
            assert_eq!(hear(&mut client, 6).await, "answer");
            assert_eq!(client.read(&mut [0; 1]).await.unwrap(), 0);
            assert_eq!(task.read(&mut [0; 1]).await.unwrap(), 0);
            let took = closed.elapsed();
            assert!(took > Duration::from_secs(6) && took < Duration::from_secs(8), "{took:?}");
        };
        let (carried, ()) = tokio::join!(forward_connection(&mut near, &mut far, Some(&pass), None), script);
        carried.unwrap();
    }
}
