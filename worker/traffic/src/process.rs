//! Start and end of the traffic process.
//!
//! The daemon starts its own program with the argument `ENTRY` and a socket as standard input. The process gives up its
//! privileges and confines itself before it reads anything. It ends when its control socket is deleted from the state
//! directory, or after a newer process has taken over and its connections have ended.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use model::object::NodeId;
use model::random::SystemRandom;
use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Gid, Pid, Uid, User, geteuid, setgid, setgroups, setsid, setuid};
use rustix::fs::{Mode, OFlags};
use system::confine::{Confinement, confine};
use system::open_files::FileShares;
use system::shutdown::BackgroundTasks;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tracing::warn;

use super::{TrafficSettings, TrafficState};
use crate::dns::RESOLV_CONF;

/// First argument of the program when it runs as the traffic process.
pub const ENTRY: &str = "traffic-process";
/// Command-line option that sets the number of threads. Tests use it to start several threads on a small machine.
pub const THREADS_OPTION: &str = "--threads=";
/// Name of the control socket in the state directory.
pub const SOCKET_NAME: &str = "traffic.sock";
/// Name of the process, and of its user if the machine has such a user.
const NAME: &std::ffi::CStr = c"swarm-traffic";
/// Numbers for the user and the group on other machines. By default, neither systemd nor `useradd` assigns them.
const USERS: [u32; 2] = [0x7c00_0000, 61_183];
/// What the process may read: the kernel's tables of sockets, and the folders in which programs keep `resolv.conf`. They
/// replace this file, and Landlock would not recognize the new one.
const READABLE: [&str; 5] =
    ["/proc/self/net", "/etc", "/run/NetworkManager", "/run/resolvconf", "/run/systemd/resolve"];
/// Maximum number of threads. The process uses half of the processors, because its tasks need the others.
const THREADS_MAX: usize = 8;
/// Interval at which the process checks whether it is still needed.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// How long a process finishes its connections after an upgrade. The upgrade may have fixed a vulnerability.
const RETIRED_TIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// Interval and maximum number of the checks whether a killed process has ended.
const END_CHECK_PERIOD: Duration = Duration::from_millis(2);
const END_CHECKS_MAX: usize = 1_000;

/// The restrictions that the kernel lacks. They are logged when a daemon has connected the log.
static CONFINEMENT_GAPS: OnceLock<Vec<String>> = OnceLock::new();

/// Starts a traffic process. `options` are the arguments after the node.
pub fn spawn(state_dir: &Path, node: NodeId, options: &[String], socket: OwnedFd) -> io::Result<Child> {
    // The process must not inherit the daemon's output. A program that reads it would wait for the end of the process.
    Command::new("/proc/self/exe")
        .arg0("swarm")
        .args([ENTRY.as_ref(), "--state-dir".as_ref(), state_dir.as_os_str(), node.to_string().as_ref()])
        .args(options)
        .current_dir("/")
        .env_clear()
        .stdin(socket)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

/// Runs the traffic process. `arguments` are those after `ENTRY`. `apply_options` receives the options of `spawn`.
pub fn main(
    arguments: impl Iterator<Item = OsString>,
    apply_options: impl FnOnce(&[String]),
) -> io::Result<()> {
    let arguments: Vec<String> = arguments.map(|argument| argument.to_string_lossy().into()).collect();
    let [_, _, node, options @ ..] = arguments.as_slice() else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    apply_options(options);
    let requested_threads =
        options.iter().find_map(|option| option.strip_prefix(THREADS_OPTION)?.parse().ok());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let settings = TrafficSettings {
        node: node.parse().map_err(|_| io::ErrorKind::InvalidInput)?,
        program: program(),
        daemon_user: geteuid().as_raw(),
        threads: requested_threads.unwrap_or(cores / 2).clamp(1, THREADS_MAX),
        sockets_max: FileShares::current().mesh_sockets,
        tracked_connections: File::open("/proc/net/nf_conntrack").ok(),
        redirect_log,
        random: Box::new(SystemRandom),
    };
    // Signals for the daemon's terminal or process group must not reach this process.
    setsid()?;
    drop_privileges()?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    if settings.threads > 1 {
        runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.worker_threads(settings.threads);
    }
    let daemon = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // Replace standard input, which duplicates the socket to the daemon, so that the daemon notices when
    // the socket closes.
    nix::unistd::dup2_stdin(File::open("/dev/null")?)?;
    confine_process();
    runtime.enable_all().build()?.block_on(async {
        super::run(settings, UnixStream::from_std(daemon)?, BackgroundTasks::new()).await;
        Ok(())
    })
}

fn redirect_log(pipe: OwnedFd) {
    let _ = nix::unistd::dup2_stderr(pipe); // there is no other place to report this
    for reason in CONFINEMENT_GAPS.get().into_iter().flatten() {
        warn!(reason, "traffic process is not fully confined");
    }
}

fn confine_process() {
    let target = std::fs::canonicalize(RESOLV_CONF).ok();
    let paths = READABLE.iter().map(Path::new).chain(target.as_deref().and_then(Path::parent));
    let open = |path| rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok();
    let paths: Vec<OwnedFd> = paths.filter_map(open).collect();
    let paths: Vec<_> = paths.iter().map(AsFd::as_fd).collect();
    CONFINEMENT_GAPS.get_or_init(|| confine(Confinement::Network, &paths));
}

/// Returns the users as which the daemon and its traffic process can run.
pub fn possible_users() -> BTreeSet<u32> {
    unprivileged_users().map(|(user, _)| user).chain([geteuid()]).map(Uid::as_raw).collect()
}

/// Returns the users for the process, in the order of preference.
fn unprivileged_users() -> impl Iterator<Item = (Uid, Gid)> {
    // Look up the user only once, because a lookup can block on a remote database such as LDAP.
    static NAMED: OnceLock<Option<(Uid, Gid)>> = OnceLock::new();
    let named = NAMED.get_or_init(|| {
        let user = User::from_name(&NAME.to_string_lossy()).ok().flatten();
        user.filter(|user| !user.uid.is_root()).map(|user| (user.uid, user.gid))
    });
    named.iter().copied().chain(USERS.map(|number| (Uid::from_raw(number), Gid::from_raw(number))))
}

fn drop_privileges() -> io::Result<()> {
    if geteuid().is_root() {
        // Try several users, because not all user and group IDs exist inside a container.
        let switch = |(user, group)| setgroups(&[]).and_then(|()| setgid(group)).and_then(|()| setuid(user));
        if !unprivileged_users().any(|user| switch(user).is_ok()) {
            return Err(io::Error::other("cannot switch to an unprivileged user"));
        }
    }
    prctl::set_no_new_privs()?;
    prctl::set_dumpable(false)?;
    Ok(prctl::set_name(NAME)?)
}

/// Identifies the program of this process. The result differs after the program's file was replaced.
pub fn program() -> String {
    let file = std::fs::metadata("/proc/self/exe").map(|file| (file.ino(), file.mtime(), file.size()));
    format!("{} {:?}", model::program::version(), file.unwrap_or_default())
}

/// Waits until no daemon can use this process again. `first_daemon` ends with the daemon that has started the process.
pub(crate) async fn wait_until_unneeded(inner: &TrafficState, first_daemon: &JoinHandle<()>) {
    let mut was_idle = false;
    loop {
        tokio::time::sleep(CHECK_PERIOD).await;
        inner.close_unneeded_connections();
        let is_unreachable = match inner.socket_file.get() {
            Some(file) => file.metadata().is_ok_and(|file| file.nlink() == 0),
            None => first_daemon.is_finished(),
        };
        let retired_for = inner.retired_at.get().map(|at| at.elapsed());
        // A connection counts only after its service is known, so the process must be idle in two checks.
        let is_idle = retired_for.is_some() && inner.shares.is_empty() && inner.links.is_empty();
        if is_unreachable || (is_idle && was_idle) || retired_for > Some(RETIRED_TIME_MAX) {
            return;
        }
        was_idle = is_idle;
    }
}

/// Returns the traffic processes of the node whose state is in `state_dir`. There are several after an upgrade.
pub fn find(state_dir: &Path) -> Vec<i32> {
    let expected = [ENTRY.as_bytes(), b"--state-dir", state_dir.as_os_str().as_bytes()];
    let is_traffic = |pid: &i32| {
        let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        arguments.split(|byte| *byte == 0).skip(1).take(expected.len()).eq(expected)
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_traffic).collect()
}

/// Sends a signal to the traffic processes of a node, and returns them.
pub fn signal(state_dir: &Path, signal: Signal) -> Vec<i32> {
    let mut found = find(state_dir);
    found.retain(|pid| kill(Pid::from_raw(*pid), signal).is_ok());
    found
}

/// Ends the traffic processes of a node, with all connections. Blocks until their ports are free.
pub fn end(state_dir: &Path) {
    for pid in signal(state_dir, Signal::SIGKILL) {
        let files = PathBuf::from(format!("/proc/{pid}/fd"));
        let has_files = || std::fs::read_dir(&files).is_ok_and(|mut files| files.next().is_some());
        (0..END_CHECKS_MAX).take_while(|_| has_files()).for_each(|_| std::thread::sleep(END_CHECK_PERIOD));
    }
    let _ = std::fs::remove_file(state_dir.join(SOCKET_NAME)); // the node may never have had a traffic process
}
