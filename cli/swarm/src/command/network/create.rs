//! `swarm network create`: creates a network of the cluster or of the node's Docker Engine.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::engine_api::network::{CreateRequest, Ipam, IpamConfig, NetworkCreated};
use model::object::Cidr;
use model::object::network::NETWORK_DRIVER;

use crate::client::ApiClient;
use crate::exit::CommandFailure;
use crate::output::{note, print_line};
use crate::parse::pair;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Name of the network
    pub name: String,

    /// Driver to manage the network (overlay: network of the cluster, others: network of the node's Docker Engine)
    #[arg(short, long, default_value = NETWORK_DRIVER)]
    pub driver: String,

    /// Set metadata on a network
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = pair::label)]
    pub labels: Vec<(String, String)>,

    /// Set driver specific options
    #[arg(short, long = "opt", value_name = "KEY=VALUE", value_parser = pair::label)]
    pub options: Vec<(String, String)>,

    /// Enable manual container attachment (`docker run --network`)
    #[arg(long)]
    pub attachable: bool,

    /// Block connections to hosts outside of the cluster, for tasks that are only on internal networks
    #[arg(long)]
    pub internal: bool,

    /// Create routing-mesh network
    #[arg(long)]
    pub ingress: bool,

    /// Accepted for compatibility with Docker: the driver determines the scope (swarm or local)
    #[arg(long)]
    pub scope: Option<String>,

    #[command(flatten)]
    pub addresses: SubnetFlags,
}

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Addresses")]
pub struct SubnetFlags {
    /// Subnet in CIDR format that represents a network segment [default: next free subnet of the address pools]
    #[arg(long = "subnet", value_name = "CIDR")]
    pub subnets: Vec<String>,

    /// Allocate container ip from a sub-range
    #[arg(long = "ip-range", value_name = "CIDR")]
    pub ranges: Vec<String>,

    /// IPv4 or IPv6 gateway for the subnet [default: first address of the subnet]
    #[arg(long = "gateway", value_name = "ADDRESS")]
    pub gateways: Vec<String>,

    /// Auxiliary IPv4 or IPv6 addresses, which are reserved and never assigned to tasks
    #[arg(long = "aux-address", value_name = "NAME=ADDRESS", value_parser = pair::label)]
    pub reserved: Vec<(String, String)>,

    /// Enable or disable IPv4 address assignment
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true")]
    #[arg(require_equals = true, action = clap::ArgAction::Set)]
    pub ipv4: bool,

    /// Enable or disable IPv6 address assignment
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true")]
    #[arg(require_equals = true, action = clap::ArgAction::Set)]
    pub ipv6: bool,

    /// IP Address Management Driver (only default is supported)
    #[arg(long, default_value = "default")]
    pub ipam_driver: String,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let ipam = Ipam {
        driver: args.addresses.ipam_driver.clone(),
        options: BTreeMap::new(),
        config: subnet_configs(&args.addresses)?,
    };
    let request = CreateRequest {
        name: args.name,
        driver: args.driver,
        scope: args.scope.unwrap_or_default(),
        internal: args.internal,
        attachable: args.attachable,
        ingress: args.ingress,
        config_only: false,
        options: args.options.into_iter().collect(),
        labels: args.labels.into_iter().collect(),
        enable_ipv4: Some(args.addresses.ipv4).filter(|enabled| !enabled),
        enable_ipv6: Some(args.addresses.ipv6).filter(|enabled| *enabled),
        ipam: Some(ipam),
        config_from: None,
    };
    let created: NetworkCreated = client.post_for("/networks/create", &request).await?;
    if !created.warning.is_empty() {
        note(&created.warning);
    }
    Ok(print_line(&created.id)?)
}

/// Returns the configuration of each subnet. Adds each IP range, gateway and auxiliary address to the subnet that
/// contains it.
fn subnet_configs(addresses: &SubnetFlags) -> Result<Vec<IpamConfig>, CommandFailure> {
    let subnets = addresses.subnets.iter();
    let mut configs: Vec<(Option<Cidr>, IpamConfig)> = subnets
        .map(|text| (text.parse().ok(), IpamConfig { subnet: text.clone(), ..IpamConfig::default() }))
        .collect();
    for range in &addresses.ranges {
        // The first address of the range selects the subnet. The daemon checks that the subnet contains the whole
        // range.
        let start = range.split_once('/').map_or(range.as_str(), |(start, _)| start);
        let config = config_of_subnet(&mut configs, start, "range", range)?;
        set_once(&mut config.ip_range, range, "ranges (--ip-range)", &config.subnet)?;
    }
    for gateway in &addresses.gateways {
        let config = config_of_subnet(&mut configs, gateway, "gateway", gateway)?;
        set_once(&mut config.gateway, gateway, "gateways (--gateway)", &config.subnet)?;
    }
    for (name, address) in &addresses.reserved {
        let config = config_of_subnet(&mut configs, address, "aux-address", address)?;
        config.auxiliary_addresses.insert(name.clone(), address.clone());
    }
    Ok(configs.into_iter().map(|(_, config)| config).collect())
}

/// Returns the configuration of the subnet that contains `address`.
fn config_of_subnet<'a>(
    configs: &'a mut [(Option<Cidr>, IpamConfig)],
    address: &str,
    what: &str,
    given: &str,
) -> Result<&'a mut IpamConfig, CommandFailure> {
    let none = || CommandFailure::usage(format!("no matching subnet for {what} {given}"));
    let address: IpAddr =
        address.parse().map_err(|_| CommandFailure::usage(format!("{what} {given} is not an address")))?;
    let has = |subnet: &Option<Cidr>| subnet.is_some_and(|subnet| subnet.contains(address));
    configs.iter_mut().find(|(subnet, _)| has(subnet)).map(|(_, config)| config).ok_or_else(none)
}

/// Sets a member of a subnet's configuration. Returns an error if the member already has a value.
fn set_once(member: &mut String, given: &str, what: &str, subnet: &str) -> Result<(), CommandFailure> {
    if member.is_empty() {
        member.push_str(given)
    } else {
        return Err(CommandFailure::usage(format!(
            "cannot configure multiple {what} on the same subnet ({subnet})"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct NetworkCommandLine {
        #[command(flatten)]
        addresses: SubnetFlags,
    }

    fn of(line: &str) -> Result<Vec<IpamConfig>, String> {
        let line = NetworkCommandLine::try_parse_from(["x"].into_iter().chain(line.split_whitespace()));
        subnet_configs(&line.map_err(|error| error.to_string())?.addresses).map_err(|error| error.to_string())
    }

    #[test]
    fn addresses_are_assigned_to_their_subnet() {
        let configs = of(
            "--subnet 10.1.0.0/16 --subnet 10.2.0.0/16 --gateway 10.2.0.9 --ip-range 10.1.4.0/24 --aux-address r=10.2.0.2",
        );
        let expected = vec![
            IpamConfig {
                subnet: "10.1.0.0/16".into(),
                ip_range: "10.1.4.0/24".into(),
                ..IpamConfig::default()
            },
            IpamConfig {
                subnet: "10.2.0.0/16".into(),
                gateway: "10.2.0.9".into(),
                auxiliary_addresses: [("r".into(), "10.2.0.2".into())].into(),
                ..IpamConfig::default()
            },
        ];
        assert_eq!(configs, Ok(expected));
        assert_eq!(of(""), Ok(vec![]));
        #[rustfmt::skip]
        let cases = [
            ("--gateway 10.2.0.9", "no matching subnet for gateway 10.2.0.9"),
            ("--subnet 10.1.0.0/16 --ip-range 10.2.0.0/24", "no matching subnet for range 10.2.0.0/24"),
            ("--subnet 10.1.0.0/16 --gateway x", "gateway x is not an address"),
            ("--subnet 10.1.0.0/16 --gateway 10.1.0.1 --gateway 10.1.0.2", "cannot configure multiple gateways (--gateway) on the same subnet (10.1.0.0/16)"),
        ];
        for (line, expected) in cases {
            assert_eq!(of(line), Err(expected.into()), "{line}");
        }
    }
}
