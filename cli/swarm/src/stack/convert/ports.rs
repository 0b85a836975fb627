//! Converts the published ports of a service.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::engine_api::service::{EndpointSpec, Port};
use model::object::ports::{EndpointMode, PortProtocol, PublishMode};

use super::value::StackValue;
use crate::parse::publish::host_ip_label;

pub fn endpoint(service: StackValue<'_>) -> EndpointSpec {
    let mut ports: Vec<Port> = service.items("ports").map(port).collect();
    // Uses the same order as Docker's client, so that both create the same spec.
    ports.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));
    // Files list a port twice for `0.0.0.0` and `[::]`. Nodes always listen on both.
    ports.dedup_by(|one, other| one.published_port != 0 && one == other);
    let mode =
        service.section("deploy").parsed("endpoint_mode", |mode| mode.to_lowercase().parse::<EndpointMode>());
    EndpointSpec { mode: mode.map(|mode| mode.to_string()).unwrap_or_default(), ports }
}

fn port(port: StackValue<'_>) -> Port {
    let number = |key: &str| port.integer::<u16>(key).map(u32::from).unwrap_or_default();
    if port.get("target").is_none() {
        port.error("", "a port needs a `target`, which is the port in the container");
    }
    Port {
        name: String::new(),
        protocol: port.word::<PortProtocol>("protocol"),
        target_port: number("target"),
        published_port: number("published"),
        publish_mode: port.word::<PublishMode>("mode"),
    }
}

/// Converts an entry of `expose`. Keeps only the first port of a range, because proxies select the lowest port.
pub fn exposed(text: &str) -> Result<String, &'static str> {
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let first = range.split_once('-').map_or(range, |(first, _)| first).parse::<u16>().ok();
    let port = first.zip(protocol.to_lowercase().parse::<PortProtocol>().ok());
    port.map(|(port, protocol)| format!("{port}/{protocol}")).ok_or("write a port such as `80` or `53/udp`")
}

fn sort_key(port: &Port) -> (u32, u32, &str, &str) {
    (port.published_port, port.target_port, &port.protocol, &port.publish_mode)
}

/// Returns service labels with the IP addresses on which the nodes listen for published ports (`host_ip`). Docker's API
/// has no member for these addresses, and Docker's client ignores them.
pub fn host_ip_labels(service: StackValue<'_>) -> Vec<(String, String)> {
    let label = |port: StackValue<'_>| {
        let address: IpAddr =
            port.parsed("host_ip", |text| text.parse().map_err(|_| "write an IP address"))?;
        if address.is_unspecified() {
            return None;
        }
        let published = port.integer::<u16>("published").filter(|published| *published != 0);
        if published.is_none() {
            let text = "`host_ip` only applies to a published port. Remove it, or set `published`";
            port.error("host_ip", text);
        }
        Some((host_ip_label(published?.into()), address.to_string()))
    };
    let labels: Vec<_> = service.items("ports").filter_map(label).collect();
    check_shared_ports(service);
    labels
}

/// Reports published ports with several different `host_ip`, for example for TCP and UDP. The label with the address
/// applies to all entries for a port.
fn check_shared_ports(service: StackValue<'_>) {
    let mut addresses: BTreeMap<String, Option<IpAddr>> = BTreeMap::new();
    for port in service.items("ports").filter(|port| !port.text("published").is_empty()) {
        let address: Option<IpAddr> = port.text("host_ip").parse().ok();
        let address = address.filter(|address| !address.is_unspecified());
        let published = port.text("published");
        if *addresses.entry(published.clone()).or_insert(address) != address {
            let text = format!("all entries for the published port {published} need the same `host_ip`");
            port.error("host_ip", text);
        }
    }
}
