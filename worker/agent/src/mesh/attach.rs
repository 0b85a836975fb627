//! Serves the tasks of this node: resolves service names for them, and forwards their connections to addresses of
//! cluster networks.
//!
//! Containers on cluster networks are connected to a bridge of their own. They are served at the node's address on that
//! bridge. Process tasks all share the addresses of the machine. Each of them is therefore served at a loopback address
//! of its own, which identifies the task. Kernel rules redirect connections to these addresses.
//!
//! If one part cannot be started, for example because another DNS server uses the port or the machine has no nftables,
//! the other parts still work. `swarm info` then shows the problem and its cause, and the node retries.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use model::object::cidr::Cidr;
use model::object::service::RuntimeKind;
use model::object::{NodeId, TaskId};
use model::wire::assignment::AssignedNetwork;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::debug;
use traffic::dns::{self, RESOLV_CONF, TaskDirectory};
use traffic::orders::{ListenerId, ServedAddress};
use traffic::table::MeshTable;

use super::MeshState;
use super::connect_check::ConnectCheck;
use super::problems::TrafficProblem;
use super::redirect::ping::PingTargets;
use super::redirect::rules::{
    self, CLOSED_PORT, ContainerRules, ControlGroup, ProcessRules, RedirectedProcess,
};
use crate::agent::AgentHandle;
use crate::machine::ruleset::RulesetWatch;
use crate::machine::{Bridge, nft};
use crate::runtime::dns_config::NODE_DNS_PORT;

/// Pause before a node tries again to set up DNS or the redirection of connections for its tasks.
const ATTACH_RETRY: Duration = Duration::from_secs(5);
/// Interval at which a node checks the network settings of its tasks again. Some changes cause no notification, for
/// example if the machine gets another DNS server.
const ATTACH_CHECK_PERIOD: Duration = Duration::from_secs(30);

/// What the mesh needs to serve the tasks of this node: the addresses of containers and of process tasks, the bridge of
/// the containers, and the control groups of the processes.
pub struct LocalTasks {
    pub bridge: watch::Receiver<Option<Bridge>>,
    pub containers: Arc<TaskDirectory>,
    pub processes: Arc<TaskDirectory>,
    /// Returns the control group directory of a process task, or `None` if kernel rules cannot refer to the control
    /// group.
    pub group: Arc<dyn Fn(TaskId) -> Option<PathBuf> + Send + Sync>,
}

const NOT_CONNECTED: &str = "tasks on this node cannot connect to services on their networks";
const UNKNOWN_PROCESSES: &str = "process tasks on this node cannot resolve service names or connect to services on \
     their networks: this requires root privileges and control groups of version 2. Run the daemon as root";

/// The cluster networks of each task on this node.
type TaskNetworks = BTreeMap<TaskId, Vec<AssignedNetwork>>;

struct ServedListener {
    /// Port on which the mesh accepts redirected connections of the tasks.
    port: u16,
    has_dns_server: bool,
}

/// The kernel rules that `serve_tasks` has applied. `None` if it has applied none since the start of the daemon. The
/// rules of an earlier run can then still exist, and remain valid until the tasks that they isolate are known.
#[derive(Default)]
struct AppliedRules {
    containers: Option<ContainerRules>,
    processes: Option<ProcessRules>,
}

/// Starts and stops listeners, DNS servers and kernel rules whenever the tasks or networks of this node change. Runs
/// until the mesh stops.
pub(super) async fn serve_tasks(inner: Arc<MeshState>, attached: LocalTasks) {
    let mut has_seen_bridge = false;
    let mut applied = AppliedRules::default();
    let mut renew = false;
    let mut ruleset = RulesetWatch::default();
    let mut table = inner.table.clone();
    let mut bridge = attached.bridge.clone();
    let mut processes = attached.processes.changed();
    let mut containers = attached.containers.changed();
    loop {
        table.mark_unchanged();
        let networks = inner.agent.task_networks();
        let behind = bridge.borrow_and_update().clone();
        processes.mark_unchanged();
        containers.mark_unchanged();
        let there = attached.processes.all().into_iter().map(|(address, task)| (address, Some(task)));
        let places: BTreeSet<ServedAddress> =
            there.chain(behind.as_ref().map(|bridge| (bridge.address, None))).collect();
        // After a start of the daemon, the bridge is unknown until the engine responds. Its listeners must stay open.
        has_seen_bridge |= behind.is_some();
        inner.listeners.retain(|id| match id {
            ListenerId::Redirected(place) | ListenerId::Dns(place) => {
                places.contains(place) || (place.1.is_none() && !has_seen_bridge)
            }
            ListenerId::Control | ListenerId::Nodes(_) | ListenerId::Published(_) => true,
        });
        let mut open = BTreeMap::new();
        let mut problems = Vec::new();
        for place in &places {
            match take_connections(&inner, *place).await {
                Ok(port) => {
                    let started = start_dns_server(&inner, *place).await;
                    let has_dns_server = started.map_err(|error| problems.push(format!("{error:#}"))).is_ok();
                    open.insert(*place, ServedListener { port, has_dns_server });
                }
                Err(error) => problems.push(format!("{error:#}")),
            }
        }
        if places.iter().any(|(_, task)| task.is_some_and(|task| (attached.group)(task).is_none())) {
            // Without a control group, kernel rules cannot redirect the connections and DNS queries of a task.
            problems.push(UNKNOWN_PROCESSES.into());
        }
        problems
            .extend(behind.as_ref().and_then(|bridge| overlap_problem(bridge.subnet?, &subnets(&networks))));
        let pings = PingTargets::of(&table.borrow());
        let isolated = IsolatedTasks {
            agent: &inner.agent,
            networks: &networks,
            open: &open,
            attached: &attached,
            pings: &pings,
        };
        // If the journal was lost, the agent does not know the running tasks until a manager responds. Their rules then
        // stay unchanged.
        let is_known = networks.values().any(|networks| !networks.is_empty());
        let wanted = match behind.as_ref().filter(|_| is_known || applied.containers.is_some()) {
            Some(bridge) => {
                if (renew || applied.containers.is_none()) && !start_connect_check(&inner, bridge).await {
                    ruleset.record_failure();
                }
                isolated.container_rules(bridge, nft::late_responses().await)
            }
            None => None,
        };
        let table_name = container_table(inner.node);
        let done = apply(&table_name, wanted, &mut applied.containers, renew, rules::define_container_table);
        let problem = done.await.err().map(|error| format!("{error:#}"));
        // Earlier rules do not isolate the tasks of a new network.
        let lacks_rules = problem.is_some();
        problems.extend(problem);
        let wanted = isolated.process_rules(&places);
        let wanted = if is_known { wanted } else { wanted.and(applied.processes.clone()) };
        let table_name = process_table(inner.node);
        let done = apply(&table_name, wanted, &mut applied.processes, renew, rules::define_process_table);
        problems.extend(done.await.err().map(|error| format!("{error:#}")));
        // Change the settings of the bridge in each pass, because the engine may have created the bridge again.
        if let Some(containers) = &applied.containers {
            receive_neighbours(&containers.interface);
        }
        let served = |of_processes: bool| {
            let there = open.iter().filter(move |((_, task), _)| task.is_some() == of_processes);
            there.map(|((at, _), open)| (*at, open.has_dns_server))
        };
        match (lacks_rules, nix::unistd::geteuid().is_root()) {
            (false, _) => attached.containers.set_served(served(false)),
            // New containers wait for the next attempt, because their DNS server cannot be changed later.
            (true, true) => attached.containers.set_served([]),
            // Without root privileges, the mesh's rules can never be created, so containers keep the DNS
            // servers of the engine.
            (true, false) => attached.containers.set_served(served(false).map(|(at, _)| (at, false))),
        }
        attached.processes.set_served(served(true));
        if !problems.is_empty() {
            ruleset.record_failure();
        }
        let pause = if problems.is_empty() { ATTACH_CHECK_PERIOD } else { ATTACH_RETRY };
        inner.problems.set_tasks(problems);
        let subnets = subnets(&networks);
        let changed = async {
            tokio::select! {
                Ok(()) = bridge.changed() => {} // a node without containers has no sender for the bridge
                Ok(()) = processes.changed() => {}
                Ok(()) = containers.changed() => {}
                () = other_subnets(&inner, &subnets, &mut table) => {}
                () = pings.wait_until_outdated(inner.table.clone()) => {}
            }
        };
        // The timeout covers changes without a notification, for example when a port becomes free, the machine gets
        // another DNS server, or a program that loads other firewall rules deletes the rules of this node.
        renew = timeout(pause, changed).await.is_err() && ruleset.may_have_changed();
    }
}

/// Returns `false` after a failure.
async fn start_connect_check(inner: &Arc<MeshState>, bridge: &Bridge) -> bool {
    let problem = ConnectCheck::ensure(inner, bridge).await.err().map(|error| {
        format!(
            "connections of containers to services succeed before the port is open, because the kernel or iptables lacks \
             NFQUEUE: {error:#}"
        )
    });
    let has_started = problem.is_none();
    inner.problems.set_traffic(TrafficProblem::UncheckedConnect, problem);
    has_started
}

/// Replaces the rules in `table` if the wanted rules are not applied yet, or if `renew` is set. If no rules are wanted,
/// deletes the applied ones. Returns the problem to report after an error.
async fn apply<T: PartialEq>(
    table: &str,
    wanted: Option<T>,
    applied: &mut Option<T>,
    renew: bool,
    define: impl Fn(&str, &T) -> String,
) -> anyhow::Result<()> {
    let done = match &wanted {
        None if applied.is_none() => return Ok(()),
        None => nft::apply(&nft::delete_table("inet", table)).await,
        Some(_) if wanted == *applied && !renew => return Ok(()),
        Some(rules) => nft::replace_tables(&define(table, rules)).await,
    };
    done.context(NOT_CONNECTED)?;
    *applied = wanted;
    Ok(())
}

/// Makes this node respond to the ARP requests of containers on the bridge, without a delay. If a container connects to
/// the bridge address of another container, its packets then arrive at this node, which redirects them to the mesh. If
/// this node does not respond, only such connections fail. Containers can still reach each other by service name, and
/// at addresses of cluster networks.
fn receive_neighbours(interface: &str) {
    let settings = [("conf", "proxy_arp_pvlan", "1"), ("neigh", "proxy_delay", "0")];
    for (group, name, value) in settings {
        let path = format!("/proc/sys/net/ipv4/{group}/{interface}/{name}");
        if let Err(error) = std::fs::write(&path, value) {
            debug!(path, %error, "could not change a network setting");
        }
    }
}

/// Removes the packet filter rules for the process tasks of a node, after these tasks have ended. The rules for
/// containers are removed together with their network.
pub async fn remove_process_rules(node: NodeId) {
    // This fails if the daemon lacks privileges. In this case, it has created no table.
    let _ = nft::apply(&nft::delete_table("inet", &process_table(node))).await;
}

/// Returns the name of the table with the rules for containers, which is the name of their network. If several nodes
/// run on one machine, each has its own tables.
fn container_table(node: NodeId) -> String {
    format!("swarm-{node}")
}

fn process_table(node: NodeId) -> String {
    format!("swarm-{node}-processes")
}

fn subnets(networks: &TaskNetworks) -> BTreeSet<Cidr> {
    networks.values().flatten().flat_map(|network| network.subnets.iter().copied()).collect()
}

/// Waits until the tasks of this node have other subnets than `before`. A task with a new network always changes
/// `table`, too.
async fn other_subnets(
    inner: &MeshState,
    before: &BTreeSet<Cidr>,
    table: &mut watch::Receiver<Arc<MeshTable>>,
) {
    while subnets(&inner.agent.task_networks()) == *before {
        if table.changed().await.is_err() {
            std::future::pending::<()>().await; // the agent has stopped, and the mesh is about to stop
        }
    }
}

/// Opens the listeners for redirected connections at an address, unless they are open. Returns their port.
async fn take_connections(inner: &MeshState, place: ServedAddress) -> anyhow::Result<u16> {
    let listening = inner.listeners.open_pair(ListenerId::Redirected(place), SocketAddr::new(place.0, 0));
    listening.await.with_context(|| format!("{NOT_CONNECTED}: cannot listen on {}", place.0))
}

/// Starts the DNS server for the tasks at this address. Without it, the tasks cannot resolve service names, but can
/// still connect to IP addresses on their networks.
async fn start_dns_server(inner: &MeshState, place: ServedAddress) -> anyhow::Result<()> {
    let who = if place.1.is_some() { "processes" } else { "containers" };
    let address = SocketAddr::new(place.0, NODE_DNS_PORT);
    let listening = inner.listeners.open_pair(ListenerId::Dns(place), address);
    listening.await.map(drop).map_err(|error| anyhow!(dns_problem_text(who, address, &error)))
}

/// Returns the problem to report if the DNS server at `address` could not start. `who` is `containers` or `processes`:
/// the tasks that cannot resolve service names.
fn dns_problem_text(who: &str, address: SocketAddr, error: &io::Error) -> String {
    let next = match error.kind() {
        io::ErrorKind::PermissionDenied => "Run the daemon as root",
        _ => "Stop the program that uses this address",
    };
    format!("{who} on this node cannot resolve service names: cannot listen on {address}: {error}. {next}")
}

/// Returns the problem to report if a cluster network uses addresses of the bridge, which the engine has selected.
fn overlap_problem(bridge: Cidr, networks: &BTreeSet<Cidr>) -> Option<String> {
    let subnet = networks.iter().find(|subnet| subnet.overlaps(&bridge))?;
    Some(format!(
        "connections of containers on this node can fail: the subnet {subnet} of a network overlaps with {bridge}, \
         which the Docker Engine uses. Choose another subnet, or change `default-address-pools` of the engine"
    ))
}

/// The tasks of this node, with everything that their rules depend on.
struct IsolatedTasks<'a> {
    agent: &'a AgentHandle,
    networks: &'a TaskNetworks,
    open: &'a BTreeMap<ServedAddress, ServedListener>,
    attached: &'a LocalTasks,
    pings: &'a PingTargets,
}

impl IsolatedTasks<'_> {
    fn container_rules(
        &self,
        bridge: &Bridge,
        late_responses: Option<&'static str>,
    ) -> Option<ContainerRules> {
        let IpAddr::V4(node) = bridge.address else { return None };
        let has_internal = self.networks.values().flatten().any(|network| network.internal);
        let outside = || {
            let there = self.attached.containers.all().into_iter();
            let outside = there.filter(|(_, task)| self.may_connect_outside(*task));
            outside.filter_map(|(address, _)| ipv4(address)).collect()
        };
        Some(ContainerRules {
            interface: bridge.interface.clone(),
            node,
            subnet: bridge.subnet,
            networks: subnets(self.networks),
            members: self.members(),
            port: self.port((bridge.address, None)),
            outside: has_internal.then(outside),
            mesh_users: traffic::process::possible_users(),
            pings: self.pings.groups(&self.attached.containers.all(), self.networks),
            late_responses,
        })
    }

    /// Groups the addresses of task containers by the subnets of their networks. Omits tasks that may not connect outside, and
    /// the containers of users, whose networks can change at any time.
    fn members(&self) -> BTreeMap<BTreeSet<Cidr>, BTreeSet<Ipv4Addr>> {
        let mut members: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (address, task) in self.attached.containers.all() {
            let is_task =
                self.agent.runtime_of(task).is_some_and(|runtime| runtime.kind() == RuntimeKind::Container);
            if is_task && self.may_connect_outside(task) {
                let subnets = self.networks[&task].iter().flat_map(|network| network.subnets.iter().copied());
                members.entry(subnets.collect()).or_default().extend(ipv4(address));
            }
        }
        members
    }

    /// Returns the rules for the process tasks in `places`, or `None` if there are none.
    fn process_rules(&self, places: &BTreeSet<ServedAddress>) -> Option<ProcessRules> {
        let process = |place: &ServedAddress| {
            let address = ipv4(place.0)?;
            let task = place.1?;
            Some(RedirectedProcess {
                group: group(&(self.attached.group)(task)?)?,
                address,
                port: self.port(*place),
                has_dns_server: self.open.get(place).is_some_and(|open| open.has_dns_server),
                outside: self.may_connect_outside(task),
            })
        };
        let processes: Vec<RedirectedProcess> = places.iter().filter_map(process).collect();
        let resolvers = || dns::host_resolvers(Path::new(RESOLV_CONF)).into_iter().filter_map(ipv4).collect();
        (!processes.is_empty()).then(|| ProcessRules {
            networks: subnets(self.networks),
            processes,
            resolvers: resolvers(),
            pings: self.pings.groups(&self.attached.processes.all(), self.networks),
        })
    }

    /// Returns the port to which connections of the tasks at `place` are redirected.
    fn port(&self, place: ServedAddress) -> u16 {
        self.open.get(&place).map_or(CLOSED_PORT, |open| open.port)
    }

    fn may_connect_outside(&self, task: TaskId) -> bool {
        self.networks
            .get(&task)
            .is_some_and(|networks| networks.is_empty() || networks.iter().any(|network| !network.internal))
    }
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Mount point of the control group hierarchy. In `nft` rules, paths of control groups are relative to it.
const GROUPS: &str = "/sys/fs/cgroup";
/// Directory below the mount point that contains the version 2 hierarchy on machines that use both versions of control
/// groups.
const UNIFIED: &str = "unified";

/// Converts the directory of a control group to the form that kernel rules use.
fn group(folder: &Path) -> Option<ControlGroup> {
    let path = folder.strip_prefix(GROUPS).ok()?;
    let level = path.strip_prefix(UNIFIED).unwrap_or(path).components().count();
    Some(ControlGroup { path: path.to_str()?.to_owned(), level })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dns_server_that_cannot_start_is_explained() {
        let address = SocketAddr::from(([172, 18, 0, 1], NODE_DNS_PORT));
        for (kind, next) in [
            (io::ErrorKind::PermissionDenied, ". Run the daemon as root"),
            (io::ErrorKind::AddrInUse, ". Stop the program that uses this address"),
        ] {
            let problem = dns_problem_text("containers", address, &kind.into());
            assert!(problem.contains("cannot resolve service names") && problem.ends_with(next), "{problem}");
        }
    }

    #[test]
    fn a_network_with_addresses_of_the_bridge_is_reported() {
        for (subnet, is_reported) in [("172.18.5.0/24", true), ("172.19.0.0/24", false)] {
            let problem =
                overlap_problem("172.18.0.0/16".parse().unwrap(), &[subnet.parse().unwrap()].into());
            assert_eq!(problem.is_some(), is_reported, "{subnet}");
        }
    }

    #[test]
    fn a_group_is_named_from_where_groups_are_mounted() {
        #[rustfmt::skip]
        let cases = [ // folder, path and level
            ("/sys/fs/cgroup/swarm/t1",           Some(("swarm/t1", 2))),
            ("/sys/fs/cgroup/unified/swarm/t1",   Some(("unified/swarm/t1", 2))),
            ("/sys/fs/cgroup/a.slice/b/swarm/t1", Some(("a.slice/b/swarm/t1", 4))),
            ("/mnt/groups/t1",                    None),
        ];
        for (folder, expected) in cases {
            let found = group(Path::new(folder));
            let expected = expected.map(|(path, level)| ControlGroup { path: path.into(), level });
            assert_eq!(found, expected, "{folder}");
        }
    }
}
