//! Converts networks, and the networks to which services are attached.

use std::collections::{BTreeMap, BTreeSet};

use model::engine_api::network::{CreateRequest, Ipam, IpamConfig};
use model::engine_api::task::NetworkAttachment;

use super::StackContext;
use super::group::shares_network;
use super::value::StackValue;

/// Names of the networks that Docker provides on each node. These networks do not support aliases.
pub const NODE_NETWORKS: [&str; 3] = ["bridge", "host", "none"];

/// Additional names that the `links` of other services give to a service. The key consists of the service and the
/// network on which the names are valid.
pub type LinkAliases<'a> = BTreeMap<(&'a str, &'a str), BTreeSet<&'a str>>;

/// Returns the networks that the stack creates: those that its services use, unless they are external.
pub fn networks(stack: &StackContext<'_>) -> Vec<CreateRequest> {
    let services = stack.file.section("services").members();
    let used: BTreeSet<&str> =
        services.iter().flat_map(|(_, service)| networks_of(*service)).map(|(key, _)| key).collect();
    let defined = stack.file.section("networks");
    let mut networks = defined.members();
    if defined.get("default").is_none() {
        networks.push(("default", defined.section("default")));
    }
    let is_created = |(key, network): &(&str, StackValue<'_>)| {
        used.contains(key) && network.flag("external") != Some(true)
    };
    networks.into_iter().filter(is_created).map(|(key, network)| request(stack, key, network)).collect()
}

fn request(stack: &StackContext<'_>, key: &str, network: StackValue<'_>) -> CreateRequest {
    let name = stack.full_name("networks", key);
    stack.check_name("networks", &name, network);
    let ipam = network.section("ipam");
    let config = |pool: StackValue<'_>| IpamConfig {
        subnet: pool.text("subnet"),
        ip_range: pool.text("ip_range"),
        gateway: pool.text("gateway"),
        auxiliary_addresses: pool.pairs("aux_addresses"),
    };
    // The cluster would reject an IPv6 subnet, because the loader does not apply `enable_ipv6`.
    let is_ipv4 = |pool: &StackValue<'_>| {
        let is_ipv6 = pool.text("subnet").contains(':');
        if is_ipv6 {
            pool.warning("subnet", "an IPv6 subnet has no effect: networks forward connections over IPv4");
        }
        !is_ipv6
    };
    let ipam = Ipam {
        driver: ipam.text("driver"),
        options: ipam.pairs("options"),
        config: ipam.checked_items("config", &POOL_KEYS).filter(is_ipv4).map(config).collect(),
    };
    CreateRequest {
        name,
        driver: "overlay".into(),
        internal: network.flag("internal").unwrap_or_default(),
        attachable: network.flag("attachable").unwrap_or_default(),
        options: network.pairs("driver_opts"),
        labels: stack.labels(network),
        ipam: (ipam != Ipam::default()).then_some(ipam),
        ..CreateRequest::default()
    }
}

const POOL_KEYS: [&str; 4] = ["subnet", "ip_range", "gateway", "aux_addresses"];

/// Returns the networks to which a service is attached, sorted by name.
pub fn attachments(stack: &StackContext<'_>, key: &str, service: StackValue<'_>) -> Vec<NetworkAttachment> {
    let mode = service.text("network_mode");
    if !mode.is_empty() {
        if service.get("networks").is_some() {
            service.error(
                "network_mode",
                "`network_mode` and `networks` exclude each other. Remove one of them",
            );
        }
        let own = (!shares_network(service))
            .then(|| NetworkAttachment { target: mode, ..NetworkAttachment::default() });
        return own.into_iter().collect();
    }
    let attachment = |(network, settings): (&str, StackValue<'_>)| {
        let target = stack.full_name("networks", network);
        let mut aliases = settings.texts("aliases");
        if !NODE_NETWORKS.contains(&target.as_str()) {
            aliases.push(key.to_owned());
            let links = stack.aliases.get(&(key, network)).into_iter().flatten();
            for alias in links.map(|alias| (*alias).to_owned()).chain([service.text("container_name")]) {
                if !alias.is_empty() && !aliases.contains(&alias) {
                    aliases.push(alias);
                }
            }
        }
        NetworkAttachment { target, aliases, driver_opts: settings.pairs("driver_opts") }
    };
    let mut attachments: Vec<NetworkAttachment> = networks_of(service).into_iter().map(attachment).collect();
    attachments.sort_by(|left, right| left.target.cmp(&right.target));
    attachments
}

/// Returns the networks of a service: the key of each network, and the service's settings for it, such as aliases. A
/// service without `networks` uses the network `default`. Returns nothing for a service with `network_mode`.
fn networks_of(service: StackValue<'_>) -> Vec<(&str, StackValue<'_>)> {
    let networks = service.section("networks");
    if !service.text("network_mode").is_empty() {
        Vec::new()
    } else if networks.members().is_empty() && !shares_network(service) {
        vec![("default", networks.section("default"))]
    } else {
        networks.members()
    }
}

/// Returns the names that `links` give to other services, such as `database` in `db:database`. All services on the
/// common networks can use these names.
pub fn link_aliases(file: StackValue<'_>) -> LinkAliases<'_> {
    let services = file.section("services");
    let mut aliases = LinkAliases::new();
    for (key, service) in services.members() {
        for link in service.items("links") {
            let text = link.as_text().unwrap_or_default();
            let (target, alias) = text.split_once(':').unwrap_or((text, text));
            if services.get(target).is_none() {
                link.error(
                    "",
                    format!("the service `{key}` links to `{target}`, which is not defined in `services`"),
                );
                continue;
            }
            let own: BTreeSet<&str> = networks_of(service).into_iter().map(|(network, _)| network).collect();
            let common = networks_of(services.section(target)).into_iter().map(|(network, _)| network);
            let common: Vec<&str> = common.filter(|network| own.contains(network)).collect();
            if common.is_empty() {
                let text =
                    format!("`links` has no effect: attach `{key}` and `{target}` to the same network");
                link.warning("", text);
            }
            for network in common {
                aliases.entry((target, network)).or_default().insert(alias);
            }
        }
    }
    aliases
}
