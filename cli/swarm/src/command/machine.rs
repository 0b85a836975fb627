//! `swarm machine`: the steps that run on a server during an installation or an upgrade, and for connections over SSH.
//!
//! Programs of other versions call these commands, so their names, options and output must stay compatible.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use anyhow::{Context, bail, ensure};
use install::checks::MachineReport;
use install::lock::InstallationLock;
use install::{docker_context, facts, firewall, layout, packages, ports};
use model::engine_api::system::LocalNodeState;
use serde_json::Value;
use system::paths::DaemonSocket;

use super::documents;
use super::edit::text;
use crate::client::{ApiClient, block_on};
use crate::context::ssh::{START_LINE, SYSTEM_SOCKET};
use crate::output::{note, print, print_line};
use crate::polling::StatePolling;

const COPY_BUFFER_BYTES: usize = 64 << 10;

#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Install this program and start its systemd unit
    Install {
        /// Also install missing packages, and let the user of sudo use the socket
        #[arg(long)]
        prepare: bool,
        /// Do not start or restart the daemon
        #[arg(long)]
        no_restart: bool,
    },
    /// Check whether this machine can be a node
    Check {
        /// Address of a manager
        #[arg(long)]
        manager: Option<SocketAddr>,
        /// Address that the node will advertise
        #[arg(long)]
        advertise_addr: Option<String>,
    },
    /// Open the ports of a node in the firewall
    OpenPorts,
    /// Close the ports that `open-ports` has opened
    ClosePorts,
    /// Respond to `probe` until the input ends
    Respond { address: SocketAddr },
    /// List the ports that do not respond
    Probe { peers: Vec<SocketAddr> },
    /// Connect standard input and output to the daemon
    DialStdio,
    /// Replace the program during an upgrade
    SuperviseUpgrade,
}

pub fn run(command: Command) -> anyhow::Result<()> {
    let _lock = match command {
        Command::Install { .. } | Command::Check { .. } | Command::OpenPorts | Command::ClosePorts => {
            InstallationLock::acquire()
        }
        // These commands run without the installation lock. `SuperviseUpgrade` runs `Install`, which
        // takes the lock itself.
        Command::Respond { .. } | Command::Probe { .. } | Command::DialStdio | Command::SuperviseUpgrade => {
            None
        }
    };
    match command {
        Command::Install { prepare, no_restart } => install(prepare, no_restart),
        Command::Check { manager, advertise_addr } => {
            let report = block_on(check(manager, advertise_addr))?;
            Ok(print_line(&serde_json::to_string(&report)?)?)
        }
        Command::OpenPorts => firewall::open(),
        Command::ClosePorts => firewall::close(),
        Command::Respond { address } => {
            ports::respond(address)?;
            print_line("")?;
            Ok(copy(io::stdin(), io::sink())?)
        }
        Command::Probe { peers } => Ok(print(&ports::unreachable(&peers).join("\n"))?),
        Command::DialStdio => dial_stdio(),
        Command::SuperviseUpgrade => install::upgrade::supervisor::supervise(),
    }
}

fn install(prepare: bool, no_restart: bool) -> anyhow::Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "the installation needs root: run the command with sudo");
    if prepare {
        packages::install_missing()?;
    }
    layout::install(documents::installed_files()?)?;
    if let Some(user) = layout::user_without_access().filter(|_| prepare) {
        layout::give_access(&user)?;
    }
    if no_restart {
        return Ok(());
    }
    if docker_context::create()? {
        note(&format!(
            "To use the cluster with `docker` on this machine, run `docker context use {}`.",
            docker_context::NAME
        ));
    }
    layout::restart()
}

async fn check(manager: Option<SocketAddr>, advertised: Option<String>) -> anyhow::Result<MachineReport> {
    let info = settled_info().await?;
    let node_id = text(&info, &["Swarm", "NodeID"]).to_owned();
    let chosen = advertised.as_deref().and_then(facts::own_address);
    let facts = facts::examine(!node_id.is_empty(), advertised)?;
    Ok(MachineReport {
        problems: facts.problems(),
        changes: facts.changes(),
        version: install::version().to_string(),
        node_id,
        is_manager: info["Swarm"]["ControlAvailable"] == true,
        address: chosen.or_else(|| ports::source_address(manager?).ok()),
    })
}

/// Returns the daemon's response to `/info`, or `null` without a daemon. Waits for the join of an interrupted command.
async fn settled_info() -> anyhow::Result<Value> {
    let client = ApiClient::new(DaemonSocket::from_socket(SYSTEM_SOCKET));
    let mut polling = StatePolling::new(Some(model::limits::JOIN_WAIT * 2));
    loop {
        let info: Value = match client.get("/info").await {
            Err(error) if error.is_unreachable() => {
                ensure!(
                    !system::paths::default_state_dir().join("node.json").exists(),
                    "the machine belongs to a cluster, but its daemon is stopped. Start it with `systemctl start swarm`"
                );
                return Ok(Value::Null);
            }
            info => info?,
        };
        let state = text(&info, &["Swarm", "LocalNodeState"]);
        match state.parse() {
            Ok(LocalNodeState::Active | LocalNodeState::Inactive) => return Ok(info),
            Ok(LocalNodeState::Pending) => polling.pause(std::time::Duration::MAX, "the node").await?,
            Ok(LocalNodeState::Error | LocalNodeState::Locked) | Err(_) => {
                bail!("the machine belongs to a cluster, and its state is {state}. Run `swarm info` on it")
            }
        }
    }
}

fn dial_stdio() -> anyhow::Result<()> {
    let daemon = UnixStream::connect(SYSTEM_SOCKET)
        .context("the daemon does not respond. Check it with `systemctl status swarm`")?;
    // Write to the file descriptor directly, because the line buffer of `Stdout` would hold back incomplete lines.
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    output.write_all(START_LINE.as_bytes())?;
    let requests = daemon.try_clone()?;
    std::thread::spawn(move || {
        let _ = copy(io::stdin(), &requests); // the response can still arrive
        requests.shutdown(Shutdown::Write)
    });
    Ok(copy(&daemon, output)?)
}

/// `io::copy` uses `splice`, which locks a pipe while it waits for a socket. The reader of the pipe would block.
fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            length => to.write_all(&buffer[..length])?,
        }
    }
}
