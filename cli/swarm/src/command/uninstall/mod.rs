//! `swarm uninstall`: removes Swarm from this machine (`local`), or runs the same command on another machine.

#[cfg(target_os = "linux")]
mod local;

use crate::context::DaemonSelection;
use crate::context::ssh::SshAddress;
use crate::exit::CommandFailure;
use crate::output::print_text;
use crate::setup;

/// Remove Swarm from a machine
///
/// Leaves the cluster, and removes the program with its users, firewall rules and state. Docker, its images and all
/// volumes remain. The tasks of the node stop, so drain it first if they must not be interrupted.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm uninstall ssh://root@server3
  swarm uninstall                       # as root, on the machine itself")]
pub struct Args {
    /// Machine from which to remove Swarm [default: this machine]
    #[arg(value_name = "ssh://[USER@]HOST[:PORT]")]
    pub machine: Option<SshAddress>,

    /// Also remove the last manager, a manager that the quorum needs, or a node with the only current copy of a volume
    #[arg(short, long)]
    pub force: bool,
}

pub async fn run(args: Args, selection: &DaemonSelection) -> anyhow::Result<()> {
    let Some(address) = args.machine else {
        #[cfg(target_os = "linux")]
        if selection.host.is_none() && selection.context.is_none() {
            return local::run(args.force).await;
        }
        let option = if selection.context.is_some() { "--context" } else { "--host or SWARM_HOST" };
        let text = format!(
            "name the machine as an argument, and not with {option}: swarm uninstall ssh://USER@HOST"
        );
        return Err(CommandFailure::usage(text).into());
    };
    Ok(print_text(&setup::uninstall(&address, args.force).await?)?)
}
