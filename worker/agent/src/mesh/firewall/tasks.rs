//! Sends a DNS query from the network namespace of a container to its node. All connections to services take the same way
//! through the firewall.

use std::fs::File;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use model::object::TaskState;
use nix::sched::{CloneFlags, setns};
use traffic::orders::ListenerId;

use super::in_own_thread;
use crate::machine::Bridge;
use crate::mesh::MeshState;
use crate::runtime::docker::container_processes;

/// A query for the address of `swarm-probe`. The node responds to names without a dot itself.
const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0bswarm-probe\0\0\x01\0\x01";
const RESPONSE_WAIT: Duration = Duration::from_secs(2);
/// Number of queries without a response after which the tasks count as blocked.
const QUERIES_MAX: u32 = 4;

/// Returns `true` if the DNS server runs, but a container gets no response from it.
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
