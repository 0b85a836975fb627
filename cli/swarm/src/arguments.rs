//! Command tree and global options of the command line.
//!
//! Cluster commands have two forms: `swarm init` and `swarm swarm init`. The second form matches `docker swarm init`.

use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::command::{
    audit, backup, ca, client_cert, context, cp, dashboard, debug, doctor, documents, entry, events, exec,
    gossip, help, http, image, info, init, job, join, join_token, leave, load, machine, mesh, network, node,
    notify, port_forward, raft, registry, restore, rollout, run, secret_and_config, service, stack, task,
    uninstall, unlock, unlock_key, update, upgrade, version, volume,
};
use crate::context::DaemonSelection;
use crate::context::endpoint::{DaemonAddress, TlsFiles};
use crate::{exit, overview};

/// Run services on a cluster of Linux machines
///
/// Create a cluster with `swarm init`, add machines with `swarm join`, and list them with `swarm node ls`.
#[derive(Clone, Debug, Parser)]
#[command(name = "swarm", version = model::program::version(), after_help = exit::HELP, subcommand_required = true, arg_required_else_help = true)]
#[command(infer_long_args = false, disable_help_subcommand = true, max_term_width = 120)]
pub struct Arguments {
    /// Daemon to connect to: unix:///PATH, ssh://USER@HOST or tcp://HOST:PORT
    /// [default: the current context, or this user's local socket]
    #[arg(
        short = 'H',
        long,
        env = "SWARM_HOST",
        hide_env_values = true,
        value_name = "ADDRESS",
        display_order = 900
    )]
    pub host: Option<DaemonAddress>,

    #[arg(skip)]
    pub host_is_given: bool,

    /// Name of the context to use (overrides SWARM_HOST, SWARM_ACCESS and SWARM_CONTEXT)
    #[arg(short, long, value_name = "CONTEXT", display_order = 901)]
    pub context: Option<String>,

    #[command(flatten)]
    pub tls: TlsFiles,

    #[command(subcommand)]
    pub command: Command,
}

impl Arguments {
    /// Returns the options that select the daemon to connect to.
    pub fn daemon_selection(&self) -> DaemonSelection {
        DaemonSelection {
            host: self.host.clone(),
            host_is_given: self.host_is_given,
            context: self.context.clone(),
            tls: self.tls.clone(),
        }
    }
}

/// Returns the complete command tree. Every command accepts `--host`, except `service create` and `run`. These two
/// commands accept the daemon's address only as `-H`, because Docker uses `--host NAME:ADDRESS` for host entries.
pub fn tree() -> clap::Command {
    let root = Arguments::command();
    let host = root.get_arguments().find(|argument| argument.get_id() == "host");
    let host = host.expect("`Arguments` defines the option `host`").clone();
    overview::replace_help(root.mut_subcommands(|command| with_host(command, &host)))
}

fn with_host(command: clap::Command, host: &clap::Arg) -> clap::Command {
    let is_taken = command.get_arguments().any(|argument| argument.get_long() == Some("host"));
    let own = if is_taken { host.clone().long(None) } else { host.clone() };
    command.arg(own).mut_subcommands(|command| with_host(command, host))
}

/// Parses the command line. clap also returns an error for `--help` and `--version`.
pub fn parse() -> Result<Arguments, clap::Error> {
    let matches = tree().try_get_matches().map_err(with_tip)?;
    let mut arguments = Arguments::from_arg_matches(&matches)?;
    let host = innermost_host(&matches);
    arguments.host_is_given = host.is_some();
    arguments.host = host.or(arguments.host);
    Ok(arguments)
}

/// Commands that users expect, for example from Docker, but that do not exist, and the commands to use instead.
const OTHER_NAMES: [(&str, &str); 7] = [
    ("login", "`swarm registry login`"),
    ("logs", "`swarm service logs`"),
    ("pause", "`swarm rollout pause`"),
    ("ps", "`swarm service ps` or `swarm task ls`"),
    ("restart", "`swarm service update --force`"),
    ("resume", "`swarm rollout resume`"),
    ("stats", "`swarm service stats`"),
];

/// Adds a tip with the right command to the error for a command in `OTHER_NAMES`, such as `ps`. clap itself only
/// suggests commands and options with similar names, and prefers `--publish-rm` to `--publish-add`.
fn with_tip(mut error: clap::Error) -> clap::Error {
    let option = |kind| match error.get(kind) {
        Some(ContextValue::String(option)) => Some(option.as_str()),
        _ => None,
    };
    if let Some(unknown) = option(ContextKind::InvalidArg)
        && option(ContextKind::SuggestedArg) == Some(&format!("{unknown}-rm"))
    {
        let add = format!("{unknown}-add");
        error.insert(ContextKind::SuggestedArg, ContextValue::String(add));
        error.remove(ContextKind::Usage);
    }
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    if let Some((_, meant)) = OTHER_NAMES.iter().find(|(name, _)| name == unknown) {
        error.remove(ContextKind::SuggestedSubcommand);
        let tip = format!("use {meant}").into();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    error
}

/// Returns the value of `--host` that is closest to the end of the command line, because each subcommand accepts this
/// option. Returns `None` if the command line does not contain it.
fn innermost_host(matches: &ArgMatches) -> Option<DaemonAddress> {
    let inner = matches.subcommand().and_then(|(_, matches)| innermost_host(matches));
    inner.or_else(|| match matches.value_source("host") {
        Some(ValueSource::CommandLine) => matches.get_one::<DaemonAddress>("host").cloned(),
        _ => None,
    })
}

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    #[command(flatten)]
    Cluster(Box<ClusterCommand>),

    /// Manage the cluster (`swarm swarm init` is the same as `swarm init`)
    #[command(hide = true, subcommand_required = true, arg_required_else_help = true)]
    Swarm {
        #[command(subcommand)]
        command: Box<ClusterCommand>,
    },

    Info(info::Args),

    /// Manage nodes
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Node {
        #[command(subcommand)]
        command: node::Command,
    },

    /// Manage services
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Service {
        #[command(subcommand)]
        command: service::Command,
    },

    /// Control updates, canary and blue-green rollouts
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Rollout {
        #[command(subcommand)]
        command: rollout::Command,
    },

    /// Deploy applications from Compose files
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Stack {
        #[command(subcommand)]
        command: stack::Command,
    },

    /// List and inspect tasks
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Task {
        #[command(subcommand)]
        command: task::Command,
    },

    Job(job::Args),

    Exec(exec::Args),

    Run(Box<run::Args>),

    Cp(cp::Args),
    PortForward(port_forward::Args),

    Http(http::Args),

    Entry(entry::Args),

    /// Manage the credentials for image registries
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Registry {
        #[command(subcommand)]
        command: registry::Command,
    },

    /// Manage secrets
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Secret {
        #[command(subcommand)]
        command: Box<secret_and_config::secret::Command>,
    },

    /// Manage configs
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Config {
        #[command(subcommand)]
        command: Box<secret_and_config::config::Command>,
    },

    /// Manage the data of services
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Volume {
        #[command(subcommand)]
        command: volume::Command,
    },

    /// Manage networks
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Network {
        #[command(subcommand)]
        command: Box<network::Command>,
    },

    /// Manage the images of all nodes
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Image {
        #[command(subcommand)]
        command: image::Command,
    },

    /// Show service connections on a node
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Mesh {
        #[command(subcommand)]
        command: mesh::Command,
    },

    Doctor(doctor::Args),

    /// Send problems to a chat or a phone
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Notify {
        #[command(subcommand)]
        command: notify::Command,
    },

    Dashboard(dashboard::Args),

    Top(load::top::Args),

    Events(events::Args),

    Upgrade(upgrade::Args),

    /// Show the state of the Raft group
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Raft {
        #[command(subcommand)]
        command: raft::Command,
    },

    /// Show which nodes are alive
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Gossip {
        #[command(subcommand)]
        command: gossip::Command,
    },

    /// Manage API client certificates
    #[command(subcommand_required = true, arg_required_else_help = true)]
    ClientCert {
        #[command(subcommand)]
        command: client_cert::Command,
    },

    Audit(audit::Args),

    /// Collect diagnostics
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Debug {
        #[command(subcommand)]
        command: debug::Command,
    },

    /// Manage contexts
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Context {
        #[command(subcommand)]
        command: context::Command,
    },

    Uninstall(uninstall::Args),

    /// Run one step of an installation on this machine
    #[command(hide = true, subcommand_required = true, arg_required_else_help = true)]
    Machine {
        #[command(subcommand)]
        command: machine::Command,
    },

    #[cfg(target_os = "linux")]
    Daemon(Box<DaemonArgs>),

    /// Run a disposable cluster on this machine
    #[cfg(target_os = "linux")]
    Lab(crate::lab::Args),

    Version(version::Args),

    Completion(documents::CompletionArgs),

    Man(documents::ManArgs),

    Help(help::Args),
}

#[derive(Clone, Debug, Subcommand)]
pub enum ClusterCommand {
    Init(init::Args),
    Join(join::Args),
    JoinToken(join_token::Args),
    Leave(leave::Args),
    Backup(backup::Args),
    Restore(restore::Args),
    Unlock(unlock::Args),
    UnlockKey(unlock_key::Args),
    Update(update::Args),
    Ca(ca::Args),
}

/// Run the daemon of this node
///
/// Other nodes connect to one UDP port, and local clients connect to a Unix socket (--host). Managers can also serve
/// the API over TCP, to clients with a certificate (`swarm update --api-port`).
/// The daemon runs until SIGTERM or SIGINT. If it is
/// started again with the same state directory, it continues as the same node.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm daemon
  swarm --host unix:///tmp/n1/swarm.sock daemon --state-dir /tmp/n1 --engine none --node-name n1
  SWARM_LOG=debug swarm daemon --log-format json")]
#[cfg(target_os = "linux")]
pub struct DaemonArgs {
    #[command(flatten)]
    pub daemon: daemon::Args,

    /// Start a new session, so that closing the terminal does not stop the daemon
    #[arg(long, hide = true)]
    pub new_session: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_for_commands_of_docker_name_the_right_command() {
        #[rustfmt::skip]
        let cases = [ // unknown command, tip
            ("login",                           "tip: use `swarm registry login`"),
            ("ps",                              "tip: use `swarm service ps` or `swarm task ls`"),
            ("servce",                          "similar subcommand"),
            ("service update --publish 80 web", "'--publish-add'"),
        ];
        for (command, tip) in cases {
            let words = ["swarm"].into_iter().chain(command.split(' '));
            let error = with_tip(tree().try_get_matches_from(words).expect_err("unknown command"));
            assert!(error.to_string().contains(tip), "{error}");
        }
    }
}
