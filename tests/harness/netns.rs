//! Simulates hosts with network namespaces that are connected by a switch, and simulates network failures.
//!
//! The switch is a namespace with bridges. The interface `eth0` of each host is connected to a port of the first
//! bridge. A partition moves ports to separate bridges, so that packets are lost without any error for the sender.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::Context;

use crate::node::NodeOptions;
use crate::require;
use crate::run::{self, NODE_PORT};

/// Hosts that are connected by a switch. Dropping this value removes them. Stop their daemons before that.
pub struct NetworkHosts {
    prefix: String,
    count: usize,
    bridges: usize,
}

/// Creates hosts for a test.
pub fn hosts(count: usize) -> NetworkHosts {
    require::root();
    NetworkHosts::new(count).expect("create network namespaces")
}

/// Returns a command that runs a program in a network namespace. `ip netns exec` is not suitable, because it would hide
/// the machine's control groups.
pub fn enter(namespace: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{namespace}"));
    command
}

impl NetworkHosts {
    fn new(count: usize) -> anyhow::Result<NetworkHosts> {
        static SERIAL: AtomicU32 = AtomicU32::new(1);
        anyhow::ensure!(count < 250, "the switch has 250 ports");
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        // Creates the folder of this test run, which also starts its guard. If this process is killed, the guard
        // removes all namespaces with this prefix.
        let _guarded = run::folder();
        let hosts =
            NetworkHosts { prefix: format!("{}-{serial}", run::namespace_prefix()), count, bridges: 1 };
        let switch = hosts.switch();
        ip(&["netns", "add", &switch])?;
        hosts.add_bridge(0)?;
        for index in 0..count {
            let (name, port) = (hosts.namespace(index), port(index));
            ip(&["netns", "add", &name])?;
            ip(&[
                "link", "add", &port, "netns", &switch, "type", "veth", "peer", "name", "eth0", "netns",
                &name,
            ])?;
            ip(&["-n", &switch, "link", "set", &port, "master", &bridge(0), "up"])?;
            ip(&["-n", &name, "link", "set", "lo", "up"])?;
            ip(&["-n", &name, "address", "add", &format!("{}/24", v4(index)), "dev", "eth0"])?;
            // This fails if the kernel has no IPv6. Tests that need IPv6 report this themselves.
            let _ =
                ip(&["-n", &name, "address", "add", &format!("{}/64", v6(index)), "dev", "eth0", "nodad"]);
            ip(&["-n", &name, "link", "set", "eth0", "up"])?;
        }
        Ok(hosts)
    }

    pub fn namespace(&self, index: usize) -> String {
        format!("{}-{}", self.prefix, index + 1)
    }

    /// Returns the IPv4 address on which the node on this host listens.
    pub fn addr(&self, index: usize) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(v4(index)), NODE_PORT)
    }

    pub fn addr_v6(&self, index: usize) -> SocketAddr {
        SocketAddr::new(IpAddr::V6(v6(index)), NODE_PORT)
    }

    /// Returns options for one daemon on each host.
    pub fn options(&self) -> Vec<NodeOptions> {
        (0..self.count)
            .map(|index| {
                let options = NodeOptions::named(&format!("h{}", index + 1));
                options.at(self.addr(index)).in_namespace(&self.namespace(index))
            })
            .collect()
    }

    /// Unplugs the network cable of a host. The host detects that its link is down.
    pub fn unplug(&self, index: usize) -> anyhow::Result<()> {
        ip(&["-n", &self.switch(), "link", "set", &port(index), "down"])
    }

    pub fn plug(&self, index: usize) -> anyhow::Result<()> {
        ip(&["-n", &self.switch(), "link", "set", &port(index), "up"])
    }

    /// Drops all packets that are sent to a host. Packets from the host still arrive at other hosts.
    pub fn drop_incoming(&self, index: usize) -> anyhow::Result<()> {
        let rules =
            "table inet deaf { chain input { type filter hook input priority 0; iifname eth0 drop; }; }";
        self.nft(index, rules)
    }

    /// Rejects TCP connections to the node on a host, like a firewall that only permits its UDP port.
    pub fn block_node_tcp_port(&self, index: usize) -> anyhow::Result<()> {
        let chain = format!("type filter hook input priority 0; tcp dport {NODE_PORT} reject;");
        self.nft(index, &format!("table inet deaf {{ chain input {{ {chain} }}; }}"))
    }

    pub fn accept_incoming(&self, index: usize) -> anyhow::Result<()> {
        self.nft(index, "delete table inet deaf")
    }

    fn nft(&self, index: usize, rules: &str) -> anyhow::Result<()> {
        let output = enter(&self.namespace(index)).args(["nft", rules]).output()?;
        let words = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "nft {rules}: {}", words.trim());
        Ok(())
    }

    /// Divides the hosts into groups that cannot reach each other. A host that is in no group is isolated.
    pub fn partition(&mut self, groups: &[&[usize]]) -> anyhow::Result<()> {
        let alone = (0..self.count).filter(|index| !groups.iter().any(|group| group.contains(index)));
        let alone: Vec<[usize; 1]> = alone.map(|index| [index]).collect();
        let all = groups.iter().copied().chain(alone.iter().map(|group| group.as_slice()));
        for (number, group) in all.enumerate() {
            if number >= self.bridges {
                self.add_bridge(number)?;
                self.bridges = number + 1;
            }
            for index in group {
                ip(&["-n", &self.switch(), "link", "set", &port(*index), "master", &bridge(number)])?;
            }
        }
        Ok(())
    }

    /// Ends a partition and plugs in all network cables.
    pub fn heal(&self) -> anyhow::Result<()> {
        for index in 0..self.count {
            ip(&["-n", &self.switch(), "link", "set", &port(index), "master", &bridge(0), "up"])?;
        }
        Ok(())
    }

    /// Replaces the IPv4 address of a host and returns the new address of its node.
    pub fn change_address(&self, index: usize, addr: Ipv4Addr) -> anyhow::Result<SocketAddr> {
        let name = self.namespace(index);
        ip(&["-n", &name, "-4", "address", "flush", "dev", "eth0"])?;
        ip(&["-n", &name, "address", "add", &format!("{addr}/24"), "dev", "eth0"])?;
        Ok(SocketAddr::new(IpAddr::V4(addr), NODE_PORT))
    }

    /// Prepares a program that runs on a host.
    pub fn command(&self, index: usize, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(index), program]);
        command
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.prefix)
    }

    fn add_bridge(&self, number: usize) -> anyhow::Result<()> {
        let (switch, bridge) = (self.switch(), bridge(number));
        ip(&["-n", &switch, "link", "add", &bridge, "type", "bridge"])?;
        ip(&["-n", &switch, "link", "set", &bridge, "up"])
    }
}

impl Drop for NetworkHosts {
    fn drop(&mut self) {
        // Deleting a namespace also deletes the network links that end in it.
        for name in (0..self.count).map(|index| self.namespace(index)).chain([self.switch()]) {
            let _ = ip(&["netns", "delete", &name]);
        }
    }
}

fn port(index: usize) -> String {
    format!("port{}", index + 1)
}

fn bridge(number: usize) -> String {
    format!("bridge{number}")
}

fn v4(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, u8::try_from(index + 1).expect("there are at most 250 hosts"))
}

fn v6(index: usize) -> Ipv6Addr {
    Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, u16::try_from(index + 1).expect("there are at most 250 hosts"))
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new("ip").args(arguments).output().context("run the ip command")?;
    let words = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "ip {}: {}", arguments.join(" "), words.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reaches(hosts: &NetworkHosts, from: usize, to: usize) -> bool {
        // A connection attempt makes the kernel resolve the neighbour's address. This check needs no server and no
        // special program.
        let to = v4(to).to_string();
        let name = hosts.namespace(from);
        let _ = ip(&["-n", &name, "neighbour", "flush", "dev", "eth0"]);
        let probe = "exec 3<>\"/dev/tcp/$0/9\"";
        let _ = hosts.command(from, "timeout").args(["0.7", "bash", "-c", probe, &to]).output();
        let output = Command::new("ip").args(["-n", &name, "neighbour", "show", &to]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).contains("lladdr")
    }

    #[test]
    #[ignore = "needs root"]
    fn unplugged_and_partitioned_hosts_are_unreachable() {
        let mut hosts = hosts(4);
        assert!(reaches(&hosts, 0, 3) && reaches(&hosts, 2, 1));
        hosts.unplug(3).unwrap();
        assert!(!reaches(&hosts, 0, 3) && reaches(&hosts, 0, 1));
        hosts.plug(3).unwrap();
        hosts.partition(&[&[0, 1], &[2]]).unwrap();
        assert!(
            reaches(&hosts, 0, 1)
                && !reaches(&hosts, 0, 2)
                && !reaches(&hosts, 2, 3)
                && !reaches(&hosts, 3, 1)
        );
        hosts.heal().unwrap();
        assert!(reaches(&hosts, 0, 2) && reaches(&hosts, 3, 1));
        let name = hosts.namespace(0);
        drop(hosts);
        assert!(ip(&["-n", &name, "link", "show"]).is_err(), "the namespace must be removed");
    }
}
