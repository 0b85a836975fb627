//! Converts `ipv4_address` to the service label with the fixed addresses, and checks them against the file.
//!
//! Not here: the subnets of external networks, and conflicts with other stacks. The manager checks them.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::anyhow;
use model::engine_api::service::Mode;
use model::object::cidr::from_number;
use model::object::network::Subnet;
use model::object::ports::{EndpointMode, EndpointSpec};
use model::object::{Cidr, ServiceMode, ServiceSpec};
use model::policy::conflicts::check_spec;
use model::policy::fixed_address::{FIXED_ADDRESS_LABEL, check_fixed_address};

use super::StackContext;
use super::value::StackValue;

const KEY: &str = "ipv4_address";

/// Returns the label with the fixed addresses of the service `key`. It also contains those in `deploy.labels`.
pub fn label(
    stack: &StackContext<'_>,
    key: &str,
    service: StackValue<'_>,
    mode: &Mode,
) -> Option<(String, String)> {
    let deploy = service.section("deploy");
    let mut addresses = Vec::from_iter(deploy.pairs("labels").remove(FIXED_ADDRESS_LABEL));
    for (network, settings) in service.section("networks").members() {
        let Some(address) = settings.parsed(KEY, str::parse::<Ipv4Addr>) else { continue };
        let endpoint = deploy.text("endpoint_mode").parse().unwrap_or_default();
        let checked = check_modes(service_mode(mode), endpoint, address)
            .and_then(|()| check_subnet(stack, network, address.into()))
            .and_then(|()| check_unique(stack, key, address));
        if let Err(error) = checked {
            settings.error(KEY, format!("{error:#}"));
        }
        addresses.push(address.to_string());
    }
    addresses.sort();
    addresses.dedup();
    (!addresses.is_empty()).then(|| (FIXED_ADDRESS_LABEL.to_owned(), addresses.join(",")))
}

/// Checks that a service with these modes can have a fixed address.
fn check_modes(mode: ServiceMode, endpoint: EndpointMode, address: Ipv4Addr) -> anyhow::Result<()> {
    let spec = ServiceSpec {
        labels: [(FIXED_ADDRESS_LABEL.into(), address.to_string())].into(),
        mode,
        endpoint: Some(EndpointSpec { mode: endpoint, ports: Vec::new() }),
        ..ServiceSpec::default()
    };
    check_spec(&spec, Default::default()).map_err(anyhow::Error::from)
}

/// Returns a mode with the same number of tasks at a time.
fn service_mode(mode: &Mode) -> ServiceMode {
    match (&mode.replicated, &mode.replicated_job) {
        (Some(replicated), _) => ServiceMode::Replicated { replicas: replicated.replicas.unwrap_or(1) },
        (_, Some(job)) => ServiceMode::Replicated { replicas: job.max_concurrent.unwrap_or(1) },
        (None, None) => ServiceMode::Global,
    }
}

fn check_subnet(stack: &StackContext<'_>, key: &str, address: IpAddr) -> anyhow::Result<()> {
    let network = stack.file.section("networks").section(key);
    if network.flag("external") == Some(true) {
        return Ok(());
    }
    let mut subnets = network.section("ipam").items("config").filter_map(subnet);
    match subnets.find(|own| own.subnet.contains(address)) {
        Some(subnet) => check_fixed_address(&subnet, address),
        None => Err(anyhow!(
            "the fixed address {address} is in no subnet of the network `{key}`. Add its subnet to `ipam.config` of \
             the network, or choose another address"
        )),
    }
}

/// Returns the subnet that the cluster creates for an element of `ipam.config`.
fn subnet(pool: StackValue<'_>) -> Option<Subnet> {
    let subnet: Cidr = pool.text("subnet").parse().ok()?;
    let first_host = || from_number(subnet.is_ipv4(), subnet.first().checked_add(1)?);
    let gateway = pool.text("gateway").parse().ok().or_else(first_host)?;
    let reserved = pool.pairs("aux_addresses").into_iter();
    let reserved = reserved.filter_map(|(name, address)| Some((name, address.parse().ok()?))).collect();
    Some(Subnet { subnet, range: None, gateway, reserved })
}

/// Returns an error if an earlier service in the file has the same address, so that a conflict is reported once.
fn check_unique(stack: &StackContext<'_>, key: &str, address: Ipv4Addr) -> anyhow::Result<()> {
    let has_address = |service: &StackValue<'_>| {
        let networks = service.section("networks").members();
        networks.iter().any(|(_, settings)| settings.text(KEY).parse() == Ok(address))
    };
    let services = stack.file.section("services").members();
    match services.iter().take_while(|(other, _)| *other != key).find(|(_, service)| has_address(service)) {
        Some((other, _)) => Err(anyhow!(
            "the service `{other}` already has the fixed address {address}. Choose another address"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::stack::convert::tests::convert::TestFiles;

    fn file(networks: &str, deploy: &str) -> TestFiles {
        TestFiles::new(&format!(
            "services:
  db: {{image: db, networks: {{back: {{ipv4_address: 10.1.0.2}}}}}}
  web: {{image: web, networks: {{{networks}}}, deploy: {{{deploy}}}}}
networks:
  back: {{ipam: {{config: [{{subnet: 10.1.0.0/24, ip_range: 10.1.0.128/25, aux_addresses: {{a: 10.1.0.9}}}}]}}}}
  other: {{external: true}}
"
        ))
    }

    #[test]
    fn fixed_addresses_become_a_label() {
        let request = file("other: {ipv4_address: 10.2.0.3}, back: {ipv4_address: 10.1.0.3}", "").request();
        assert_eq!(request["Services"][1]["Spec"]["Labels"]["swarm.ipv4-address"], "10.1.0.3,10.2.0.3");
    }

    #[test]
    fn unusable_fixed_addresses_are_reported_with_their_line() {
        #[rustfmt::skip]
        let cases = [ // network, address, keys of `deploy`, part of the error
            ("back",    "10.1.0",     "",                     "invalid `ipv4_address`"),
            ("back",    "10.1.1.3",   "",                     "is in no subnet of the network `back`"),
            ("default", "10.1.0.3",   "",                     "Add its subnet to `ipam.config`"),
            ("back",    "10.1.0.0",   "",                     "is the first address"),
            ("back",    "10.1.0.1",   "",                     "is the gateway"),
            ("back",    "10.1.0.9",   "",                     "is an auxiliary address"),
            ("back",    "10.1.0.255", "",                     "is the broadcast address"),
            ("back",    "10.1.0.2",   "",                     "the service `db` already has"),
            ("back",    "10.1.0.3",   "replicas: 2",          "Use one replica"),
            ("back",    "10.1.0.3",   "mode: global",         "Use one replica"),
            ("back",    "10.1.0.3",   "endpoint_mode: dnsrr", "Remove the mode dnsrr"),
        ];
        for (network, address, deploy, expected) in cases {
            let error = file(&format!("{network}: {{ipv4_address: {address}}}"), deploy).error("shop");
            assert!(
                error.contains("compose.yaml:3:") && error.contains(expected),
                "{address} {deploy}: {error}"
            );
        }
    }
}
