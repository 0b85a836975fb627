//! Asks the machines in the subnet whether they have an address, and announces an address to them.
//!
//! IPv4 uses the probes and announcements of ARP (RFC 5227), and IPv6 uses neighbour solicitations and advertisements
//! (RFC 4861).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::sys::socket::{LinkAddr, bind, setsockopt, sockopt};
use rustix::net::{AddressFamily, SocketFlags, SocketType, eth, ipproto, socket_with};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::EntryQuery;

/// Number of queries, because one can be lost, and the time for the response to each.
const QUERIES: usize = 3;
const RESPONSE_WAIT: Duration = Duration::from_millis(40);

/// The type of an Ethernet frame with ARP, and the types and sizes of the addresses in it.
const ARP_HEADER: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Makes the receivers of an advertisement replace the hardware address that they know.
const OVERRIDE_FLAG: u8 = 0x20;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// Marks the query of a node that wants to take the address. It is in a field that other receivers ignore.
const REQUEST_MARK: [u8; 3] = *b"swm";

type HardwareAddress = [u8; 6];

/// A raw socket on one interface. Tokio has no type for it, but that of UDP makes the same system calls.
struct NeighbourSocket {
    socket: UdpSocket,
    index: u32,
    own: HardwareAddress,
    /// The hardware addresses of all interfaces. A second interface in the same subnet also responds to ARP.
    of_machine: Vec<HardwareAddress>,
}

/// Returns `true` if another machine has the address.
pub async fn responds(interface: &str, address: IpAddr, query: EntryQuery) -> io::Result<bool> {
    let mark = if query == EntryQuery::Request { REQUEST_MARK } else { [0; 3] };
    let link = NeighbourSocket::open(interface, address)?;
    for _ in 0..QUERIES {
        match address {
            IpAddr::V4(address) => {
                link.socket.send(&arp_request(link.own, Ipv4Addr::UNSPECIFIED, address, mark)).await?
            }
            IpAddr::V6(address) => {
                let group =
                    Ipv6Addr::from((0xff02 << 112) | (0x1ff << 24) | (u128::from(address) & 0xff_ffff));
                link.send_to_group([SOLICITATION, 0, 1], mark, address, group).await?
            }
        };
        if let Ok(received) = timeout(RESPONSE_WAIT, link.wait_for_claim(address)).await {
            return received.map(|()| true);
        }
    }
    Ok(false)
}

/// Returns when another node asks for the address.
pub async fn wait_for_request(interface: &str, address: IpAddr) -> io::Result<()> {
    let link = NeighbourSocket::open(interface, address)?;
    let mut buffer = [0; 64];
    loop {
        let length = link.socket.recv(&mut buffer).await?;
        if is_request(&buffer[..length], address) {
            return Ok(());
        }
    }
}

/// Makes the machines in the subnet send their packets for the address to this machine.
pub async fn announce(interface: &str, address: IpAddr) -> io::Result<()> {
    let link = NeighbourSocket::open(interface, address)?;
    match address {
        IpAddr::V4(address) => link.socket.send(&arp_request(link.own, address, address, [0; 3])).await?,
        IpAddr::V6(address) => {
            link.send_to_group([ADVERTISEMENT, OVERRIDE_FLAG, 2], [0; 3], address, ALL_NODES).await?
        }
    };
    Ok(())
}

impl NeighbourSocket {
    fn open(interface: &str, address: IpAddr) -> io::Result<Self> {
        let links: Vec<(String, LinkAddr)> = nix::ifaddrs::getifaddrs()?
            .filter_map(|found| Some((found.interface_name, *found.address?.as_link_addr()?)))
            .collect();
        let link =
            links.iter().find(|(name, link)| name == interface && link.halen() == 6).map(|(_, link)| link);
        let (link, own) = link
            .and_then(|link| Some((link, link.addr()?)))
            .ok_or_else(|| io::Error::other("it is no Ethernet"))?;
        let (family, protocol) = if address.is_ipv4() {
            (AddressFamily::PACKET, eth::ARP)
        } else {
            (AddressFamily::INET6, ipproto::ICMPV6)
        };
        let socket = socket_with(
            family,
            SocketType::RAW,
            SocketFlags::NONBLOCK | SocketFlags::CLOEXEC,
            Some(protocol),
        )?;
        let socket = std::net::UdpSocket::from(socket);
        if address.is_ipv4() {
            bind(socket.as_raw_fd(), link)?;
        } else {
            // Neighbour discovery requires a hop limit of 255, which proves that no router has forwarded the message.
            setsockopt(&socket, sockopt::Ipv6MulticastHops, &255)?;
            socket.set_multicast_loop_v6(false)?;
        }
        let of_machine = links.iter().filter_map(|(_, link)| link.addr()).collect();
        Ok(Self { socket: UdpSocket::from_std(socket)?, index: link.ifindex() as u32, own, of_machine })
    }

    /// `option` is the type of the option with the own hardware address. The kernel adds the checksum.
    async fn send_to_group(
        &self,
        [kind, flags, option]: [u8; 3],
        mark: [u8; 3],
        target: Ipv6Addr,
        group: Ipv6Addr,
    ) -> io::Result<usize> {
        let message =
            [&[kind, 0, 0, 0, flags][..], &mark, &target.octets(), &[option, 1], &self.own].concat();
        self.socket.send_to(&message, SocketAddrV6::new(group, 0, 0, self.index)).await
    }

    async fn wait_for_claim(&self, address: IpAddr) -> io::Result<()> {
        let mut buffer = [0; 64];
        loop {
            let length = self.socket.recv(&mut buffer).await?;
            if claimant(&buffer[..length], address)
                .is_some_and(|sender| !self.of_machine.iter().any(|own| own == sender))
            {
                return Ok(());
            }
        }
    }
}

fn arp_request(own: HardwareAddress, sender: Ipv4Addr, target: Ipv4Addr, mark: [u8; 3]) -> Vec<u8> {
    [&[0xff; 6][..], &own, &ARP_HEADER, &[0, 1], &own, &sender.octets(), &[0; 3], &mark, &target.octets()]
        .concat()
}

/// Returns the hardware address of the sender if the message shows that the sender has the address. An advertisement can
/// omit it.
fn claimant(message: &[u8], address: IpAddr) -> Option<&[u8]> {
    match address {
        IpAddr::V4(address) => {
            let is_claim = message.get(12..20)? == ARP_HEADER && message.get(28..32)? == address.octets();
            is_claim.then(|| &message[22..28])
        }
        IpAddr::V6(address) => {
            let is_claim = message.get(8..24)? == address.octets() && message[0] == ADVERTISEMENT;
            is_claim.then(|| message.get(26..32).unwrap_or_default())
        }
    }
}

fn is_request(message: &[u8], address: IpAddr) -> bool {
    let has = |offset: usize, target: &[u8]| {
        message.get(offset..).is_some_and(|rest| rest.starts_with(&[&REQUEST_MARK, target].concat()))
    };
    match address {
        IpAddr::V4(address) => has(35, &address.octets()),
        IpAddr::V6(address) => has(5, &address.octets()) && message[0] == SOLICITATION,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcements_are_claims_and_queries_are_not() {
        let (own, address) = ([2; 6], Ipv4Addr::new(10, 0, 0, 100));
        let announcement = arp_request(own, address, address, [0; 3]);
        assert_eq!(claimant(&announcement, address.into()), Some(&own[..]));
        for mark in [[0; 3], REQUEST_MARK] {
            let query = arp_request(own, Ipv4Addr::UNSPECIFIED, address, mark);
            assert_eq!(claimant(&query, address.into()), None);
            assert_eq!(is_request(&query, address.into()), mark == REQUEST_MARK);
        }
        for length in 0..32 {
            assert_eq!(claimant(&announcement[..length], address.into()), None);
            assert_eq!(claimant(&announcement[..length], ALL_NODES.into()), None);
        }
    }
}
