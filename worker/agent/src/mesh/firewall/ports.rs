//! Sends packets to the published ports from a network namespace of its own, which the firewall treats like another
//! machine. The packets seem to arrive on the interface of the default route, because many rules only apply to it.
//!
//! Rules before and after all firewalls record the packets that arrive and those that pass. The last rule drops them, so
//! that no task sees a connection.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use anyhow::Context;
use model::object::NodeId;
use model::object::ports::PortProtocol;
use nix::sched::{CloneFlags, setns, unshare};
use serde_json::Value;
use tokio::process::Command;
use tracing::debug;
use traffic::table::PublishedPort;

use super::in_own_thread;
use crate::machine::nft;
use crate::machine::program;

/// Time in which the kernel delivers the packets, including the ARP request before the first one.
const DELIVERY_TIME: Duration = Duration::from_millis(200);
/// No connection is accepted, so each attempt only has to send its first packet.
const CONNECT_WAIT: Duration = Duration::from_millis(1);

/// Shows whether the packets of the probe reach the rules for input. No rule before these should concern this port.
const CONTROL_PORT: PublishedPort = PublishedPort { protocol: PortProtocol::Udp, port: 9, address: None };

/// A network namespace with a link to this node. The kernel deletes both when the namespace is closed.
pub struct PortProbe {
    namespace: File,
    /// Name of the node's end of the link, and of the table with the rules.
    name: String,
    node_address: Ipv4Addr,
    /// Source address of the packets.
    probe_address: Ipv4Addr,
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
        if let Err(error) = redirect_to_default_interface(&name).await {
            debug!(error = format!("{error:#}"), "firewall rules for single interfaces are not checked");
        }
        Ok(Self { namespace, name, node_address: own, probe_address: other })
    }

    /// Returns the ports whose packets have arrived at this node, but have not passed its firewalls.
    pub async fn closed_ports(
        &self,
        address: IpAddr,
        ports: &BTreeSet<PublishedPort>,
    ) -> anyhow::Result<Vec<PublishedPort>> {
        if let Some(closed) = self.check(address, ports).await? {
            return Ok(closed);
        }
        // A strict `rp_filter` drops the redirected packets, because their source belongs to another interface.
        tc(&format!("qdisc delete dev {} ingress", self.name)).await?;
        Ok(self.check(address, ports).await?.unwrap_or_default())
    }

    /// Returns `None` if the packets were dropped because of their source address.
    async fn check(
        &self,
        address: IpAddr,
        ports: &BTreeSet<PublishedPort>,
    ) -> anyhow::Result<Option<Vec<PublishedPort>>> {
        let name = &self.name;
        nft::apply(&rules(name, self.probe_address)).await?;
        let listed = async {
            self.send(address, ports.iter().copied().chain([CONTROL_PORT]).collect()).await?;
            tokio::time::sleep(DELIVERY_TIME).await;
            program::run(Command::new("nft").args(["--json", "list", "table", "ip", name]), "nftables", "")
                .await
        };
        let listed = listed.await;
        nft::apply(&nft::delete_table("ip", name)).await?;
        let listed: Value = serde_json::from_str(&listed?)?;
        let contains = |stage: &str, port: &PublishedPort| {
            let mut sets = listed["nftables"].as_array().into_iter().flatten().map(|object| &object["set"]);
            let set = sets.find(|set| set["name"] == format!("{stage}_{}", port.protocol));
            set.and_then(|set| set["elem"].as_array())
                .is_some_and(|elements| elements.contains(&port.port.into()))
        };
        let closed = ports.iter().filter(|port| contains("arrived", port) && !contains("passed", port));
        Ok(contains("routed", &CONTROL_PORT).then(|| closed.copied().collect()))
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
                // A packet that is not sent does not arrive, so its port does not count as closed.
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

async fn redirect_to_default_interface(link: &str) -> anyhow::Result<()> {
    let mut list = Command::new("ip");
    list.args(["-json", "-4", "route", "show", "default"]);
    let routes: Value = serde_json::from_str(&program::run(&mut list, "iproute2", "").await?)?;
    let interface = routes[0]["dev"].as_str().context("the node has no default route")?;
    tc(&format!(
        "qdisc add dev {link} ingress\n\
         filter add dev {link} ingress protocol ip u32 match u32 0 0 action mirred ingress redirect dev {interface}"
    ))
    .await
}

fn rules(name: &str, source: Ipv4Addr) -> String {
    let mut rules = String::new();
    for stage in ["arrived", "routed", "passed"] {
        for protocol in ["tcp", "udp"] {
            rules += &format!("set {stage}_{protocol} {{ type inet_service; flags dynamic; }}\n");
        }
    }
    // The engine forwards the ports with the mode `host` to their containers, and translates them before.
    #[rustfmt::skip]
    let chains = [ // stage, hook, priority, port, verdict
        ("arrived", "prerouting", -10_000, "th dport",              "accept"),
        ("routed",  "input",      -10_000, "th dport",              "accept"),
        ("passed",  "input",      10_000,  "th dport",              "drop"),
        ("passed",  "forward",    10_000,  "ct original proto-dst", "drop"),
    ];
    for (stage, hook, priority, port, verdict) in chains {
        rules += &format!("chain {stage}_{hook} {{ type filter hook {hook} priority {priority};\n");
        for protocol in ["tcp", "udp"] {
            rules += &format!(
                "ip saddr {source} meta l4proto {protocol} add @{stage}_{protocol} {{ {port} }} {verdict}\n"
            );
        }
        rules += "}\n";
    }
    format!("{}table ip {name} {{\n{rules}}}\n", nft::delete_table("ip", name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn ports_that_any_firewall_drops_or_rejects_are_closed() {
        // Only the thread of this test and the programs that it starts use the new namespace.
        unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
        let firewall = "table inet other { chain input { type filter hook input priority 10; policy drop;
            tcp dport 80 accept; udp dport 53 accept; tcp dport 81 reject; }; }";
        nft::apply(firewall).await.unwrap();
        let port = |(protocol, port)| PublishedPort { protocol, port, address: None };
        use PortProtocol::{Tcp, Udp};
        let ports = [(Tcp, 80), (Tcp, 81), (Tcp, 53), (Udp, 53), (Udp, 80)].map(port).into();
        let (probe, any) = (PortProbe::create(NodeId(1)).await.unwrap(), Ipv4Addr::UNSPECIFIED.into());
        assert_eq!(
            probe.closed_ports(any, &ports).await.unwrap(),
            [(Tcp, 53), (Tcp, 81), (Udp, 80)].map(port)
        );
        nft::apply(&nft::delete_table("inet", "other")).await.unwrap();
        assert_eq!(probe.closed_ports(any, &ports).await.unwrap(), []);
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn rules_before_the_routing_and_for_forwarded_ports_apply() {
        unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
        let bridge =
            "link add engine type veth peer name container\nlink set container up\nlink set engine up
            address add 172.17.0.1/16 dev engine";
        ip(Command::new("ip"), bridge).await.unwrap();
        let firewall = "table ip other {
            chain raw { type filter hook prerouting priority -300; tcp dport 80 drop; }
            chain engine { type nat hook prerouting priority -100; tcp dport { 82, 83 } dnat to 172.17.0.2:8000; }
            chain user { type filter hook forward priority 0; meta l4proto tcp ct original proto-dst 82 drop; }
        }";
        nft::apply(firewall).await.unwrap();
        let port = |port| PublishedPort { protocol: PortProtocol::Tcp, port, address: None };
        let probe = PortProbe::create(NodeId(1)).await.unwrap();
        let found =
            probe.closed_ports(Ipv4Addr::UNSPECIFIED.into(), &[80, 81, 82, 83].map(port).into()).await;
        assert_eq!(found.unwrap(), [80, 82].map(port));
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn rules_for_the_interface_of_the_default_route_apply() {
        unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
        let uplink = "link add eth0 type veth peer name router\nlink set router up\nlink set eth0 up
            address add 192.0.2.2/24 dev eth0\nroute add default via 192.0.2.1";
        ip(Command::new("ip"), uplink).await.unwrap();
        let firewall = "table inet other { chain input { type filter hook input priority 0;
            iifname eth0 tcp dport 80 drop; iifname != eth0 tcp dport 81 drop; }; }";
        nft::apply(firewall).await.unwrap();
        let port = |port| PublishedPort { protocol: PortProtocol::Tcp, port, address: None };
        let ports = [80, 81].map(port).into();
        let probe = PortProbe::create(NodeId(1)).await.unwrap();
        for (rp_filter, closed) in [("2", 80), ("1", 81)] {
            for interface in ["all", "eth0"] {
                std::fs::write(format!("/proc/sys/net/ipv4/conf/{interface}/rp_filter"), rp_filter).unwrap();
            }
            let found = probe.closed_ports(Ipv4Addr::UNSPECIFIED.into(), &ports).await.unwrap();
            assert_eq!(found, [port(closed)], "rp_filter {rp_filter}");
        }
    }
}
