//! Finds a process of a container, suspends it, and runs programs in its network namespace.
//!
//! The process is found through the container's control group. The engine only reports a process ID after the start,
//! and this ID is wrong if the engine runs in another PID namespace.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;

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
        // The first processes in the control group still use the network of the node.
        processes.into_iter().find_map(|pid| {
            let routes = read(format!("/proc/{pid}/net/route"));
            let destinations = destinations_behind(&routes, gateway);
            if !destinations.contains(&Ipv4Addr::UNSPECIFIED) {
                return None;
            }
            let namespace = File::open(format!("/proc/{pid}/ns/net")).ok()?;
            Some(Self { pid, namespace, has_cluster_routes: destinations.len() > 1 })
        })
    }

    /// Runs a program of the node in the container's network namespace. The program continues if this future is
    /// dropped, so that it does not leave a partial configuration.
    pub async fn run(&self, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let namespace = format!("--net=/proc/{}/fd/{}", std::process::id(), self.namespace.as_raw_fd());
        program::run(Command::new("nsenter").arg(namespace).args(arguments), "util-linux", input).await
    }
}

/// Returns the destinations of the routes through `gateway`. `routes` is the text of `/proc/<pid>/net/route`.
fn destinations_behind(routes: &str, gateway: Ipv4Addr) -> Vec<Ipv4Addr> {
    let address = |hex: &str| Some(Ipv4Addr::from(u32::from_str_radix(hex, 16).ok()?.to_ne_bytes()));
    let destination = |line: &str| {
        let mut columns = line.split_whitespace().skip(1).map(address);
        let destination = columns.next()??;
        let through = columns.next()??;
        (through == gateway).then_some(destination)
    };
    routes.lines().filter_map(destination).collect()
}
