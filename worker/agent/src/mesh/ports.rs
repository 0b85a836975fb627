//! Opens the published ports of this node, and its TCP port for other nodes.
//!
//! If this node cannot listen on a port, it reports the problem and retries, unless another program has the port (see
//! `foreign_ports`). The other ports are not affected.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use model::backoff::Backoff;
use model::object::ports::PortProtocol;
use model::policy::connections::HOST_IP_LABEL;
use model::wire::http::HttpTable;
use system::shutdown::BackgroundTasks;
use tokio::net::TcpSocket;
use traffic::marks::mark;
use traffic::orders::ListenerId;
use traffic::table::{KnownService, MeshTable, PublishedPort};
use traffic::udp_path::bind_udp;

use super::MeshState;
use super::problems::TrafficProblem;
use crate::machine::foreign_ports::{ForeignPorts, PortUsers};
use crate::machine::holder;

/// Maximum number of connections to one published port that the kernel queues until they are accepted.
const MESH_BACKLOG_MAX: u32 = 4096;
/// Pause after the first failed attempt to listen on a published port. The pause doubles after each further
/// failure.
const MESH_LISTEN_RETRY_MIN: Duration = Duration::from_millis(200);
/// Maximum pause between attempts to listen on a published port.
const MESH_LISTEN_RETRY_MAX: Duration = Duration::from_secs(10);

/// Opens and closes listeners so that they match the published ports of the known services, and the ports of routes.
pub(super) async fn follow_published_ports(inner: Arc<MeshState>) {
    // Until a manager has sent the services, the listeners of the previous daemon stay open.
    inner.agent.wait_for_mesh().await;
    let mut table = inner.table.clone();
    let mut routes = inner.agent.shared.http.subscribe();
    let foreign = Arc::new(ForeignPorts::load(inner.state_dir.join("foreign-ports")));
    let mut opening: BTreeMap<PublishedPort, (PortUsers, BackgroundTasks)> = BTreeMap::new();
    let mut before = WantedPorts::default();
    // A copy of the adopted listeners would keep their sockets open.
    let mut changed =
        BTreeSet::from_iter(inner.listeners.subscribe().borrow().keys().filter_map(ListenerId::published));
    loop {
        let now = WantedPorts {
            table: table.borrow_and_update().clone(),
            http: routes.borrow_and_update().clone(),
        };
        changed.extend(now.candidates_since(&before));
        // Ports are closed first, because a new listener can have the same number at another address.
        let mut new = Vec::new();
        for port in std::mem::take(&mut changed) {
            let id = ListenerId::Published(port);
            if now.contains(port) && inner.listeners.is_open(id) {
                continue;
            }
            let users = now.contains(port).then(|| now.users(port));
            if users.is_some() && opening.get(&port).map(|(users, _)| users) == users.as_ref() {
                continue;
            }
            if let Some((_, tasks)) = opening.remove(&port) {
                tasks.stop().await;
                inner.problems.set_port(port, None);
            }
            match users {
                Some(users) => new.push((port, users)),
                None => inner.listeners.close(id),
            }
        }
        for (port, users) in new {
            let tasks = inner.tasks.child();
            tasks.spawn_until_stopped(open_published(inner.clone(), foreign.clone(), port, users.clone()));
            opening.insert(port, (users, tasks));
        }
        before = now;
        tokio::select! {
            Ok(()) = table.changed() => {}
            Ok(()) = routes.changed() => {}
            else => return,
        }
    }
}

/// The services and routes that determine the ports of this node.
#[derive(Default)]
struct WantedPorts {
    table: Arc<MeshTable>,
    http: Arc<HttpTable>,
}

impl WantedPorts {
    fn of_routes(&self) -> impl Iterator<Item = PublishedPort> {
        let ports = self.http.http_port.into_iter().chain(self.http.https_port);
        ports.map(|port| PublishedPort { protocol: PortProtocol::Tcp, port, address: None })
    }

    /// Returns the ports that can have been added or removed, or can have other users.
    fn candidates_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = PublishedPort> {
        let services =
            self.table.changes_since(&before.table).flat_map(|(_, old, new)| old.into_iter().chain(new));
        services.flat_map(|known| known.published()).chain(before.of_routes()).chain(self.of_routes())
    }

    fn contains(&self, port: PublishedPort) -> bool {
        let publisher = self.table.publisher(port.protocol, port.port);
        publisher
            .into_iter()
            .flat_map(KnownService::published)
            .chain(self.of_routes())
            .any(|wanted| wanted == port)
    }

    fn users(&self, port: PublishedPort) -> PortUsers {
        let user = |id| (id, self.table.service(id).map_or(0, |known| known.service.force_update));
        if self.of_routes().any(|of_routes| of_routes == port) {
            return self.http.routes().map(|route| user(route.service)).collect();
        }
        self.table
            .publisher(port.protocol, port.port)
            .map(|known| user(known.service.id))
            .into_iter()
            .collect()
    }
}

async fn open_published(
    inner: Arc<MeshState>,
    foreign: Arc<ForeignPorts>,
    opening: PublishedPort,
    users: PortUsers,
) {
    let PublishedPort { protocol, port, address } = opening;
    let address = address.or(inner.listen);
    let bind = || match protocol {
        PortProtocol::Tcp => everywhere(address, |ip| bind_tcp(SocketAddr::new(ip, port))),
        PortProtocol::Udp => everywhere(address, |ip| bind_udp(SocketAddr::new(ip, port))),
        PortProtocol::Sctp => {
            Err(io::Error::new(io::ErrorKind::Unsupported, "SCTP is not supported in ingress mode"))
        }
    };
    let id = ListenerId::Published(opening);
    let key = (protocol, port);
    let mut backoff = Backoff::new(MESH_LISTEN_RETRY_MIN, MESH_LISTEN_RETRY_MAX);
    let mut last_holder = None;
    let problem = loop {
        if let Some(holder) = foreign.holder(key, &users).filter(|_| !inner.listeners.is_open(id)) {
            break Some(explain_holder(&inner, opening, &holder, &users));
        }
        // After an update from host mode to ingress mode, the old task still has the port, so the node keeps trying.
        let is_of_task = inner.agent.host_ports().iter().any(|own| (own.protocol, own.published) == key);
        let Err(error) = inner.listeners.open(id, || Ok(vec![bind().inspect(mark)?])) else { break None };
        if error.kind() != io::ErrorKind::AddrInUse {
            report_error(&inner, &error, opening);
        } else if let Some(holder) = find_holder(&inner, opening, address).await {
            if !holder.is_lasting(last_holder.replace(holder.clone()).as_ref()) {
                tokio::time::sleep(MESH_LISTEN_RETRY_MIN).await;
                continue;
            }
            let name = holder.to_string();
            inner.problems.set_port(opening, Some(explain_holder(&inner, opening, &name, &users)));
            if !is_of_task && !holder.is_swarm() {
                let foreign = foreign.clone();
                let users = users.clone();
                let _ = tokio::task::spawn_blocking(move || foreign.refuse(key, &users, name)).await;
                continue;
            }
        } else {
            inner.problems.set_port(opening, None);
        }
        tokio::time::sleep(backoff.next_pause()).await;
    };
    inner.problems.set_port(opening, problem);
}

/// Opens the port on which the traffic process accepts links from other nodes.
pub(super) async fn open_node_port(inner: Arc<MeshState>, address: SocketAddr) {
    inner.listeners.retain(|id| !matches!(id, ListenerId::Nodes(other) if *other != address));
    let mut backoff = Backoff::new(MESH_LISTEN_RETRY_MIN, MESH_LISTEN_RETRY_MAX);
    while let Err(error) = inner.listeners.open(ListenerId::Nodes(address), || Ok(vec![bind_tcp(address)?])) {
        let problem = format!(
            "cannot listen on TCP address {address}: {error}. Connections from other nodes are slower, and end when a \
             daemon stops. Stop the program that uses the port"
        );
        inner.problems.set_traffic(TrafficProblem::NotListening, Some(problem));
        tokio::time::sleep(backoff.next_pause()).await;
    }
    inner.problems.set_traffic(TrafficProblem::NotListening, None);
}

/// Binds to the given address. Without one, binds to all IPv6 and IPv4 addresses of the machine, or only to the IPv4
/// addresses if IPv6 is not available. If the port is in use, returns the error.
fn everywhere<T>(address: Option<IpAddr>, bind: impl Fn(IpAddr) -> io::Result<T>) -> io::Result<T> {
    match address {
        Some(address) => bind(address),
        None => match bind(Ipv6Addr::UNSPECIFIED.into()) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => bind(Ipv4Addr::UNSPECIFIED.into()),
            bound => bound,
        },
    }
}

fn bind_tcp(address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Old connections on the port must not prevent a new listener. Keepalive detects clients that no longer exist.
    socket.set_reuseaddr(true)?;
    socket.set_keepalive(true)?;
    // Accepted connections inherit this option, which saves a system call for each of them.
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    Ok(socket.listen(MESH_BACKLOG_MAX)?.into_std()?.into())
}

/// Returns the program that has a port. `bound` is the address on which the node tried to listen.
///
/// Returns `None` if the port is free again, or if another node of the cluster listens at this address. In a lab, all nodes
/// share the address 127.0.0.1, and clients reach the service through any of them.
async fn find_holder(
    inner: &MeshState,
    opening: PublishedPort,
    bound: Option<IpAddr>,
) -> Option<holder::PortHolder> {
    let (PublishedPort { protocol, port, .. }, nodes) = (opening, inner.neighbours());
    let searching = tokio::task::spawn_blocking(move || {
        if holder::is_used_by_node(protocol, bound, port, &nodes) {
            None
        } else {
            holder::port_holder(protocol, bound, port)
        }
    });
    searching.await.ok()?
}

fn explain_holder(inner: &MeshState, opening: PublishedPort, holder: &str, users: &PortUsers) -> String {
    let name = holder::port_name(opening.protocol, opening.port);
    let node = &inner.agent.shared.local_node().hostname;
    let table = inner.table.borrow().clone();
    let service =
        users.iter().find_map(|(id, _)| table.service(*id)).map_or("SERVICE", |known| &known.service.name);
    format!(
        "port {name} on node {node} is in use by {holder}: clients there reach that program. Stop it and run `swarm service \
         update --force {service}`, or publish another port."
    )
}

fn report_error(inner: &MeshState, error: &io::Error, opening: PublishedPort) {
    let name = holder::port_name(opening.protocol, opening.port);
    let start = format!("port {name} is not published on node {}", inner.agent.shared.local_node().hostname);
    match (error.kind(), opening.address) {
        (io::ErrorKind::AddrNotAvailable, Some(address)) => {
            let text =
                format!("{start}: the node does not have the address {address} of the label {HOST_IP_LABEL}");
            inner.problems.set_missing_address(opening, text);
        }
        _ => inner.problems.set_port(opening, Some(format!("{start}: {error}"))),
    }
}
