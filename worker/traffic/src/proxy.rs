//! PROXY protocol: a header before the first byte of a connection that contains the client's address. The mesh sends
//! the header to tasks, and accepts it from a load balancer in front of this node.
//!
//! Labels of the service enable both: `swarm.proxy-protocol=v1` or `v2`, and `swarm.accept-proxy=true`, for all its
//! published TCP ports. A label with a port, such as `swarm.proxy-protocol.443=v2`, applies to this port of the tasks
//! only. Routes accept the header from the trusted proxies of the cluster.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use model::policy::connections::ProxyProtocol;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Maximum size of the PROXY protocol header that a load balancer sends at the start of a connection.
const MESH_PROXY_BYTES_MAX: usize = 4 << 10;
/// How long a connection waits for the PROXY protocol header of a load balancer.
const MESH_PROXY_WAIT: Duration = Duration::from_secs(5);
/// Pause before an incomplete header is checked again. Senders must write a header at once, so this is rare.
const INCOMPLETE_PAUSE: Duration = Duration::from_millis(20);

const SIGNATURE_1: &[u8] = b"PROXY ";
/// First bytes of a PROXY protocol header of version 2. No other protocol begins with these bytes.
const SIGNATURE_2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Maximum length of a PROXY protocol header of version 1, including the end of the line.
const LINE_BYTES_MAX: usize = 107;

/// Creates the header to send to the task before the first byte of the client.
pub fn header(version: ProxyProtocol, client: SocketAddr, task: SocketAddr) -> Vec<u8> {
    let (client, task) = same_family(client, task);
    match version {
        ProxyProtocol::V1 => {
            let family = if client.is_ipv4() { "TCP4" } else { "TCP6" };
            let from = client.ip();
            let to = task.ip();
            format!("PROXY {family} {from} {to} {} {}\r\n", client.port(), task.port()).into_bytes()
        }
        ProxyProtocol::V2 => {
            let mut bytes = [SIGNATURE_2, b"\x21"].concat();
            let addresses = match (client.ip(), task.ip()) {
                (IpAddr::V4(from), IpAddr::V4(to)) => {
                    bytes.push(0x11);
                    [from.octets(), to.octets()].concat()
                }
                (from, to) => {
                    bytes.push(0x21);
                    [wide(from), wide(to)].concat()
                }
            };
            bytes.extend_from_slice(&(addresses.len() as u16 + 4).to_be_bytes());
            bytes.extend_from_slice(&addresses);
            bytes.extend_from_slice(&client.port().to_be_bytes());
            bytes.extend_from_slice(&task.port().to_be_bytes());
            bytes
        }
    }
}

/// Converts both addresses to IPv6 if their families differ, because a header has one address family for both.
fn same_family(client: SocketAddr, task: SocketAddr) -> (SocketAddr, SocketAddr) {
    if client.is_ipv4() == task.is_ipv4() {
        return (client, task);
    }
    let widen = |addr: SocketAddr| SocketAddr::new(IpAddr::V6(wide(addr.ip()).into()), addr.port());
    (widen(client), widen(task))
}

fn wide(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// A parsed PROXY protocol header. `client` is `None` if the header contains no client address, as in health checks of
/// load balancers. The address of the connection itself applies then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyHeader {
    pub client: Option<SocketAddr>,
    /// Length of the PROXY protocol header in bytes. The data of the connection follows.
    pub length: usize,
}

/// Reads the header that a load balancer must send first, with a limit on time and length. Returns the client's
/// address, and the data of the connection that was received together with the header.
pub async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    peer: SocketAddr,
) -> io::Result<(SocketAddr, Vec<u8>)> {
    let reading = async {
        let mut bytes = Vec::with_capacity(MESH_PROXY_BYTES_MAX);
        loop {
            if let Some(ProxyHeader { client, length }) = parse(&bytes).map_err(wrong)? {
                return Ok((client.unwrap_or(peer), bytes.split_off(length)));
            }
            let left = MESH_PROXY_BYTES_MAX.saturating_sub(bytes.len()) as u64;
            if left == 0 {
                return Err(wrong("too long"));
            }
            if (&mut *stream).take(left).read_buf(&mut bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    };
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for a PROXY protocol header");
    timeout(MESH_PROXY_WAIT, reading).await.map_err(late)?
}

/// Reads the header if the connection begins with one, and returns the client's address. Reads no other data. The caller
/// limits the time.
pub async fn read_if_present(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let mut buffer = [0; MESH_PROXY_BYTES_MAX];
    loop {
        let count = stream.peek(&mut buffer).await?;
        let bytes = &buffer[..count];
        if count == 0 || !begins(bytes, SIGNATURE_1) && !begins(bytes, SIGNATURE_2) {
            return Ok(None);
        }
        if let Some(ProxyHeader { client, length }) = parse(bytes).map_err(wrong)? {
            stream.read_exact(&mut buffer[..length]).await?;
            return Ok(client);
        }
        sleep(INCOMPLETE_PAUSE).await;
    }
}

/// Also returns `true` if the bytes end within the signature.
fn begins(bytes: &[u8], signature: &[u8]) -> bool {
    bytes.iter().zip(signature).all(|(byte, expected)| byte == expected)
}

fn wrong(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid PROXY protocol header: {reason}"))
}

/// Parses the beginning of a connection. Returns `None` if the header is incomplete.
fn parse(bytes: &[u8]) -> Result<Option<ProxyHeader>, &'static str> {
    match bytes {
        _ if begins(bytes, SIGNATURE_1) => parse_1(bytes),
        _ if begins(bytes, SIGNATURE_2) => parse_2(bytes),
        _ => Err("unknown signature"),
    }
}

/// Parses a version 1 header: a line such as `PROXY TCP4 192.0.2.7 172.17.0.2 40000 80`, or `PROXY UNKNOWN` with any
/// text.
fn parse_1(bytes: &[u8]) -> Result<Option<ProxyHeader>, &'static str> {
    let line = &bytes[..bytes.len().min(LINE_BYTES_MAX)];
    let Some(end) = line.windows(2).position(|pair| pair == b"\r\n") else {
        return if line.len() < LINE_BYTES_MAX { Ok(None) } else { Err("missing end of line") };
    };
    let text = std::str::from_utf8(&line[..end]).map_err(|_| "not valid UTF-8")?;
    let words: Vec<&str> = text.split(' ').collect();
    let client = match words[..] {
        ["PROXY", "UNKNOWN", ..] => None,
        ["PROXY", family @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => {
            let address =
                |word: &str| word.parse().ok().filter(|ip: &IpAddr| ip.is_ipv4() == (family == "TCP4"));
            // Only digits are valid. `parse` would also accept a sign.
            let is_number = |word: &str| word.bytes().all(|byte| byte.is_ascii_digit());
            let port = |word: &str| word.parse::<u16>().ok().filter(|_| is_number(word));
            let all = (address(from), address(to), port(from_port), port(to_port));
            let (Some(from), Some(_), Some(port), Some(_)) = all else {
                return Err("invalid addresses");
            };
            Some(SocketAddr::new(from.to_canonical(), port))
        }
        _ => return Err("unexpected fields"),
    };
    Ok(Some(ProxyHeader { client, length: end + 2 }))
}

/// Parses a version 2 header: 16 bytes with type and length, the addresses, and optional fields, which are ignored.
fn parse_2(bytes: &[u8]) -> Result<Option<ProxyHeader>, &'static str> {
    let Some((head, rest)) = bytes.split_first_chunk::<16>() else { return Ok(None) };
    let [.., command, family, high, low] = *head;
    let size = usize::from(u16::from_be_bytes([high, low]));
    if head.len() + size > MESH_PROXY_BYTES_MAX {
        return Err("too long");
    }
    let Some(addresses) = rest.get(..size) else { return Ok(None) };
    let client = match (command, family) {
        (0x20, _) => None, // a connection of the load balancer itself, such as a health check
        (0x21, 0x11) => {
            let (from, _) = addresses.split_first_chunk::<4>().ok_or(SHORT)?;
            Some((IpAddr::from(*from), addresses.get(8..12).ok_or(SHORT)?))
        }
        (0x21, 0x21) => {
            let (from, _) = addresses.split_first_chunk::<16>().ok_or(SHORT)?;
            Some((IpAddr::from(*from), addresses.get(32..36).ok_or(SHORT)?))
        }
        // The client has no IP address for TCP, for example because it uses a Unix socket.
        (0x21, 0x00 | 0x12 | 0x22 | 0x31 | 0x32) => None,
        (0x21, _) => return Err("unknown address family"),
        _ => return Err("unknown version or command"),
    };
    let client = client.map(|(from, ports)| {
        let port = ports.iter().take(2).fold(0, |port, byte| port << 8 | u16::from(*byte));
        SocketAddr::new(from.to_canonical(), port)
    });
    Ok(Some(ProxyHeader { client, length: head.len() + size }))
}

const SHORT: &str = "truncated addresses";

#[cfg(test)]
mod tests {
    use super::*;
    use ProxyProtocol::{V1, V2};
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt;

    fn addr(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn headers_are_as_the_protocol_has_them() {
        let (client, task) = (addr("192.0.2.7:40000"), addr("172.17.0.2:80"));
        assert_eq!(header(V1, client, task), b"PROXY TCP4 192.0.2.7 172.17.0.2 40000 80\r\n");
        let expected =
            [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c"[..], &[192, 0, 2, 7, 172, 17, 0, 2, 0x9c, 0x40, 0, 80]];
        assert_eq!(header(V2, client, task), expected.concat());
        let v6 = addr("[2001:db8::1]:40000");
        assert_eq!(header(V1, v6, task), b"PROXY TCP6 2001:db8::1 ::ffff:172.17.0.2 40000 80\r\n");
        let bytes = header(V2, v6, task);
        assert_eq!((bytes.len(), &bytes[12..16]), (16 + 36, &b"\x21\x21\0\x24"[..]));
    }

    #[test]
    fn headers_are_parsed_or_rejected_with_a_reason() {
        let two = |command: u8, family: u8, header: &[u8]| {
            [SIGNATURE_2, &[command, family], &(header.len() as u16).to_be_bytes(), header].concat()
        };
        let ipv4 = [192, 0, 2, 7, 10, 0, 0, 1, 0x9c, 0x40, 0, 80];
        let with_more = [&ipv4[..], &[4, 0, 1, 9]].concat();
        let client = Some("192.0.2.7:40000");
        #[rustfmt::skip]
        let cases = vec![ // header, client address or error
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 40000 80\r\n".to_vec(),    Ok(client)),
            (b"PROXY TCP6 2001:db8::1 ::1 40000 80\r\n".to_vec(),       Ok(Some("[2001:db8::1]:40000"))),
            (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 40000 80\r\n".to_vec(),  Ok(client)),
            (b"PROXY UNKNOWN\r\n".to_vec(),                             Ok(None)),
            (b"PROXY UNKNOWN ffff::1 whatever\r\n".to_vec(),            Ok(None)),
            (two(0x21, 0x11, &ipv4),                                    Ok(client)),
            (two(0x21, 0x11, &with_more),                               Ok(client)),
            (two(0x20, 0x00, &[]),                                      Ok(None)),
            (two(0x21, 0x31, &[0; 216]),                                Ok(None)),
            (b"GET / HTTP/1.1\r\n".to_vec(),                            Err("unknown signature")),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 40000\r\n".to_vec(),       Err("unexpected fields")),
            (b"PROXY TCP4 ::1 10.0.0.1 40000 80\r\n".to_vec(),          Err("invalid addresses")),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 +4000 80\r\n".to_vec(),    Err("invalid addresses")),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 70000 80\r\n".to_vec(),    Err("invalid addresses")),
            ([b"PROXY UNKNOWN ".to_vec(), vec![b'x'; 200]].concat(),    Err("missing end of line")),
            (two(0x21, 0x11, &ipv4[..11]),                              Err("truncated addresses")),
            (two(0x21, 0x99, &ipv4),                                    Err("unknown address family")),
            (two(0x11, 0x11, &ipv4),                                    Err("unknown version or command")),
            (two(0x21, 0x11, &[0; MESH_PROXY_BYTES_MAX]),               Err("too long")),
        ];
        for (bytes, expected) in cases {
            let shown = String::from_utf8_lossy(&bytes).into_owned();
            let expected = expected.map(|client| {
                Some(ProxyHeader {
                    client: client.map(|client| client.parse().unwrap()),
                    length: bytes.len(),
                })
            });
            assert_eq!(parse(&bytes), expected, "{shown}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn data_after_the_header_is_kept_and_missing_header_times_out() {
        let peer = addr("10.0.0.9:5000");
        let (mut near, mut far) = tokio::io::duplex(1 << 16);
        let header_bytes =
            [header(V2, addr("192.0.2.7:40000"), addr("10.0.0.1:80")), b"hello".to_vec()].concat();
        far.write_all(&header_bytes).await.unwrap();
        assert_eq!(read(&mut near, peer).await.unwrap(), (addr("192.0.2.7:40000"), b"hello".to_vec()));
        far.write_all(b"PROXY UNKNOWN\r\n").await.unwrap();
        assert_eq!(read(&mut near, peer).await.unwrap(), (peer, Vec::new()));
        far.write_all(b"PROXY TC").await.unwrap();
        assert_eq!(read(&mut near, peer).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        far.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert_eq!(read(&mut near, peer).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        drop(far);
        assert_eq!(read(&mut near, peer).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    /// Generates input for the parser: nearly valid headers of both versions, and random bytes.
    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        let anything = prop::collection::vec(any::<u8>(), 0..300);
        let header = ("[ 0-9a-f:.]{0,40}", 0..3usize).prop_map(|(text, family)| {
            format!("PROXY {} {text}\r\n", ["TCP4", "TCP6", "UNKNOWN"][family]).into_bytes()
        });
        let two = (any::<[u8; 4]>(), prop::collection::vec(any::<u8>(), 0..80)).prop_map(|(head, rest)| {
            [SIGNATURE_2, &[head[0] & 0x31, head[1] & 0x33, 0, head[3] & 63], &rest].concat()
        });
        prop_oneof![anything, header, two]
    }

    proptest! {
        #[test]
        fn no_bytes_are_too_odd_and_pieces_mean_what_the_whole_does(bytes in bytes(), cut in any::<prop::sample::Index>()) {
            let whole = parse(&bytes);
            if let Ok(Some(ProxyHeader { length, .. })) = whole {
                prop_assert!(length <= bytes.len());
                prop_assert_eq!(parse(&bytes[..length]), whole);
            }
            // The beginning of a header is either incomplete or gives the same result as the whole header.
            let part = parse(&bytes[..cut.index(bytes.len() + 1)]);
            prop_assert!(part == Ok(None) || part == whole, "{:?} {:?}", part, whole);
        }

        #[test]
        fn what_is_said_is_heard(client in any::<SocketAddr>(), task in any::<SocketAddr>(), is_new in any::<bool>()) {
            let client = SocketAddr::new(client.ip().to_canonical(), client.port());
            let header_bytes = header(if is_new { V2 } else { V1 }, client, task);
            prop_assert_eq!(parse(&header_bytes), Ok(Some(ProxyHeader { client: Some(client), length: header_bytes.len() })));
        }
    }
}
