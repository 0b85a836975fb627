//! Creates the packets with which a node tests its firewall. None of them reaches a program.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::time::Duration;

use model::object::ports::PortProtocol;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, socket_with, sockopt};

/// The port of the discard protocol, on which no program listens.
pub const UNUSED_PORT: u16 = 9;

/// Begins a connection without waiting. The socket ends with a reset, so the kernel repeats none of its packets later.
pub fn begin_connection(target: SocketAddr) -> io::Result<OwnedFd> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?;
    sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    let _ = rustix::net::connect(&socket, &target); // the trace contains the result
    Ok(socket)
}

/// Sends a datagram or the first packet of a connection from any port, even if a program uses this port. The checksum is
/// invalid, so the receiver discards the packet. Returns `false` if a firewall of this node blocks it.
pub fn may_leave(protocol: PortProtocol, source_port: u16, target: SocketAddrV4) -> io::Result<bool> {
    // The rest of each header, after the two ports.
    let (protocol, rest): (_, &[u8]) = match protocol {
        PortProtocol::Udp => (ipproto::UDP, &[0, 8, 0, 1]),
        PortProtocol::Tcp => (ipproto::TCP, &[0, 0, 0, 1, 0, 0, 0, 0, 0x50, 0x02, 0xff, 0xff, 0, 0, 0, 0]),
        PortProtocol::Sctp => return Err(io::ErrorKind::Unsupported.into()),
    };
    let header = [&source_port.to_be_bytes(), &target.port().to_be_bytes(), rest].concat();
    let socket = socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, Some(protocol))?;
    match rustix::net::sendto(&socket, &header, SendFlags::DONTWAIT, &SocketAddrV4::new(*target.ip(), 0)) {
        Err(Errno::PERM) => Ok(false),
        sent => Ok(sent.map(|_| true)?),
    }
}
