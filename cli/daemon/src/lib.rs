//! Daemon of a node: runs the node's part of a cluster, or waits until a user creates or joins a cluster.
//!
//! - `host`: creates, joins and leaves a cluster. `running`: the parts of a node in a cluster. `supervise`: applies the
//!   role and the certificates that the cluster assigns to this node. `encryption_keys`: keys that encrypt the node's
//!   data on disk. `new_cluster`: creates a cluster. `restore`: creates a cluster from a backup.
//! - `state`, `lock`: files on disk. `recovery`: instructions for missing files. `leftovers`: removes what a killed
//!   daemon has left outside its state directory. `address`, `port`: where to listen. `runtimes`: what runs tasks.
//!   `engine`: state of the Docker Engine. `attach`: networks for containers that users start. `mesh`: starts the
//!   routing mesh and its traffic process.
//! - `managers`: selects the managers to contact. `certificate`: requests certificates. `worker_access`: sends requests
//!   of this node's users to managers. `images`: exchanges images with other nodes.
//! - `api_socket`: the Unix sockets of the API. `task_sockets`: those of tasks. `api_port`: its TCP port.
//! - `args`: options of `swarm daemon`. `describe`: description of the node. `view`: state of the node in the API.
//! - `reboot`, `program`: reboot the machine, and upgrade the program, for a manager.
//! - `log`, `metrics`, `traces`, `crash`, `build`: diagnostics.

mod address;
mod api_port;
mod api_socket;
mod args;
mod attach;
mod build;
mod certificate;
mod crash;
mod describe;
mod disk_space;
mod encryption_keys;
mod engine;
mod host;
mod images;
pub mod leftovers;
mod lock;
mod log;
mod managers;
mod mesh;
mod metrics;
mod new_cluster;
mod port;
mod program;
mod reboot;
mod recovery;
mod restore;
mod running;
mod runtimes;
mod state;
mod supervise;
mod task_sockets;
mod traces;
mod view;
mod worker_access;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agent::entry::{EntryNetwork, KernelNetwork};
use agent::runtime::files::TaskFiles;
use agent::runtime::process;
use anyhow::Context;
use api::audit::Audit;
pub use api::check_stack;
use api::{ApiHost, ApiServer, EngineSettings};
use model::identity::ApiServerNames;
use model::limits::OPEN_FILES_RESERVED;
use model::time::Clock;
use system::clock::SystemClock;
use system::open_files;
use system::shutdown::BackgroundTasks;
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tracing::{info, warn};
pub use traffic::process as traffic_process;

use self::api_port::ApiPortSource;
use self::api_socket::{ApiSocket, StoredListeners};
use self::args::EngineOption;
use self::describe::Describer;
use self::engine::EngineWatch;
use self::host::{LabSettings, NodeHost};
use self::mesh::TrafficStarter;
use self::running::NodeSetup;
use self::state::{NodeFile, StateFolder};
use self::task_sockets::TaskSockets;
use self::traces::Traces;
pub use args::Args;

/// Maximum time for an orderly stop of the whole daemon.
const STOP_WAIT: Duration = Duration::from_secs(12);
/// Maximum number of streams with API requests of other nodes that wait until the API accepts them. Further streams are
/// closed.
const NODE_API_STREAMS_WAITING_MAX: usize = 64;

/// Default socket of the Docker Engine.
const ENGINE_SOCKET: &str = "/var/run/docker.sock";

/// If a daemon has started this process as the supervisor of a process task or as its traffic process, runs it and
/// returns its exit code. Otherwise, returns `None`.
pub fn run_child_process() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next()? {
        entry if entry == process::ENTRY => Some(process::supervisor_main(arguments)),
        entry if entry == traffic::process::ENTRY => Some(mesh::traffic_main(arguments)),
        entry if entry == agent::lease::guard::ENTRY => Some(agent::lease::guard::main()),
        entry if entry == agent::folder::helper::ENTRY => Some(agent::folder::helper::main()),
        _ => None,
    }
}

/// Runs the daemon until it receives SIGTERM or SIGINT.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    process::close_inherited_files();
    agent::folder::helper::use_processes();
    if args.simulate_next_version {
        model::program::simulate_next_version();
    }
    // This check precedes everything that writes to the state directory.
    NodeFile::check_version(&StateFolder::new(args.state_dir()))
        .with_context(|| format!("cannot start with the data in {}", args.state_dir().display()))?;
    let stored = StoredListeners::take();
    metrics::process::started();
    let traces = args.trace_endpoint.as_deref().filter(|endpoint| !endpoint.is_empty());
    let traces = traces.map(Traces::to).transpose()?;
    log::start(args.log_format, &args.log_level, traces.as_ref())?;
    crash::record_panics(args.state_dir(), crash::print);
    protect_process_memory();
    raise_file_limit();
    // Two threads are sufficient on small and large machines, because the daemon waits most of the time.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let start_traffic = mesh::traffic_starter(&args);
    let network = Arc::new(KernelNetwork::new(&args.state_dir()));
    runtime.block_on(daemon(args, stored, Arc::new(SystemClock), start_traffic, network))?;
    runtime.shutdown_timeout(Duration::from_secs(1));
    Ok(ExitCode::SUCCESS)
}

/// Runs the daemon without changing the settings of this process, so that a simulation can run several of them.
pub fn simulate(
    args: Args,
    clock: Arc<dyn Clock>,
    start_traffic: TrafficStarter,
    entry_network: Arc<dyn EntryNetwork>,
) -> futures_util::future::BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(daemon(args, StoredListeners::take(), clock, start_traffic, entry_network))
}

/// Prevents core dumps of this process, and access to its memory from other processes of the same user, because the
/// memory contains keys and secrets. A limit on the size of core dumps would not be sufficient: it would also apply to
/// all tasks that this process starts, and other processes could still read the memory.
fn protect_process_memory() {
    if let Err(error) = nix::sys::prctl::set_dumpable(false) {
        warn!(%error, "could not disable core dumps, which can contain secrets");
    }
}

fn raise_file_limit() {
    match open_files::raise_limit() {
        Ok(limit) if limit.soft < 2 * OPEN_FILES_RESERVED as u64 => {
            warn!(
                limit = limit.soft,
                "limit on open files is low, which restricts connections: raise the hard limit (ulimit -Hn)"
            );
        }
        Ok(_) => {}
        Err(error) => warn!(%error, "cannot read the limit on open files"),
    }
}

async fn daemon(
    args: Args,
    mut stored: StoredListeners,
    clock: Arc<dyn Clock>,
    start_traffic: TrafficStarter,
    entry_network: Arc<dyn EntryNetwork>,
) -> anyhow::Result<()> {
    let folder = StateFolder::new(args.state_dir());
    let _lock = lock::lock(folder.path(), &folder.lock_file())?;
    let (socket, listener) = ApiSocket::listen(args.host().socket(), args.group.as_deref(), &mut stored)?;
    let cluster = if args.no_cluster_socket { None } else { listen_cluster(&args, &mut stored) };
    let engine = engine_socket(&args.engine);
    let docker = engine.as_ref().and_then(|_| listen_docker(&args, &mut stored));
    let task_folder = std::path::absolute(args.host().socket().with_extension("tasks"))?;
    let (task_sockets, task_listeners) = TaskSockets::resume(task_folder, &mut stored);
    let task_sockets = Arc::new(task_sockets);
    stored.forget_unused();
    let tcp = match &args.api_addr {
        Some(addr) => Some(port::listen_tcp(addr).await.context("cannot serve the API (--api-addr)")?),
        None => None,
    };
    let metrics = match &args.metrics_addr {
        Some(addr) => Some(port::listen_tcp(addr).await.context("cannot serve metrics (--metrics-addr)")?),
        None => None,
    };
    let tasks = BackgroundTasks::new();
    let runtimes = runtimes::offered_runtimes(&args.runtimes, engine.is_some());
    let describer = Describer {
        name: args.node_name.clone(),
        engine: engine.clone().map(|socket| Arc::new(EngineWatch::new(socket))),
        runtimes: runtimes.clone(),
        labels: args.labels.iter().map(|label| (label.key.clone(), label.value.clone())).collect(),
        generic: args::generic_stock(&args.generic_resources)?,
    };
    let audit = Audit::start(folder.audit_folder(), &tasks)?;
    let (api_streams, streams_of_nodes) = mpsc::channel(NODE_API_STREAMS_WAITING_MAX);
    let (api_listeners, listeners_of_cluster) = mpsc::channel(1);
    let api_port = match &tcp {
        Some(tcp) => ApiPortSource::Fixed(tcp.local_addr()?.port()),
        None => ApiPortSource::Cluster(api_listeners),
    };
    let installation = install::upgrade::Installation::of_this_daemon();
    let setup = NodeSetup {
        installation,
        folder,
        describer,
        runtimes,
        start_traffic,
        entry_network,
        boot: reboot::MachineBoot::find(&args),
        files: TaskFiles::new(args.secrets_dir()),
        task_sockets: task_sockets.clone(),
        docker_socket: docker.as_ref().map(|(socket, _)| socket.path().into()),
        clock,
        audit: audit.clone(),
        api_streams,
        api_port,
        tasks: tasks.child(),
    };
    let lab = args.lab.then_some(LabSettings { certificate_expiry: args.lab_cert_expiry });
    let host = NodeHost::new(setup, lab);
    let resume = host.resume();
    let api = tasks.child();
    let served =
        ApiServer::new(Arc::new(host.clone()), EngineSettings { socket: engine }, audit.clone(), api.child());
    api.spawn(served.clone().serve_socket(listener));
    if let Some((_, listener)) = docker {
        api.spawn(served.clone().serve_socket(listener));
    }
    api.spawn(served.clone().serve_nodes(streams_of_nodes));
    let cluster_socket = cluster.map(|(socket, listener)| {
        api.spawn(served.clone().serve_cluster_socket(listener));
        socket
    });
    api.spawn(served.clone().serve_tasks(task_listeners));
    if let Some(tcp) = tcp {
        info!(addr = %tcp.local_addr()?, "started API listener on TCP, which accepts client certificates while this node is a manager");
        api.spawn(served.serve_tcp(tcp, api_names(&args.api_names)));
    } else {
        api.spawn_until_stopped(api_port::serve(served, api_names(&args.api_names), listeners_of_cluster));
    }
    if let Some(listener) = metrics {
        info!(addr = %listener.local_addr()?, "started metrics listener");
        let host = host.clone();
        let page: metrics::serve::MakePage = Arc::new(move || {
            let host = host.clone();
            Box::pin(async move { host.metrics().await })
        });
        api.spawn_until_stopped(metrics::serve::serve(listener, page, api.clone()));
    }
    // Waits until the node has resumed its membership in the cluster. The API is already available during this time,
    // and reports the state `pending`.
    resume.await;
    if let Some(installation) = installation {
        tasks.spawn_until_stopped(host.clone().report_to_supervisor(installation));
    }
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        warn!(%error, "could not notify the service manager");
    }
    info!(socket = %socket.path().display(), version = model::program::version(), "daemon is ready");
    wait_for_signal().await?;
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]); // the notification is optional
    info!("stopping");
    let stop = async {
        host.stop().await;
        api.stop().await;
        // All API requests have ended, so no more audit records can be added.
        audit.close().await;
        tasks.stop().await;
    };
    if tokio::time::timeout(STOP_WAIT, stop).await.is_err() {
        warn!("shutdown timed out");
    }
    [Some(socket), cluster_socket].into_iter().flatten().for_each(ApiSocket::close);
    task_sockets.close_all();
    info!("stopped");
    Ok(())
}

/// Listens on `cluster.sock`, which shows the containers of all nodes. An error is only logged, because the daemon also
/// works without this socket.
fn listen_cluster(args: &Args, stored: &mut StoredListeners) -> Option<(ApiSocket, UnixListener)> {
    match ApiSocket::listen(&args.host().cluster_socket(), args.group.as_deref(), stored) {
        Ok(listening) => Some(listening),
        Err(error) => {
            warn!(
                error = format!("{error:#}"),
                "could not create the socket for the containers of all nodes"
            );
            None
        }
    }
}

/// Listens on the socket for containers that mount `docker.sock`. Its file is never deleted, not even by a reboot: the engine
/// can start these containers before the daemon, and would create a folder instead.
fn listen_docker(args: &Args, stored: &mut StoredListeners) -> Option<(ApiSocket, UnixListener)> {
    let path = std::path::absolute(args.state_dir().join("docker.sock")).ok()?;
    let warn = |error: &anyhow::Error| {
        warn!(
            error = format!("{error:#}"),
            "could not create docker.sock, so containers get the engine's socket"
        );
    };
    ApiSocket::listen(&path, None, stored).inspect_err(warn).ok()
}

fn api_names(options: &[String]) -> ApiServerNames {
    let mut names = ApiServerNames::default();
    for name in options {
        match name.parse() {
            Ok(address) => drop(names.addresses.insert(address)),
            Err(_) => drop(names.names.insert(name.clone())),
        }
    }
    names
}

fn engine_socket(engine: &EngineOption) -> Option<std::path::PathBuf> {
    match engine {
        EngineOption::None => None,
        EngineOption::Socket(host) => Some(host.socket().to_path_buf()),
        EngineOption::Auto => Path::new(ENGINE_SOCKET).exists().then(|| ENGINE_SOCKET.into()),
    }
}

async fn wait_for_signal() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}
