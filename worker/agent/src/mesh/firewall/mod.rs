//! Finds out with real packets whether a firewall of this node blocks published ports or the tasks, whichever program
//! manages it.
//!
//! - `ports`: sends packets to the published ports from outside. `tasks`: sends packets between the node and its containers.
//! - `packets`: creates the packets. `trace`: records how far a packet gets. `restrictions`: finds the ports with an allow-list or a rate limit.
//!
//! Not here: the rule that lets tasks pass (`runtime::docker::isolation`). Published ports follow the firewall.

mod packets;
mod ports;
mod restrictions;
mod tasks;
mod trace;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddrV4};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::ports::PortProtocol;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;
use traffic::orders::ListenerId;
use traffic::table::PublishedPort;

use self::ports::{BlockedPacket, ClosedPorts, PortProbe};
use super::MeshState;
use super::listeners::ListenerFiles;
use crate::machine::Bridge;

/// Pause between two checks, unless the listeners change.
const CHECK_PERIOD: Duration = Duration::from_secs(20);
/// Minimum pause between two checks.
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(300);

/// Checks the firewall until the mesh stops. `address` is the address at which other nodes reach this one.
pub(super) async fn follow(inner: Arc<MeshState>, address: IpAddr, bridge: watch::Receiver<Option<Bridge>>) {
    // A node at a loopback address belongs to a lab, and has no clients on other machines.
    if !nix::unistd::geteuid().is_root() || address.is_loopback() {
        return;
    }
    let mut listeners = inner.listeners.subscribe();
    let mut probe = None;
    loop {
        let mut published = published_ports(&listeners.borrow_and_update());
        let of_tasks = inner.agent.host_ports().into_iter();
        published.extend(of_tasks.map(|(protocol, port)| PublishedPort { protocol, port, address: None }));
        published.retain(|port| port.protocol != PortProtocol::Sctp);
        let closed = closed_ports(&inner, &mut probe, address, &published).await.unwrap_or_else(|error| {
            debug!(error = format!("{error:#}"), "could not check the firewall for published ports");
            ClosedPorts::new()
        });
        let firewall = KnownFirewall::detect();
        let mut problems: Vec<_> =
            closed.into_iter().map(|(port, packet)| firewall.closed_port(port, packet)).collect();
        let unreachable = tasks::find_unreachable(&tasks::container_ports(&inner));
        problems.splice(..0, unreachable.map(|port| firewall.unreachable_container(port)));
        let bridge = bridge.borrow().clone();
        if let Some(bridge) = bridge
            && tasks::are_blocked(&inner, &bridge).await
        {
            let text = format!(
                "tasks cannot reach services, because a firewall blocks them. Permit all input from the interface {}",
                bridge.interface
            );
            problems.insert(0, NodeProblem { kind: NodeProblemKind::Mesh, text });
        }
        inner.problems.set_firewall(problems);
        sleep(CHECK_PAUSE_MIN).await;
        let _ = timeout(CHECK_PERIOD, listeners.changed()).await; // check again even without a change
    }
}

fn published_ports(listeners: &ListenerFiles) -> BTreeSet<PublishedPort> {
    let published = listeners.keys().filter_map(|id| match id {
        ListenerId::Published(port) => Some(*port),
        ListenerId::Control | ListenerId::Nodes(_) | ListenerId::Redirected(_) | ListenerId::Dns(_) => None,
    });
    published
        .filter(|port| port.address.is_none_or(|address| address.is_ipv4() && !address.is_loopback()))
        .collect()
}

/// Keeps the probe only while there are published ports.
async fn closed_ports(
    inner: &MeshState,
    probe: &mut Option<PortProbe>,
    address: IpAddr,
    published: &BTreeSet<PublishedPort>,
) -> anyhow::Result<ClosedPorts> {
    let kept = probe.take();
    if published.is_empty() {
        return Ok(ClosedPorts::new());
    }
    let mut open = match kept {
        Some(open) => open,
        None => PortProbe::create(inner.node).await?,
    };
    let closed = open.closed_ports(address, published).await?;
    *probe = Some(open);
    Ok(closed)
}

/// Runs `work` in a new thread, which can enter another network namespace without affecting other work.
async fn in_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(work())))?;
    result.await.map_err(io::Error::other)?
}

#[derive(Clone, Copy)]
enum KnownFirewall {
    Ufw,
    Firewalld,
    Other,
}

impl KnownFirewall {
    fn detect() -> Self {
        let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
        match () {
            () if ufw.lines().any(|line| line == "ENABLED=yes") => Self::Ufw,
            () if Path::new("/run/firewalld").exists() => Self::Firewalld,
            () => Self::Other,
        }
    }

    fn unreachable_container(self, port: SocketAddrV4) -> NodeProblem {
        // The text names a range, because each new container has another address.
        let [first, second, ..] = port.ip().octets();
        let range = format!("{first}.{second}.0.0/16");
        let remedy = match self {
            Self::Ufw => format!("Permit them there with `ufw allow out to {range}`"),
            Self::Firewalld | Self::Other => {
                format!("Find the rule there with `nft list ruleset`, and permit all output to {range}")
            }
        };
        let text = format!(
            "the firewall of the node blocks its connections to containers, so their clients fail. {remedy}"
        );
        NodeProblem { kind: NodeProblemKind::ClosedOutput, text }
    }

    fn closed_port(
        self,
        PublishedPort { protocol, port, .. }: PublishedPort,
        packet: BlockedPacket,
    ) -> NodeProblem {
        let remedy = match self {
            _ if packet == BlockedPacket::Later => {
                "Only the first packet passes. Find the rule there with `nft list ruleset`, and permit established \
                 connections in both directions"
                    .into()
            }
            Self::Ufw => format!("Open it there with `ufw allow {port}/{protocol}`"),
            Self::Firewalld => {
                format!(
                    "Open it there with `firewall-cmd --permanent --add-port={port}/{protocol} && firewall-cmd --reload`"
                )
            }
            Self::Other => "Find the rule there with `nft list ruleset`, and permit the port".into(),
        };
        let text = format!("the firewall of the node blocks the published port {port}/{protocol}. {remedy}");
        NodeProblem { kind: NodeProblemKind::ClosedPort(protocol, port), text }
    }
}
