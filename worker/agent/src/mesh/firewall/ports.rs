//! Sends packets to the published ports from a network namespace of its own, which the firewall treats like another
//! machine. The packets seem to arrive on the interface of the default route, because many rules only apply to it.
//!
//! Not here: the packets (`packets`), and the rules that record how far each of them gets (`trace`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use model::object::NodeId;
use model::object::ports::PortProtocol;
use nix::net::if_::if_nametoindex;
use nix::sched::{CloneFlags, setns, unshare};
use serde_json::Value;
use tokio::process::Command;
use tracing::debug;
use traffic::table::PublishedPort;

use super::packets::{self, UNUSED_PORT};
use super::restrictions::{self, FirewallRules};
use super::trace::{self, PacketStage, PacketTrace, ResponsePath};
use crate::machine::in_own_thread;
use crate::machine::nft;
use crate::machine::program;

/// Time in which the kernel delivers the packets, including the ARP request before the first one.
const DELIVERY_TIME: Duration = Duration::from_millis(200);

/// An unused port. If its packets are lost, too, the cause is the address of the probe, and no rule for a published port.
const CONTROL_PORT: PublishedPort =
    PublishedPort { protocol: PortProtocol::Udp, port: UNUSED_PORT, address: None };

/// Which packet of a connection a firewall blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockedPacket {
    First,
    /// The first packet, on its way to a container. Rules for input do not apply to it.
    Forwarded,
    /// A response, or a later packet of the client.
    Later,
}

pub type ClosedPorts = BTreeMap<PublishedPort, BlockedPacket>;

/// A network namespace with a link to this node. The kernel deletes both when the namespace is closed.
pub struct PortProbe {
    namespace: File,
    /// Name of the node's end of the link, and of the table with the rules.
    name: String,
    node_address: Ipv4Addr,
    /// Source address of the packets.
    probe_address: Ipv4Addr,
    /// The interface on which the packets seem to arrive. `None` if they arrive on the link of the probe.
    redirected_to: Option<String>,
    /// The ports with an allow-list or a rate limit. They are not probed again, because probes would count for the limit.
    restricted: BTreeSet<PublishedPort>,
}

impl PortProbe {
    pub async fn create(node: NodeId) -> anyhow::Result<Self> {
        let namespace = in_own_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            File::open("/proc/thread-self/ns/net")
        });
        let namespace = namespace.await?;
        let path = format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd());
        // Derive link-local addresses for the probe from the node ID. Stay below 169.254.169.0, where
        // those of clouds begin.
        let [third, fourth, ..] = node.0.to_le_bytes();
        let [own, other] = [1, 2].map(|host| Ipv4Addr::new(169, 254, 1 + third % 128, fourth & !3 | host));
        let name = format!("sp{}", node.short());
        let _ = ip(Command::new("ip"), &format!("link delete {name}")).await; // the link of an earlier probe can still exist
        let of_node = format!(
            "link add {name} type veth peer name probe netns {path}\naddress add {own}/30 dev {name}\nlink set {name} up"
        );
        ip(Command::new("ip"), &of_node).await?;
        let mut inside = Command::new("nsenter");
        inside.args([&format!("--net={path}"), "ip"]);
        ip(
            inside,
            &format!("address add {other}/30 dev probe\nlink set probe up\nroute add default via {own}"),
        )
        .await?;
        Ok(Self {
            namespace,
            name,
            node_address: own,
            probe_address: other,
            redirected_to: None,
            restricted: BTreeSet::new(),
        })
    }

    /// Returns the ports that the firewalls of this node block, except those with an allow-list or a rate limit.
    pub async fn closed_ports(
        &mut self,
        address: IpAddr,
        ports: &BTreeSet<PublishedPort>,
    ) -> anyhow::Result<ClosedPorts> {
        let interface = default_interface().await?;
        self.redirect(interface.clone().filter(|interface| !has_strict_source_check(interface))).await;
        let is_other_interface = |name: &str| {
            name != "lo"
                && Some(name) != interface.as_deref()
                && (name.ends_with(['+', '*']) || if_nametoindex(name).is_ok())
        };
        if !self.restricted.is_empty() {
            let text = restrictions::read_rules().await;
            let rules = FirewallRules::parse(&text, &is_other_interface);
            self.restricted.retain(|port| rules.restrict(*port));
        }
        let mut closed = self.closed_for_strangers(address, &(ports - &self.restricted)).await?;
        if closed.is_empty() {
            return Ok(closed);
        }

        let text = restrictions::read_rules().await;
        let rules = FirewallRules::parse(&text, &is_other_interface);
        self.restricted.extend(closed.keys().filter(|port| rules.restrict(**port)));
        closed.retain(|port, packet| {
            !self.restricted.contains(port) && (*packet != BlockedPacket::Later || !rules.block_link_local())
        });
        Ok(closed)
    }

    async fn closed_for_strangers(
        &mut self,
        address: IpAddr,
        ports: &BTreeSet<PublishedPort>,
    ) -> anyhow::Result<ClosedPorts> {
        use PacketStage::*;
        let mut trace = self.trace(address, ports, ResponsePath::ProbeLink).await?;
        if !trace.reached(Routed, CONTROL_PORT) && self.redirected_to.is_some() {
            // The interface is down, or a rule drops its packets with link-local sources.
            self.redirect(None).await;
            trace = self.trace(address, ports, ResponsePath::ProbeLink).await?;
        }
        let over_uplink = self.trace_over_uplink(address, ports).await?;
        let responses = over_uplink.as_ref().unwrap_or(&trace);
        let blocked = |port| {
            let loses_request = trace.reached(Routed, CONTROL_PORT) && !trace.reached(Passed, port);
            let loses_response = responses.reached(Left, CONTROL_PORT)
                && responses.reached(Answered, port)
                && !responses.reached(Left, port);
            let loses_handshake = trace.reached(Acknowledged, port) && !trace.reached(Established, port);
            let later = (loses_response || loses_handshake).then_some(BlockedPacket::Later);
            let first =
                if trace.reached(Forwarded, port) { BlockedPacket::Forwarded } else { BlockedPacket::First };
            loses_request.then_some(first).or(later)
        };
        Ok(ports.iter().filter_map(|port| Some((*port, blocked(*port)?))).collect())
    }

    async fn redirect(&mut self, interface: Option<String>) {
        if self.redirected_to == interface {
            return;
        }
        let link = &self.name;
        let _ = tc(&format!("qdisc delete dev {link} ingress")).await; // fails if there is no redirect
        self.redirected_to = interface;
        let Some(interface) = &self.redirected_to else { return };
        let commands = format!(
            "qdisc add dev {link} ingress\n\
             filter add dev {link} ingress protocol ip u32 match u32 0 0 action mirred ingress redirect dev {interface}"
        );
        if let Err(error) = tc(&commands).await {
            debug!(error = format!("{error:#}"), "firewall rules for single interfaces are not checked");
        }
    }

    /// Like `trace`, with a temporary route that leads the responses to the interface of the default route.
    async fn trace_over_uplink(
        &self,
        address: IpAddr,
        ports: &BTreeSet<PublishedPort>,
    ) -> anyhow::Result<Option<PacketTrace>> {
        let Some(interface) = &self.redirected_to else { return Ok(None) };
        let route = format!("{}/32 dev {interface}", self.probe_address);
        ip(Command::new("ip"), &format!("route replace {route}")).await?;
        let trace = self.trace(address, ports, ResponsePath::Uplink).await;
        ip(Command::new("ip"), &format!("route delete {route}")).await?;
        trace.map(Some)
    }

    /// Sends a packet to each port while the rules of `trace` exist.
    async fn trace(
        &self,
        address: IpAddr,
        ports: &BTreeSet<PublishedPort>,
        path: ResponsePath,
    ) -> anyhow::Result<PacketTrace> {
        let name = &self.name;
        let rules = trace::rules(self.probe_address, path);
        let ports = Vec::from_iter(ports.iter().copied().chain([CONTROL_PORT]));
        let delete = nft::delete_table("ip", name);
        nft::apply(&format!("{delete}table ip {name} {{\n{rules}}}\n")).await?;
        let listed = async {
            let _connections = self.send(address, ports.clone()).await?;
            // No program receives the datagrams, so the node responds in its place.
            for port in ports.iter().filter(|port| port.protocol == PortProtocol::Udp) {
                packets::may_leave(
                    port.protocol,
                    port.port,
                    SocketAddrV4::new(self.probe_address, UNUSED_PORT),
                )?;
            }
            tokio::time::sleep(DELIVERY_TIME).await;
            program::run(Command::new("nft").args(["--json", "list", "table", "ip", name]), "nftables", "")
                .await
        };
        let listed = listed.await;
        nft::apply(&delete).await?;
        Ok(serde_json::from_str(&listed?)?)
    }

    /// Returns the sockets of the connections, which continue their handshakes until they are dropped.
    async fn send(&self, address: IpAddr, ports: Vec<PublishedPort>) -> std::io::Result<Vec<OwnedFd>> {
        let namespace = self.namespace.try_clone()?;
        let address = Some(address).filter(|address| address.is_ipv4() && !address.is_unspecified());
        let address = address.unwrap_or(self.node_address.into());
        in_own_thread(move || {
            setns(namespace, CloneFlags::CLONE_NEWNET)?;
            let datagrams = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            let mut connections = Vec::new();
            for port in ports {
                let target = SocketAddr::new(port.address.unwrap_or(address), port.port);
                match port.protocol {
                    PortProtocol::Udp => drop(datagrams.send_to(&[], target)), // the trace contains the result
                    PortProtocol::Tcp | PortProtocol::Sctp => {
                        connections.push(packets::begin_connection(target)?)
                    }
                }
            }
            Ok(connections)
        })
        .await
    }
}

async fn ip(mut command: Command, commands: &str) -> anyhow::Result<()> {
    program::run(command.args(["-batch", "-"]), "iproute2", &format!("{commands}\n")).await.map(drop)
}

async fn tc(commands: &str) -> anyhow::Result<()> {
    ip(Command::new("tc"), commands).await
}

async fn default_interface() -> anyhow::Result<Option<String>> {
    let mut list = Command::new("ip");
    list.args(["-json", "-4", "route", "show", "default"]);
    let routes: Value = serde_json::from_str(&program::run(&mut list, "iproute2", "").await?)?;
    Ok(routes[0]["dev"].as_str().map(Into::into))
}

/// Returns `true` if the kernel would drop redirected packets, because their source belongs to another interface.
fn has_strict_source_check(interface: &str) -> bool {
    let read = |name| {
        std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter")).unwrap_or_default()
    };
    read("all").max(read(interface)).trim() == "1"
}

#[cfg(test)]
mod tests;
