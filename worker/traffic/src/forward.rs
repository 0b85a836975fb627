//! Forwards the bytes of one connection in both directions, until both sides have closed their direction or one side
//! fails.
//!
//! If one side closes its direction, the end of the data is forwarded to the other side. If one side fails, the caller
//! resets both, because it owns the sockets. A side that does not read slows down the other side. A connection to a
//! stopping task stays open until one of its sides closes it.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::timeout;

use super::activity::ConnectionActivity;
use super::gate::GatePass;
use super::splice::{SplicePipe, StreamHalf};

/// Number of consecutive large reads in one direction of a connection after which the kernel takes over the
/// transfer of its data, with `splice` and a pipe.
const MESH_PIPE_AFTER: u32 = 8;
/// Size of the buffer through which the data of connections is copied.
const MESH_BUFFER_BYTES: usize = 64 << 10;
/// A read of at least this size counts towards `MESH_PIPE_AFTER`.
const MESH_LARGE_READ_BYTES: usize = 16 << 10;
/// How long a connection with time limits can be idle before it is reset.
const MESH_IDLE_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// How long the response is still forwarded after an upload has failed. A server that rejects an upload often responds and
/// closes the connection without reading the rest.
pub const EARLY_RESPONSE_WAIT: Duration = Duration::from_millis(200);

/// The two halves of one side of a connection: the client's or the task's.
pub struct ConnectionSide<R, W> {
    pub recv: R,
    pub send: W,
}

/// Forwards a connection until it ends. After an error, the caller must reset both sides, so that neither mistakes the
/// failure for a regular end.
pub async fn forward_connection<R1, W1, R2, W2>(
    client: &mut ConnectionSide<R1, W1>,
    task: &mut ConnectionSide<R2, W2>,
    flow: &ConnectionActivity<'_>,
    pass: Option<GatePass>,
) -> io::Result<()>
where
    R1: AsyncRead + StreamHalf + Unpin,
    W1: AsyncWrite + StreamHalf + Unpin,
    R2: AsyncRead + StreamHalf + Unpin,
    W2: AsyncWrite + StreamHalf + Unpin,
{
    let both = async {
        let up = async {
            pump(&mut client.recv, &mut task.send, flow, false).await?;
            task.send.shutdown().await
        };
        let has_failed = AtomicBool::new(false);
        let down = async {
            pump(&mut task.recv, &mut client.send, flow, true).await?;
            // The kernel reports a reset only once. After the upload has failed with the reset, this read sees a regular
            // end. Forwarding that end would make a truncated response look complete.
            if has_failed.load(Ordering::Relaxed) { Ok(()) } else { client.send.shutdown().await }
        };
        match select(pin!(up), pin!(down)).await {
            Either::Left((Err(error), down)) => {
                has_failed.store(true, Ordering::Relaxed);
                let _ = timeout(EARLY_RESPONSE_WAIT, down).await;
                Err(error)
            }
            Either::Left((Ok(()), down)) => down.await,
            Either::Right((Ok(()), up)) => up.await,
            Either::Right((Err(error), _)) => Err(error),
        }
    };
    tokio::select! {
        result = both => result,
        error = flow.progress.wait_until_cut() => Err(error),
        () = flow.wait_until_idle(MESH_IDLE_TIME_MAX), if flow.has_time_limits => Err(io::ErrorKind::TimedOut.into()),
        never = hold_pass(flow, pass) => match never {},
    }
}

/// Delays the stop signal of the task for as long as this connection needs it. Without a pass, the task runs on another
/// node, or was already stopping when the connection was opened.
async fn hold_pass(flow: &ConnectionActivity<'_>, mut pass: Option<GatePass>) -> Infallible {
    if let Some(held) = &pass {
        let drain = held.closed().await;
        if !drain.has_substitute && !flow.ends_with_response {
            flow.wait_until_quiet(drain.ends).await;
            drop(pass.take());
        }
    }
    pending().await
}

/// Forwards the data of one direction until `from` has no more data.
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
            flow.record_half_close();
            return Ok(());
        }
        flow.record(from_task, count);
        if !rest.is_empty() {
            let stalled = |_| io::Error::from(io::ErrorKind::TimedOut);
            timeout(flow.stall_max(), to.write_all(&rest)).await.map_err(stalled)??;
        }
        full_in_a_row = if count >= MESH_LARGE_READ_BYTES { full_in_a_row + 1 } else { 0 };
        if full_in_a_row == MESH_PIPE_AFTER
            && let (Some(from), Some(socket)) = (from.socket(), to.socket())
            && let Ok(pipe) = SplicePipe::new()
        {
            pipe.pump(from, socket, flow.stall_max(), |count| flow.record(from_task, count)).await?;
            flow.record_half_close();
            return Ok(());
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

/// Lends the buffer of this thread. It can hold any datagram.
pub fn with_buffer<T>(work: impl FnOnce(&mut [u8]) -> T) -> T {
    BUFFER.with_borrow_mut(|buffer| work(buffer))
}

/// Reads the available bytes and writes as many of them as the receiver accepts without waiting.
fn copy_available(
    context: &mut Context<'_>,
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
) -> Poll<io::Result<CopiedBytes>> {
    with_buffer(|buffer| {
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
    use crate::activity::HALF_CLOSED_IDLE_MAX;
    use crate::gate::TaskGates;
    use crate::progress::Progress;
    use model::object::{NetworkId, ServiceId, TaskId};
    use model::wire::mesh::MeshAccess;
    use tokio::io::{AsyncReadExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
    use tokio::time::{Instant, sleep};

    type SimulatedSide = ConnectionSide<ReadHalf<DuplexStream>, WriteHalf<DuplexStream>>;

    /// Returns one side of a connection to forward, and the stream of the simulated client or task.
    fn side() -> (SimulatedSide, DuplexStream) {
        let (near, far) = duplex(1 << 16);
        let (recv, send) = split(near);
        (ConnectionSide { recv, send }, far)
    }

    async fn forward_published(near: &mut SimulatedSide, far: &mut SimulatedSide) -> io::Result<()> {
        forward_connection(
            near,
            far,
            &ConnectionActivity::new(MeshAccess::Published, &Progress::new(), None),
            None,
        )
        .await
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
        let (carried, ()) = tokio::join!(forward_published(&mut near, &mut far), script);
        carried.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn response_of_a_task_that_has_stopped_reading_reaches_the_client() {
        let ((mut near, mut client), (mut far, mut task)) = (side(), side());
        say(&mut client, "upload").await;
        say(&mut task, "too large").await;
        drop(task);
        forward_published(&mut near, &mut far).await.unwrap_err();
        drop(near);
        assert_eq!(hear(&mut client, 9).await, "too large");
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
            let carried = forward_published(&mut near, &mut far).await;
            drop((near, far));
            carried
        };
        let (carried, ()) = tokio::join!(carrying, script);
        assert_eq!(carried.unwrap_err().kind(), io::ErrorKind::TimedOut);
        drop(client);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_times_out_earlier_when_half_closed() {
        for (half, expected) in [(false, MESH_IDLE_TIME_MAX), (true, HALF_CLOSED_IDLE_MAX)] {
            let ((mut near, mut client), (mut far, task)) = (side(), side());
            if half {
                client.shutdown().await.unwrap();
            }
            let started = Instant::now();
            let error = forward_published(&mut near, &mut far).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert!(started.elapsed() >= expected && started.elapsed() <= expected + HALF_CLOSED_IDLE_MAX);
            drop(task);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connection_between_tasks_has_no_time_limits_until_it_is_cut() {
        let ((mut near, mut client), (mut far, mut task)) = (side(), side());
        let access = MeshAccess::Network {
            network: NetworkId(1),
            service: ServiceId(1),
            caller: TaskId(1),
            accepts_unready: false,
        };
        let progress = Progress::new();
        let script = async {
            client.shutdown().await.unwrap();
            let dump = "x".repeat(1 << 20);
            let paused_reader = async {
                sleep(2 * MESH_IDLE_TIME_MAX).await;
                hear(&mut client, dump.len()).await
            };
            tokio::join!(say(&mut task, &dump), paused_reader);
            progress.cut();
        };
        let flow = ConnectionActivity::new(access, &progress, None);
        let forward = async {
            let error = forward_connection(&mut near, &mut far, &flow, None).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        };
        tokio::join!(script, forward);
    }

    #[tokio::test(start_paused = true)]
    async fn response_with_pauses_is_not_cut_and_delays_the_stop_on_a_route_or_if_another_task_serves() {
        use MeshAccess::{Published, Route};
        for (access, has_substitute, signal_seconds) in
            [(Published, true, 6), (Published, false, 1), (Route, false, 6)]
        {
            let gates = TaskGates::default();
            let pass = gates.enter(TaskId(1));
            let ((mut near, mut client), (mut far, mut task)) = (side(), side());
            let began = Instant::now();
            let script = async {
                for _ in 0..2 {
                    say(&mut task, "part").await;
                    assert_eq!(hear(&mut client, 4).await, "part");
                    sleep(Duration::from_secs(3)).await;
                }
                task.shutdown().await.unwrap();
                client.shutdown().await.unwrap();
            };
            let signal = async {
                sleep(Duration::from_millis(1)).await;
                gates.drain(TaskId(1), Duration::from_secs(10), has_substitute).await;
                began.elapsed().as_secs()
            };
            let progress = Progress::new();
            let flow = ConnectionActivity::new(access, &progress, None);
            let (carried, (), signal) =
                tokio::join!(forward_connection(&mut near, &mut far, &flow, pass), script, signal);
            carried.unwrap();
            assert_eq!(signal, signal_seconds);
        }
    }
}
