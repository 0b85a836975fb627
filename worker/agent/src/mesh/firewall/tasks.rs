//! Tests the firewall between the node and its containers, in both directions.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddrV4, UdpSocket};
use std::time::Duration;

use model::object::TaskState;
use model::object::ports::PortProtocol;
use nix::sched::{CloneFlags, setns};
use traffic::orders::ListenerId;

use super::packets::{self, UNUSED_PORT};
use crate::machine::{Bridge, in_own_thread};
use crate::mesh::MeshState;
use crate::runtime::docker::container_processes;

/// A query in the class CHAOS. The node refuses it at once, so the response does not depend on another server.
const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0bswarm-probe\0\0\x01\0\x03";
const RESPONSE_WAIT: Duration = Duration::from_secs(2);
/// Number of queries without a response after which the tasks count as blocked.
const QUERIES_MAX: u32 = 4;

/// Returns the addresses of the containers' published and routed TCP ports.
pub fn container_ports(inner: &MeshState) -> BTreeSet<SocketAddrV4> {
    let processes = inner.agent.running_processes();
    let locations = inner.locations.borrow();
    let mut ports = BTreeSet::new();
    for process in processes {
        let known = locations.get(&process.task).map(|location| &location.addresses);
        let own =
            known.filter(|known| known.host_process.is_none()).and_then(|known| known.addresses.first());
        if let Some(IpAddr::V4(address)) = own {
            ports.extend(process.ports.all().map(|port| SocketAddrV4::new(*address, port)));
        }
    }
    ports
}

/// Returns the first of these ports to which a firewall does not let the node connect.
pub fn find_unreachable(ports: &BTreeSet<SocketAddrV4>) -> Option<SocketAddrV4> {
    ports
        .iter()
        .copied()
        .find(|port| !packets::may_leave(PortProtocol::Tcp, UNUSED_PORT, *port).unwrap_or(true))
}

/// Returns `true` if the DNS server runs, but a container gets no response from it. All connections to services take the
/// same way through the firewall.
pub async fn are_blocked(inner: &MeshState, bridge: &Bridge) -> bool {
    if !inner.listeners.is_open(ListenerId::Dns((bridge.address, None))) {
        return false;
    }
    for _ in 0..QUERIES_MAX {
        // Select the container each time, because it can end.
        let Some((address, process)) = any_container(inner) else { return false };
        let server = bridge.address;
        if in_own_thread(move || gets_response(process, address, server)).await.unwrap_or(true) {
            return false;
        }
    }
    true
}

/// Returns the bridge address and a process of a running container on a cluster network.
fn any_container(inner: &MeshState) -> Option<(IpAddr, i32)> {
    inner.containers.all().into_iter().find_map(|(address, task)| {
        let container = inner.agent.shared.with_entry(task, |entry| {
            let is_usable =
                entry.state() == TaskState::Running && !entry.desired.borrow().spec.networks.is_empty();
            entry.status.borrow().container.clone().filter(|_| is_usable)
        })??;
        Some((address, *container_processes(&container.id, Some(container.pid)).first()?))
    })
}

fn gets_response(process: i32, address: IpAddr, server: IpAddr) -> io::Result<bool> {
    setns(File::open(format!("/proc/{process}/ns/net"))?, CloneFlags::CLONE_NEWNET)?;
    let socket = UdpSocket::bind((address, 0))?;
    socket.set_read_timeout(Some(RESPONSE_WAIT))?;
    socket.send_to(QUERY, (server, 53))?;
    Ok(socket.recv(&mut [0; 512]).is_ok())
}
