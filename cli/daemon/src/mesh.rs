//! Starts the routing mesh of a node, and passes the daemon's options to its traffic process.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agent::agent::AgentHandle;
use agent::mesh::{LocalTasks, Mesh, MeshSettings};
use gossip::GossipHandle;
use model::identity::TrafficIdentity;
use model::object::NodeId;
use model::rate_limit::Pace;
use model::time::Clock;
use system::clock::{SystemClock, wait_for_pace};
use system::shutdown::BackgroundTasks;
use tokio::process::Child;
use traffic::process;
use transport::Transport;
use transport::quic::QuicTransport;

use super::args::{Args, LogFormat};
use super::log;
use super::running::NodeSetup;
use super::state::NodeFile;

/// Each update of the mesh copies all members. While a large cluster keeps changing, one update covers many events.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(2);
const MEMBERS_PAUSE_MAX: Duration = Duration::from_millis(500);
const MEMBERS_BURST: Duration = Duration::from_secs(2);

const JSON_LOG: &str = "--json-log";
const NEXT_VERSION: &str = "--simulate-next-version";

/// Starts the traffic process of a node, which receives its orders from the socket. Returns `None` in simulations,
/// which run it in their own process.
pub type TrafficStarter = Arc<dyn Fn(NodeId, OwnedFd) -> io::Result<Option<Child>> + Send + Sync>;

/// The parts of a node that its mesh uses.
pub struct MeshParts {
    pub identity: TrafficIdentity,
    pub transport: Arc<QuicTransport>,
    pub gossip: GossipHandle,
    pub agent: AgentHandle,
    pub attached: LocalTasks,
}

/// Starts the mesh. Published ports listen on all addresses of the machine. If the node itself uses a loopback address,
/// they listen only there, because other nodes run on the same machine.
pub fn start(
    setup: &NodeSetup,
    (node, file): (NodeId, &NodeFile),
    parts: MeshParts,
    tasks: &BackgroundTasks,
) -> Mesh {
    let MeshParts { identity, transport, gossip, agent, attached } = parts;
    let state_dir = setup.folder.path().to_owned();
    let start = setup.start_traffic.clone();
    let suspecting = transport.clone();
    let mesh = Mesh::start(MeshSettings {
        node,
        identity,
        state_dir,
        launch: Box::new(move |socket| start(node, socket)),
        agent,
        local_tasks: attached,
        open: Arc::new(move |peer, kind| {
            let transport = transport.clone();
            Box::pin(async move { transport.open(peer, kind).await })
        }),
        suspect: Arc::new(move |node| suspecting.suspect(node)),
        node_address: file.listen,
        listen: [file.listen.ip(), file.advertise.ip()].into_iter().find(|address| address.is_loopback()),
        tasks: tasks.clone(),
    });
    tasks.spawn_until_stopped(follow_members(gossip, mesh.clone()));
    mesh
}

async fn follow_members(gossip: GossipHandle, mesh: Mesh) {
    let mut pace = Pace::new(MEMBERS_BURST);
    loop {
        // A new subscription skips the events that the list already contains.
        let mut updates = gossip.subscribe();
        let members = gossip.members();
        mesh.set_nodes(members.iter().map(|member| (member.id.peer(), member.state.is_active())));
        pace.record(
            (PAUSE_PER_MEMBER * members.len() as u32).min(MEMBERS_PAUSE_MAX),
            SystemClock.monotonic(),
        );
        if updates.next().await.is_none() {
            return;
        }
        wait_for_pace(&pace).await;
    }
}

/// Passes the options that `traffic_main` reads.
pub fn traffic_starter(args: &Args) -> TrafficStarter {
    let flags = [(args.log_format == LogFormat::Json, JSON_LOG), (args.simulate_next_version, NEXT_VERSION)];
    let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.to_owned());
    let threads = args.traffic_threads.map(|threads| format!("{}{threads}", process::THREADS_OPTION));
    let options: Vec<String> = [args.log_level.clone()].into_iter().chain(flags).chain(threads).collect();
    let state_dir = args.state_dir();
    Arc::new(move |node, socket| process::spawn(&state_dir, node, &options, socket).map(Some))
}

pub fn traffic_main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let apply_options = |options: &[String]| {
        let has = |flag| options.iter().any(|option| option == flag);
        if has(NEXT_VERSION) {
            model::program::simulate_next_version();
        }
        let format = if has(JSON_LOG) { LogFormat::Json } else { LogFormat::Text };
        let _ = log::start(format, options.first().map_or("info", String::as_str), None); // the daemon has checked the rules
    };
    // The exit code is the only report, because the process has no output until a daemon is connected.
    if process::main(arguments, apply_options).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
