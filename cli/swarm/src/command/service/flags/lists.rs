//! Options that add entries to the lists of a service, and can be repeated. `swarm service create`, `swarm run` and
//! `swarm service update` share them. They have different names in `update`: `--label-add` instead of `--label`.

use std::path::PathBuf;

use clap::{ArgMatches, Args, FromArgMatches};
use model::engine_api::container::Mount;
use model::engine_api::task::GenericResource;

use crate::parse::device::{self, DeviceOption};
use crate::parse::network::{self, NetworkOption};
use crate::parse::publish::{self, PublishOption};
use crate::parse::secret_reference::{self, PayloadReference};
use crate::parse::service_value::{domain, generic_resource, host, ip, option, placement_preference, typed};
use crate::parse::ulimit::{self, UlimitOption};
use crate::parse::{environment, mount, pair};

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Lists (options can be repeated)")]
pub struct RepeatableFlags {
    /// Service labels
    #[arg(short, long = "label", value_name = "KEY=VALUE", value_parser = pair::label)]
    pub labels: Vec<(String, String)>,

    /// Container labels
    #[arg(long = "container-label", value_name = "KEY=VALUE", value_parser = pair::label)]
    pub container_labels: Vec<(String, String)>,

    /// Set environment variables (without a value, the value is copied from the current environment)
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = environment::variable)]
    pub env: Vec<String>,

    /// Publish a port as a node port: [PUBLISHED:]TARGET[/PROTOCOL], or
    /// published=,target=,protocol=,mode=ingress|host,host-ip=
    #[arg(short, long = "publish", value_name = "PORT", value_parser = publish::parse)]
    pub ports: Vec<PublishOption>,

    /// Attach a filesystem mount to the service: type=volume|bind|tmpfs|npipe|cluster|image,source=,target=,readonly,…
    #[arg(long = "mount", value_name = "MOUNT", value_parser = typed::<Mount>(mount::parse))]
    pub mounts: Vec<Mount>,

    /// Network attachments: NAME, or name=,alias=,driver-opt=KEY=VALUE
    #[arg(long = "network", value_name = "NETWORK", value_parser = network::parse)]
    pub networks: Vec<NetworkOption>,

    /// Specify secrets to expose to the service: NAME, or source=,target=,uid=,gid=,mode=,version=N,refresh=SIGNAL
    /// (target=env:NAME: set a variable; refresh: update running tasks without a restart)
    #[arg(long = "secret", value_name = "SECRET", value_parser = secret_reference::secret)]
    pub secrets: Vec<PayloadReference>,

    /// Specify configurations to expose to the service: NAME, or
    /// source=,target=,uid=,gid=,mode=,version=N,refresh=SIGNAL (refresh: update running tasks without a restart)
    #[arg(long = "config", value_name = "CONFIG", value_parser = secret_reference::config)]
    pub configs: Vec<PayloadReference>,

    /// Placement constraints, for example node.role==manager or node.labels.disk!=hdd
    #[arg(long = "constraint", value_name = "CONSTRAINT")]
    pub constraints: Vec<String>,

    /// Add a placement preference, for example spread=node.labels.rack
    #[arg(long = "placement-pref", value_name = "PREFERENCE", value_parser = placement_preference)]
    pub preferences: Vec<String>,

    /// User defined resources: an amount, or the name of a resource
    #[arg(long = "generic-resource", value_name = "KIND=VALUE", value_parser = typed::<GenericResource>(generic_resource))]
    pub generic_resources: Vec<GenericResource>,

    /// Set one or more custom host-to-IP mappings
    #[arg(long = "host", value_name = "NAME:ADDRESS", value_parser = host)]
    pub hosts: Vec<String>,

    /// Set custom DNS servers
    #[arg(long, value_name = "ADDRESS", value_parser = ip)]
    pub dns: Vec<String>,

    /// Set DNS options
    #[arg(long = "dns-option", value_name = "OPTION")]
    pub dns_options: Vec<String>,

    /// Set custom DNS search domains
    #[arg(long = "dns-search", value_name = "DOMAIN", value_parser = domain)]
    pub dns_search: Vec<String>,

    /// Set one or more supplementary user groups for the container
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,

    /// Sysctl options
    #[arg(long = "sysctl", value_name = "KEY=VALUE", value_parser = option)]
    pub sysctls: Vec<(String, String)>,

    /// Ulimit options, for example nofile=1024:2048
    #[arg(long = "ulimit", value_name = "NAME=SOFT[:HARD]", value_parser = ulimit::parse)]
    pub ulimits: Vec<UlimitOption>,

    /// Add a host device to the container: HOST[:CONTAINER[:rwm]] (not available in Docker services)
    #[arg(long = "device", value_name = "DEVICE", value_parser = device::parse)]
    pub devices: Vec<DeviceOption>,

    /// Security options, for example no-new-privileges or seccomp=… (not available in Docker services)
    #[arg(long = "security-opt", value_name = "OPTION")]
    pub security_options: Vec<String>,
}

/// `--env-file`, an option of `swarm service create` and `swarm run`. `swarm service update` does not have it.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub struct EnvFiles {
    /// Read in a file of environment variables (can be repeated)
    #[arg(long = "env-file", value_name = "FILE")]
    pub env_files: Vec<PathBuf>,
}

/// The options of `RepeatableFlags` for `swarm service update`. Their names end in `-add`, and they have no short form.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AddFlags(pub RepeatableFlags);

impl Args for AddFlags {
    fn augment_args(command: clap::Command) -> clap::Command {
        let items = RepeatableFlags::augment_args(clap::Command::new("items"));
        items.get_arguments().fold(command, |command, item| {
            let long = format!("{}-add", item.get_long().expect("each option has a long name"));
            command.arg(item.clone().long(long).short(None).help_heading("Additions (can be repeated)"))
        })
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for AddFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        RepeatableFlags::from_arg_matches(matches).map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}
