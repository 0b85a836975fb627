//! A queue in which the kernel holds the first packets of TCP connections until the daemon has decided about them (NFQUEUE).
//!
//! The rule that fills the queue is one of iptables, because many kernels lack this function for nftables.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;

use model::wire::assignment::hash_words;
use nix::sys::socket::{MsgFlags, SockFlag, recv, send, setsockopt, sockopt};
use tokio::io::Interest;
use tokio::net::UnixDatagram;
use traffic::netlink::{self, ACKNOWLEDGE, HEADER_BYTES, REQUEST, attribute, find};

use super::iptables::IptablesRule;

/// The kernel holds the packets with this mark. The marks of the verdicts follow it.
pub const HOLD_MARK: u32 = 0x5300_0001;
/// Maximum number of held packets. Further packets pass without a verdict.
const QUEUE_MAX: u32 = 8_192;
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// Number of bytes of each packet that the daemon receives. They include the longest IP header and the start of the TCP header.
const COPIED_BYTES: u32 = 68;
const MESSAGE_BYTES_MAX: usize = 1 << 10;
/// Separates the numbers of queues from other hashes that use the same function.
const QUEUE_HASH_KIND: u64 = 6;

/// Message types of the subsystem `NFNL_SUBSYS_QUEUE`, and that of an acknowledgement.
const PACKET: u16 = 3 << 8;
const VERDICT: u16 = 3 << 8 | 1;
const CONFIG: u16 = 3 << 8 | 2;
const RESULT: u16 = 2;
/// Attributes of `CONFIG`, and their values.
const CONFIG_COMMAND: u16 = 1;
const CONFIG_COPY: u16 = 2;
const CONFIG_LENGTH: u16 = 3;
const CONFIG_MASK: u16 = 4;
const CONFIG_FLAGS: u16 = 5;
const BIND: [u8; 4] = [1, 0, 0, 0];
const COPY_PACKET: u8 = 2;
const FAIL_OPEN: u32 = 1;
/// Attributes of `PACKET` and `VERDICT`.
const PACKET_HEADER: u16 = 1;
const VERDICT_HEADER: u16 = 2;
const MARK: u16 = 3;
const PAYLOAD: u16 = 10;

/// Packets pass without a verdict as soon as this value is dropped.
pub struct PacketQueue {
    /// A netlink socket. tokio has no type for it, and only has to report when it is readable.
    kernel: UnixDatagram,
    number: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldPacket {
    pub id: u32,
    pub attempt: ConnectAttempt,
}

/// Is the same for all repetitions of a first packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ConnectAttempt {
    pub source: SocketAddrV4,
    pub destination: SocketAddrV4,
    sequence_number: u32,
}

/// Returns the rule that holds the marked packets from an interface.
pub fn rule(interface: &str) -> IptablesRule {
    let number = queue_number(interface);
    IptablesRule {
        table: "mangle",
        chain: "PREROUTING",
        words: format!(
            "--in-interface {interface} --match mark --mark {HOLD_MARK} --jump NFQUEUE --queue-num {number} --queue-bypass"
        ),
    }
}

/// Several nodes on one machine need different queues. Other programs usually take low numbers.
fn queue_number(interface: &str) -> u16 {
    hash_words(QUEUE_HASH_KIND, interface.bytes().map(u64::from)) as u16 | 0x8000
}

impl PacketQueue {
    pub fn open(interface: &str) -> io::Result<Self> {
        let kernel = netlink::open(SockFlag::SOCK_NONBLOCK)?;
        let _ = setsockopt(&kernel, sockopt::RcvBufForce, &SOCKET_BUFFER_BYTES); // a full buffer lets packets pass
        let queue = Self { kernel: UnixDatagram::from_std(kernel.into())?, number: queue_number(interface) };
        let settings = [
            attribute(CONFIG_COMMAND, &BIND),
            attribute(CONFIG_COPY, &[&COPIED_BYTES.to_be_bytes()[..], &[COPY_PACKET]].concat()),
            attribute(CONFIG_LENGTH, &QUEUE_MAX.to_be_bytes()),
            attribute(CONFIG_MASK, &FAIL_OPEN.to_be_bytes()),
            attribute(CONFIG_FLAGS, &FAIL_OPEN.to_be_bytes()),
        ];
        queue.send(CONFIG, REQUEST | ACKNOWLEDGE, &settings.concat())?;
        // The kernel has responded before `send` returns. The sender of a packet that precedes the response repeats it.
        let mut message = [0; MESSAGE_BYTES_MAX];
        while netlink::attributes_of(queue.read(&mut message)?, RESULT).is_none() {}
        match i32::from_ne_bytes(std::array::from_fn(|index| message[HEADER_BYTES + index])) {
            0 => Ok(queue),
            error => Err(io::Error::from_raw_os_error(error.wrapping_neg())),
        }
    }

    /// Returns the next packet. Cancel safe.
    pub async fn next(&self) -> HeldPacket {
        let mut message = [0; MESSAGE_BYTES_MAX];
        loop {
            // Errors only report packets that have passed a full buffer, or that the kernel no longer holds.
            let read = self.kernel.async_io(Interest::READABLE, || Ok(parse(self.read(&mut message)?)));
            if let Ok(Some(packet)) = read.await {
                return packet;
            }
        }
    }

    /// Lets a packet continue with this mark. Without a mark, drops it.
    pub fn decide(&self, id: u32, mark: Option<u32>) {
        let accepts = u32::from(mark.is_some());
        let mut attributes = attribute(VERDICT_HEADER, &[accepts.to_be_bytes(), id.to_be_bytes()].concat());
        attributes.extend(attribute(MARK, &mark.unwrap_or_default().to_be_bytes()));
        let _ = self.send(VERDICT, REQUEST, &attributes); // the sender repeats a packet that is lost
    }

    fn send(&self, kind: u16, flags: u16, attributes: &[u8]) -> io::Result<usize> {
        let [high, low] = self.number.to_be_bytes();
        let message = netlink::message(kind, flags, [0, 0, high, low], attributes);
        Ok(send(self.kernel.as_raw_fd(), &message, MsgFlags::empty())?)
    }

    fn read<'a>(&self, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let length = recv(self.kernel.as_raw_fd(), buffer, MsgFlags::empty())?;
        Ok(&buffer[..length])
    }
}

fn parse(message: &[u8]) -> Option<HeldPacket> {
    let attributes = netlink::attributes_of(message, PACKET)?;
    let id = u32::from_be_bytes(*find(attributes, PACKET_HEADER)?.first_chunk()?);
    let packet = find(attributes, PAYLOAD)?;
    let segment = packet.get(usize::from(packet.first()? & 0xf) * 4..)?;
    let address = |address_at: usize, port_at: usize| {
        let address = Ipv4Addr::from(*packet.get(address_at..)?.first_chunk::<4>()?);
        Some(SocketAddrV4::new(address, u16::from_be_bytes(*segment.get(port_at..)?.first_chunk()?)))
    };
    let sequence_number = u32::from_be_bytes(*segment.get(4..)?.first_chunk()?);
    let attempt = ConnectAttempt { source: address(12, 0)?, destination: address(16, 2)?, sequence_number };
    Some(HeldPacket { id, attempt })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_from_a_complete_packet_only() {
        let header = [&[0x45][..], &[0; 11], &[172, 18, 0, 2], &[10, 0, 1, 5]].concat();
        let packet = [&header[..], &4_000_u16.to_be_bytes(), &80_u16.to_be_bytes(), &[0, 0, 0, 9]].concat();
        let message = |packet: &[u8]| {
            let attributes = [attribute(PACKET_HEADER, &[0, 0, 0, 7, 8, 0, 0]), attribute(PAYLOAD, packet)];
            netlink::message(PACKET, 0, [0; 4], &attributes.concat())
        };
        let [source, destination] = ["172.18.0.2:4000", "10.0.1.5:80"].map(|text| text.parse().unwrap());
        let attempt = ConnectAttempt { source, destination, sequence_number: 9 };
        assert_eq!(parse(&message(&packet)), Some(HeldPacket { id: 7, attempt }));
        assert!((0..packet.len()).all(|length| parse(&message(&packet[..length])).is_none()));
    }
}
