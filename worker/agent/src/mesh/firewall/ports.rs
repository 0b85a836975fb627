//! Sends packets to the published ports from a network namespace of its own, which the firewall treats like another
//! machine.
//!
//! Rules before and after all firewalls record the packets that arrive and those that pass. The last rule drops them, so
//! that no task sees a connection.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use model::object::NodeId;
use model::object::ports::PortProtocol;
use nix::sched::{CloneFlags, setns, unshare};
use serde_json::Value;
use tokio::process::Command;
use traffic::table::PublishedPort;

use super::in_own_thread;
use crate::machine::nft;
use crate::machine::program;

/// Time in which the kernel delivers the packets, including the ARP request before the first one.
const DELIVERY_TIME: Duration = Duration::from_millis(200);
/// No connection is accepted, so each attempt only has to send its first packet.
const CONNECT_WAIT: Duration = Duration::from_millis(1);

/// A network namespace with a link to this node. The kernel deletes both when the namespace is closed.
pub struct PortProbe {
    namespace: File,
    /// Name of the node's end of the link, and of the table with the rules.
    name: String,
    node_address: Ipv4Addr,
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
        Ok(Self { namespace, name, node_address: own })
    }

    /// Returns the ports whose packets have arrived at this node, but have not passed its firewalls.
    pub async fn closed_ports(
        &self,
        address: IpAddr,
        ports: &BTreeSet<PublishedPort>,
    ) -> anyhow::Result<Vec<PublishedPort>> {
        let name = &self.name;
        nft::apply(&rules(name)).await?;
        let listed = async {
            self.send(address, ports).await?;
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
        Ok(ports
            .iter()
            .filter(|port| contains("arrived", port) && !contains("passed", port))
            .copied()
            .collect())
    }

    async fn send(&self, address: IpAddr, ports: &BTreeSet<PublishedPort>) -> std::io::Result<()> {
        let namespace = self.namespace.try_clone()?;
        let ports = ports.clone();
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

fn rules(name: &str) -> String {
    let stage = |stage: &str, priority: i32, verdict: &str| {
        format!(
            "set {stage}_tcp {{ type inet_service; flags dynamic; }}
set {stage}_udp {{ type inet_service; flags dynamic; }}
chain {stage} {{ type filter hook input priority {priority};
iifname \"{name}\" add @{stage}_tcp {{ tcp dport }} {verdict}
iifname \"{name}\" add @{stage}_udp {{ udp dport }} {verdict}
}}
"
        )
    };
    let arrived = stage("arrived", -10_000, "accept");
    let passed = stage("passed", 10_000, "drop");
    format!("{}table ip {name} {{\n{arrived}{passed}}}\n", nft::delete_table("ip", name))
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
}
