//! Selects the daemon that a command connects to: a local socket, an SSH address, or a TCP address with certificates.
//!
//! The first of these settings applies: `--host`, `--context`, `SWARM_HOST`, `SWARM_ACCESS`, `SWARM_CONTEXT`, the context
//! selected with `swarm context use`, the local socket of the current user's daemon.
//!
//! `access_line` is the format of `SWARM_ACCESS`. `store` reads and writes contexts on disk.
//! `endpoint` contains the address of a daemon and the certificates. `machines`, `managers`: the addresses of a context.

pub mod access_line;
pub mod endpoint;
pub mod machines;
pub mod managers;
pub mod ssh;
pub mod store;

use anyhow::Context as _;
use dashboard::cluster_options::ClusterOptions;
use system::paths::DaemonSocket;

use self::access_line::{ACCESS_VARIABLE, AccessLine};
use self::endpoint::{DaemonAddress, DaemonEndpoint, TlsFiles};
use self::store::ContextStore;
use crate::exit::CommandFailure;

/// Name of the predefined context, which selects the local socket of the current user's daemon.
pub const DEFAULT: &str = "default";

/// Options and environment variables that select the daemon to connect to.
#[derive(Clone, Debug, Default)]
pub struct DaemonSelection {
    pub host: Option<DaemonAddress>,
    /// `true` if `host` comes from the option `--host`, `false` if it comes from `SWARM_HOST`. `--context` takes
    /// precedence over `SWARM_HOST`, but cannot be combined with `--host`.
    pub host_is_given: bool,
    pub context: Option<String>,
    pub tls: TlsFiles,
}

/// Returns the name of the context to use, or `None` if the address in `asked.host` takes precedence over all contexts.
pub fn selected_context(selection: &DaemonSelection, store: &ContextStore) -> anyhow::Result<Option<String>> {
    if selection.host_is_given && selection.context.is_some() {
        return Err(CommandFailure::usage("--host and --context cannot be used together").into());
    }
    if selection.host_is_given || (selection.host.is_some() && selection.context.is_none()) {
        return Ok(None);
    }
    let of_line = AccessLine::is_in_environment().then(|| ACCESS_VARIABLE.into());
    let named = selection.context.clone().or(of_line).or_else(|| std::env::var("SWARM_CONTEXT").ok());
    let named = match named.filter(|name| !name.is_empty()) {
        Some(name) => Some(name),
        None => store.current()?,
    };
    Ok(Some(named.unwrap_or_else(|| DEFAULT.into())))
}

/// Returns the options that a `swarm` command in a new terminal needs to connect to the daemon that `selection`
/// selects. Returns no options if the command connects to this daemon by default. If an environment variable such as
/// `SWARM_HOST` has selected the daemon, options replace it, because the new terminal may not have this variable.
pub fn options_in_new_terminal(selection: &DaemonSelection) -> anyhow::Result<ClusterOptions> {
    let store = ContextStore::of_this_user();
    let current = store.current().ok().flatten().unwrap_or_else(|| DEFAULT.into());
    let arguments = match selected_context(selection, &store)? {
        Some(name) if name == current => Vec::new(),
        Some(name) => vec!["--context".into(), name],
        None => match endpoint(selection)? {
            DaemonEndpoint::Socket(socket)
                if current == DEFAULT && socket == DaemonSocket::default_for_this_user() =>
            {
                Vec::new()
            }
            // The certificates are in the default folder, so the command finds them without further options.
            DaemonEndpoint::Tcp { host, port, files, .. }
                if files == TlsFiles::in_folder(&store::config_dir()) =>
            {
                vec!["--host".into(), DaemonAddress::Tcp(host, port).to_string()]
            }
            endpoint => {
                let options = endpoint.options();
                options.iter().map(|option| option.to_string_lossy().into_owned()).collect()
            }
        },
    };
    Ok(ClusterOptions::new(arguments))
}

/// Returns the address and the TLS settings of the daemon that `selection` selects.
pub fn endpoint(selection: &DaemonSelection) -> anyhow::Result<DaemonEndpoint> {
    let store = ContextStore::of_this_user();
    match selected_context(selection, &store)? {
        None => match &selection.host {
            Some(address) => DaemonEndpoint::at(address, &selection.tls),
            None => Ok(DaemonEndpoint::Socket(DaemonSocket::default_for_this_user())),
        },
        Some(name) if name == DEFAULT => Ok(DaemonEndpoint::Socket(DaemonSocket::default_for_this_user())),
        Some(name) if name == ACCESS_VARIABLE => {
            Ok(DaemonEndpoint::Context(managers::ContextManagers::from_environment()?.into()))
        }
        Some(name) => {
            let found = store.find(&name)?;
            let address: DaemonAddress =
                found.host().parse().with_context(|| format!("invalid address in context {name}"))?;
            let first = DaemonEndpoint::at(&address, &found.tls_files())
                .with_context(|| format!("cannot use context {name}"))?;
            if found.belongs_to_docker || first.socket().is_some() {
                return Ok(first);
            }
            Ok(DaemonEndpoint::Context(managers::ContextManagers::of(&found).into()))
        }
    }
}
