//! Finds the sockets of this machine that receive what is sent to a port.
//!
//! The kernel reports the sockets of a single port through netlink. On kernels without that interface, the tables in
//! `/proc/net` are read instead. They list every connection and are therefore much slower.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use model::object::ports::PortProtocol;
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;

/// Size of the buffer for a kernel message with a list of sockets. It is twice as large as the largest message that the
/// kernel sends.
const SOCKET_TABLE_MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a socket table that is read from `/proc/net`.
const SOCKET_TABLE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BoundSocket {
    pub address: IpAddr,
    pub port: u16,
    pub inode: u64,
}

/// Returns the sockets that are bound to a port, or to any port if `port` is 0. A TCP socket counts only while it listens.
pub fn bound(protocol: PortProtocol, port: u16) -> Vec<BoundSocket> {
    query(protocol, port).unwrap_or_else(|_| read_tables(protocol, port))
}

/// Returns the inodes of the sockets that receive what is sent to `address`.
///
/// The kernel prefers a socket that is bound to the address over sockets that are bound to all addresses, and among
/// these it prefers IPv4. The result contains several sockets only if they are bound to the same address and port, for
/// example with `SO_REUSEPORT`.
pub fn receivers(sockets: &[BoundSocket], address: IpAddr) -> Vec<u64> {
    let rank = |bound: IpAddr| match bound {
        _ if bound == address => Some(0),
        IpAddr::V4(any) if any.is_unspecified() && address.is_ipv4() => Some(1),
        IpAddr::V6(any) if any.is_unspecified() => Some(2),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    };
    let best = sockets.iter().filter_map(|socket| rank(socket.address)).min();
    let receives = |socket: &&BoundSocket| best.is_some() && rank(socket.address) == best;
    sockets.iter().filter(receives).map(|socket| socket.inode).collect()
}

/// Returns the inode of a socket that receives what is sent to `address`. This is much faster than `bound`, because the
/// kernel looks the socket up as it does for a packet.
pub fn receiver(protocol: PortProtocol, address: SocketAddr) -> Option<u64> {
    thread_local! {
        static KERNEL: Option<OwnedFd> = connect_kernel().ok();
    }
    let (family, ip) = match address.ip() {
        IpAddr::V4(ip) => (AddressFamily::Inet, [ip.octets(), [0; 4], [0; 4], [0; 4]].concat()),
        IpAddr::V6(ip) => (AddressFamily::Inet6, ip.octets().to_vec()),
    };
    let mut message = request(family, protocol, address.port()).ok()?;
    message[6..8].copy_from_slice(&SINGLE_REQUEST.to_ne_bytes());
    // The address is both source and destination, because TCP and UDP expect them in opposite order. The last bytes
    // select any interface and any cookie.
    message.truncate(HEADER_BYTES + 10);
    message.extend([&address.port().to_be_bytes()[..], &ip, &ip, &[0; 4], &[0xff; 8]].concat());
    KERNEL.with(|kernel| {
        let kernel = kernel.as_ref()?.as_raw_fd();
        let mut response = [0; 1024];
        let mut sockets = Vec::new();
        send(kernel, &message, MsgFlags::empty()).ok()?;
        let length = recv(kernel, &mut response, MsgFlags::empty()).ok()?;
        read_response(&response[..length], &mut sockets).ok()?;
        Some(sockets.first()?.inode)
    })
}

const HEADER_BYTES: usize = 16;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
/// Netlink flags of a request that returns a list: `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP_REQUEST: u16 = 0x301;
/// Netlink flags of a request for one socket: `NLM_F_REQUEST`.
const SINGLE_REQUEST: u16 = 1;
/// Bit mask that selects listening TCP sockets: `1 << TCP_LISTEN`.
const LISTENING: u32 = 1 << 10;

fn connect_kernel() -> io::Result<OwnedFd> {
    let kernel: OwnedFd =
        socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkSockDiag)?;
    // The timeout is a precaution. The kernel normally responds immediately, but a missing response must not block the
    // thread.
    setsockopt(&kernel, sockopt::ReceiveTimeout, &TimeVal::new(1, 0))?;
    Ok(kernel)
}

fn query(protocol: PortProtocol, port: u16) -> io::Result<Vec<BoundSocket>> {
    let kernel = connect_kernel()?;
    let mut message = vec![0; SOCKET_TABLE_MESSAGE_BYTES_MAX];
    let mut sockets = Vec::new();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        send(kernel.as_raw_fd(), &request(family, protocol, port)?, MsgFlags::empty())?;
        let mut is_done = false;
        while !is_done {
            let length = recv(kernel.as_raw_fd(), &mut message, MsgFlags::empty())?;
            is_done = read_response(message.get(..length).unwrap_or_default(), &mut sockets)?;
        }
    }
    Ok(sockets)
}

/// Builds a `nlmsghdr` and an `inet_diag_req_v2` that match every socket with this local port. For TCP, only listening
/// sockets match.
fn request(family: AddressFamily, protocol: PortProtocol, port: u16) -> io::Result<Vec<u8>> {
    let (protocol, states) = match protocol {
        PortProtocol::Tcp => (6, LISTENING),
        PortProtocol::Udp => (17, u32::MAX),
        PortProtocol::Sctp => return Err(io::ErrorKind::Unsupported.into()),
    };
    let mut body = vec![family as i32 as u8, protocol, 0, 0];
    body.extend(states.to_ne_bytes());
    body.extend(port.to_be_bytes());
    body.resize(56, 0); // any remote port, addresses and interface
    let length = (HEADER_BYTES + body.len()) as u32;
    let mut message = length.to_ne_bytes().to_vec();
    message.extend([SOCK_DIAG_BY_FAMILY.to_ne_bytes(), DUMP_REQUEST.to_ne_bytes()].concat());
    message.resize(HEADER_BYTES, 0);
    message.extend(body);
    Ok(message)
}

/// Adds the sockets in a netlink response to `sockets`. Returns `true` if the response contains the end of the list.
fn read_response(mut messages: &[u8], sockets: &mut Vec<BoundSocket>) -> io::Result<bool> {
    while !messages.is_empty() {
        let length = u32::from_ne_bytes(part(messages, 0)?) as usize;
        let body = messages.get(HEADER_BYTES..length).ok_or(io::ErrorKind::InvalidData)?;
        match u16::from_ne_bytes(part(messages, 4)?) {
            // Messages of both types end the list. They begin with an error number, which is zero if the list is
            // complete.
            NLMSG_DONE | NLMSG_ERROR => match i32::from_ne_bytes(part(body, 0)?) {
                0 => return Ok(true),
                error => return Err(io::Error::from_raw_os_error(error.wrapping_neg())),
            },
            SOCK_DIAG_BY_FAMILY => sockets.push(bound_socket(body)?),
            _ => {}
        }
        messages = messages.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(false)
}

/// Parses the address, the port and the inode of a socket from an `inet_diag_msg`.
fn bound_socket(message: &[u8]) -> io::Result<BoundSocket> {
    let [family] = part(message, 0)?;
    let address = if i32::from(family) == AddressFamily::Inet as i32 {
        IpAddr::from(part::<4>(message, 8)?)
    } else {
        IpAddr::from(part::<16>(message, 8)?).to_canonical()
    };
    let port = u16::from_be_bytes(part(message, 4)?);
    Ok(BoundSocket { address, port, inode: u32::from_ne_bytes(part(message, 68)?).into() })
}

fn part<const BYTES: usize>(message: &[u8], at: usize) -> io::Result<[u8; BYTES]> {
    let bytes = message.get(at..at + BYTES).and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn read_tables(protocol: PortProtocol, port: u16) -> Vec<BoundSocket> {
    let tables: &[&str] = match protocol {
        PortProtocol::Tcp => &["/proc/net/tcp", "/proc/net/tcp6"],
        PortProtocol::Udp => &["/proc/net/udp", "/proc/net/udp6"],
        PortProtocol::Sctp => &[],
    };
    tables
        .iter()
        .filter_map(|path| read_table(path))
        .flat_map(|table| listed(&table, protocol, port))
        .collect()
}

/// Returns the ports on which the network namespace of a process accepts connections or datagrams. A socket on a loopback
/// address only counts `with_loopback`.
pub fn open_ports(process: i64, protocol: PortProtocol, with_loopback: bool) -> BTreeSet<u16> {
    let sockets = open_addresses(process, protocol).into_iter();
    sockets.filter(|socket| with_loopback || !socket.ip().is_loopback()).map(|socket| socket.port()).collect()
}

/// Like `open_ports`, with the address of each socket.
pub fn open_addresses(process: i64, protocol: PortProtocol) -> Vec<SocketAddr> {
    let sockets = query_namespace(process, protocol).unwrap_or_else(|_| {
        let read = if protocol == PortProtocol::Tcp { read_listeners } else { read_table };
        let tables = ["", "6"].map(|version| read(&format!("/proc/{process}/net/{protocol}{version}")));
        tables.iter().flatten().flat_map(|table| parse_table(table, protocol)).collect()
    });
    sockets.into_iter().map(|socket| SocketAddr::new(socket.address, socket.port)).collect()
}

/// Needs root. For each TCP table in `/proc`, the kernel would search all connections of the machine, which takes milliseconds.
fn query_namespace(process: i64, protocol: PortProtocol) -> io::Result<Vec<BoundSocket>> {
    let namespace = File::open(format!("/proc/{process}/ns/net"))?;
    let work = || {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        query(protocol, 0)
    };
    // The thread stays in the other namespace, so it must do no other work.
    std::thread::scope(|scope| {
        std::thread::Builder::new().spawn_scoped(scope, work)?.join().expect("the query does not panic")
    })
}

/// Reads the heading and the listeners of a TCP table. They precede the connections, of which a server can have thousands.
fn read_listeners(path: &str) -> Option<String> {
    let lines =
        BufReader::new(File::open(path).ok()?.take(SOCKET_TABLE_BYTES_MAX)).lines().map_while(Result::ok);
    let is_wanted = |line: &String| matches!(line.split_whitespace().nth(3), Some("st" | "0A"));
    Some(lines.take_while(is_wanted).collect::<Vec<_>>().join("\n"))
}

fn read_table(path: &str) -> Option<String> {
    let mut table = String::new();
    File::open(path).ok()?.take(SOCKET_TABLE_BYTES_MAX).read_to_string(&mut table).ok()?;
    Some(table)
}

fn listed(table: &str, protocol: PortProtocol, port: u16) -> Vec<BoundSocket> {
    parse_table(table, protocol).filter(|socket| socket.port == port || port == 0).collect()
}

/// Parses a table from `/proc/net`.
fn parse_table(table: &str, protocol: PortProtocol) -> impl Iterator<Item = BoundSocket> {
    let socket = move |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let local = fields.next()?;
        let _remote = fields.next()?;
        let state = fields.next()?;
        let (address, local_port) = local.rsplit_once(':')?;
        let is_bound = protocol != PortProtocol::Tcp || state == "0A";
        // The fields between the state and the inode are: queues, timer, retransmissions, user and timeout.
        let inode = fields.nth(5).filter(|_| is_bound)?.parse().ok()?;
        Some(BoundSocket { address: ip(address)?, port: u16::from_str_radix(local_port, 16).ok()?, inode })
    };
    table.lines().skip(1).filter_map(socket)
}

/// Parses an address in the format of `/proc/net/tcp`. Each group of four bytes is a hexadecimal number in the byte
/// order of the machine.
fn ip(text: &str) -> Option<IpAddr> {
    let word = |text: &[u8]| u32::from_str_radix(str::from_utf8(text).ok()?, 16).ok().map(u32::to_ne_bytes);
    let words: Vec<[u8; 4]> = text.as_bytes().chunks(8).map(word).collect::<Option<_>>()?;
    match words.as_slice() {
        [v4] => Some(IpAddr::from(*v4)),
        v6 => Some(IpAddr::from(<[u8; 16]>::try_from(v6.as_flattened()).ok()?).to_canonical()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_finds_the_same_socket_as_the_list() {
        let listener = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let ports = [(PortProtocol::Tcp, listener.local_addr()), (PortProtocol::Udp, socket.local_addr())];
        for (protocol, address) in ports {
            let address = SocketAddr::from(([127, 0, 0, 1], address.unwrap().port()));
            let listed = receivers(&bound(protocol, address.port()), address.ip());
            assert_eq!(receiver(protocol, address), Some(listed[0]), "{protocol}");
            assert!(bound(protocol, 0).iter().any(|socket| socket.inode == listed[0]), "{protocol}");
        }
    }
    use proptest::prelude::*;
    use std::net::{TcpListener, TcpStream, UdpSocket};

    #[test]
    fn only_a_listener_for_other_machines_counts() {
        for (address, expected) in [("0.0.0.0:0", 1), ("127.0.0.1:0", 0)] {
            let listener = std::net::TcpListener::bind(address).unwrap();
            let port = listener.local_addr().unwrap().port();
            assert_eq!(
                usize::from(open_ports(std::process::id().into(), PortProtocol::Tcp, false).contains(&port)),
                expected,
                "{address}"
            );
        }
    }

    #[test]
    fn both_sources_list_the_sockets_of_a_port() {
        for address in ["127.0.0.1", "0.0.0.0", "::", "::1"] {
            let expected: IpAddr = address.parse().unwrap();
            let Ok(listener) = TcpListener::bind((expected, 0)) else { continue }; // a machine without IPv6
            let datagrams = UdpSocket::bind((expected, 0)).unwrap();
            let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let sockets = [
                (PortProtocol::Tcp, listener.local_addr().unwrap().port(), listener.as_raw_fd()),
                (PortProtocol::Udp, datagrams.local_addr().unwrap().port(), datagrams.as_raw_fd()),
            ];
            for (protocol, port, descriptor) in sockets {
                let link = std::fs::read_link(format!("/proc/self/fd/{descriptor}")).unwrap();
                let inode = link.to_str().unwrap().trim_matches(|char: char| !char.is_ascii_digit());
                let socket = BoundSocket { address: expected, port, inode: inode.parse().unwrap() };
                // Check only that the list contains the socket. Other programs can use the same port at other
                // addresses.
                assert!(read_tables(protocol, port).contains(&socket), "{protocol} {address}");
                assert!(query(protocol, port).unwrap().contains(&socket), "{protocol} {address}");
            }
        }
    }

    #[test]
    fn a_list_that_the_kernel_cannot_create_is_an_error() {
        let end = |error: i32| {
            let header = [&20_u32.to_ne_bytes()[..], &NLMSG_DONE.to_ne_bytes(), &[0; 10]].concat();
            [header, error.to_ne_bytes().into()].concat()
        };
        assert!(read_response(&end(0), &mut Vec::new()).unwrap());
        let error = read_response(&end(-2), &mut Vec::new()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn only_the_closest_match_receives() {
        #[rustfmt::skip]
        let cases = [ // bound to, sent to, receivers
            (vec!["127.0.0.1"],                   "127.0.0.1", vec![0]),
            (vec!["127.0.0.1"],                   "127.0.0.2", vec![]),
            (vec!["0.0.0.0", "127.0.0.1"],        "127.0.0.1", vec![1]),
            (vec!["0.0.0.0", "127.0.0.1"],        "127.0.0.2", vec![0]),
            (vec!["::"],                          "127.0.0.1", vec![0]),
            (vec!["::", "0.0.0.0", "0.0.0.0"],    "127.0.0.1", vec![1, 2]),
            (vec!["0.0.0.0", "::"],               "::1",       vec![1]),
            (vec![],                              "127.0.0.1", vec![]),
        ];
        for (addresses, to, expected) in cases {
            let socket = |(inode, address): (usize, &&str)| BoundSocket {
                address: address.parse().unwrap(),
                port: 80,
                inode: inode as u64,
            };
            let sockets: Vec<BoundSocket> = addresses.iter().enumerate().map(socket).collect();
            assert_eq!(receivers(&sockets, to.parse().unwrap()), expected, "{addresses:?}, {to}");
        }
    }

    #[test]
    fn listeners_are_read_from_the_table_in_proc() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
            0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 12345 1 0000 100 0 0 10 0\n   \
            1: 0100007F:1F90 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0        0 777 1 0000 20 4 30 10 -1\n   \
            2: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 99 1 0000 100 0 0 10 0\n   \
            3: 00000000000000000000000001000000:0050 00000000000000000000000000000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 55 1 0000 100 0 0 10 0\n   \
            damaged\n";
        let socket =
            |address: &str, port, inode| BoundSocket { address: address.parse().unwrap(), port, inode };
        assert_eq!(listed(table, PortProtocol::Tcp, 8080), [socket("127.0.0.1", 8080, 12345)]);
        assert_eq!(listed(table, PortProtocol::Tcp, 22), [socket("0.0.0.0", 22, 99)]);
        assert_eq!(listed(table, PortProtocol::Tcp, 80), [socket("::1", 80, 55)]);
        assert_eq!(
            listed(table, PortProtocol::Udp, 8080),
            [socket("127.0.0.1", 8080, 12345), socket("127.0.0.1", 8080, 777)]
        );
    }

    proptest! {
        #[test]
        fn no_response_causes_a_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..300), length in 0..200u32) {
            let _ = read_response(&bytes, &mut Vec::new());
            if bytes.len() > 6 {
                bytes[..4].copy_from_slice(&length.to_ne_bytes());
                bytes[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
                let _ = read_response(&bytes, &mut Vec::new());
            }
        }
    }
}
