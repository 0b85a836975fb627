//! Address of a daemon, and the certificates that a client needs to connect to it over TCP.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::Context;
use system::paths::{DaemonSocket, DaemonSocketError};
use transport::tls::TlsClient;

use super::access_line::AccessLine;
use super::managers::ContextManagers;
use super::ssh::SshAddress;
use super::store;
use crate::exit::CommandFailure;

/// Address of a daemon, as given by `--host`, `SWARM_HOST` or a context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DaemonAddress {
    Socket(DaemonSocket),
    /// Host name or IP address, and port, of a daemon that serves its API over TCP.
    Tcp(String, u16),
    Ssh(SshAddress),
}

/// Default port of the API over TLS, the same as in Docker.
pub const PORT: u16 = 2376;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DaemonAddressError {
    #[error(transparent)]
    Socket(#[from] DaemonSocketError),
    #[error("invalid daemon address: the TCP form is tcp://HOST:PORT")]
    NotTcp,
    #[error("invalid address: the SSH form is ssh://[USER@]HOST[:PORT]")]
    NotSsh,
}

impl FromStr for DaemonAddress {
    type Err = DaemonAddressError;

    fn from_str(text: &str) -> Result<Self, DaemonAddressError> {
        if text.starts_with("ssh://") {
            return text.parse().map(Self::Ssh);
        }
        let Some(place) = text.strip_prefix("tcp://").or_else(|| text.strip_prefix("https://")) else {
            return Ok(Self::Socket(text.parse()?));
        };
        let (host, port) = host_and_port(place).ok_or(DaemonAddressError::NotTcp)?;
        Ok(Self::Tcp(host, port.unwrap_or(PORT)))
    }
}

pub fn host_and_port(place: &str) -> Option<(String, Option<u16>)> {
    let place = place.strip_suffix('/').unwrap_or(place);
    let (host, port) = match place.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, None),
        Some((host, rest)) => (host, Some(rest.strip_prefix(':')?)),
        // An IPv6 address without brackets leaves a colon in `port`, which is then invalid.
        None => match place.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (place, None),
        },
    };
    let port = port.map(str::parse).transpose().ok()?;
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-._:".contains(letter);
    let is_valid = !host.is_empty() && !host.starts_with('-') && port != Some(0) && host.chars().all(plain);
    is_valid.then(|| (host.into(), port))
}

pub(super) fn url_host(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.into() }
}

impl fmt::Display for DaemonAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(host) => host.fmt(f),
            Self::Tcp(host, port) => write!(f, "tcp://{}:{port}", url_host(host)),
            Self::Ssh(address) => address.fmt(f),
        }
    }
}

/// Paths of the client's TLS files, as given by the user. Paths that are not set have defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct TlsFiles {
    /// Use TLS and verify the remote (always enabled for TCP, accepted for compatibility with Docker)
    #[arg(long, display_order = 903)]
    pub tlsverify: bool,

    /// Trust certs signed only by this CA [default: ca.pem in $SWARM_CERT_PATH, $DOCKER_CERT_PATH or ~/.config/swarm]
    #[arg(long, value_name = "FILE", display_order = 904)]
    pub tlscacert: Option<PathBuf>,

    /// Path to TLS certificate file [default: cert.pem in the same directory]
    #[arg(long, value_name = "FILE", display_order = 905)]
    pub tlscert: Option<PathBuf>,

    /// Path to TLS key file [default: key.pem in the same directory]
    #[arg(long, value_name = "FILE", display_order = 906)]
    pub tlskey: Option<PathBuf>,
}

impl TlsFiles {
    /// Returns the paths of the CA certificate, client certificate and client key in `folder`, with Docker's file
    /// names.
    pub fn in_folder(folder: &Path) -> Self {
        Self {
            tlsverify: true,
            tlscacert: Some(folder.join("ca.pem")),
            tlscert: Some(folder.join("cert.pem")),
            tlskey: Some(folder.join("key.pem")),
        }
    }

    fn is_unset(&self) -> bool {
        self.tlscacert.is_none() && self.tlscert.is_none() && self.tlskey.is_none()
    }

    /// Sets missing paths to their defaults, and makes all paths absolute.
    fn with_defaults(self) -> Self {
        let folder = ["SWARM_CERT_PATH", "DOCKER_CERT_PATH"]
            .into_iter()
            .find_map(|name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from));
        let usual = Self::in_folder(&folder.unwrap_or_else(store::config_dir));
        // `swarm` prints commands that contain these paths. Absolute paths let users run the commands in any directory.
        let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
        Self {
            tlsverify: true,
            tlscacert: self.tlscacert.or(usual.tlscacert).map(absolute),
            tlscert: self.tlscert.or(usual.tlscert).map(absolute),
            tlskey: self.tlskey.or(usual.tlskey).map(absolute),
        }
    }

    /// Reads the certificates and the key, and creates a TLS client with them. All paths must be set.
    fn client(&self) -> anyhow::Result<TlsClient> {
        let read = |what: &str, path: &Option<PathBuf>| {
            let path = path.clone().unwrap_or_default();
            std::fs::read_to_string(&path).map_err(|error| {
                let text = format!(
                    "cannot read the {what} {}: {error}. Create one with `swarm client-cert create` on a manager, and pass it with --tlscacert, --tlscert and --tlskey, with SWARM_CERT_PATH, or in a context",
                    path.display()
                );
                anyhow::Error::from(CommandFailure::usage(text))
            })
        };
        let ca = read("CA certificate", &self.tlscacert)?;
        let certificate = read("client certificate", &self.tlscert)?;
        let key = model::object::sensitive::Sensitive::new(read("client key", &self.tlskey)?);
        Ok(TlsClient::new(&ca, Some((&certificate, key.reveal())))?)
    }
}

/// Address of a daemon, with the TLS settings that a connection over TCP needs.
#[derive(Clone, Debug)]
pub enum DaemonEndpoint {
    Socket(DaemonSocket),
    Tcp {
        host: String,
        port: u16,
        tls: TlsClient,
        files: TlsFiles,
    },
    Ssh(SshAddress),
    /// Any manager of a context.
    Context(Arc<ContextManagers>),
}

impl DaemonEndpoint {
    /// If `tls` names no files, the credentials in `SWARM_ACCESS` take precedence over the default files.
    pub fn at(address: &DaemonAddress, tls: &TlsFiles) -> anyhow::Result<Self> {
        Ok(match address {
            DaemonAddress::Socket(host) => Self::Socket(host.clone()),
            DaemonAddress::Ssh(address) => Self::Ssh(address.clone()),
            DaemonAddress::Tcp(host, port) if tls.is_unset() && AccessLine::is_in_environment() => {
                Self::Tcp {
                    host: host.clone(),
                    port: *port,
                    tls: AccessLine::from_environment()?.client()?,
                    files: tls.clone(),
                }
            }
            DaemonAddress::Tcp(host, port) => {
                let files = tls.clone().with_defaults();
                let tls = files.client().with_context(|| format!("cannot connect to {address}"))?;
                Self::Tcp { host: host.clone(), port: *port, tls, files }
            }
        })
    }

    /// Returns the local socket, or `None` for a remote daemon. Only a daemon with a local socket can be started by
    /// `swarm`.
    pub fn socket(&self) -> Option<&DaemonSocket> {
        match self {
            Self::Socket(host) => Some(host),
            Self::Tcp { .. } | Self::Ssh(_) | Self::Context(_) => None,
        }
    }

    /// Returns the address of the connected machine, if the connection uses SSH.
    pub fn ssh_address(&self) -> Option<SshAddress> {
        match self {
            Self::Ssh(address) => Some(address.clone()),
            Self::Context(context) => context.selected()?.ssh_address(),
            Self::Socket(_) | Self::Tcp { .. } => None,
        }
    }

    /// Returns the options with which another `swarm` command connects to this daemon.
    pub fn options(&self) -> Vec<OsString> {
        if let Self::Context(context) = self {
            return vec!["--context".into(), (&context.name).into()];
        }
        let mut options: Vec<OsString> = vec!["--host".into(), self.to_string().into()];
        if let Self::Tcp { files, .. } = self {
            options.push("--tlsverify".into());
            let files = [
                ("--tlscacert", &files.tlscacert),
                ("--tlscert", &files.tlscert),
                ("--tlskey", &files.tlskey),
            ];
            for (option, path) in files {
                options.extend(path.iter().flat_map(|path| [option.into(), path.into()]));
            }
        }
        options
    }
}

impl fmt::Display for DaemonEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(host) => host.fmt(f),
            Self::Tcp { host, port, .. } => DaemonAddress::Tcp(host.clone(), *port).fmt(f),
            Self::Ssh(address) => address.fmt(f),
            Self::Context(context) => match context.selected() {
                Some(selected) => selected.fmt(f),
                None => write!(f, "context {}", context.name),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daemon_addresses_are_parsed() {
        let tcp = |host: &str, port| Ok(DaemonAddress::Tcp(host.into(), port));
        #[rustfmt::skip]
        let cases = [
            ("tcp://m1:2376",         tcp("m1", 2376)),
            ("tcp://m1",              tcp("m1", 2376)),
            ("https://10.0.0.1:99/",  tcp("10.0.0.1", 99)),
            ("tcp://[::1]:2376",      tcp("::1", 2376)),
            ("tcp://[fe80::1]",       tcp("fe80::1", 2376)),
            ("tcp://",                Err(DaemonAddressError::NotTcp)),
            ("tcp://:2376",           Err(DaemonAddressError::NotTcp)),
            ("tcp://m1:0",            Err(DaemonAddressError::NotTcp)),
            ("tcp://m1:x",            Err(DaemonAddressError::NotTcp)),
            ("tcp://m 1:2",           Err(DaemonAddressError::NotTcp)),
            ("tcp://fd00::5",         Err(DaemonAddressError::NotTcp)),
            ("tcp://fd00:1:2376",     Err(DaemonAddressError::NotTcp)),
            ("ftp://m1",              Err(DaemonAddressError::Socket(DaemonSocketError::NotUnix))),
            ("unix:///run/a.sock",    Ok(DaemonAddress::Socket(DaemonSocket::from_socket("/run/a.sock")))),
        ];
        for (text, expected) in cases {
            let address = text.parse::<DaemonAddress>();
            assert_eq!(address, expected, "{text}");
            if let Ok(address) = address {
                assert_eq!(address.to_string().parse(), Ok(address), "{text}");
            }
        }
    }

    #[test]
    fn missing_certificate_file_is_reported() {
        let files = TlsFiles::in_folder(Path::new("/does/not/exist"));
        let error = DaemonEndpoint::at(&DaemonAddress::Tcp("m1".into(), 1), &files).unwrap_err();
        let text = format!("{error:#}");
        assert!(text.contains("/does/not/exist/ca.pem") && text.contains("client-cert create"), "{text}");
    }
}
