//! Allocates the subnets of a new network: validates the requested subnets, and adds a free one for each enabled IP
//! version without a subnet.
//!
//! Pure. Another manager can allocate the same subnet at the same time. The store rejects overlapping subnets, and the
//! caller then tries again.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use model::object::cidr::from_number;
use model::object::network::{Subnet, SubnetRequest};
use model::object::{Cidr, Cluster, Network, NetworkId, NetworkSpec};
use store::Tables;

use super::space::AddressSpace;

/// Maximum number of subnets of a network.
const NETWORK_SUBNETS_MAX: usize = 16;

/// Address pool for IPv4 subnets if the cluster has no configured pools. Docker uses the same default for overlay
/// networks.
const POOL_V4: &str = "10.0.0.0/8";
/// A route with at least this prefix length probably leads to real hosts. A wider route, such as `10.0.0.0/8`, is mostly unused.
pub const NARROW_ROUTE_LENGTH: u8 = 16;
const LENGTH_V4: u8 = 24;
const LENGTH_V6: u8 = 64;
/// Address ranges that machines do not route like other addresses, and their purposes. A network with such a subnet
/// would not work, or would hide addresses that its tasks need.
const RESERVED: [(&str, &str); 8] = [
    ("0.0.0.0/8", "unspecified addresses"),
    ("127.0.0.0/8", "loopback addresses"),
    ("169.254.0.0/16", "link-local addresses"),
    ("224.0.0.0/4", "multicast addresses"),
    ("241.0.0.0/8", "connections of the mesh"),
    ("::/127", "unspecified and loopback addresses"),
    ("fe80::/10", "link-local addresses"),
    ("ff00::/8", "multicast addresses"),
];

/// Why a network cannot get its subnets. The messages are Docker's where Docker reports the same error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubnetError {
    #[error("neither IPv4 nor IPv6 is enabled: a network needs one of them")]
    NoFamily,
    #[error("the IP version of subnet {0} is not enabled for the network")]
    Family(Cidr),
    #[error("too many subnets: {0} requested, at most {NETWORK_SUBNETS_MAX} allowed per network")]
    TooMany(usize),
    #[error("ipam configuration: subnet {subnet} does not contain {what} {given}")]
    Outside { subnet: Cidr, what: &'static str, given: String },
    #[error("subnet {0} has no address for services and tasks: use a larger subnet")]
    TooSmall(Cidr),
    #[error(
        "subnet {subnet} overlaps with {range}, which is reserved for {purpose}: use a private subnet, for example in {POOL_V4}"
    )]
    Reserved { subnet: Cidr, range: &'static str, purpose: &'static str },
    #[error("Pool overlaps with other one on this address space: {asked} and {other} of {whose}")]
    Overlap { asked: Cidr, other: Cidr, whose: String },
    #[error(
        "all predefined address pools have been fully subnetted: specify an {family} subnet, or remove unused networks"
    )]
    Exhausted { family: &'static str },
}

/// Returns the subnets of a new network: the requested ones, and a free subnet for each enabled IP version without a
/// request.
pub fn subnets(tables: &Tables, spec: &NetworkSpec) -> Result<Vec<Subnet>, SubnetError> {
    if !spec.ipv4 && !spec.ipv6 {
        return Err(SubnetError::NoFamily);
    }
    if spec.subnets.len() > NETWORK_SUBNETS_MAX {
        return Err(SubnetError::TooMany(spec.subnets.len()));
    }
    let mut subnets: Vec<Subnet> = Vec::new();
    for wanted in &spec.subnets {
        let subnet = checked(spec, wanted)?;
        let overlap =
            |other: &Cidr, whose: String| SubnetError::Overlap { asked: subnet.subnet, other: *other, whose };
        if let Some(other) = subnets.iter().find(|other| other.subnet.overlaps(&subnet.subnet)) {
            return Err(overlap(&other.subnet, "the same network".into()));
        }
        if let Some((network, other)) = taken(tables).find(|(_, other)| other.overlaps(&subnet.subnet)) {
            return Err(overlap(other, format!("network {}", network.spec.name)));
        }
        subnets.push(subnet);
    }
    for is_ipv4 in [true, false] {
        let enabled = if is_ipv4 { spec.ipv4 } else { spec.ipv6 };
        if enabled && !subnets.iter().any(|subnet| subnet.subnet.is_ipv4() == is_ipv4) {
            let others = taken(tables).map(|(_, subnet)| *subnet).chain(node_addresses(tables));
            let others: Vec<_> = others.chain(subnets.iter().map(|subnet| subnet.subnet)).collect();
            let cluster = tables.cluster().map(|cluster| &**cluster);
            // A route can cover the whole pool, although the network behind it only uses a small part.
            let unrouted = |length_min| {
                let routes = tables
                    .nodes
                    .iter()
                    .flat_map(|node| &node.description)
                    .flat_map(|node| &node.routed_subnets);
                let routes = routes.filter(|route| route.length() >= length_min);
                from_pools(cluster, others.iter().chain(routes).copied().collect(), is_ipv4)
            };
            subnets
                .push(unrouted(0).or_else(|_| unrouted(NARROW_ROUTE_LENGTH)).or_else(|_| unrouted(u8::MAX))?);
        }
    }
    // Sort IPv4 subnets first, because services and tasks get addresses of the IP version of the first subnet.
    subnets.sort_by_key(|subnet| !subnet.subnet.is_ipv4());
    Ok(subnets)
}

/// Returns the reason why a subnet needs the role `admin`, or `None` if operators may use the subnet.
///
/// Nodes redirect each connection of a task to an address in a cluster subnet into the mesh. A subnet that contains the
/// address of a real machine therefore makes this machine unreachable for other services.
pub fn risk_of_subnet(tables: &Tables, subnet: Cidr) -> Option<String> {
    if let Some(address) = node_addresses(tables).find(|address| subnet.overlaps(address)) {
        return Some(format!("it contains the address {} of a node", address.base()));
    }
    let pools = pools(tables.cluster().map(|cluster| &**cluster), subnet.is_ipv4());
    let pools: Vec<Cidr> = pools.into_iter().map(|(pool, _)| pool).collect();
    let names: Vec<String> = pools.iter().map(Cidr::to_string).collect();
    (!pools.iter().any(|pool| pool.covers(&subnet))).then(|| {
        format!(
            "it is outside of the cluster's address pools ({}), where it can overlap with bridges and other machines",
            names.join(", ")
        )
    })
}

fn node_addresses(tables: &Tables) -> impl Iterator<Item = Cidr> {
    let addresses = tables.nodes.iter().filter_map(|node| node.status.addr.parse::<IpAddr>().ok());
    addresses.filter_map(|address| Cidr::around(address, if address.is_ipv4() { 32 } else { 128 }))
}

/// Creates the ingress network, which every new cluster has. Returns `None` if the address pools have no subnet for it.
pub fn ingress(cluster: &Cluster, id: NetworkId) -> Option<Network> {
    let subnet = from_pools(Some(cluster), Vec::new(), true).ok()?;
    Some(Network::new(id, NetworkSpec::ingress(), vec![subnet]))
}

/// Checks that a subnet or an address pool contains no reserved addresses.
pub fn check_not_reserved(subnet: Cidr) -> Result<(), SubnetError> {
    let overlaps = |range: &str| range.parse().is_ok_and(|range: Cidr| range.overlaps(&subnet));
    match RESERVED.into_iter().find(|(range, _)| overlaps(range)) {
        Some((range, purpose)) => Err(SubnetError::Reserved { subnet, range, purpose }),
        None => Ok(()),
    }
}

/// Validates a requested subnet, and adds the default gateway if none was requested.
fn checked(spec: &NetworkSpec, wanted: &SubnetRequest) -> Result<Subnet, SubnetError> {
    let SubnetRequest { subnet, range, gateway, reserved } = wanted.clone();
    if !(if subnet.is_ipv4() { spec.ipv4 } else { spec.ipv6 }) {
        return Err(SubnetError::Family(subnet));
    }
    check_not_reserved(subnet)?;
    let outside = |what, given: String| SubnetError::Outside { subnet, what, given };
    if let Some(range) = range.filter(|range| !subnet.covers(range)) {
        return Err(outside("range", range.to_string()));
    }
    let addresses = gateway.iter().map(|address| ("gateway", address));
    let addresses = addresses.chain(reserved.values().map(|address| ("address", address)));
    if let Some((what, address)) = addresses.into_iter().find(|(_, address)| !subnet.contains(**address)) {
        return Err(outside(what, address.to_string()));
    }
    let gateway = gateway.or_else(|| first_host(subnet)).ok_or(SubnetError::TooSmall(subnet))?;
    let subnet = Subnet { subnet, range, gateway, reserved };
    match AddressSpace::of(std::slice::from_ref(&subnet)).capacity() {
        0 => Err(SubnetError::TooSmall(subnet.subnet)),
        _ => Ok(subnet),
    }
}

fn first_host(subnet: Cidr) -> Option<IpAddr> {
    from_number(subnet.is_ipv4(), subnet.first().checked_add(1)?).filter(|address| subnet.contains(*address))
}

/// Returns the first subnet of the cluster's address pools that has the requested IP version and overlaps none of the
/// `taken` subnets.
fn from_pools(cluster: Option<&Cluster>, taken: Vec<Cidr>, is_ipv4: bool) -> Result<Subnet, SubnetError> {
    let mut taken: Vec<(u128, u128)> = taken
        .into_iter()
        .filter(|subnet| subnet.is_ipv4() == is_ipv4)
        .map(|subnet| (subnet.first(), subnet.last()))
        .collect();
    taken.sort_unstable_by_key(|(first, last)| (*first, Reverse(*last)));
    // Drop ranges that lie inside another range, such as the address of a node inside a subnet that an
    // admin has chosen.
    taken.dedup_by(|inner, outer| inner.1 <= outer.1);
    let family = if is_ipv4 { "IPv4" } else { "IPv6" };
    pools(cluster, is_ipv4)
        .into_iter()
        .find_map(|(pool, length)| free(pool, length, &taken))
        .and_then(|subnet| {
            let gateway = first_host(subnet)?;
            Some(Subnet { subnet, range: None, gateway, reserved: BTreeMap::new() })
        })
        .ok_or(SubnetError::Exhausted { family })
}

/// Returns the first subnet of the pool that has the prefix length `length` and does not overlap any of the `taken`
/// ranges. The ranges must be sorted, and must not overlap each other.
fn free(pool: Cidr, length: u8, taken: &[(u128, u128)]) -> Option<Cidr> {
    let mut at = pool.first();
    loop {
        let subnet = Cidr::around(from_number(pool.is_ipv4(), at)?, length).filter(|it| pool.covers(it))?;
        let next = taken.partition_point(|(_, last)| *last < subnet.first());
        match taken.get(next).filter(|(first, _)| *first <= subnet.last()) {
            None => return Some(subnet),
            // Continue with the first subnet that begins after the taken range.
            Some((_, last)) => at = subnet.last().max(around(pool, *last, length)?.last()).checked_add(1)?,
        }
    }
}

fn around(pool: Cidr, number: u128, length: u8) -> Option<Cidr> {
    Cidr::around(from_number(pool.is_ipv4(), number)?, length)
}

/// Returns the cluster's address pools of one IP version, each with the prefix length of the subnets that are allocated
/// from it.
fn pools(cluster: Option<&Cluster>, is_ipv4: bool) -> Vec<(Cidr, u8)> {
    let texts: Vec<&str> = match cluster.map(|cluster| &cluster.address_pools) {
        Some(pools) if !pools.is_empty() => pools.iter().map(String::as_str).collect(),
        Some(_) | None => vec![POOL_V4],
    };
    let size = cluster.and_then(|cluster| u8::try_from(cluster.subnet_size).ok()).unwrap_or(LENGTH_V4);
    let pools = texts.into_iter().filter_map(read_pool).filter(|pool| pool.is_ipv4() == is_ipv4);
    let mut pools: Vec<(Cidr, u8)> = pools
        .map(|pool| (pool, if is_ipv4 { size.max(pool.length()) } else { pool.length().max(LENGTH_V6) }))
        .collect();
    if !is_ipv4 && pools.is_empty() {
        // Without a configured IPv6 pool, the cluster uses a unique local range as in RFC 4193: `fd` and 40 bits of the
        // cluster ID, which is random.
        let chance = cluster.map_or(0, |cluster| cluster.id.0 >> 24) & ((1 << 40) - 1);
        let base = Ipv6Addr::from((0xfd << 120) | (chance << 80));
        pools.extend(Cidr::around(base.into(), 48).map(|pool| (pool, LENGTH_V6)));
    }
    pools
}

/// Parses an address pool such as `10.0.0.0/8`. Ignores address bits after the prefix, in the same way as `swarm init`.
fn read_pool(text: &str) -> Option<Cidr> {
    let (address, length) = text.split_once('/')?;
    Cidr::around(address.parse().ok()?, length.parse().ok()?)
}

fn taken(tables: &Tables) -> impl Iterator<Item = (&Network, &Cidr)> {
    let networks = tables.networks.iter();
    networks.flat_map(|network| network.subnets.iter().map(move |subnet| (&**network, &subnet.subnet)))
}

#[cfg(test)]
mod tests;
