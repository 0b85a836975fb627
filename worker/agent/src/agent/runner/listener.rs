//! Detects when a container opens the ports that routes and published ports lead to. Until then, its predecessor keeps
//! running.
//!
//! Reads the socket table of the container instead of connecting, so that the program notices nothing.

use std::time::Duration;

use model::object::TaskState;
use model::object::ports::{PortProtocol, PublishMode};
use traffic::socket_table;

use super::TaskRunner;
use crate::runtime::docker::container_processes;
use crate::runtime::first_checks::first_pause;

/// Maximum pause between two checks. Some programs never open their ports.
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(5);
/// A daemon in a container cannot see the processes of other containers. After this time, their ports count as open, so
/// that `doctor` does not report them as closed.
const INVISIBLE_AFTER: Duration = Duration::from_secs(45);

pub(super) struct OpenPorts {
    pub count: u16,
    pub is_complete: bool,
}

impl TaskRunner {
    /// Returns when the task listens on further ports. Never returns if all ports are open, or if the task has none.
    pub(super) fn wait_for_listener(&self) -> impl Future<Output = OpenPorts> + use<> {
        let status = &self.status;
        let spec = &self.desired.spec;
        let is_due = !status.listens && status.state == TaskState::Running && self.is_container();
        let container = status.container.clone().filter(|_| is_due);
        let published = spec.ports.iter().filter(|port| port.mode == PublishMode::Ingress);
        let published = Vec::from_iter(published.map(|port| (port.protocol, port.target)));
        let service = self.desired.assigned.service;
        let since = self.running_since;
        let known = status.open_ports;
        let mut http = self.shared.http.subscribe();
        async move {
            let Some(container) = container else { return std::future::pending().await };
            let mut was_visible = false;
            loop {
                let mut ports = published.clone();
                let table = http.borrow_and_update().clone();
                let routes = table.routes_of(service);
                ports.extend(routes.map(|route| (PortProtocol::Tcp, route.port)));
                if ports.is_empty() {
                    // Wait for a change of the HTTP routes, because a service can get a route while its
                    // tasks keep running.
                    if http.changed().await.is_err() {
                        return std::future::pending().await;
                    }
                    continue;
                }
                ports.sort_unstable();
                ports.dedup();
                let id = container.id.clone();
                let pid = container.pid;
                let wanted = ports.len();
                let check = tokio::task::spawn_blocking(move || {
                    Some(count_open(*container_processes(&id, Some(pid)).first()?, &ports))
                });
                let count = check.await.unwrap_or_default();
                was_visible |= count.is_some();
                if !was_visible && since.elapsed() >= INVISIBLE_AFTER {
                    return OpenPorts { count: known, is_complete: true };
                }
                let count = count.unwrap_or_default();
                if count > known.into() || count == wanted {
                    return OpenPorts {
                        count: count.try_into().unwrap_or(u16::MAX),
                        is_complete: count == wanted,
                    };
                }
                tokio::time::sleep(first_pause(since.elapsed()).min(CHECK_PAUSE_MAX)).await;
            }
        }
    }
}

/// `ports` must be sorted.
fn count_open(process: i32, ports: &[(PortProtocol, u16)]) -> usize {
    let count = |ports: &[(PortProtocol, u16)]| {
        let open = socket_table::open_ports(process.into(), ports[0].0, false);
        ports.iter().filter(|(_, port)| open.contains(port)).count()
    };
    ports.chunk_by(|one, other| one.0 == other.0).map(count).sum()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn ports_of_both_protocols_count() {
        let listener = TcpListener::bind("0.0.0.0:0").unwrap();
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        let [tcp, udp] = [listener.local_addr(), socket.local_addr()].map(|address| address.unwrap().port());
        let ports = [(PortProtocol::Tcp, tcp), (PortProtocol::Udp, 1), (PortProtocol::Udp, udp)];
        assert_eq!(count_open(std::process::id() as i32, &ports), 2);
    }
}
