//! Applies the options for lists to a service spec: removes and adds entries, such as labels, mounts and secrets.

use model::engine_api::container::{ContainerSpec, Device, DnsConfig, Ulimit};
use model::engine_api::service::ServiceSpec;

use super::lists::RepeatableFlags;
use super::removals::RemoveFlags;
use crate::parse::device::DeviceOption;
use crate::parse::ulimit::UlimitOption;
use crate::service_spec::lists::{update_hosts, update_keyed, update_map, update_strings, update_variables};
use crate::service_spec::networks::{ResolvedNetwork, update_networks};
use crate::service_spec::placement::{update_constraints, update_generic_resources, update_preferences};
use crate::service_spec::ports::update_ports;
pub use crate::service_spec::references::ResolvedReference;
use crate::service_spec::references::{set_credential_config, update_configs, update_secrets};
use crate::service_spec::{self, setting_error};

/// Objects to which the options refer by name. Their IDs are requested from the daemon before the spec is edited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedReferences {
    pub secrets: Vec<ResolvedReference>,
    pub configs: Vec<ResolvedReference>,
    /// IDs of the networks in `RepeatableFlags::networks`, in the same order.
    pub networks: Vec<String>,
    /// IDs of the networks in `RemoveFlags::networks`.
    pub networks_removed: Vec<String>,
    /// Config that `--credential-spec` refers to.
    pub credential_config: Option<ResolvedReference>,
}

/// Applies the options that add or remove entries of a service spec, such as labels, networks and ports. `resolved`
/// contains the IDs of the objects that the options name.
pub fn apply(
    spec: &mut ServiceSpec,
    items: &RepeatableFlags,
    removals: &RemoveFlags,
    resolved: &ResolvedReferences,
) -> anyhow::Result<()> {
    update_map(&mut spec.labels, &items.labels, &removals.labels);
    let networks = items.networks.iter().zip(&resolved.networks);
    let networks: Vec<_> = networks.map(|(network, id)| ResolvedNetwork { network, id }).collect();
    let removed = resolved.networks_removed.iter().chain(&removals.networks);
    update_networks(spec, &networks, &removed.map(String::as_str).collect::<Vec<_>>())?;
    if !items.ports.is_empty() || !removals.ports.is_empty() {
        let ports: Vec<_> = items.ports.iter().flat_map(|ports| ports.0.iter().cloned()).collect();
        update_ports(spec, &ports, |port| removals.ports.iter().any(|removal| removal.matches(port)));
    }
    let template = &mut spec.task_template;
    update_constraints(template, &items.constraints, &removals.constraints);
    update_preferences(template, &items.preferences, &removals.preferences);
    update_generic_resources(template, &items.generic_resources, &removals.generic_resources)?;

    let container = service_spec::container(spec);
    apply_to_container(container, items, removals)?;
    update_secrets(container, &resolved.secrets, &removals.secrets);
    update_configs(container, &resolved.configs, &removals.configs);
    if let Some(config) = &resolved.credential_config {
        set_credential_config(container, config);
    }
    Ok(())
}

fn apply_to_container(
    container: &mut ContainerSpec,
    items: &RepeatableFlags,
    removals: &RemoveFlags,
) -> anyhow::Result<()> {
    update_map(&mut container.labels, &items.container_labels, &removals.container_labels);
    update_map(&mut container.sysctls, &items.sysctls, &removals.sysctls);
    update_variables(&mut container.env, &items.env, &removals.env);
    let mounts = &items.mounts;
    if (1..mounts.len()).any(|at| mounts[..at].iter().any(|other| other.target == mounts[at].target)) {
        return Err(setting_error("duplicate mount target"));
    }
    update_keyed(&mut container.mounts, |mount| &mount.target, mounts, &removals.mounts);
    let ulimits: Vec<Ulimit> = items.ulimits.iter().map(UlimitOption::to_ulimit).collect();
    update_keyed(&mut container.ulimits, |ulimit| &ulimit.name, &ulimits, &removals.ulimits);
    let devices: Vec<Device> = items.devices.iter().map(DeviceOption::to_device).collect();
    update_keyed(&mut container.devices, |device| &device.path_in_container, &devices, &removals.devices);
    update_keyed(&mut container.devices, |device| &device.path_on_host, &[], &removals.devices);
    update_strings(&mut container.groups, &items.groups, &removals.groups);
    update_strings(&mut container.security_opt, &items.security_options, &removals.security_options);
    apply_dns(&mut container.dns_config, items, removals);
    update_hosts(&mut container.hosts, &items.hosts, &removals.hosts);
    Ok(())
}

fn apply_dns(config: &mut Option<DnsConfig>, items: &RepeatableFlags, removals: &RemoveFlags) {
    let servers_removed: Vec<String> = removals.dns.iter().map(ToString::to_string).collect();
    let mut changed = config.clone().unwrap_or_default();
    update_strings(&mut changed.nameservers, &items.dns, &servers_removed);
    update_strings(&mut changed.search, &items.dns_search, &removals.dns_search);
    update_strings(&mut changed.options, &items.dns_options, &removals.dns_options);
    if config.is_some() || changed != DnsConfig::default() {
        *config = Some(changed);
    }
}
