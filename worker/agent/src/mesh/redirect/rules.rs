//! Creates the kernel rules that isolate this node's tasks: they redirect connections to cluster networks to the mesh,
//! and block connections that a task must not open.
//!
//! Pure. Converts the desired rules to scripts for `nft`. The rules for containers and for processes are in two tables
//! of this node. A change replaces all rules of its table. Rules of other programs are not changed here. The
//! rules only affect connections from tasks of this node.
//!
//! The rules stay in place while the daemon is not running, because the tasks continue to run. Another program can then
//! open the port of the mesh. Therefore, redirected connections only reach sockets that the mesh has marked (see
//! `socket`), and are rejected immediately if there is none.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use model::object::cidr::Cidr;
use traffic::caller::ALIASES;
use traffic::orders::ConnectVerdict;

use crate::machine::packet_queue::HOLD_MARK;
use crate::runtime::dns_config::NODE_DNS_PORT;

/// The mesh never listens on this port, so the kernel rejects the connections that are redirected to it.
pub const CLOSED_PORT: u16 = 9;

/// Priority of the rules that select packets for `connect_check`. They run after connection tracking (priority -200), and
/// before the rule of iptables that holds the packets (priority -150).
const SELECT_PRIORITY: i32 = -160;
/// How long the rules hold packets after the last heartbeat of the daemon.
const HEARTBEAT_SECONDS: u32 = 5;
/// How long further connections of a container to a port need no check after a successful one.
const KNOWN_OPEN_SECONDS: u32 = 1;
/// Priority of the rules that redirect connections. They must run before the NAT rules of Docker and other programs
/// (priority -100), which do not know the addresses of cluster networks.
const REDIRECT_PRIORITY: i32 = -110;
/// Priority of the rules that block connections. They run before those of a usual firewall (priority 0).
const BLOCK_PRIORITY: i32 = -10;
/// Priority of the rule that keeps the aliases of callers. It runs before Docker's rules for source NAT (priority 100).
const KEEP_SOURCE_PRIORITY: i32 = 90;
const CARRIED: &str = "meta l4proto { tcp, udp }";
const PING: &str = "icmp type echo-request";

/// The rules for the containers at the bridge of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerRules {
    pub interface: String,
    /// Address of this node on the bridge.
    pub node: Ipv4Addr,
    /// Subnet of the bridge. The engine's DNS server resolves the names of containers on this node to addresses in this
    /// subnet, so connections to this subnet are redirected, too.
    pub subnet: Option<Cidr>,
    /// Subnets of the cluster networks that tasks of this node are on. Connections to these subnets are redirected.
    pub networks: BTreeSet<Cidr>,
    /// Containers by the subnets of their own networks. Their connections to the other `networks` are not redirected, because
    /// machines outside of the cluster can have the same addresses. A new container is not listed yet, and gets no exception.
    pub members: BTreeMap<BTreeSet<Cidr>, BTreeSet<Ipv4Addr>>,
    /// Port to which connections are redirected.
    pub port: u16,
    /// Addresses of the containers that may connect to hosts outside of the cluster, and to all ports of this node.
    /// `None` means that all containers may. Otherwise, a new container cannot open such connections until its address
    /// is added.
    pub outside: Option<BTreeSet<Ipv4Addr>>,
    /// User IDs of the daemon and the traffic process. Only they may send with a task's alias as the source. Never empty.
    pub mesh_users: BTreeSet<u32>,
    pub pings: Vec<PingGroup>,
    /// See `nft::late_responses`.
    pub late_responses: Option<&'static str>,
}

/// The rules for the process tasks of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessRules {
    /// Subnets of the cluster networks that tasks of this node are on. Connections to these subnets are redirected.
    pub networks: BTreeSet<Cidr>,
    /// The process tasks, sorted by address.
    pub processes: Vec<RedirectedProcess>,
    /// DNS servers of this machine, which process tasks query by default. The rules redirect these queries to the DNS
    /// server of the mesh.
    pub resolvers: BTreeSet<Ipv4Addr>,
    pub pings: Vec<PingGroup>,
}

/// The tasks of this node on one network, and the addresses at which the node responds to their echo requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PingGroup {
    /// Bridge addresses of containers, or loopback addresses of process tasks. Never empty.
    pub callers: BTreeSet<Ipv4Addr>,
    pub targets: BTreeSet<Ipv4Addr>,
}

/// A process task whose connections are redirected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedirectedProcess {
    pub group: ControlGroup,
    /// Loopback address of the task, to which its connections and DNS queries are redirected.
    pub address: Ipv4Addr,
    pub port: u16,
    /// `true` if the DNS server of the mesh runs at `address`. Only then are the task's DNS queries redirected.
    pub has_dns_server: bool,
    /// `true` if the task may connect to hosts outside of the cluster. `false` if all its networks are internal.
    pub outside: bool,
}

/// A control group in the form that `nft` rules use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlGroup {
    /// Path of the control group, relative to the mount point.
    pub path: String,
    /// Depth of the control group in its hierarchy.
    pub level: usize,
}

/// Returns the definition of `table` with the rules for containers.
pub fn define_container_table(table: &str, wanted: &ContainerRules) -> String {
    let ContainerRules {
        interface,
        node,
        subnet,
        networks,
        members,
        port,
        outside,
        mesh_users,
        pings,
        late_responses,
    } = wanted;
    let mut script = Script::begin(table, networks);
    for (index, PingGroup { callers, targets }) in pings.iter().enumerate() {
        // The engine resolves the names of containers on this node to their bridge addresses.
        script.ping_set(index, targets.union(callers));
    }
    let pings = pings.iter().map(|group| format!("{PING} ip saddr {{ {} }}", list(&group.callers)));
    let neighbours = subnet.map(|subnet| (format!("ip daddr {subnet}"), format!("ip daddr != {node}")));

    let connection = "ip saddr . ip daddr . tcp dport";
    script.line(&format!(
        " set open {{ type ipv4_addr . ipv4_addr . inet_service; flags dynamic,timeout; timeout {KNOWN_OPEN_SECONDS}s; }}"
    ));
    // The daemon applies this script, so it counts as the first heartbeat.
    script.line(&format!(
        " set heartbeat {{ type nf_proto; flags dynamic,timeout; timeout {HEARTBEAT_SECONDS}s; elements = {{ ipv4 }}; }}"
    ));
    late_responses.inspect(|definition| script.line(&format!(" {definition}")));
    script.line(" chain redirected {");
    // Version 1.1 of nftables refuses IP addresses after the heartbeat, because it no longer knows the protocol there.
    script.rule(format!(
        "tcp flags & (syn | ack) == syn {connection} != @open meta nfproto @heartbeat meta mark set {HOLD_MARK:#x}"
    ));
    late_responses.inspect(|_| script.rule("meta l4proto udp ct timeout set \"late_responses\""));
    script.end();
    script.line(" chain other_network {");
    for (own, containers) in members.iter().filter(|(own, _)| *own != networks) {
        let own = Vec::from_iter(own.iter().filter(|subnet| subnet.is_ipv4()));
        let target = if own.is_empty() { String::new() } else { format!("ip daddr != {{ {} }} ", list(own)) };
        script.rule(format!("ip saddr {{ {} }} {target}accept", list(containers)));
    }
    script.end();
    let skip_other_network = format!("iifname \"{interface}\" ip daddr @networks jump other_network");
    script.chain("select", "filter", "prerouting", SELECT_PRIORITY);
    script.rule("ct state != new accept");
    script.rule(&skip_other_network);
    script.rule(format!("iifname \"{interface}\" ip daddr @networks goto redirected"));
    if let Some((subnet, others)) = &neighbours {
        script.rule(format!("iifname \"{interface}\" {subnet} {others} goto redirected"));
    }
    script.end();

    let has_verdict = |verdict| format!("iifname \"{interface}\" meta mark {:#x}", verdict_mark(verdict));
    script.chain("to_mesh", "nat", "prerouting", REDIRECT_PRIORITY);
    script.rule(format!("{} update @open {{ {connection} }}", has_verdict(ConnectVerdict::Open)));
    script.rule(format!(
        "{} meta l4proto tcp redirect to :{CLOSED_PORT}",
        has_verdict(ConnectVerdict::Refused)
    ));
    script.rule(&skip_other_network);
    script.rule(format!("iifname \"{interface}\" ip daddr @networks {CARRIED} redirect to :{port}"));
    if let Some((subnet, others)) = &neighbours {
        script.rule(format!("iifname \"{interface}\" {subnet} {others} {CARRIED} redirect to :{port}"));
    }
    script.rule(format!(
        "iifname \"{interface}\" ip daddr {node} {CARRIED} th dport 53 redirect to :{NODE_DNS_PORT}"
    ));
    for (index, ping) in pings.clone().enumerate() {
        script.rule(format!("iifname \"{interface}\" {ping} ip daddr @ping{index} redirect"));
    }
    script.end();

    // Connections that arrive at this node. `ct original` is the destination before the redirection.
    script.chain("to_node", "filter", "input", BLOCK_PRIORITY);
    script.rule(format!("iifname != \"{interface}\" accept"));
    script.rule("ct direction reply accept");
    script.rule(format!("{} reject with icmpx type host-unreachable", has_verdict(ConnectVerdict::NoHost)));
    for (index, ping) in pings.enumerate() {
        script.rule(format!("{ping} ct original ip daddr @ping{index} accept"));
    }
    script.rule(format!("ip daddr {node} {CARRIED} th dport {NODE_DNS_PORT} goto only_mesh"));
    script.rule("ct original ip daddr @networks goto only_mesh");
    if let Some((subnet, others)) = &neighbours {
        script.rule(format!("ct original {subnet} ct original {others} goto only_mesh"));
    }
    if let Some(outside) = outside {
        script.accept_from(outside);
        script.rule("socket transparent 1 accept"); // the DNS server and the published ports
        script.rule("drop");
    }
    script.end();

    // Packets that this node would forward.
    script.chain("outside", "filter", "forward", BLOCK_PRIORITY);
    script.rule(format!("iifname != \"{interface}\" accept"));
    // This node responds to the ARP requests of containers on the bridge, so it receives the packets that they send to
    // each other. Drop the packets that were not redirected to the mesh, instead of forwarding them.
    script.rule(format!("oifname \"{interface}\" drop"));
    script.rule("ct state established,related accept");
    script.rule(&skip_other_network);
    script.rule("ip daddr @networks reject"); // protocols that the mesh does not forward
    if let Some(outside) = outside {
        script.accept_from(outside);
        script.rule("drop");
    }
    script.end();

    // Every user can bind a socket to an alias, and would then appear to the container as the task with this address.
    script.chain("as_task", "filter", "output", BLOCK_PRIORITY);
    let users = list(mesh_users);
    script.rule(format!("oifname \"{interface}\" ip saddr {ALIASES} meta skuid != {{ {users} }} reject"));
    script.rule(format!(
        "ip daddr {node} udp dport {CLOSED_PORT} meta skuid 0 update @heartbeat {{ meta nfproto }} drop"
    ));
    script.end();

    // Without its userland proxy, the engine replaces all local source addresses. The first translation wins.
    script.chain("from_mesh", "nat", "postrouting", KEEP_SOURCE_PRIORITY);
    script.rule(format!("oifname \"{interface}\" ip saddr {ALIASES} snat ip to ip saddr"));
    script.end();
    script.finish()
}

/// Returns the mark with which a held packet continues.
pub fn verdict_mark(verdict: ConnectVerdict) -> u32 {
    HOLD_MARK + 1 + verdict as u32
}

/// Returns the definition of `table` with the rules for process tasks.
pub fn define_process_table(table: &str, wanted: &ProcessRules) -> String {
    let ProcessRules { networks, processes, resolvers, pings } = wanted;
    let mut script = Script::begin(table, networks);
    let resolvers = list(resolvers);
    for (index, group) in pings.iter().enumerate() {
        script.ping_set(index, &group.targets);
    }
    let ping_sets =
        |caller: Ipv4Addr| (0..pings.len()).filter(move |index| pings[*index].callers.contains(&caller));

    script.chain("to_mesh", "nat", "output", REDIRECT_PRIORITY);
    for process @ RedirectedProcess { address, port, has_dns_server, .. } in processes {
        let own = own(process);
        script.rule(format!("{own} ip daddr @networks {CARRIED} dnat ip to {address}:{port}"));
        for index in ping_sets(*address) {
            script.rule(format!("{own} {PING} ip daddr @ping{index} dnat ip to {address}"));
        }
        if *has_dns_server && !resolvers.is_empty() {
            script.rule(format!(
                "{own} ip daddr {{ {resolvers} }} {CARRIED} th dport 53 dnat ip to {address}:{NODE_DNS_PORT}"
            ));
        }
    }
    script.end();

    script.chain("to_node", "filter", "input", BLOCK_PRIORITY);
    script.rule("iifname != \"lo\" accept");
    script.rule("ct direction reply accept");
    for RedirectedProcess { address, has_dns_server, .. } in processes {
        for index in ping_sets(*address) {
            script.rule(format!("ip daddr {address} {PING} ct original ip daddr @ping{index} accept"));
        }
        script.rule(format!("ip daddr {address} ct original ip daddr @networks goto only_mesh"));
        if *has_dns_server {
            script.rule(format!("ip daddr {address} {CARRIED} th dport {NODE_DNS_PORT} goto only_mesh"));
        }
    }
    script.end();

    // These rules run after the redirection. They must not check the output interface, because the kernel has selected
    // it before the redirection.
    script.chain("outside", "filter", "output", 0);
    for process in processes {
        let own = own(process);
        script.rule(format!("{own} ip daddr @networks reject")); // protocols that the mesh does not forward
        script.rule(format!("{own} ip saddr {ALIASES} reject")); // the task could pretend to be another task
        if !process.outside {
            script.rule(format!("{own} ct state new fib daddr type != local reject"));
        }
    }
    script.end();
    script.finish()
}

/// A script that defines a table.
struct Script(String);

impl Script {
    /// Begins with the set `networks` and the chain `only_mesh`, which rejects packets to sockets of other programs.
    fn begin(table: &str, networks: &BTreeSet<Cidr>) -> Self {
        // A stopping task can still be on a removed network whose addresses another network has got. `nft` would reject
        // the whole script if the set contained both subnets.
        let is_covered = |subnet: &Cidr| networks.iter().any(|other| other != subnet && other.covers(subnet));
        let elements = elements(networks.iter().filter(|subnet| subnet.is_ipv4() && !is_covered(subnet)));
        let mut script = Self(String::new());
        script.line(&format!("table inet {table} {{"));
        script.line(&format!(" set networks {{ type ipv4_addr; flags interval;{elements} }}"));
        script.line(" chain only_mesh {");
        // If no program has opened the port, the packet passes, and the network stack of the kernel rejects it
        // immediately. This rule does not use `tcp reset`, because the kernel sends it from the wrong address at a
        // bridge. The client of a TCP connection can therefore get the error a second later.
        script.rule("socket transparent 0 reject");
        // Reject pings too, because a running `ping` stays redirected after its target has been removed.
        script.rule(format!("{PING} reject"));
        script.end();
        script
    }

    fn ping_set<'a>(&mut self, index: usize, targets: impl IntoIterator<Item = &'a Ipv4Addr>) {
        self.line(&format!(" set ping{index} {{ type ipv4_addr;{} }}", elements(targets)));
    }

    fn chain(&mut self, name: &str, kind: &str, hook: &str, priority: i32) {
        self.line(&format!(" chain {name} {{ type {kind} hook {hook} priority {priority}; policy accept;"));
    }

    fn rule(&mut self, rule: impl AsRef<str>) {
        self.line(&format!("  {}", rule.as_ref()));
    }

    fn accept_from(&mut self, addresses: &BTreeSet<Ipv4Addr>) {
        if !addresses.is_empty() {
            self.rule(format!("ip saddr {{ {} }} accept", list(addresses)));
        }
    }

    fn end(&mut self) {
        self.line(" }");
    }

    fn finish(mut self) -> String {
        self.line("}");
        self.0
    }

    fn line(&mut self, line: &str) {
        self.0.extend([line, "\n"]);
    }
}

fn own(process: &RedirectedProcess) -> String {
    let ControlGroup { path, level } = &process.group;
    format!("socket cgroupv2 level {level} \"{path}\"")
}

fn elements(items: impl IntoIterator<Item = impl ToString>) -> String {
    match list(items) {
        none if none.is_empty() => none, // `nft` rejects an empty list of elements
        items => format!(" elements = {{ {items} }};"),
    }
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
