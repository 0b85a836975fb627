//! The UDP socket for QUIC. It can simulate an unplugged cable: packets are dropped in one or both directions without
//! an error.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use nix::sys::socket::{setsockopt, sockopt};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

/// Number of reads in a row after which the socket lets other tasks run, while a simulated fault drops all received
/// packets.
const DISCARDS_MAX: usize = 32;
/// Size of the kernel's buffer for incoming packets. The leader receives the responses of all nodes at once, and the default
/// size only has room for about a hundred packets.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;
/// Size of the kernel's buffer for outgoing packets. Packets for a dead machine in the same subnet wait there for three seconds,
/// until ARP gives up. With the default size, one such machine can fill the buffer, and block the packets for all others.
const SEND_BUFFER_BYTES: usize = 4 << 20;

pub(super) fn bind(listen: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(listen)?;
    // Without root, the kernel reduces the sizes to its limits.
    let _ = setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES);
    let _ = setsockopt(&socket, sockopt::SndBuf, &SEND_BUFFER_BYTES);
    #[cfg(target_os = "linux")]
    {
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES);
        let _ = setsockopt(&socket, sockopt::SndBufForce, &SEND_BUFFER_BYTES);
    }
    Ok(socket)
}

/// Controls the simulated network faults of one transport, for tests and `swarm lab cut`.
#[derive(Clone, Debug, Default)]
pub struct TransportFaults(Arc<CutDirections>);

/// The directions in which packets are dropped.
#[derive(Debug, Default)]
struct CutDirections {
    incoming: AtomicBool,
    outgoing: AtomicBool,
}

impl TransportFaults {
    /// Drops all packets in both directions while `cut` is `true`.
    pub fn cut_all(&self, cut: bool) {
        self.cut_incoming(cut);
        self.cut_outgoing(cut);
    }

    pub fn cut_incoming(&self, cut: bool) {
        self.0.incoming.store(cut, Ordering::Relaxed);
    }

    pub fn cut_outgoing(&self, cut: bool) {
        self.0.outgoing.store(cut, Ordering::Relaxed);
    }
}

/// The UDP socket of every QUIC transport. It normally drops nothing. Tests and `swarm lab cut` use `faults` to make it
/// drop all packets in one or both directions.
#[derive(Debug)]
pub(super) struct FaultySocket {
    pub socket: Arc<dyn AsyncUdpSocket>,
    pub faults: TransportFaults,
}

impl AsyncUdpSocket for FaultySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        if self.faults.0.outgoing.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.socket.try_send(transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        for _ in 0..DISCARDS_MAX {
            let received = ready!(self.socket.poll_recv(context, buffers, meta))?;
            if !self.faults.0.incoming.load(Ordering::Relaxed) {
                return Poll::Ready(Ok(received));
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::Command;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn packets_for_dead_machines_do_not_block_the_socket() {
        // Only this thread enters the namespace.
        let in_namespace = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let subnet = "ip link add own up type veth peer name other && ip link set other up && ip address add 10.0.0.1/24 dev own";
            assert!(Command::new("sh").args(["-c", subnet]).status().unwrap().success());
            let send_all = |socket: UdpSocket, machines: std::ops::Range<u8>| {
                socket.set_nonblocking(true).unwrap();
                let mut targets = machines.flat_map(|host| [SocketAddr::from(([10, 0, 0, host], 2377)); 300]);
                targets
                    .try_for_each(|target| socket.send_to(&[0; 1_200], target).map(drop))
                    .map_err(|error| error.kind())
            };
            let any = SocketAddr::from(([0; 4], 0));
            assert_eq!(send_all(UdpSocket::bind(any).unwrap(), 10..40), Err(io::ErrorKind::WouldBlock));
            assert_eq!(send_all(bind(any).unwrap(), 40..70), Ok(()));
        });
        in_namespace.join().unwrap();
    }
}
