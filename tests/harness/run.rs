//! Resources of this run of a test program: a folder, loopback addresses, and a guard that cleans up afterwards.
//!
//! Tests clean up themselves when they end or panic. The guard handles the case that the whole program is killed. It is
//! a shell script that waits until its standard input is closed, which happens whenever this process ends. It then
//! kills all daemons whose state is in the folder, stops their tasks, and removes network namespaces, small disks,
//! containers, networks, firewall rules and the folder.
//!
//! If the guard was killed too, the next test run cleans up.

use std::collections::VecDeque;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

/// Port for connections between nodes. Each node in a test has its own address, so all nodes can use the same port.
pub const NODE_PORT: u16 = 2377;

/// Port that reserves a loopback network: a process that listens on it can use the network `127.x.y.0/24`.
const CLAIM_PORT: u16 = 2370;
/// Range of the second byte of the loopback addresses for tests. Labs use other addresses.
const NETWORKS: std::ops::Range<u16> = 100..180;

const GUARD: &str = r#"
# The lock keeps the next test run from repeating a cleanup that is in progress.
exec 9<"$1"
flock --nonblock 9 || [ $? != 1 ] || exit
cat >/dev/null
# A process that waits for a frozen disk cannot be killed, so unfreeze all disks first.
for disk in $(awk '{print $2}' /proc/mounts | grep -F -- "$1/"); do
  fsfreeze -u "$disk" 2>/dev/null
done
# signal NAME OPTIONS...: signals the processes whose command line matches these options of grep.
signal() {
  name=$1
  shift
  # The list is complete before grep starts, because the command line of grep would match.
  processes=$(grep -a '' /proc/[0-9]*/cmdline | tr '\0' ' ')
  printf '%s\n' "$processes" | grep -aF "$@" | cut -d / -f 3 | while read -r id; do kill "-$name" "$id"; done
}
# Kill the daemons, browsers and Docker Engines. The containers end with their engine.
signal KILL -e "--state-dir $1/" -e "--user-data-dir=$1/" -e "--data-root $1/"
# Tasks continue to run without their daemon. Stop their supervisors, which stop the tasks.
signal TERM -e "task-supervisor task $1/"
# Networks and packet filter rules have no label of the test run. Find them by the IDs of the run's nodes: nodes that
# joined a cluster are already in the file, and nodes with containers are added here.
docker ps -a --filter "label=swarm-test=$3" --format '{{.Label "com.docker.swarm.node.id"}}' >>"$1/nodes"
docker ps -aq --filter "label=swarm-test=$3" | xargs -r docker rm -f
# An empty line would match everything.
sed -i '/^$/d' "$1/nodes"
docker network ls --format '{{.ID}} {{.Label "com.docker.swarm.node.id"}}' | grep -F -f "$1/nodes" | cut -d ' ' -f 1 |
  xargs -r docker network rm
# Some rules only contain the name of the node's bridge, with the start of its ID. Each table that is left behind slows down
# all later calls of nft, until tasks no longer start in time.
cut -c 1-12 "$1/nodes" >"$1/bridges"
if [ -s "$1/bridges" ]; then
  nft list tables | grep -F -f "$1/bridges" | sed 's/^/delete /' | nft -f -
  for table in filter mangle; do
    iptables -w -t $table -S | grep -F -f "$1/bridges" | sed 's/^-A/-D/' | xargs -r -L 1 iptables -w -t $table
  done
fi
for namespace in $(ip netns list 2>/dev/null | awk '{print $1}' | grep -- "^$2-"); do
  ip netns delete "$namespace"
done
for disk in $(awk '{print $2}' /proc/mounts | grep -F -- "$1/"); do
  umount -l "$disk"
done
rm -rf "$1"
"#;

struct TestRun {
    folder: PathBuf,
    /// Process of the guard. Its standard input remains open until this process ends.
    _guard: Child,
    serial: AtomicU64,
    addresses: Mutex<LoopbackAddresses>,
}

#[derive(Default)]
struct LoopbackAddresses {
    free: VecDeque<Ipv4Addr>,
    reservations: Vec<TcpListener>,
}

fn run() -> &'static TestRun {
    static RUN: OnceLock<TestRun> = OnceLock::new();
    RUN.get_or_init(|| {
        let (base, id) = (std::env::temp_dir(), std::process::id());
        // Process IDs repeat within minutes. Wait for the guard of an earlier process with this ID, which would kill our daemons.
        let _ = std::fs::File::open(folder_of(&base, id)).and_then(|earlier| earlier.lock());
        // Clean up after test runs that were killed together with their guard. This includes an earlier process that
        // had the same ID as this one.
        for dead in runs_to_clean_up(&base, id) {
            let _ = guard(&base, dead, Stdio::null()).status();
        }
        let folder = folder_of(&base, id);
        std::fs::create_dir_all(&folder).expect("create the folder of the test run");
        let guard = guard(&base, id, Stdio::piped()).spawn().expect("start the guard");
        TestRun { folder, _guard: guard, serial: AtomicU64::new(1), addresses: Mutex::default() }
    })
}

fn folder_of(base: &Path, id: u32) -> PathBuf {
    base.join(format!("swarm-test-{id}"))
}

/// Returns the command of the guard for the run with process ID `id`. It starts to clean up when its standard input is
/// closed.
fn guard(base: &Path, id: u32, input: Stdio) -> Command {
    let mut guard = Command::new("sh");
    guard
        .args(["-c", GUARD, "guard"])
        .arg(folder_of(base, id))
        .arg(namespaces_of(id))
        .arg(id.to_string())
        .stdin(input)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0); // a separate process group, so that Ctrl-C does not end the guard together with the tests
    guard
}

/// Returns the IDs of ended runs whose folders still exist. `us` is the ID of this process: a folder with this ID
/// belongs to an earlier process that had the same ID.
fn runs_to_clean_up(base: &Path, us: u32) -> Vec<u32> {
    let entries = std::fs::read_dir(base).into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| {
        entry.file_name().to_str().and_then(|name| name.strip_prefix("swarm-test-")?.parse::<u32>().ok())
    });
    ids.filter(|id| *id == us || !Path::new(&format!("/proc/{id}")).exists()).collect()
}

/// Returns the value of the label that identifies the containers of this test run.
pub fn label() -> String {
    std::process::id().to_string()
}

/// Creates a new folder, which is removed at the end of the test run at the latest. Its path is short, because the
/// length of socket paths is limited.
pub fn folder() -> PathBuf {
    let run = run();
    let folder = run.folder.join(run.serial.fetch_add(1, Ordering::Relaxed).to_string());
    std::fs::create_dir(&folder).expect("create a folder");
    folder
}

/// Records the ID of a node, so that its Docker networks and packet filter rules are removed at the end of the test run.
pub fn record_node(id: &str) {
    let file = std::fs::File::options().create(true).append(true).open(run().folder.join("nodes"));
    file.and_then(|mut file| writeln!(file, "{id}")).expect("record the ID of a node");
}

/// Returns the prefix of the names of this run's network namespaces.
pub fn namespace_prefix() -> String {
    namespaces_of(std::process::id())
}

fn namespaces_of(id: u32) -> String {
    format!("swt{id}")
}

/// Returns a loopback address that no other node in any running test program uses.
pub fn address() -> SocketAddr {
    let mut addresses = run().addresses.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    if addresses.free.is_empty() {
        let (network, claim) = reserve_network().expect("a loopback network is available");
        addresses.reservations.push(claim);
        addresses.free.extend((1..=250).map(|host| Ipv4Addr::new(127, network.0, network.1, host)));
    }
    let address = addresses.free.pop_front().expect("there are unused addresses");
    SocketAddr::new(IpAddr::V4(address), NODE_PORT)
}

fn reserve_network() -> Option<((u8, u8), TcpListener)> {
    let count = NETWORKS.len() as u32 * 256;
    (0..count).map(|step| (std::process::id().wrapping_mul(7) + step) % count).find_map(|index| {
        let second = u8::try_from(u32::from(NETWORKS.start) + index / 256).ok()?;
        let third = u8::try_from(index % 256).ok()?;
        let claim = TcpListener::bind((Ipv4Addr::new(127, second, third, 254), CLAIM_PORT)).ok()?;
        Some(((second, third), claim))
    })
}

/// Returns `true` if a path is in the folder of this test run. Tests only kill or remove what belongs to such a path.
pub fn owns(path: &Path) -> bool {
    path.starts_with(&run().folder)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn folders_and_addresses_are_unique() {
        let folders: Vec<_> = (0..3).map(|_| folder()).collect();
        assert!(folders.iter().all(|folder| folder.is_dir() && owns(folder)));
        assert!(folders[0] != folders[1] && folders[1] != folders[2]);
        let mut addresses: Vec<_> = (0..300).map(|_| address()).collect();
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), 300);
    }

    #[test]
    fn network_is_reserved_once() {
        let (first, _claim) = reserve_network().unwrap();
        let (second, _other) = reserve_network().unwrap();
        assert_ne!(first, second);
    }

    /// Starts a process whose command line ends with these words. It runs until it is killed.
    fn start_process_with_arguments(words: &[&str]) -> Child {
        let mut command = Command::new("sh");
        command.args(["-c", "read line", "swarm"]).args(words).stdin(Stdio::piped());
        command.spawn().unwrap()
    }

    /// Starts processes with the command lines of a daemon and of a task supervisor, as they remain after the test
    /// program was killed.
    #[test]
    fn guard_cleans_up_after_a_killed_run() {
        let base = tempfile::tempdir().unwrap();
        // No process can have this ID.
        let dead = u32::MAX - 7;
        let folder = folder_of(base.path(), dead);
        std::fs::create_dir(&folder).unwrap();
        let own = folder_of(base.path(), std::process::id());
        std::fs::create_dir(&own).unwrap();
        std::fs::create_dir(base.path().join("swarm-test-x")).unwrap();
        assert_eq!(
            runs_to_clean_up(base.path(), 1),
            [dead],
            "folders of running processes must not be cleaned up"
        );

        let state = format!("{}/m1", folder.display());
        let mut daemon = start_process_with_arguments(&["--state-dir", &state]);
        let mut supervisor =
            start_process_with_arguments(&["task-supervisor", "task", &format!("{state}/processes/x")]);
        let mut other =
            start_process_with_arguments(&["--state-dir", &format!("{}-other/m1", folder.display())]);
        let _open = (daemon.stdin.take(), supervisor.stdin.take(), other.stdin.take());
        guard(base.path(), dead, Stdio::null()).status().unwrap();
        assert_eq!(daemon.wait().unwrap().signal(), Some(9));
        assert_eq!(
            supervisor.wait().unwrap().signal(),
            Some(15),
            "the supervisor must get the chance to stop its task"
        );
        assert!(other.try_wait().unwrap().is_none(), "processes of other runs must not be killed");
        assert!(!folder.exists() && own.exists());
        other.kill().unwrap();
        other.wait().unwrap();
    }
}
