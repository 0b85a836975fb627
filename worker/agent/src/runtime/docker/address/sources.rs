//! Drops the packets of a container that do not have its own addresses as their source. The node identifies a container
//! by its bridge address, and a container with `NET_RAW` or `NET_ADMIN` can send any packet.
//!
//! The rules apply at the node's end of the container's link, which the container cannot change. The description (alias)
//! of this interface stores the permitted addresses. The rules can therefore be created again at any time, and a record
//! disappears with its container.

use std::net::Ipv4Addr;

use anyhow::Context;
use serde::Deserialize;
use tokio::process::Command;
use tokio::sync::Mutex;
use traffic::bridges::is_interface_of_node;

use super::process::ContainerProcess;
use super::scripts::BridgeLink;
use crate::machine::nft;
use crate::machine::program;
use crate::runtime::docker::metadata::EXEMPT_GROUP;

const ALIAS_PREFIX: &str = "swarm ";

/// Serializes updates of the rules. Otherwise, rules from an outdated list of interfaces could replace newer rules.
static TURN: Mutex<()> = Mutex::const_new(());

/// An interface in the output of `ip -json link`.
#[derive(Deserialize)]
struct ListedLink {
    ifindex: u32,
    /// Index of the other end, if it is in another namespace.
    link_index: Option<u32>,
    master: Option<String>,
    address: Option<String>,
    ifalias: Option<String>,
}

/// Restricts a container to the addresses that it has now. Until this call, the container can forge its addresses,
/// and cannot reach the metadata service of a cloud.
pub async fn restrict(
    process: &ContainerProcess,
    link: &BridgeLink,
    may_reach_metadata: bool,
) -> anyhow::Result<()> {
    let own = parse(&process.run(&["ip", "-json", "link", "show", "dev", &link.interface], "").await?)?;
    let own = own.into_iter().next().and_then(|own| own.link_index.zip(own.address));
    let (index, mac) = own.context("the container has no link to the node")?;
    let _turn = TURN.lock().await;
    let mut links = list().await?;
    let port = links.iter_mut().find(|port| port.ifindex == index);
    let port = port.filter(|port| port.master.as_deref().is_some_and(is_interface_of_node));
    let port = port.context("the container is not connected to the bridge of a node")?;
    if port.ifalias.is_none() {
        let name = nix::net::if_::if_indextoname(index)?;
        let alias = format!("{ALIAS_PREFIX}{mac} {}", link.address);
        let group = if may_reach_metadata { EXEMPT_GROUP } else { 0 }.to_string();
        ip(&["link", "set", "dev", &name.to_string_lossy(), "alias", &alias, "group", &group]).await?;
        port.ifalias = Some(alias);
    }
    let bridge = port.master.clone().unwrap_or_default();
    apply(&bridge, &links).await
}

/// Creates the rules for the containers at a bridge again, because other programs can delete them.
pub async fn renew(bridge: &str) -> anyhow::Result<()> {
    let _turn = TURN.lock().await;
    apply(bridge, &list().await?).await
}

pub async fn remove(bridge: &str) {
    let _ = nft::apply(&nft::delete_table("bridge", &table(bridge))).await; // the rules have no effect without the bridge
}

async fn list() -> anyhow::Result<Vec<ListedLink>> {
    parse(&ip(&["-json", "link", "show"]).await?)
}

async fn ip(arguments: &[&str]) -> anyhow::Result<String> {
    program::run(Command::new("ip").args(arguments), "iproute2", "").await
}

fn parse(listed: &str) -> anyhow::Result<Vec<ListedLink>> {
    serde_json::from_str(listed).context("unexpected output of ip")
}

fn table(bridge: &str) -> String {
    format!("swarm-sources-{bridge}")
}

/// Only lets IPv4 and ARP pass, with the recorded addresses. The network has no IPv6 addresses.
async fn apply(bridge: &str, links: &[ListedLink]) -> anyhow::Result<()> {
    let table = table(bridge);
    let ports = links.iter().filter(|link| link.master.as_deref() == Some(bridge));
    let ports: Vec<_> = ports.filter_map(|link| Some((link.ifindex, recorded_addresses(link)?))).collect();
    if ports.is_empty() {
        return nft::apply(&nft::delete_table("bridge", &table)).await;
    }
    let indexes = ports.iter().map(|(index, _)| index.to_string()).collect::<Vec<_>>().join(", ");
    let own = ports.iter().map(|(index, (mac, address))| format!("{index} . {mac} . {address}"));
    let own = own.collect::<Vec<_>>().join(", ");
    let definition = format!(
        "table bridge {table} {{
set own {{ type iface_index . ether_addr . ipv4_addr; elements = {{ {own} }}; }}
chain sources {{ type filter hook prerouting priority -300; policy accept;
iif != {{ {indexes} }} accept
iif . ether saddr . ip saddr @own accept
iif . ether saddr . arp saddr ip @own accept
drop
}}
}}
"
    );
    nft::replace_tables(&definition).await
}

fn recorded_addresses(link: &ListedLink) -> Option<(&str, Ipv4Addr)> {
    let (mac, address) = link.ifalias.as_ref()?.strip_prefix(ALIAS_PREFIX)?.split_once(' ')?;
    let is_mac = mac.len() == 17 && mac.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b':');
    Some((mac, address.parse().ok().filter(|_| is_mac)?))
}
