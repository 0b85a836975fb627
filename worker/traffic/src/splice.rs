//! Lets the kernel move the bytes of busy connections from one socket to the other, without copying them through this
//! process.
//!
//! This requires a pipe, which uses two file descriptors. A pipe is therefore only created for a direction that
//! transfers a lot of data.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::LazyLock;
use std::time::Duration;

use nix::fcntl::{FcntlArg, OFlag, SpliceFFlags, fcntl, splice};
use nix::unistd::pipe2;
use system::open_files::FileShares;
use tokio::io::{Chain, Interest};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// Size of the kernel pipe through which `splice` moves data between two sockets.
const MESH_PIPE_BYTES: i32 = 256 << 10;

/// A readable or writable half of a connection, which may belong to a TCP socket.
pub trait StreamHalf {
    /// Returns the TCP socket of this half, if the kernel can forward its data directly. Returns `None` if the half has
    /// no such socket, or if bytes that were already read from the socket must be forwarded first.
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl StreamHalf for ReadHalf<'_> {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.as_ref())
    }
}

impl StreamHalf for WriteHalf<'_> {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.as_ref())
    }
}

impl StreamHalf for Chain<&[u8], ReadHalf<'_>> {
    fn socket(&self) -> Option<&TcpStream> {
        let (first, rest) = self.get_ref();
        first.is_empty().then_some(rest.as_ref())
    }
}

/// Only connections between nodes use boxed streams. Their data is encrypted, so the kernel cannot forward it directly,
/// and `socket` returns `None`.
impl<T: ?Sized> StreamHalf for Box<T> {}

#[cfg(test)]
impl<T> StreamHalf for tokio::io::ReadHalf<T> {}
#[cfg(test)]
impl<T> StreamHalf for tokio::io::WriteHalf<T> {}

/// Limits the number of pipes for all connections together.
static PIPES: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(FileShares::current().mesh_pipes));

pub struct SplicePipe {
    out: OwnedFd,
    into: OwnedFd,
    _permit: SemaphorePermit<'static>,
}

impl SplicePipe {
    pub fn new() -> io::Result<Self> {
        let permit = PIPES.try_acquire().map_err(io::Error::other)?;
        let (out, into) = pipe2(OFlag::O_NONBLOCK | OFlag::O_CLOEXEC)?;
        // If a larger pipe is not permitted, the default size is sufficient.
        let _ = fcntl(&into, FcntlArg::F_SETPIPE_SZ(MESH_PIPE_BYTES));
        Ok(Self { out, into, _permit: permit })
    }

    /// Moves all bytes from one socket to the other until the end of the stream. Calls `note` with the size of each
    /// piece.
    pub async fn pump(
        &self,
        from: &TcpStream,
        to: &TcpStream,
        stall_max: Duration,
        note: impl Fn(usize),
    ) -> io::Result<()> {
        loop {
            // The pipe is empty here. If the read would block, the reason is therefore that the socket has no data, and
            // not that the pipe is full.
            let came =
                from.async_io(Interest::READABLE, || moved(from, &self.into, MESH_PIPE_BYTES as usize));
            let mut left = came.await?;
            if left == 0 {
                return Ok(());
            }
            note(left);
            while left > 0 {
                let went = to.async_io(Interest::WRITABLE, || moved(&self.out, to, left));
                left -= timeout(stall_max, went).await.map_err(|_| io::ErrorKind::TimedOut)??;
            }
        }
    }
}

fn moved(from: impl AsFd, to: impl AsFd, most: usize) -> io::Result<usize> {
    let flags = SpliceFFlags::SPLICE_F_MOVE | SpliceFFlags::SPLICE_F_NONBLOCK;
    Ok(splice(from, None, to, None, most, flags)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::activity::ConnectionActivity;
    use crate::forward::{ConnectionSide, forward_connection};
    use crate::progress::Progress;
    use model::wire::mesh::MeshAccess;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    async fn sockets() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn large_transfers_arrive_complete_in_both_directions() {
        let ((mut client, mut near), (mut far, mut task)) = (sockets().await, sockets().await);
        let much: Vec<u8> = (0..20_000_000_u32).map(|number| (number % 251) as u8).collect();
        let carrying = async {
            let ((recv, send), (task_recv, task_send)) = (near.split(), far.split());
            // The bytes that were read from the client earlier must arrive first.
            let mut one = ConnectionSide { recv: b"first ".as_slice().chain(recv), send };
            let progress = Progress::new();
            let flow = ConnectionActivity::new(MeshAccess::Published, &progress, None);
            forward_connection(
                &mut one,
                &mut ConnectionSide { recv: task_recv, send: task_send },
                &flow,
                None,
            )
            .await
        };
        let asking = async {
            let (mut recv, mut send) = client.split();
            let saying = async {
                send.write_all(&much).await?;
                send.shutdown().await
            };
            let mut received = Vec::new();
            tokio::try_join!(saying, recv.read_to_end(&mut received)).unwrap();
            assert!(received == [b"first ", much.as_slice()].concat());
        };
        let answering = async {
            let (mut recv, mut send) = task.split();
            tokio::io::copy(&mut recv, &mut send).await.unwrap();
            send.shutdown().await.unwrap();
        };
        let (carried, (), ()) = tokio::join!(carrying, asking, answering);
        carried.unwrap();
    }
}
