//! Finds a process of a container, suspends it, and runs programs in its network namespace.
//!
//! The process is found through the container's control group. The engine only reports a process ID after the start,
//! and this ID is wrong if the engine runs in another PID namespace.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;

use model::object::container_networks::ENGINE_DNS;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};

use crate::machine::program;

/// Mount points of the control groups of version 2, and of one controller of version 1.
const HIERARCHIES: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/pids"];
/// A control group exists long before the first command of its container, so a new parent is still found in time.
const ATTEMPTS_PER_SEARCH: usize = 16;

/// Parents of the control groups of earlier containers. An engine normally has only one.
static KNOWN_PARENTS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// A process in the network namespace of a container.
pub struct ContainerProcess {
    pid: i32,
    /// Keeps the namespace accessible even if the process exits and another process gets its ID.
    namespace: File,
    /// `true` if the container already has routes to its cluster networks.
    pub has_cluster_routes: bool,
}

/// Keeps a process suspended until this value is dropped, or until the daemon exits.
pub struct Suspension {
    /// A shell that reads the ID of a process, and resumes it at the end of its input. It also does so if the daemon is killed.
    resumer: Child,
}

impl Suspension {
    /// Starts the shell in advance, because a container would run its first command while a busy machine starts it.
    pub fn prepare() -> Option<Self> {
        let mut shell = Command::new("sh");
        shell.args(["-c", "read pid || exit; read end; kill -CONT $pid"]).process_group(0);
        let resumer = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()?;
        Some(Self { resumer })
    }

    /// Returns `None` if the process cannot be suspended.
    pub fn begin(self, process: &ContainerProcess) -> Option<Self> {
        nix::unistd::write(self.resumer.stdin.as_ref()?, format!("{}\n", process.pid).as_bytes()).ok()?;
        kill(Pid::from_raw(process.pid), Signal::SIGSTOP).ok()?;
        Some(self)
    }
}

/// Returns the IDs of the processes of a container. `reported` is the ID according to the engine.
pub fn container_processes(container: &str, reported: Option<i64>) -> Vec<i32> {
    let reported = reported.filter(|pid| {
        // A process that has exited names its control group until its parent collects the exit code.
        read(format!("/proc/{pid}/cgroup")).contains(container)
            && !read(format!("/proc/{pid}/status")).contains("\nState:\tZ")
    });
    if let Some(pid) = reported.and_then(|pid| i32::try_from(pid).ok()) {
        return vec![pid];
    }
    members(container, all_parents())
}

/// Looks for the processes of a starting container, hundreds of times per second. A search in all control groups would
/// take so much processor time that parallel starts slow each other down.
pub fn starting_processes(container: &str, attempt: usize) -> Vec<i32> {
    let mut parents = KNOWN_PARENTS.lock().expect("no holder panics");
    if parents.is_empty() || attempt.is_multiple_of(ATTEMPTS_PER_SEARCH) {
        parents.retain(|parent| parent.exists());
        parents.extend(
            all_parents().filter(|parent| groups(container, parent).iter().any(|group| group.exists())),
        );
    }
    members(container, parents.iter().cloned())
}

/// The engine can have any parent for its control groups.
fn all_parents() -> impl Iterator<Item = PathBuf> {
    let entries = HIERARCHIES.iter().filter_map(|root| fs::read_dir(root).ok()).flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

fn groups(container: &str, parent: &Path) -> [PathBuf; 2] {
    [parent.join(container), parent.join(format!("docker-{container}.scope"))]
}

fn members(container: &str, parents: impl Iterator<Item = PathBuf>) -> Vec<i32> {
    let groups = parents.flat_map(|parent| groups(container, &parent));
    let members: String = groups.map(|group| read(group.join("cgroup.procs"))).collect();
    members.lines().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid > 0).collect()
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

impl ContainerProcess {
    /// Returns `None` until the engine has connected the container to the bridge with the address `gateway`.
    pub fn find(processes: Vec<i32>, gateway: Ipv4Addr) -> Option<Self> {
        processes.into_iter().find_map(|pid| {
            // A process starts in the network of the node, and can leave it at any moment. If its routes were read first,
            // those of the node could make its new and still empty namespace look connected.
            let namespace = File::open(format!("/proc/{pid}/ns/net")).ok()?;
            if namespace.metadata().ok()?.ino() == fs::metadata("/proc/thread-self/ns/net").ok()?.ino() {
                return None;
            }
            let routes = kernel_routes(&read(format!("/proc/{pid}/net/route")));
            let has_default = routes.iter().any(|route| route.mask.is_unspecified());
            let has_link =
                routes.iter().any(|route| route.next_hop.is_unspecified() && route.leads_to(gateway));
            let has_cluster_routes =
                routes.iter().any(|route| route.next_hop == gateway && !route.mask.is_unspecified());
            (has_default && has_link).then_some(Self { pid, namespace, has_cluster_routes })
        })
    }

    /// Returns the UDP and the TCP port on which the engine's DNS server listens in the container.
    pub fn engine_dns_ports(&self) -> Option<[u16; 2]> {
        let address = format!(" {:08X}:", u32::from_ne_bytes(ENGINE_DNS.octets()));
        let port = |protocol: &str| {
            let sockets = read(format!("/proc/{}/net/{protocol}", self.pid));
            let listening = sockets.lines().filter(|line| line.contains(" 00000000:0000 "));
            listening
                .filter_map(|line| u16::from_str_radix(line.split_once(&address)?.1.get(..4)?, 16).ok())
                .next()
        };
        Some([port("udp")?, port("tcp")?])
    }

    /// Runs a program of the node in the container's network namespace. The program continues if this future is
    /// dropped, so that it does not leave a partial configuration.
    pub async fn run(&self, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let namespace = format!("--net=/proc/{}/fd/{}", std::process::id(), self.namespace.as_raw_fd());
        program::run(Command::new("nsenter").arg(namespace).args(arguments), "util-linux", input).await
    }
}

struct KernelRoute {
    destination: Ipv4Addr,
    mask: Ipv4Addr,
    /// Unspecified if the destination is on the link.
    next_hop: Ipv4Addr,
}

impl KernelRoute {
    fn leads_to(&self, address: Ipv4Addr) -> bool {
        address & self.mask == self.destination
    }
}

/// Parses the text of `/proc/<pid>/net/route`.
fn kernel_routes(routes: &str) -> Vec<KernelRoute> {
    let route = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let address = |index: usize| {
            Some(Ipv4Addr::from(u32::from_str_radix(columns.get(index)?, 16).ok()?.to_ne_bytes()))
        };
        Some(KernelRoute { destination: address(1)?, next_hop: address(2)?, mask: address(7)? })
    };
    routes.lines().filter_map(route).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Child, Command};

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    const CONNECT: &str =
        "ip link set lo up && ip route add 172.18.0.0/16 dev lo && ip route add default dev lo";

    fn is_found(child: &Child) -> bool {
        ContainerProcess::find(vec![child.id().cast_signed()], Ipv4Addr::new(172, 18, 0, 1)).is_some()
    }

    #[test]
    #[ignore = "needs root"]
    fn routes_of_the_node_do_not_count_for_a_process_that_leaves_it() {
        unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
        assert!(Command::new("sh").args(["-c", CONNECT]).status().unwrap().success());
        for _ in 0..100 {
            let mut child = Command::new("unshare").args(["--net", "true"]).spawn().unwrap();
            while child.try_wait().unwrap().is_none() {
                assert!(!is_found(&child));
            }
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn process_with_its_own_routes_is_found() {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", &format!("{CONNECT} && echo && read end")]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).expect("the routes are added");
        assert!(is_found(&child));
        child.wait().unwrap();
    }
}
