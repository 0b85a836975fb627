//! Sends the response to a datagram from the address at which the datagram has arrived.
//!
//! A socket that listens on all addresses otherwise uses the first address of the machine. Clients of another address, such
//! as the entry address, ignore such a response.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType, SockaddrStorage, bind,
    recvmsg, sendmsg, setsockopt, socket, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Both ends of the datagrams of one client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DatagramPath {
    pub client: SocketAddr,
    /// Local address that the client has sent to, and the source of replies. `None` lets the kernel select it.
    local: Option<IpAddr>,
}

/// Opens a socket that reports the local address of each datagram. The options precede `bind`, because the kernel stores the
/// address when a datagram arrives.
pub fn bind_udp(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let socket = socket(family, SockType::Datagram, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?;
    setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
    if address.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    }
    bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket)
}

pub(crate) async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, DatagramPath)> {
    let mut control = nix::cmsg_space!(in_pktinfo, in6_pktinfo);
    let receive = || {
        let mut parts = [IoSliceMut::new(buffer)];
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut parts,
            Some(&mut control),
            MsgFlags::empty(),
        )?;
        let client = message.address.and_then(|address| match address.as_sockaddr_in() {
            Some(address) => Some(SocketAddr::from(*address)),
            None => address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)),
        });
        let local = message.cmsgs()?.find_map(local_address);
        Ok((message.bytes, DatagramPath { client: client.ok_or(io::ErrorKind::InvalidData)?, local }))
    };
    socket.async_io(Interest::READABLE, receive).await
}

pub(crate) async fn send(socket: &UdpSocket, datagram: &[u8], path: DatagramPath) -> io::Result<usize> {
    let send = |source: ControlMessage<'_>| {
        let client = SockaddrStorage::from(path.client);
        Ok(sendmsg(
            socket.as_raw_fd(),
            &[IoSlice::new(datagram)],
            &[source],
            MsgFlags::empty(),
            Some(&client),
        )?)
    };
    match path.local {
        None => socket.send_to(datagram, path.client).await,
        Some(IpAddr::V4(local)) => {
            let ipi_spec_dst = in_addr { s_addr: u32::from(local).to_be() };
            let info = in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr: in_addr { s_addr: 0 } };
            socket.async_io(Interest::WRITABLE, || send(ControlMessage::Ipv4PacketInfo(&info))).await
        }
        Some(IpAddr::V6(local)) => {
            let info = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: local.octets() }, ipi6_ifindex: 0 };
            socket.async_io(Interest::WRITABLE, || send(ControlMessage::Ipv6PacketInfo(&info))).await
        }
    }
}

/// A socket for both families gets both messages for IPv4. Only that of IPv4 names a valid source after a broadcast.
fn local_address(message: ControlMessageOwned) -> Option<IpAddr> {
    match message {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(Ipv4Addr::from(u32::from_be(info.ipi_spec_dst.s_addr)).into())
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr))
            .filter(|address| !address.is_multicast() && address.to_canonical().is_ipv6()),
        _ => None,
    }
}
