//! Tests whether machines reach each other's port. The other side is a daemon, or `respond` before the installation.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

pub const NODE_PORT: u16 = 2377;
const ATTEMPTS_MAX: u32 = 5;
const ATTEMPT_WAIT: Duration = Duration::from_secs(1);
const PEERS_AT_ONCE_MAX: usize = 64;
/// Start of a QUIC packet with a reserved version, to which every server responds with its versions (RFC 9000, section 6).
const PROBE_HEADER: &[u8] = b"\xc0\x1a\x2a\x3a\x4a\x08swarm-to\x08swarm-me";
/// Size of a probe packet. QUIC servers ignore initial packets that are shorter.
const PROBE_BYTES: usize = 1200;

pub fn is_taken() -> bool {
    let any = (Ipv4Addr::UNSPECIFIED, NODE_PORT);
    TcpListener::bind(any).is_err() || UdpSocket::bind(any).is_err()
}

pub fn taken_web_ports() -> Vec<u16> {
    [80, 443].into_iter().filter(|port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_err()).collect()
}

/// Returns the address of this machine from which packets go to `peer`.
pub fn source_address(peer: SocketAddr) -> io::Result<IpAddr> {
    Ok(connect(peer)?.local_addr()?.ip())
}

/// Responds to probes until the process ends.
pub fn respond(address: SocketAddr) -> io::Result<()> {
    let tcp = TcpListener::bind(address)?;
    let udp = UdpSocket::bind(address)?;
    thread::spawn(move || tcp.incoming().for_each(drop));
    thread::spawn(move || {
        while let Ok((_, peer)) = udp.recv_from(&mut [0]) {
            let _ = udp.send_to(&[0], peer); // the peer tries again
        }
    });
    Ok(())
}

/// Returns the ports of `peers` that do not respond, such as `10.0.0.1:2377/udp`.
pub fn unreachable(peers: &[SocketAddr]) -> Vec<String> {
    let mut closed = Vec::new();
    for peers in peers.chunks(PEERS_AT_ONCE_MAX) {
        thread::scope(|scope| {
            let probes: Vec<_> = peers.iter().map(|peer| scope.spawn(|| closed_ports(*peer))).collect();
            closed.extend(probes.into_iter().flat_map(|probe| probe.join().expect("no probe panics")));
        });
    }
    closed
}

fn closed_ports(peer: SocketAddr) -> Vec<String> {
    let mut closed = Vec::new();
    if TcpStream::connect_timeout(&peer, ATTEMPT_WAIT * ATTEMPTS_MAX).is_err() {
        closed.push(format!("{peer}/tcp"));
    }
    if !responds_to_udp(peer).unwrap_or(false) {
        closed.push(format!("{peer}/udp"));
    }
    closed
}

fn responds_to_udp(peer: SocketAddr) -> io::Result<bool> {
    let socket = connect(peer)?;
    socket.set_read_timeout(Some(ATTEMPT_WAIT))?;
    let mut probe = PROBE_HEADER.to_vec();
    probe.resize(PROBE_BYTES, 0);
    Ok((0..ATTEMPTS_MAX).any(|_| socket.send(&probe).is_ok() && socket.recv(&mut [0]).is_ok()))
}

fn connect(peer: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket)
}
