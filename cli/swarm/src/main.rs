//! `swarm`: the daemon of a node (`swarm daemon`) and its command-line client, in one program.
//!
//! - `arguments`: command tree and global options. `overview`: text of `swarm --help`. `command/`: implementation of
//!   the commands. `progress/`: progress of services and nodes that a command waits for.
//! - `output/`: formatting of output. `parse/`: parsing of option values. `prompt`: input of keys and passphrases.
//!   `exit`: exit codes.
//! - `service_spec/`: builds and changes the specs of services.
//! - `client`: requests to the daemon. `context`: address of the daemon. `start`: starts a daemon in the background.
//! - `stack/`: loads Compose files. `load_view/`: tables and graphs of the cluster's load.
//! - `dashboard/`: serves the dashboard to the browser. `lab/`: a disposable cluster of several nodes on this machine.
//! - `setup/`: installs Swarm on other machines. `releases`: downloads releases.
//!
//! The crate `daemon` runs the node. On other systems than Linux, the program is only a client.

mod arguments;
mod client;
mod command;
mod context;
mod dashboard;
mod exit;
#[cfg(target_os = "linux")]
mod lab;
mod load_view;
mod output;
mod overview;
mod parse;
mod polling;
mod progress;
mod prompt;
mod releases;
mod service_spec;
mod setup;
mod stack;
mod start;

use std::process::ExitCode;

use clap::error::ErrorKind;
use model::error_chain::Report;

use arguments::{Arguments, ClusterCommand, Command};
use client::ApiClient;
use context::endpoint::DaemonEndpoint;
use context::store::ContextStore;
use exit::{CommandFailure, ExitReason};
use output::note;

fn main() -> ExitCode {
    // The daemon also starts this program as its traffic process and as the supervisor of a process task. This check
    // comes first, because each process task has its own supervisor, which must start fast and use little memory.
    #[cfg(target_os = "linux")]
    if let Some(code) = daemon::run_child_process() {
        return code;
    }
    match arguments::parse() {
        Ok(arguments) => report_result(run(arguments)),
        Err(error) => {
            // clap also returns an error for `--help` and `--version`. If the text cannot be written, there is no other
            // place to report the failure.
            let _ = error.print();
            match error.kind() {
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitReason::Done.into(),
                _ => ExitReason::Usage.into(),
            }
        }
    }
}

/// Prints the error of a command, and returns the exit code of the program.
fn report_result(result: anyhow::Result<ExitCode>) -> ExitCode {
    match result {
        Ok(code) => code,
        Err(error) => {
            note(&Report(error.as_ref()).to_string());
            #[cfg(target_os = "linux")]
            if let Some(hint) = lab::hint(&error) {
                note(&hint);
            }
            ExitReason::for_error(&error).into()
        }
    }
}

fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let selection = arguments.daemon_selection();
    // The current context does not matter for a new cluster.
    if let Command::Cluster(command) | Command::Swarm { command } = &arguments.command
        && let ClusterCommand::Init(args) = &**command
        && let Some(machine) = &args.machine
    {
        client::block_on(command::init::run_over_ssh(args.clone(), machine.clone()))?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Command::Cluster(command) | Command::Swarm { command } = &arguments.command
        && let ClusterCommand::Restore(args) = &**command
        && args.target.is_selected()
        && !args.operands.is_empty()
    {
        client::block_on(command::restore::lost_cluster::run_over_ssh(args))?;
        return Ok(ExitCode::SUCCESS);
    }
    match arguments.command {
        #[cfg(target_os = "linux")]
        Command::Daemon(args) => return run_daemon(*args, selection),
        Command::Machine { command } => command::machine::run(command)?,
        Command::Uninstall(args) => client::block_on(command::uninstall::run(args, &selection))?,
        Command::Context { command } => command::context::run(command, &selection)?,
        Command::Stack { command: command::stack::Command::Config(args) } => {
            client::block_on(command::stack::run_config(args))?
        }
        Command::Stack { command: command::stack::Command::Add(args) } => command::stack::run_add(&args)?,
        Command::Dashboard(args) => {
            let client = ApiClient::for_endpoint(context::endpoint(&selection)?);
            let context = context::selected_context(&selection, &ContextStore::of_this_user())?;
            let name = context.filter(|name| name != context::DEFAULT);
            #[cfg(target_os = "linux")]
            let name = name.or_else(|| Some(lab::name_of(client.endpoint().socket()?)?.to_string()));
            let options = context::options_in_new_terminal(&selection)?;
            client::block_on(command::dashboard::run(args, &client, name, options))?
        }
        #[cfg(target_os = "linux")]
        Command::Lab(args) => {
            // An unusable context does not matter here, because these commands find the daemons of a lab themselves.
            let endpoint = context::endpoint(&selection).ok();
            return lab::run(args, endpoint.as_ref().and_then(|endpoint| endpoint.socket()));
        }
        Command::Completion(args) => command::documents::completion(args)?,
        Command::Man(args) => command::documents::man(args)?,
        Command::Help(args) => command::help::run(args)?,
        command => {
            let client = ApiClient::for_endpoint(context::endpoint(&selection)?);
            let client = client.with_options(context::options_in_new_terminal(&selection)?);
            let client = if only_displays_state(&command) { client.or_last_known_state() } else { client };
            check_single_node(&command, client.endpoint())?;
            return client::block_on(async {
                client.prepare().await?;
                let result = run_api_command(command, &client).await;
                client.explain_missing_leader(result).await
            });
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Refuses a command that changes the connected node if the context can connect to several nodes.
fn check_single_node(command: &Command, endpoint: &DaemonEndpoint) -> Result<(), CommandFailure> {
    use ClusterCommand::{Init, Join, Leave, Restore, Unlock};
    if let Command::Cluster(command) | Command::Swarm { command } = command
        && matches!(**command, Init(_) | Join(_) | Leave(_) | Restore(_) | Unlock(_))
        && let DaemonEndpoint::Context(context) = endpoint
        && let [first, _, ..] = &context.managers()[..]
    {
        return Err(CommandFailure::usage(format!(
            "this command changes one node, but the context {} has several. Select one, for example with --host {first}",
            context.name
        )));
    }
    Ok(())
}

/// Returns `true` if a command prints the state of objects in the cluster and ends. Without a leader, such a command
/// prints the last known state.
fn only_displays_state(command: &Command) -> bool {
    use command::{job, network, node, secret_and_config, service, stack, task};
    match command {
        Command::Node { command } => {
            matches!(command, node::Command::Ls(_) | node::Command::Inspect(_) | node::Command::Ps(_))
        }
        Command::Service { command } => {
            use service::Command::{Explain, History, Inspect, Ls, Ps};
            matches!(command, Explain(_) | History(_) | Inspect(_) | Ls(_) | Ps(_))
        }
        Command::Stack { command } => {
            use stack::Command::{History, Ls, Ps, Services};
            matches!(command, History(_) | Ls(_) | Ps(_) | Services(_))
        }
        Command::Job(args) => matches!(args.command, Some(job::Command::Ls(_) | job::Command::History(_))),
        Command::Task { command } => matches!(command, task::Command::Ls(_) | task::Command::Inspect(_)),
        Command::Network { command } => {
            matches!(**command, network::Command::Ls(_) | network::Command::Inspect(_))
        }
        Command::Secret { command } => {
            use secret_and_config::secret::Command::{History, Inspect, Ls};
            matches!(**command, History(_) | Inspect(_) | Ls(_))
        }
        Command::Config { command } => {
            use secret_and_config::config::Command::{History, Inspect, Ls};
            matches!(**command, History(_) | Inspect(_) | Ls(_))
        }
        _ => false,
    }
}

/// Runs a command that sends requests to the daemon.
async fn run_api_command(command: Command, client: &ApiClient) -> anyhow::Result<ExitCode> {
    match command {
        Command::Cluster(command) | Command::Swarm { command } => match *command {
            ClusterCommand::Init(args) => command::init::run(args, client).await?,
            ClusterCommand::Join(args) => command::join::run(args, client).await?,
            ClusterCommand::JoinToken(args) => command::join_token::run(args, client).await?,
            ClusterCommand::Leave(args) => command::leave::run(args, client).await?,
            ClusterCommand::Backup(args) => command::backup::run(args, client).await?,
            ClusterCommand::Restore(args) => command::restore::run(args, client).await?,
            ClusterCommand::Unlock(args) => command::unlock::run(args, client).await?,
            ClusterCommand::UnlockKey(args) => command::unlock_key::run(args, client).await?,
            ClusterCommand::Update(args) if args.is_empty() => return Ok(print_help(&["update"])),
            ClusterCommand::Update(args) => command::update::run(args, client).await?,
            ClusterCommand::Ca(args) => command::ca::run(args, client).await?,
        },
        Command::Doctor(args) => command::doctor::run(args, client).await?,
        Command::Notify { command } => command::notify::run(command, client).await?,
        Command::Info(args) => command::info::run(args, client).await?,
        Command::Node { command } => command::node::run(command, client).await?,
        Command::Service { command } => command::service::run(command, client).await?,
        Command::Rollout { command } => command::rollout::run(command, client).await?,
        Command::Stack { command } => command::stack::run(command, client).await?,
        Command::Task { command } => command::task::run(command, client).await?,
        Command::Job(args) => return command::job::run(args, client).await,
        Command::Exec(args) => return command::exec::run(args, client).await,
        Command::Top(args) => command::load::top::run(args, client).await?,
        Command::Run(args) => return command::run::run(*args, client).await,
        Command::Cp(args) => return command::cp::run(args, client).await,
        Command::PortForward(args) => command::port_forward::run(args, client).await?,
        Command::Http(args) => command::http::run(args, client).await?,
        Command::Entry(args) => command::entry::run(args, client).await?,
        Command::Registry { command } => command::registry::run(command, client).await?,
        Command::Volume { command } => command::volume::run(command, client).await?,
        Command::ClientCert { command } => command::client_cert::run(command, client).await?,
        Command::Audit(args) => command::audit::run(args, client).await?,
        Command::Secret { command } => command::secret_and_config::secret::run(*command, client).await?,
        Command::Config { command } => command::secret_and_config::config::run(*command, client).await?,
        Command::Mesh { command } => command::mesh::run(command, client).await?,
        Command::Network { command } => command::network::run(*command, client).await?,
        Command::Image { command } => command::image::run(command, client).await?,
        Command::Events(args) => command::events::run(args, client).await?,
        Command::Upgrade(args) => command::upgrade::run(args, client).await?,
        Command::Raft { command } => command::raft::run(command, client).await?,
        Command::Gossip { command } => command::gossip::run(command, client).await?,
        Command::Debug { command } => command::debug::run(command, client).await?,
        Command::Version(args) => command::version::run(args, client).await?,
        #[cfg(target_os = "linux")]
        Command::Daemon(_) | Command::Lab(_) => unreachable!("`run` handles these commands"),
        Command::Context { .. }
        | Command::Dashboard(_)
        | Command::Machine { .. }
        | Command::Uninstall(_)
        | Command::Completion(_)
        | Command::Man(_)
        | Command::Help(_) => {
            unreachable!("`run` handles these commands")
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the help of a command that the user has called without any option, and returns the exit code for invalid
/// usage. `path` contains the names of the command and its parent commands.
fn print_help(path: &[&str]) -> ExitCode {
    let mut root = arguments::tree();
    root.build();
    let command = path.iter().fold(&mut root, |command, name| {
        command.find_subcommand_mut(name).expect("`path` only contains names of commands")
    });
    note(&command.render_help().to_string());
    ExitReason::Usage.into()
}

#[cfg(target_os = "linux")]
fn run_daemon(args: arguments::DaemonArgs, selection: context::DaemonSelection) -> anyhow::Result<ExitCode> {
    use anyhow::Context;
    use context::endpoint::DaemonAddress;

    let host = match selection.host {
        None => None,
        Some(DaemonAddress::Socket(host)) => Some(host),
        Some(DaemonAddress::Tcp(..) | DaemonAddress::Ssh(_)) => {
            let text = "--host must be a local socket for `swarm daemon`. Use --api-addr HOST:PORT to serve the API on TCP";
            return Err(CommandFailure::usage(text).into());
        }
    };
    if args.new_session {
        nix::unistd::setsid().context("cannot start a new session")?;
    }
    daemon::run(daemon::Args { host, ..args.daemon })
}
