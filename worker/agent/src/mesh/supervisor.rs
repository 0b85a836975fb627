//! Keeps a traffic process running, and sends it the orders of this daemon.
//!
//! A daemon first adopts the process of its predecessor. If this process runs another program, the daemon starts a new
//! one with the same listeners, and the old one finishes its connections. A process that ends or hangs is replaced.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::object::TaskId;
use nix::fcntl::OFlag;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, pipe2};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};
use traffic::channel::FileChannel;
use traffic::orders::{ListenerId, TrafficCondition, TrafficGreeting, TrafficOrder, TrafficRequest};
use traffic::process::{self, SOCKET_NAME};
use transport::mux::{Mux, MuxLane, MuxRole};

use super::drops::RecentDrops;
use super::feed::{OrderFeed, PreparedOrder};
use super::listeners::{ListenerFiles, SharedFiles};
use super::problems::TrafficProblem;
use super::{MeshState, relay};

/// Maximum time in which a traffic process must greet the daemon, or receive an order.
const TRAFFIC_WAIT: Duration = Duration::from_secs(10);
/// Minimum time between two starts of a traffic process.
const START_PAUSE: Duration = Duration::from_millis(500);
/// Maximum time for which an upgrade waits for the addresses of tasks. A task that does not start never gets one.
const CALLERS_WAIT: Duration = Duration::from_secs(60);
/// Interval at which the daemon checks that the traffic process responds.
const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// Number of consecutive checks without a response after which the traffic process is killed.
const SILENT_CHECKS_MAX: u32 = 3;
/// Maximum number of listeners that a daemon accepts from a traffic process.
const LISTENERS_MAX: usize = 100_000;
/// Longer lines in the log of the traffic process are split.
const LOG_LINE_BYTES_MAX: u64 = 16 << 10;
/// Number of unreachable nodes that a problem names.
const BLOCKED_NODES_SHOWN: usize = 3;

/// The connection to one traffic process.
pub(super) struct TrafficProcess {
    channel: FileChannel,
    relay: Mux,
    pid: i32,
    is_outdated: bool,
}

/// Connects to the traffic process of the previous daemon, and takes copies of its listeners.
pub(super) async fn adopt(inner: &Arc<MeshState>) -> Option<TrafficProcess> {
    let connecting = async {
        let (_folder, path) = socket_path(&inner.state_dir)?;
        UnixStream::connect(path).await
    };
    match greet(inner, connecting.await.ok()?).await {
        Ok((process, listeners)) => {
            info!(pid = process.pid, "adopted the traffic process");
            inner.listeners.replace(listeners);
            Some(process)
        }
        Err(error) => {
            warn!(%error, "cannot use the running traffic process, replacing it");
            process::end(&inner.state_dir);
            None
        }
    }
}

/// Sends orders to the traffic process, and replaces the process when necessary. Runs until the mesh stops. `adopted`
/// are the listeners that `current` already has.
pub(super) async fn supervise(
    inner: Arc<MeshState>,
    mut current: Option<TrafficProcess>,
    adopted: ListenerFiles,
) {
    if let Err(error) = inner.listeners.open(ListenerId::Control, || bind_control(&inner.state_dir)) {
        warn!(%error, "cannot create the socket of the traffic process, which therefore ends with the daemon");
    }
    let mut feed = OrderFeed::new(&inner, adopted);
    let mut retired: Vec<TrafficProcess> = Vec::new();
    let began = Instant::now();
    let mut next_start = began;
    loop {
        // An outdated process continues until the daemon could give a new one the same information.
        let is_informed =
            || inner.agent.knows_mesh() && (knows_callers(&inner) || began.elapsed() > CALLERS_WAIT);
        if current.as_ref().is_none_or(|process| process.is_outdated && is_informed()) {
            sleep_until(next_start).await;
            next_start = Instant::now() + START_PAUSE;
            let started = start(&inner).await;
            let problem =
                started.as_ref().err().map(|error| format!("cannot start the traffic process: {error}"));
            inner.problems.set_traffic(TrafficProblem::NotRunning, problem);
            if let Ok(process) = started {
                // The old process stops accepting first. If the daemon were killed while both accept connections, the
                // old one would continue with outdated services.
                if let Some(old) = current.replace(process) {
                    old.send(&inner, &[(TrafficOrder::Retire, Arc::default())]).await;
                    retired.push(old);
                }
                feed = OrderFeed::new(&inner, ListenerFiles::new());
            }
        }
        let Some(process) = &current else { continue };
        let orders = feed.next_orders(&inner);
        for process in retired.iter().chain([process]) {
            process.send(&inner, &orders).await;
        }
        retired.retain(|process| !process.relay.is_closed());
        let relays = retired.iter().chain([process]).map(|process| process.relay.clone());
        inner.agent.shared.traffic().set(Some(relays.collect()));
        tokio::select! {
            () = feed.changed(&inner) => {}
            () = sleep(START_PAUSE), if process.is_outdated => {}
            () = process.relay.closed() => {
                warn!(pid = process.pid, "traffic process ended, starting a new one");
                process.kill(&inner);
                current = None;
            }
        }
    }
}

/// Returns `true` if the runtimes have reported the addresses of all tasks on cluster networks.
fn knows_callers(inner: &MeshState) -> bool {
    let addresses = inner.containers.all().into_iter().chain(inner.processes.all());
    let known: BTreeSet<TaskId> = addresses.map(|(_, task)| task).collect();
    inner.agent.task_networks().iter().all(|(task, networks)| networks.is_empty() || known.contains(task))
}

/// Regularly checks that the traffic process responds, and reports its exhausted limits and the nodes that it cannot reach.
pub(super) async fn check(inner: Arc<MeshState>) {
    let mut silent_checks = 0;
    let mut recent_drops = RecentDrops::default();
    loop {
        sleep(CHECK_PERIOD).await;
        let relays = inner.agent.shared.traffic();
        let Some(TrafficCondition { blocked, drops }) = relays.ask(TrafficRequest::Condition).await else {
            silent_checks = (silent_checks + 1) % SILENT_CHECKS_MAX;
            if silent_checks == 0 {
                relays.close_current();
            }
            continue;
        };
        silent_checks = 0;
        inner.connect_check.send_heartbeat();
        inner.problems.set_traffic(TrafficProblem::ExhaustedLimit, recent_drops.update(&drops, CHECK_PERIOD));
        let shown: Vec<String> = blocked.iter().take(BLOCKED_NODES_SHOWN).map(ToString::to_string).collect();
        let more = if blocked.len() > shown.len() { " and other nodes" } else { "" };
        let problem = format!(
            "cannot connect to {}{more} over TCP. Connections to tasks there are slower, and end when a daemon stops. \
             Permit this TCP port between all nodes",
            shown.join(", ")
        );
        inner.problems.set_traffic(TrafficProblem::Blocked, (!blocked.is_empty()).then_some(problem));
    }
}

impl TrafficProcess {
    /// Kills the process if it does not receive the orders.
    async fn send(&self, inner: &MeshState, orders: &[PreparedOrder]) {
        for (order, files) in orders {
            if !matches!(timeout(TRAFFIC_WAIT, self.channel.send(order, files)).await, Ok(Ok(()))) {
                return self.kill(inner);
            }
        }
    }

    fn kill(&self, inner: &MeshState) {
        self.relay.close();
        // The process has reported the ID itself, so it could name any other process.
        if process::find(&inner.state_dir).contains(&self.pid) {
            let _ = kill(Pid::from_raw(self.pid), Signal::SIGKILL); // the process may have ended by now
        }
    }
}

async fn start(inner: &Arc<MeshState>) -> io::Result<TrafficProcess> {
    let (near, far) = UnixStream::pair()?;
    if let Some(mut child) = (inner.launch)(far.into_std()?.into())? {
        inner.tasks.spawn_until_stopped(async move { drop(child.wait().await) });
    }
    let (process, _) = greet(inner, near).await?;
    info!(pid = process.pid, "started the traffic process");
    // The new process runs this daemon's program, so it must not be replaced again.
    Ok(TrafficProcess { is_outdated: false, ..process })
}

/// Reads the greeting of a traffic process, and gives it the relay and the pipe for its log.
async fn greet(inner: &Arc<MeshState>, socket: UnixStream) -> io::Result<(TrafficProcess, ListenerFiles)> {
    let mut channel = FileChannel::new(socket);
    let mut listeners = ListenerFiles::new();
    let greeting = async {
        while listeners.len() < LISTENERS_MAX {
            match channel.receive().await? {
                (Some(TrafficGreeting::Listener(id)), files) => {
                    drop(listeners.insert(id, SharedFiles(Arc::new(files))))
                }
                (Some(TrafficGreeting::Ready { node, program, pid }), _) if node == inner.node => {
                    return Ok((program, pid));
                }
                (Some(TrafficGreeting::Ready { .. }) | None, _) => break,
            }
        }
        Err(io::Error::other("unexpected greeting"))
    };
    let (program, pid) = timeout(TRAFFIC_WAIT, greeting).await??;
    // A full pipe must not block the traffic process while the daemon is paused.
    let ((near, far), (log, log_writer)) =
        (UnixStream::pair()?, pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)?);
    channel.send(&TrafficOrder::Attach, &[far.into_std()?.into(), log_writer]).await?;
    inner.tasks.spawn_until_stopped(copy_log(pipe::Receiver::from_owned_fd(log)?));
    let relay = Mux::new(MuxRole::AcceptingClient);
    let state = inner.clone();
    let running = relay.clone();
    inner.tasks.spawn_until_stopped(async move {
        let accepting = async {
            while let Some(stream) = running.accept().await {
                state.tasks.spawn_until_stopped(relay::answer(state.clone(), stream));
            }
        };
        let _ = tokio::join!(running.run(MuxLane::Main, near), accepting); // fails when the process ends
    });
    Ok((TrafficProcess { channel, relay, pid, is_outdated: program != process::program() }, listeners))
}

/// Writes the log of the traffic process to the daemon's standard error, in complete lines.
async fn copy_log(log: pipe::Receiver) {
    let mut log = BufReader::new(log);
    let mut line = Vec::new();
    while let Ok(1..) = (&mut log).take(LOG_LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
        let _ = io::Write::write_all(&mut io::stderr(), &line); // there is no other place to report a failure
        line.clear();
    }
}

/// Returns the listener of the control socket and its file.
fn bind_control(state_dir: &Path) -> io::Result<Vec<OwnedFd>> {
    let (_folder, path) = socket_path(state_dir)?;
    let _ = std::fs::remove_file(&path); // only exists if a traffic process was killed
    let listener = std::os::unix::net::UnixListener::bind(&path)?;
    listener.set_nonblocking(true)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    let file = File::options().read(true).custom_flags(OFlag::O_PATH.bits()).open(&path)?;
    Ok(vec![listener.into(), file.into()])
}

/// Returns a path of the control socket that is short enough for a socket. It is valid while the folder is open.
fn socket_path(state_dir: &Path) -> io::Result<(File, PathBuf)> {
    let folder = File::open(state_dir)?;
    let path = format!("/proc/self/fd/{}/{SOCKET_NAME}", folder.as_raw_fd());
    Ok((folder, path.into()))
}
