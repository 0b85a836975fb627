//! Finds the original destination of a redirected datagram.
//!
//! For a TCP connection, the kernel provides the original destination as an option of the socket. For UDP, it must be
//! queried from the kernel's connection tracking table, which contains the addresses of each connection before and
//! after the redirection.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, recv, send};
use nix::sys::time::TimeVal;

use crate::netlink::{self, NESTED, REQUEST, attribute, find};

/// Maximum size of the kernel's response to a conntrack query for one connection.
const CONNTRACK_ANSWER_BYTES_MAX: usize = 8 << 10;

/// Asks the kernel for the original destination of datagrams from `from`. The kernel has redirected them to `at`.
pub fn query_original_destination(from: SocketAddrV4, at: SocketAddrV4) -> io::Result<SocketAddrV4> {
    let kernel = netlink::open(SockFlag::empty())?;
    // Timeout for the kernel's response. The kernel normally responds immediately, but a missing response must not
    // block the thread.
    let limit = TimeVal::new(1, 0);
    nix::sys::socket::setsockopt(&kernel, nix::sys::socket::sockopt::ReceiveTimeout, &limit)?;
    send(kernel.as_raw_fd(), &question(from, at), MsgFlags::empty())?;
    let mut answer = vec![0; CONNTRACK_ANSWER_BYTES_MAX];
    let length = recv(kernel.as_raw_fd(), &mut answer, MsgFlags::empty())?;
    origin(answer.get(..length).unwrap_or_default())
        .ok_or_else(|| io::Error::other("the kernel does not track this connection"))
}

/// Like `query_original_destination`, but needs no privileges. `table` is the open file `/proc/net/nf_conntrack`.
pub fn search_table(mut table: &File, from: SocketAddrV4, at: SocketAddrV4) -> Option<SocketAddrV4> {
    table.rewind().ok()?;
    BufReader::new(table).lines().map_while(Result::ok).find_map(|line| destination_in(&line, from, at))
}

/// Parses a line of the table. It contains the original addresses, and then those of the reply.
fn destination_in(line: &str, from: SocketAddrV4, at: SocketAddrV4) -> Option<SocketAddrV4> {
    let mut words = line.split_whitespace();
    words.nth(2).filter(|protocol| *protocol == "udp")?;
    let fields = words.filter_map(|word| word.split_once('='));
    let mut values =
        fields.filter(|(name, _)| ["src", "dst", "sport", "dport"].contains(name)).map(|(_, value)| value);
    let mut direction = || {
        let [source, target] = [values.next()?.parse().ok()?, values.next()?.parse().ok()?];
        let [source_port, target_port] = [values.next()?.parse().ok()?, values.next()?.parse().ok()?];
        Some((SocketAddrV4::new(source, source_port), SocketAddrV4::new(target, target_port)))
    };
    let (_, destination) = direction()?;
    (direction()? == (at, from)).then_some(destination)
}

/// Netlink message types of the subsystem `NFNL_SUBSYS_CTNETLINK`: the request for a connection tracking entry
/// (`IPCTNL_MSG_CT_GET`) and its response (`IPCTNL_MSG_CT_NEW`).
const GET: u16 = 1 << 8 | 1;
const ENTRY: u16 = 1 << 8;
const UDP: u8 = 17;
/// Netlink attribute types of a connection tracking entry, of its address tuples, and of their IP and protocol parts.
const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
const IP_SOURCE: u16 = 1;
const IP_DESTINATION: u16 = 2;
const PROTO_NUMBER: u16 = 1;
const PROTO_SOURCE: u16 = 2;
const PROTO_DESTINATION: u16 = 3;

/// Creates the netlink request for the conntrack entry of a UDP client. `from` is the client's address, and `at` is the
/// address at which the mesh received the datagram. The request identifies the entry by the reply direction, from
/// `at` to `from`.
fn question(from: SocketAddrV4, at: SocketAddrV4) -> Vec<u8> {
    let addresses =
        [attribute(IP_SOURCE, &at.ip().octets()), attribute(IP_DESTINATION, &from.ip().octets())].concat();
    let ports = [
        attribute(PROTO_NUMBER, &[UDP]),
        attribute(PROTO_SOURCE, &at.port().to_be_bytes()),
        attribute(PROTO_DESTINATION, &from.port().to_be_bytes()),
    ]
    .concat();
    let tuple = [attribute(TUPLE_IP | NESTED, &addresses), attribute(TUPLE_PROTO | NESTED, &ports)].concat();
    let family = AddressFamily::Inet as i32 as u8;
    netlink::message(GET, REQUEST, [family, 0, 0, 0], &attribute(TUPLE_REPLY | NESTED, &tuple))
}

/// Parses the original destination in the kernel's response.
fn origin(answer: &[u8]) -> Option<SocketAddrV4> {
    let tuple = find(netlink::attributes_of(answer, ENTRY)?, TUPLE_ORIG)?;
    let address: [u8; 4] = find(find(tuple, TUPLE_IP)?, IP_DESTINATION)?.try_into().ok()?;
    let port: [u8; 2] = find(find(tuple, TUPLE_PROTO)?, PROTO_DESTINATION)?.try_into().ok()?;
    Some(SocketAddrV4::new(Ipv4Addr::from(address), u16::from_be_bytes(port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_is_found_in_a_line_of_the_table() {
        let line = "ipv4 2 udp 17 29 src=172.18.0.2 dst=10.0.1.2 sport=4000 dport=53 packets=1 bytes=60 [UNREPLIED] \
                    src=172.18.0.1 dst=172.18.0.2 sport=7000 dport=4000 mark=0 use=2";
        let address = |text: &str| text.parse::<SocketAddrV4>().unwrap();
        let (from, at) = (address("172.18.0.2:4000"), address("172.18.0.1:7000"));
        assert_eq!(destination_in(line, from, at), Some(address("10.0.1.2:53")));
        assert_eq!(destination_in(line, address("172.18.0.3:4000"), at), None);
        assert_eq!(destination_in(&line.replace("udp", "tcp"), from, at), None);
    }
    use proptest::prelude::*;

    fn entry(to: SocketAddrV4) -> Vec<u8> {
        let addresses =
            [attribute(IP_SOURCE, &[192, 0, 2, 2]), attribute(IP_DESTINATION, &to.ip().octets())].concat();
        let ports = [
            attribute(PROTO_NUMBER, &[UDP]),
            attribute(PROTO_SOURCE, &[1, 2]),
            attribute(PROTO_DESTINATION, &to.port().to_be_bytes()),
        ]
        .concat();
        let tuple =
            [attribute(TUPLE_IP | NESTED, &addresses), attribute(TUPLE_PROTO | NESTED, &ports)].concat();
        netlink::message(ENTRY, 0, [0; 4], &attribute(TUPLE_ORIG | NESTED, &tuple))
    }

    #[test]
    fn an_entry_tells_where_it_was_going() {
        let to = SocketAddrV4::new(Ipv4Addr::new(10, 0, 1, 5), 514);
        assert_eq!(origin(&entry(to)), Some(to));
        let mut error = entry(to);
        error[4] = 2; // the kernel's response for an unknown connection
        error[5] = 0;
        assert_eq!(origin(&error), None);
    }

    proptest! {
        #[test]
        fn no_bytes_are_too_odd(mut bytes in prop::collection::vec(any::<u8>(), 0..200), cut in 0..120usize) {
            let _ = origin(&bytes);
            if bytes.len() > 6 {
                bytes[4..6].copy_from_slice(&ENTRY.to_ne_bytes());
                let _ = origin(&bytes);
            }
            let whole = entry(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1));
            let _ = origin(&whole[..cut.min(whole.len())]);
        }
    }
}
