//! Options of `swarm daemon`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use model::object::resources::GenericStock;
use model::object::service::RuntimeKind;
use system::paths::{self, DaemonSocket};

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Directory for the state of this node [default: /var/lib/swarm for root, $XDG_STATE_HOME/swarm for other users]
    #[arg(long, value_name = "DIR", env = "SWARM_STATE_DIR", hide_env_values = true)]
    pub state_dir: Option<PathBuf>,

    /// Always serve the API on this TCP address, instead of the port of `swarm update --api-port`
    #[arg(long, value_name = "HOST:PORT", env = "SWARM_API_ADDR", hide_env_values = true)]
    pub api_addr: Option<String>,

    /// Additional name or IP address of the API over TCP, for its certificate (can be repeated)
    #[arg(long = "api-name", value_name = "NAME|IP")]
    pub api_names: Vec<String>,

    /// Serve Prometheus metrics at http://HOST:PORT/metrics, without authentication (Docker uses port 9323)
    #[arg(long, value_name = "HOST:PORT", env = "SWARM_METRICS_ADDR", hide_env_values = true)]
    pub metrics_addr: Option<String>,

    /// Send traces to this OpenTelemetry collector (OTLP over HTTP)
    #[arg(
        long,
        value_name = "http://HOST:PORT",
        env = "OTEL_EXPORTER_OTLP_ENDPOINT",
        hide_env_values = true
    )]
    pub trace_endpoint: Option<String>,

    /// Group for the Unix socket [default: swarm, if this group exists]
    #[arg(long, value_name = "GROUP", env = "SWARM_GROUP", hide_env_values = true)]
    pub group: Option<String>,

    /// Do not create the second socket `cluster.sock`, on which Docker tools show the containers of all nodes
    #[arg(long, env = "SWARM_NO_CLUSTER_SOCKET", hide_env_values = true)]
    pub no_cluster_socket: bool,

    /// Directory for secrets and configs of tasks, not shared with other daemons (mounts a tmpfs if the directory is on
    /// a disk) [default: below /run/swarm for root, $XDG_RUNTIME_DIR/swarm for other users]
    #[arg(long, value_name = "DIR")]
    pub secrets_dir: Option<PathBuf>,

    /// Docker Engine of this node (auto: /var/run/docker.sock if it exists)
    #[arg(
        long,
        value_name = "auto|none|unix:///PATH",
        default_value = "auto",
        env = "SWARM_ENGINE",
        hide_env_values = true
    )]
    pub engine: EngineOption,

    /// Runtime for tasks: container, process or fake (can be repeated) [default: process, and container if there is a
    /// Docker Engine]
    #[arg(
        long = "runtime",
        value_name = "RUNTIME",
        env = "SWARM_RUNTIMES",
        hide_env_values = true,
        value_delimiter = ','
    )]
    pub runtimes: Vec<RuntimeKind>,

    /// Label of this node, available in constraints as `engine.labels.KEY` (can be repeated)
    #[arg(long = "label", value_name = "KEY=VALUE")]
    pub labels: Vec<KeyValue>,

    /// Advertise a generic resource that tasks can reserve: KIND=3 for an amount, or KIND=NAME for a named unit (can be
    /// repeated)
    #[arg(long = "generic-resource", value_name = "KIND=VALUE")]
    pub generic_resources: Vec<KeyValue>,

    /// Format of log lines
    #[arg(long, value_enum, default_value_t = LogFormat::Text, env = "SWARM_LOG_FORMAT", hide_env_values = true)]
    pub log_format: LogFormat,

    /// Logging level: error, warn, info, debug, trace, or rules such as `info,raft=debug`
    #[arg(long, value_name = "RULES", default_value = "info", env = "SWARM_LOG", hide_env_values = true)]
    pub log_level: String,

    /// Name of this node in the cluster [default: the machine's host name]
    #[arg(long, value_name = "NAME", env = "SWARM_NODE_NAME", hide_env_values = true)]
    pub node_name: Option<String>,

    /// Serve the API for fault injection that `swarm lab` uses
    #[arg(long, hide = true)]
    pub lab: bool,

    /// Validity of node certificates in a lab, which can be a few seconds (the API requires at least one hour)
    #[arg(long, hide = true, requires = "lab", value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub lab_cert_expiry: Option<Duration>,

    /// Program for `swarm node reboot`, so that tests cannot reboot their machine
    #[arg(long, hide = true, value_name = "PATH", default_value = "reboot", env = "SWARM_REBOOT_PROGRAM")]
    pub reboot_program: PathBuf,

    /// Act as the next version of the program, for tests of upgrades
    #[arg(long, hide = true, requires = "lab")]
    pub simulate_next_version: bool,

    /// Number of threads of the traffic process, for tests on small machines
    #[arg(long, hide = true, value_name = "NUMBER", requires = "lab")]
    pub traffic_threads: Option<usize>,

    /// Socket on which the daemon serves its API. `main` copies the global option `--host` to this field.
    #[arg(skip)]
    pub host: Option<DaemonSocket>,
}

impl Args {
    pub fn host(&self) -> DaemonSocket {
        self.host.clone().unwrap_or_else(DaemonSocket::default_for_this_user)
    }

    pub fn secrets_dir(&self) -> PathBuf {
        self.secrets_dir.clone().unwrap_or_else(|| paths::secrets_dir(&self.state_dir()))
    }

    pub fn state_dir(&self) -> PathBuf {
        self.state_dir.clone().unwrap_or_else(paths::default_state_dir)
    }
}

/// Value of an option in the form `KEY=VALUE`. Without `=`, the value is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: String,
    pub value: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not KEY=VALUE: the key is missing")]
pub struct MissingKeyError {
    text: String,
}

impl FromStr for KeyValue {
    type Err = MissingKeyError;

    fn from_str(text: &str) -> Result<Self, MissingKeyError> {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        match key.trim() {
            "" => Err(MissingKeyError { text: text.into() }),
            key => Ok(Self { key: key.into(), value: value.into() }),
        }
    }
}

/// Combines the values of `--generic-resource` into one entry per kind: an amount (`ssd=3`), or the set of all named
/// units (`gpu=a` and `gpu=b`).
pub fn generic_stock(options: &[KeyValue]) -> anyhow::Result<BTreeMap<String, GenericStock>> {
    let mut stock = BTreeMap::new();
    for KeyValue { key, value } in options {
        anyhow::ensure!(!value.is_empty(), "generic resource {key} has no value");
        let next = match (stock.remove(key), value.parse::<u64>()) {
            (None, Ok(amount)) => GenericStock::Count(amount),
            (None, Err(_)) => GenericStock::Named([value.clone()].into()),
            (Some(GenericStock::Named(mut names)), Err(_)) => {
                names.insert(value.clone());
                GenericStock::Named(names)
            }
            (Some(_), _) => anyhow::bail!("generic resource {key} has an amount and other values"),
        };
        stock.insert(key.clone(), next);
    }
    Ok(stock)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineOption {
    /// The node uses the default socket of the Docker Engine if this socket exists.
    Auto,
    /// The node uses no Docker Engine and cannot run containers.
    None,
    Socket(DaemonSocket),
}

impl FromStr for EngineOption {
    type Err = paths::DaemonSocketError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "none" => Ok(Self::None),
            address => address.parse().map(Self::Socket),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Readable text
    Text,
    /// One JSON object per line
    Json,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stock(given: &[&str]) -> Result<BTreeMap<String, GenericStock>, String> {
        let given: Vec<KeyValue> = given.iter().map(|text| text.parse().expect("key and value")).collect();
        generic_stock(&given).map_err(|error| error.to_string())
    }

    #[test]
    fn generic_resource_is_an_amount_or_a_set_of_names() {
        let names = |names: &[&str]| GenericStock::Named(names.iter().map(|name| name.to_string()).collect());
        assert_eq!(stock(&["ssd=3"]), Ok([("ssd".into(), GenericStock::Count(3))].into()));
        assert_eq!(stock(&["gpu=a", "gpu=b"]), Ok([("gpu".into(), names(&["a", "b"]))].into()));
        for wrong in [&["gpu=a", "gpu=2"][..], &["ssd=3", "ssd=4"], &["ssd"]] {
            assert!(stock(wrong).is_err(), "{wrong:?}");
        }
        assert!("=x".parse::<KeyValue>().is_err());
    }
}
