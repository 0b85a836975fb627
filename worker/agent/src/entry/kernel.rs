//! Lists, adds and removes addresses of this machine with the program `ip`.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use model::object::cidr::to_number;
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::sleep;
use tracing::debug;

use super::{ADDRESS_LIFETIME, EntryNetwork, EntryQuery, InterfaceAddress, NetworkResult, neighbours};
use crate::machine::nft;
use crate::machine::program;

pub struct KernelNetwork {
    /// The metric that marks the addresses of this node, also for its next daemon. It has no other effect, because the
    /// addresses have no route.
    mark: u32,
}

#[derive(Deserialize)]
struct ListedInterface {
    ifname: String,
    addr_info: Vec<ListedAddress>,
}

#[derive(Deserialize)]
struct ListedAddress {
    local: Option<IpAddr>,
    prefixlen: Option<u8>,
    metric: Option<u32>,
}

impl KernelNetwork {
    /// The state directory distinguishes the nodes on one machine.
    pub fn new(state_dir: &Path) -> Self {
        let bytes = state_dir.as_os_str().as_encoded_bytes().iter();
        let hash = bytes.fold(0u32, |hash, byte| hash.wrapping_mul(31).wrapping_add((*byte).into()));
        Self { mark: (1 << 30) | (hash >> 2) }
    }
}

impl EntryNetwork for KernelNetwork {
    fn addresses(&self) -> NetworkResult<'_, Vec<InterfaceAddress>> {
        Box::pin(async move {
            let listed: Vec<ListedInterface> = serde_json::from_str(&ip("-json address show".into()).await?)
                .context("unexpected output of `ip address`")?;
            let pairs = listed.iter().flat_map(|link| link.addr_info.iter().map(move |found| (link, found)));
            let addresses = pairs.filter_map(|(link, found)| {
                Some(InterfaceAddress {
                    interface: link.ifname.clone(),
                    address: found.local?,
                    prefix_length: found.prefixlen?,
                    is_entry: found.metric == Some(self.mark),
                })
            });
            Ok(addresses.collect())
        })
    }

    fn is_in_use<'a>(
        &'a self,
        interface: &'a str,
        address: IpAddr,
        query: EntryQuery,
    ) -> NetworkResult<'a, bool> {
        Box::pin(async move {
            let responds = neighbours::responds(interface, address, query).await;
            responds.with_context(|| format!("cannot send a query on {interface}"))
        })
    }

    fn wait_for_request<'a>(&'a self, interface: &'a str, address: IpAddr) -> NetworkResult<'a, ()> {
        Box::pin(async move {
            let received = neighbours::wait_for_request(interface, address).await;
            received.with_context(|| format!("cannot receive queries on {interface}"))
        })
    }

    fn hold<'a>(&'a self, interface: &'a str, address: IpAddr) -> NetworkResult<'a, ()> {
        Box::pin(async move {
            // Without a preferred lifetime, the machine does not use the address for its own connections.
            let options = format!("valid_lft {} preferred_lft 0 noprefixroute", ADDRESS_LIFETIME.as_secs());
            let host = host_range(address);
            let at_once = if address.is_ipv6() { "nodad" } else { "" };
            ip(format!("address replace {host} dev {interface} metric {} {options} {at_once}", self.mark))
                .await?;
            let announced = neighbours::announce(interface, address).await;
            announced.with_context(|| format!("cannot announce it on {interface}"))
        })
    }

    fn release<'a>(
        &'a self,
        interface: &'a str,
        address: IpAddr,
        closing_time: Duration,
    ) -> NetworkResult<'a, ()> {
        Box::pin(async move {
            let table = format!("swarm_entry_{:x}", to_number(address));
            let delete = nft::delete_table("inet", &table);
            if let Err(error) = nft::apply(&(delete.clone() + &closing_rules(&table, address))).await {
                debug!(%address, error = format!("{error:#}"), "cannot hold back new connections");
            }
            sleep(closing_time).await;
            let removed = ip(format!("address delete {} dev {interface}", host_range(address))).await;
            // Until the next holder has announced the address, a firewall of this machine could reject its clients.
            sleep(closing_time).await;
            let _ = nft::apply(&delete).await; // the rule expires by itself
            removed.map(drop)
        })
    }
}

/// Drops the first packet of new TCP connections. Clients repeat it, and then reach the next holder. The rule expires, because
/// the daemon can be killed before it deletes the rule.
fn closing_rules(table: &str, address: IpAddr) -> String {
    let (kind, header) = if address.is_ipv4() { ("ipv4_addr", "ip") } else { ("ipv6_addr", "ip6") };
    format!(
        "table inet {table} {{
            set closing {{ type {kind}; flags timeout; elements = {{ {address} timeout 5s }}; }}
            chain arriving {{
                type filter hook prerouting priority raw;
                {header} daddr @closing tcp flags & (syn | ack) == syn drop
            }}
        }}\n"
    )
}

fn host_range(address: IpAddr) -> String {
    format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 })
}

/// Runs `ip`. Splitting the arguments at spaces is safe, because names of interfaces contain none.
async fn ip(arguments: String) -> anyhow::Result<String> {
    program::run(Command::new("ip").args(arguments.split_whitespace()).kill_on_drop(true), "iproute2", "")
        .await
}
