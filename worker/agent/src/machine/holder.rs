//! Finds the process that has a socket of this machine open, as far as the daemon may read `/proc`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::{fmt, fs};

use model::object::ports::PortProtocol;
use traffic::socket_table::bound;

use super::procfs;

/// A process that has a socket open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketHolder {
    pub pid: i32,
    pub inode: u64,
    /// The descriptor in `/proc`, a link to `socket:[inode]`.
    descriptor: PathBuf,
    target: String,
}

impl SocketHolder {
    /// Returns `true` while the process has the socket open.
    pub fn is_open(&self) -> bool {
        fs::read_link(&self.descriptor).is_ok_and(|target| target.as_os_str() == self.target.as_str())
    }

    /// Returns the name of the program that the process runs.
    pub fn program(&self) -> String {
        let name = fs::read_to_string(format!("/proc/{}/comm", self.pid)).unwrap_or_default();
        name.trim().to_owned()
    }
}

/// Finds a process for each socket. If several processes have the same socket open, returns the first one in the order
/// of `pids`.
pub fn find_holders(sockets: &[u64], pids: impl IntoIterator<Item = i32>) -> Vec<SocketHolder> {
    let mut wanted: BTreeMap<String, u64> =
        sockets.iter().map(|inode| (format!("socket:[{inode}]"), *inode)).collect();
    let mut found = Vec::new();
    for pid in pids {
        for entry in fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            if wanted.is_empty() {
                return found;
            }
            let Ok(target) = fs::read_link(entry.path()) else { continue };
            if let Some((target, inode)) = target.to_str().and_then(|target| wanted.remove_entry(target)) {
                found.push(SocketHolder { pid, inode, descriptor: entry.path(), target });
            }
        }
    }
    found
}

/// The program that uses a port. It is displayed as `nginx (pid 812)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortHolder {
    /// The name and the ID of the process, if the daemon can identify it.
    process: Option<(String, i32)>,
}

impl PortHolder {
    /// Returns `true` for a process of Swarm, which closes a port when no service needs it.
    pub fn is_swarm(&self) -> bool {
        self.process.as_ref().is_some_and(|(name, _)| matches!(name.as_str(), "swarm" | "swarm-traffic"))
    }

    /// Returns `false` if this can be a socket that the node is just closing. Such a socket belongs to Swarm, or to no process
    /// any more. `before` is the holder at the previous attempt.
    pub fn is_lasting(&self, before: Option<&Self>) -> bool {
        before == Some(self) || self.process.is_some() && !self.is_swarm()
    }
}

impl fmt::Display for PortHolder {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.process {
            Some((name, pid)) => write!(out, "{name} (pid {pid})"),
            None => out.write_str("another program"),
        }
    }
}

/// Returns the program that already uses a port, or `None` if the port is free. Without `address`, the program can use
/// the port at any address.
pub fn port_holder(protocol: PortProtocol, address: Option<IpAddr>, port: u16) -> Option<PortHolder> {
    let sockets = conflicting(protocol, address, port);
    if sockets.is_empty() {
        return None;
    }
    let holder = find_holders(&sockets, procfs::all().into_iter().map(|(pid, _)| pid)).into_iter().next();
    Some(PortHolder { process: holder.map(|holder| (holder.program(), holder.pid)) })
}

/// Returns `true` if the port is used by one of `nodes`, which are identified by the addresses that they listen on.
pub fn is_used_by_node(
    protocol: PortProtocol,
    address: Option<IpAddr>,
    port: u16,
    nodes: &[SocketAddr],
) -> bool {
    // The daemon has the UDP socket of a node. Its traffic process only has the TCP listener with the same address.
    let sockets_of = |node: &SocketAddr| {
        [PortProtocol::Udp, PortProtocol::Tcp]
            .map(|protocol| conflicting(protocol, Some(node.ip()), node.port()))
            .concat()
    };
    let of_nodes: Vec<u64> = nodes.iter().flat_map(sockets_of).collect();
    if of_nodes.is_empty() {
        return false;
    }
    let pids = procfs::all().into_iter().map(|(pid, _)| pid);
    let users = find_holders(&conflicting(protocol, address, port), pids);
    users.iter().any(|user| !find_holders(&of_nodes, [user.pid]).is_empty())
}

/// Returns the sockets that prevent a program from listening on a port. Without `address`, the program wants to listen
/// on all addresses.
fn conflicting(protocol: PortProtocol, address: Option<IpAddr>, port: u16) -> Vec<u64> {
    let is_in_the_way = |bound: IpAddr| address.is_none_or(|own| bound == own || bound.is_unspecified());
    let sockets = bound(protocol, port).into_iter().filter(|socket| is_in_the_way(socket.address));
    sockets.map(|socket| socket.inode).collect()
}

/// Names a port in messages: `80`, or `53/udp`.
pub fn port_name(protocol: PortProtocol, port: u16) -> String {
    match protocol {
        PortProtocol::Tcp => port.to_string(),
        PortProtocol::Udp | PortProtocol::Sctp => format!("{port}/{protocol}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener, UdpSocket};

    #[test]
    fn socket_of_swarm_or_of_no_process_only_counts_when_it_is_found_twice() {
        let of = |name: Option<&str>| PortHolder { process: name.map(|name| (name.into(), 7)) };
        let [nginx, own, unknown] = [Some("nginx"), Some("swarm-traffic"), None].map(of);
        assert!(nginx.is_lasting(None) && own.is_lasting(Some(&own)) && unknown.is_lasting(Some(&unknown)));
        assert!(!own.is_lasting(None) && !unknown.is_lasting(None) && !unknown.is_lasting(Some(&own)));
    }

    #[test]
    fn the_holder_of_a_port_is_found_until_it_closes_the_port() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let at = listener.local_addr().unwrap();
        let found = port_holder(PortProtocol::Tcp, Some(at.ip()), at.port()).unwrap().to_string();
        assert!(found.ends_with(&format!("(pid {})", std::process::id())), "{found}");
        assert_eq!(port_holder(PortProtocol::Tcp, Some(Ipv4Addr::new(127, 0, 0, 2).into()), at.port()), None);

        let inodes: Vec<u64> =
            bound(PortProtocol::Tcp, at.port()).iter().map(|socket| socket.inode).collect();
        let holder = find_holders(&inodes, [std::process::id() as i32]).remove(0);
        assert!(holder.is_open());
        drop(listener);
        assert!(!holder.is_open());
    }

    #[test]
    fn other_nodes_are_recognized_by_their_udp_address() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let node = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, 3), 0)).unwrap().local_addr().unwrap();
        let port = listener.local_addr().unwrap().port();
        let is_node = || is_used_by_node(PortProtocol::Tcp, Some(Ipv4Addr::LOCALHOST.into()), port, &[node]);
        assert!(!is_node());
        let _socket = UdpSocket::bind(node).unwrap();
        assert!(is_node(), "this process has both sockets open");
        drop(listener);
        assert!(!is_node(), "the port is free");
    }
}
