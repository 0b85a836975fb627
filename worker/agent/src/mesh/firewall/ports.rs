//! Sends packets to the published ports from a network namespace of its own, which the firewall treats like another
//! machine. The packets seem to arrive on the interface of the default route, because many rules only apply to it.
//!
//! Not here: the rules that record how far each packet gets (`trace`).

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use model::object::NodeId;
use model::object::ports::PortProtocol;
use nix::net::if_::if_nametoindex;
use nix::sched::{CloneFlags, setns, unshare};
use serde_json::Value;
use tokio::process::Command;
use tracing::debug;
use traffic::table::PublishedPort;

use super::in_own_thread;
use super::restrictions::{self, FirewallRules};
use super::trace::{self, PacketStage, PacketTrace};
use crate::machine::nft;
use crate::machine::program;

/// Time in which the kernel delivers the packets, including the ARP request before the first one.
const DELIVERY_TIME: Duration = Duration::from_millis(200);
/// No connection is accepted, so each attempt only has to send its first packet.
const CONNECT_WAIT: Duration = Duration::from_millis(1);

/// An unused port. If its packets are lost, too, the cause is the address of the probe, and no rule for a published port.
const CONTROL_PORT: PublishedPort = PublishedPort { protocol: PortProtocol::Udp, port: 9, address: None };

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
    /// The ports that have blocked the probe on purpose. They get no further packets, which could use up a rate limit.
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
    ) -> anyhow::Result<Vec<PublishedPort>> {
        let interface = default_interface().await?;
        self.redirect(interface.clone().filter(|interface| !has_strict_source_check(interface))).await;
        let mut closed = self.closed_for_strangers(address, &(ports - &self.restricted)).await?;
        if closed.is_empty() && self.restricted.is_empty() {
            return Ok(closed);
        }

        let text = restrictions::read_rules().await;
        let is_other_interface = |name: &str| {
            name != "lo"
                && Some(name) != interface.as_deref()
                && (name.ends_with(['+', '*']) || if_nametoindex(name).is_ok())
        };
        let rules = FirewallRules::parse(&text, &is_other_interface);
        self.restricted.extend(&closed);
        self.restricted.retain(|port| ports.contains(port) && rules.restrict(*port));
        closed.retain(|port| !self.restricted.contains(port));
        Ok(closed)
    }

    async fn closed_for_strangers(
        &mut self,
        address: IpAddr,
        ports: &BTreeSet<PublishedPort>,
    ) -> anyhow::Result<Vec<PublishedPort>> {
        use PacketStage::*;
        let mut trace = self.trace(address, ports).await?;
        if !trace.reached(Routed, CONTROL_PORT) && self.redirected_to.is_some() {
            // The interface is down, or a rule drops its packets with link-local sources.
            self.redirect(None).await;
            trace = self.trace(address, ports).await?;
        }
        let loses_request = |port| trace.reached(Routed, CONTROL_PORT) && !trace.reached(Passed, port);
        let loses_response = |port| {
            trace.reached(Left, CONTROL_PORT) && trace.reached(Answered, port) && !trace.reached(Left, port)
        };
        Ok(ports.iter().copied().filter(|port| loses_request(*port) || loses_response(*port)).collect())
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

    /// Sends a packet to each port while the rules of `trace` exist.
    async fn trace(&self, address: IpAddr, ports: &BTreeSet<PublishedPort>) -> anyhow::Result<PacketTrace> {
        let name = &self.name;
        let rules = trace::rules(self.probe_address);
        let ports = ports.iter().copied().chain([CONTROL_PORT]).collect();
        let delete = nft::delete_table("ip", name);
        nft::apply(&format!("{delete}table ip {name} {{\n{rules}}}\n")).await?;
        let listed = async {
            self.send(address, ports).await?;
            // Test the opposite direction. The call fails if a firewall drops the datagram.
            let _ = UdpSocket::bind((self.node_address, 0))?
                .send_to(&[], (self.probe_address, CONTROL_PORT.port));
            tokio::time::sleep(DELIVERY_TIME).await;
            program::run(Command::new("nft").args(["--json", "list", "table", "ip", name]), "nftables", "")
                .await
        };
        let listed = listed.await;
        nft::apply(&delete).await?;
        Ok(serde_json::from_str(&listed?)?)
    }

    async fn send(&self, address: IpAddr, ports: Vec<PublishedPort>) -> std::io::Result<()> {
        let namespace = self.namespace.try_clone()?;
        let address = Some(address).filter(|address| address.is_ipv4() && !address.is_unspecified());
        let address = address.unwrap_or(self.node_address.into());
        in_own_thread(move || {
            setns(namespace, CloneFlags::CLONE_NEWNET)?;
            let datagrams = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            for port in ports {
                let target = SocketAddr::new(port.address.unwrap_or(address), port.port);
                // Each connection attempt fails. The trace contains the result.
                let _ = match port.protocol {
                    PortProtocol::Udp => datagrams.send_to(&[], target).map(drop),
                    PortProtocol::Tcp | PortProtocol::Sctp => {
                        TcpStream::connect_timeout(&target, CONNECT_WAIT).map(drop)
                    }
                };
            }
            Ok(())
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
