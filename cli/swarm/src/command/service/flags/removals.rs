//! Options of `swarm service update` that remove entries from the lists of a service, such as `--label-rm`.

use std::net::IpAddr;

use model::engine_api::service::Port;

use crate::parse::csv;
use crate::parse::publish::{self, PublishedPortOption};
use crate::service_spec::ports::{protocol, publish_mode};

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Removals (can be repeated)")]
pub struct RemoveFlags {
    /// Remove a label by its key
    #[arg(id = "label-rm", long, value_name = "KEY")]
    pub labels: Vec<String>,

    /// Remove a container label by its key
    #[arg(id = "container-label-rm", long, value_name = "KEY")]
    pub container_labels: Vec<String>,

    /// Remove an environment variable
    #[arg(id = "env-rm", long, value_name = "NAME")]
    pub env: Vec<String>,

    /// Remove a published port by its target port
    #[arg(id = "publish-rm", long, value_name = "TARGET[/PROTOCOL]", value_parser = PortRemoval::parse)]
    pub ports: Vec<PortRemoval>,

    /// Remove a mount by its target path
    #[arg(id = "mount-rm", long, value_name = "TARGET")]
    pub mounts: Vec<String>,

    /// Remove a network
    #[arg(id = "network-rm", long, value_name = "NETWORK")]
    pub networks: Vec<String>,

    /// Remove a secret
    #[arg(id = "secret-rm", long, value_name = "SECRET")]
    pub secrets: Vec<String>,

    /// Remove a configuration file
    #[arg(id = "config-rm", long, value_name = "CONFIG")]
    pub configs: Vec<String>,

    /// Remove a constraint
    #[arg(id = "constraint-rm", long, value_name = "CONSTRAINT")]
    pub constraints: Vec<String>,

    /// Remove a placement preference
    #[arg(id = "placement-pref-rm", long, value_name = "PREFERENCE", value_parser = crate::parse::service_value::placement_preference)]
    pub preferences: Vec<String>,

    /// Remove a Generic resource
    #[arg(id = "generic-resource-rm", long, value_name = "KIND")]
    pub generic_resources: Vec<String>,

    /// Remove a custom host-to-IP mapping
    #[arg(id = "host-rm", long, value_name = "NAME[:ADDRESS]")]
    pub hosts: Vec<String>,

    /// Remove a custom DNS server
    #[arg(id = "dns-rm", long, value_name = "ADDRESS")]
    pub dns: Vec<IpAddr>,

    /// Remove a DNS option
    #[arg(id = "dns-option-rm", long, value_name = "OPTION")]
    pub dns_options: Vec<String>,

    /// Remove a DNS search domain
    #[arg(id = "dns-search-rm", long, value_name = "DOMAIN")]
    pub dns_search: Vec<String>,

    /// Remove a previously added supplementary user group from the container
    #[arg(id = "group-rm", long, value_name = "GROUP")]
    pub groups: Vec<String>,

    /// Remove a Sysctl option
    #[arg(id = "sysctl-rm", long, value_name = "KEY")]
    pub sysctls: Vec<String>,

    /// Remove a ulimit option
    #[arg(id = "ulimit-rm", long, value_name = "NAME")]
    pub ulimits: Vec<String>,

    /// Remove a device by its path on the host or in the container
    #[arg(id = "device-rm", long, value_name = "PATH")]
    pub devices: Vec<String>,

    /// Remove a security option
    #[arg(id = "security-opt-rm", long, value_name = "OPTION")]
    pub security_options: Vec<String>,
}

/// Value of `--publish-rm`: removes the published ports with the same target port and protocol. The publish mode is
/// only compared if the user has specified it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortRemoval {
    pub ports: Vec<PublishedPortOption>,
    pub matches_mode: bool,
}

impl PortRemoval {
    fn parse(text: &str) -> anyhow::Result<Self> {
        let mode_counts = csv::is_long_form(text) && text.to_lowercase().contains("mode=");
        publish::parse(text)
            .map(|ports| Self { ports: ports.0, matches_mode: mode_counts })
            .map_err(anyhow::Error::msg)
    }

    pub fn matches(&self, port: &Port) -> bool {
        self.ports.iter().any(|removed| {
            removed.target == u64::from(port.target_port)
                && removed.protocol == protocol(port)
                && (!self.matches_mode || removed.mode == publish_mode(port))
        })
    }
}
