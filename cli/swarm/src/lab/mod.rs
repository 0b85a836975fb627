//! A lab: a disposable cluster of real daemons on this machine, for experiments and tests.
//!
//! - `up`, `down`, `status`, `fault`: one file for each group of commands.
//! - `hello`: the example service of a new lab.
//! - `tasks`: process tasks, which run independently of the daemons. `record`: the files of a lab. `process`:
//!   identifies the processes of a lab. `network`: loopback addresses. `select`: the lab that a command concerns.
//!
//! Each node of a lab is a daemon with its own loopback address, state directory and socket. A lab keeps running after
//! its terminal is closed, until `down` removes it. `down` removes all of the lab, even after a crash.

mod down;
mod fault;
mod hello;
mod network;
mod process;
mod record;
mod select;
mod status;
mod tasks;
mod up;

use std::process::ExitCode;

use system::paths::DaemonSocket;

use crate::client::ClientError;
use process::ProcessState;
use record::LabName;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: LabCommand,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum LabCommand {
    /// Create and start a lab
    Up(up::Args),
    /// List the nodes of a lab
    #[command(visible_alias = "ls")]
    Status(status::Args),
    /// Stop and remove a lab
    Down(down::Args),
    /// Disconnect each of the given nodes from all other nodes
    Cut(fault::Args),
    /// Reconnect nodes
    Heal(fault::Args),
    /// Kill the daemons of one or more nodes
    Kill(fault::Args),
    /// Pause the daemons of one or more nodes
    Pause(fault::Args),
    /// Resume the daemons of one or more nodes
    Resume(fault::Args),
    /// Restart the daemons of one or more nodes
    Restart(fault::Args),
    /// Run a task of the example service
    #[command(hide = true)]
    Hello,
}

/// Runs a command for a lab. `daemon` is the socket of the daemon to which other commands connect. If it belongs to a
/// lab, the command concerns this lab by default.
pub fn run(args: Args, daemon: Option<&DaemonSocket>) -> anyhow::Result<ExitCode> {
    let current = daemon.and_then(name_of);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        match args.verb {
            LabCommand::Up(args) => up::run(args).await,
            LabCommand::Status(args) => status::run(args, current).await,
            LabCommand::Down(args) => down::run(args, current).await,
            LabCommand::Cut(args) => fault::cut(args, current).await,
            LabCommand::Heal(args) => fault::heal(args, current).await,
            LabCommand::Kill(args) => fault::kill(args, current).await,
            LabCommand::Pause(args) => fault::pause(args, current).await,
            LabCommand::Resume(args) => fault::resume(args, current).await,
            LabCommand::Restart(args) => fault::restart(args, current).await,
            LabCommand::Hello => hello::serve(),
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the name of the lab that the daemon with this socket belongs to.
pub fn name_of(socket: &DaemonSocket) -> Option<LabName> {
    let nodes = |name: &LabName| record::read(name).map(|record| record.nodes).unwrap_or_default();
    let is_it = |name: &LabName| nodes(name).iter().any(|node| node.host() == *socket);
    record::all().into_iter().find(is_it)
}

/// Explains how to select a running lab, if a command has failed because it found no daemon at the default address.
pub fn hint(error: &anyhow::Error) -> Option<String> {
    let ClientError::Unreachable { host, .. } = error.chain().find_map(|cause| cause.downcast_ref())? else {
        return None;
    };
    if *host != DaemonSocket::default_for_this_user().to_string() {
        return None;
    }
    record::all().iter().find_map(|name| {
        let nodes = record::read(name).ok()?.nodes;
        let node = nodes.iter().find(|node| node.process_state() == ProcessState::Running)?;
        Some(format!("Lab {name} is running. Select it with: export SWARM_HOST={}", node.host()))
    })
}
