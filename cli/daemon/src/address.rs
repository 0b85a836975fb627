//! Selects the address that a node listens on and the address that it advertises to other nodes, based on the user's
//! options and the machine's interfaces.
//!
//! The rules are the same as in Docker. The listen address can be an IP address, an interface or empty, which means all
//! interfaces. The default port is 2377. The advertised address is the one that the user gives. Otherwise, it is the
//! listen address if that is a specific address, or else the only address of the machine. If the machine has several
//! addresses, the user must select one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use traffic::bridges::is_interface_of_node;

/// Default UDP port for connections from other nodes.
pub const DEFAULT_PORT: u16 = install::ports::NODE_PORT;

/// IP address of this machine, with the name of its network interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    pub name: String,
    pub ip: IpAddr,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressOptionError {
    #[error(
        "invalid address '{text}': expected an IP address or an interface of this machine, with or without :PORT"
    )]
    Invalid { text: String },
    #[error("invalid port in '{text}': expected 1 to 65535")]
    Port { text: String },
    #[error("interface {name} has no address")]
    NoAddress { name: String },
    #[error(
        "interface {name} has more than one address ({}); use one of them instead of the interface's name",
        list(found)
    )]
    SeveralOnInterface { name: String, found: Vec<IpAddr> },
    #[error(
        "could not choose an IP address to advertise since this system has multiple addresses ({}) - specify one with --advertise-addr",
        list_interfaces(found)
    )]
    Several { found: Vec<Interface> },
    #[error(
        "could not find an IP address to advertise: this system has none but loopback; specify one with --advertise-addr"
    )]
    None,
    #[error("advertise address must be a specific address, {ip} is not")]
    Unspecified { ip: IpAddr },
    #[error(
        "cannot use the data path address {text}: all traffic between nodes uses the advertised address {advertised}. \
         Omit --data-path-addr, and select the network with --advertise-addr"
    )]
    DataPath { text: String, advertised: IpAddr },
}

fn list(found: &[IpAddr]) -> String {
    found.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn list_interfaces(found: &[Interface]) -> String {
    found
        .iter()
        .map(|interface| format!("{} on {}", interface.ip, interface.name))
        .collect::<Vec<_>>()
        .join(" and ")
}

/// Address that a node listens on, and address that it advertises to other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddresses {
    pub listen: SocketAddr,
    pub advertise: SocketAddr,
    /// Usable addresses that the machine had at the time of the selection. An address that is not in this list, for
    /// example of a NAT router, is never replaced or awaited.
    pub of_machine: Vec<Interface>,
}

/// The machine has lost an address that the node uses, and has no certain replacement for it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "waiting for the address {} on {}, which this machine does not have. The node starts as soon as the address is back. \
     If it is gone permanently, run `swarm leave --force` and join again. On the only manager, run \
     `swarm init --force-new-cluster --advertise-addr ADDRESS` instead",
    .lost.ip,
    .lost.name
)]
pub struct MissingAddress {
    lost: Interface,
}

/// Selects the listen address and the advertised address of a node from the user's options. An empty string means that
/// the user has not given the option.
pub fn choose(
    listen: &str,
    advertise: &str,
    interfaces: &[Interface],
) -> Result<NodeAddresses, AddressOptionError> {
    let listen = match listen {
        "" => SocketAddr::new(any_address(interfaces), DEFAULT_PORT),
        text => parse(text, DEFAULT_PORT, interfaces)?,
    };
    let advertise = match advertise {
        "" if listen.ip().is_unspecified() => SocketAddr::new(only_address(interfaces)?, listen.port()),
        "" => listen,
        text => parse(text, listen.port(), interfaces)?,
    };
    if advertise.ip().is_unspecified() {
        return Err(AddressOptionError::Unspecified { ip: advertise.ip() });
    }
    // An IPv4 socket does not receive IPv6 packets. If the advertised address is an IPv6 address, the node therefore
    // listens on `[::]` instead of `0.0.0.0`.
    let listen = match (listen.ip().is_unspecified(), advertise.is_ipv6()) {
        (true, true) => SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), listen.port()),
        _ => listen,
    };
    Ok(NodeAddresses { listen, advertise, of_machine: usable_addresses(interfaces) })
}

/// Checks that the data path address in `text` is empty or names the advertised address, which all traffic uses.
pub fn check_data_path(
    text: &str,
    advertised: IpAddr,
    interfaces: &[Interface],
) -> Result<(), AddressOptionError> {
    if text.is_empty() || parse(text, DEFAULT_PORT, interfaces)?.ip() == advertised {
        return Ok(());
    }
    Err(AddressOptionError::DataPath { text: text.into(), advertised })
}

/// Selects the addresses for a restart of a node that used the addresses in `before`. Keeps them, unless the machine has
/// lost one of them and has a replacement.
pub fn choose_for_restart(
    before: &NodeAddresses,
    interfaces: &[Interface],
) -> Result<NodeAddresses, MissingAddress> {
    let follow = |address: SocketAddr| {
        let is_present = interfaces.iter().any(|interface| interface.ip == address.ip());
        match before.of_machine.iter().find(|interface| interface.ip == address.ip()) {
            Some(lost) if !is_present => replacement(lost, &before.of_machine, interfaces)
                .map(|ip| SocketAddr::new(ip, address.port()))
                .ok_or_else(|| MissingAddress { lost: lost.clone() }),
            Some(_) | None => Ok(address),
        }
    };
    Ok(NodeAddresses {
        advertise: follow(before.advertise)?,
        listen: follow(before.listen)?,
        of_machine: usable_addresses(interfaces),
    })
}

/// Returns the only new address of the same IP version on the interface of `lost`, as after a new DHCP lease. If `lost`
/// was the only address of the machine and its interface no longer exists, as in a moved virtual machine, any interface
/// qualifies.
///
/// An address that the machine had before never qualifies. Otherwise, a node whose VPN starts late would move to its
/// public address.
fn replacement(lost: &Interface, before: &[Interface], now: &[Interface]) -> Option<IpAddr> {
    let is_candidate = |other: &&Interface| {
        other.ip.is_ipv4() == lost.ip.is_ipv4()
            && usable(&other.ip)
            && (other.name == lost.name || !is_container_bridge(&other.name))
    };
    let is_renamed = before.iter().filter(is_candidate).all(|other| other == lost)
        && now.iter().all(|other| other.name != lost.name);
    let mut new = now.iter().filter(is_candidate).filter(|other| {
        (is_renamed || other.name == lost.name) && before.iter().all(|known| known.ip != other.ip)
    });
    match (new.next(), new.next()) {
        (Some(only), None) => Some(only.ip),
        _ => None,
    }
}

fn usable_addresses(interfaces: &[Interface]) -> Vec<Interface> {
    interfaces.iter().filter(|interface| usable(&interface.ip)).cloned().collect()
}

/// Adds the default port to the address of a manager if `text` has no port. `text` can be an IP address or a host name.
pub fn with_default_port(text: &str) -> String {
    if text.parse::<SocketAddr>().is_ok() {
        return text.to_string();
    }
    match text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, DEFAULT_PORT).to_string(),
        Err(_) if text.contains(':') => text.to_string(),
        Err(_) => format!("{text}:{DEFAULT_PORT}"),
    }
}

fn parse(text: &str, default_port: u16, interfaces: &[Interface]) -> Result<SocketAddr, AddressOptionError> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return match address.port() {
            0 => Err(AddressOptionError::Port { text: text.into() }),
            _ => Ok(address),
        };
    }
    if let Ok(ip) = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, default_port));
    }
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) => match port.parse::<u16>() {
            Ok(port) if port > 0 => (name, port),
            _ => return Err(AddressOptionError::Port { text: text.into() }),
        },
        None => (text, default_port),
    };
    if !interfaces.iter().any(|interface| interface.name == name) {
        return Err(AddressOptionError::Invalid { text: text.into() });
    }
    // As in Docker, an interface name selects the only IPv4 address of the interface, or its only IPv6 address if it
    // has no IPv4 address.
    let of = |v4: bool| {
        let mine = |interface: &&Interface| interface.name == name && interface.ip.is_ipv4() == v4;
        interfaces.iter().filter(mine).map(|interface| interface.ip).filter(usable).collect::<Vec<_>>()
    };
    let v4 = of(true);
    match if v4.is_empty() { of(false) } else { v4 }.as_slice() {
        [] => Err(AddressOptionError::NoAddress { name: name.into() }),
        [ip] => Ok(SocketAddr::new(*ip, port)),
        found => Err(AddressOptionError::SeveralOnInterface { name: name.into(), found: found.to_vec() }),
    }
}

fn any_address(interfaces: &[Interface]) -> IpAddr {
    let has_v4 = interfaces.iter().any(|interface| interface.ip.is_ipv4() && !interface.ip.is_loopback());
    let has_v6 = interfaces.iter().any(|interface| interface.ip.is_ipv6() && usable(&interface.ip));
    if !has_v4 && has_v6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// Returns the only address of this machine that other nodes can reach. Ignores the bridges of container networks, and
/// also IPv6 addresses if there is an IPv4 address. Returns an error if no address remains or more than one.
fn only_address(interfaces: &[Interface]) -> Result<IpAddr, AddressOptionError> {
    let candidates = |v4: bool| {
        let mine = |interface: &&Interface| {
            interface.ip.is_ipv4() == v4 && usable(&interface.ip) && !is_container_bridge(&interface.name)
        };
        interfaces.iter().filter(mine).cloned().collect::<Vec<_>>()
    };
    let v4 = candidates(true);
    match if v4.is_empty() { candidates(false) } else { v4 }.as_slice() {
        [] => Err(AddressOptionError::None),
        [only] => Ok(only.ip),
        several => Err(AddressOptionError::Several { found: several.to_vec() }),
    }
}

/// Returns `true` if the interface belongs to a container network of the Docker Engine or of a `swarm` node. The
/// interfaces of a node remain if its daemon was killed.
fn is_container_bridge(name: &str) -> bool {
    name == "docker0"
        || name.starts_with("docker_gwbridge")
        || name.starts_with("br-")
        || name.starts_with("veth")
        || is_interface_of_node(name)
}

fn usable(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local(),
    }
}

/// Returns the addresses of all active interfaces of this machine.
pub fn machine_interfaces() -> Vec<Interface> {
    let Ok(addresses) = nix::ifaddrs::getifaddrs() else { return Vec::new() };
    let up = nix::net::if_::InterfaceFlags::IFF_UP;
    addresses
        .filter(|address| address.flags.contains(up))
        .filter_map(|address| {
            let storage = address.address?;
            let v4 = storage.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
            let v6 = storage.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip()));
            Some(Interface { name: address.interface_name, ip: v4.or(v6)? })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn interfaces(list: &[(&str, &str)]) -> Vec<Interface> {
        list.iter().map(|(name, ip)| Interface { name: (*name).into(), ip: ip.parse().unwrap() }).collect()
    }

    #[test]
    fn addresses_are_chosen_by_dockers_rules() {
        let one = interfaces(&[
            ("lo", "127.0.0.1"),
            ("eth0", "10.0.0.5"),
            ("docker0", "172.17.0.1"),
            ("docker_gwbridge", "172.18.0.1"),
            ("br-0123456789ab", "172.19.0.1"),
            ("sw7nucq5j9x865", "172.20.0.1"),
            ("eth0", "fe80::1"),
        ]);
        let two = interfaces(&[("eth0", "10.0.0.5"), ("eth1", "192.168.1.5"), ("eth1", "192.168.1.6")]);
        let six = interfaces(&[("lo", "::1"), ("eth0", "fd00::5"), ("eth0", "fe80::1")]);
        #[rustfmt::skip]
        let cases = [ // listen option, advertise option, interfaces, listen address, advertised address
            ("",                "",               &one, "0.0.0.0:2377",   "10.0.0.5:2377"),
            ("0.0.0.0:2377",    "",               &one, "0.0.0.0:2377",   "10.0.0.5:2377"),
            ("0.0.0.0:7000",    "",               &one, "0.0.0.0:7000",   "10.0.0.5:7000"),
            ("127.0.0.1",       "",               &one, "127.0.0.1:2377", "127.0.0.1:2377"),
            ("eth0:4000",       "",               &one, "10.0.0.5:4000",  "10.0.0.5:4000"),
            ("",                "eth0",           &one, "0.0.0.0:2377",   "10.0.0.5:2377"),
            ("",                "10.9.9.9:4000",  &one, "0.0.0.0:2377",   "10.9.9.9:4000"), // behind NAT
            ("",                "192.168.1.5",    &two, "0.0.0.0:2377",   "192.168.1.5:2377"),
            ("",                "",               &six, "[::]:2377",      "[fd00::5]:2377"),
            ("[fd00::5]:3000",  "",               &six, "[fd00::5]:3000", "[fd00::5]:3000"),
            ("0.0.0.0:2377",    "fd00::5",        &six, "[::]:2377",      "[fd00::5]:2377"),
        ];
        for (listen, advertise, machine, listens, tells) in cases {
            let chosen = choose(listen, advertise, machine).unwrap();
            assert_eq!(
                (chosen.listen.to_string(), chosen.advertise.to_string()),
                (listens.into(), tells.into()),
                "{listen} {advertise}"
            );
        }
    }

    #[test]
    fn restart_keeps_the_address_or_adopts_its_replacement_or_waits() {
        let machine = |text: &str| {
            interfaces(
                &text.split_whitespace().map(|entry| entry.split_once('=').unwrap()).collect::<Vec<_>>(),
            )
        };
        let (one, vpn) = ("eth0=10.0.0.5", "eth0=10.0.0.5 wg0=10.8.0.1");
        #[rustfmt::skip]
        let cases = [ // listen option, advertise option, machine before, machine now, both addresses or the missing one
            ("",          "",          one, "eth0=10.0.0.5 eth1=10.1.0.5",    Ok("0.0.0.0 10.0.0.5")),
            ("",          "",          one, "eth0=10.0.0.9",                  Ok("0.0.0.0 10.0.0.9")),
            ("eth0",      "",          one, "eth0=10.0.0.9",                  Ok("10.0.0.9 10.0.0.9")),
            ("",          "",          one, "ens3=10.0.0.9 docker0=10.3.0.1", Ok("0.0.0.0 10.0.0.9")),
            ("",          "eth0",      vpn, "eth0=10.0.0.9 wg0=10.8.0.1",     Ok("0.0.0.0 10.0.0.9")),
            ("127.0.0.7", "",          one, "",                               Ok("127.0.0.7 127.0.0.7")),
            ("",          "192.0.2.1", one, "eth0=10.0.0.9",                  Ok("0.0.0.0 192.0.2.1")), // behind NAT
            ("eth0",      "192.0.2.1", one, "eth0=10.0.0.9",                  Ok("10.0.0.9 192.0.2.1")),
            ("",          "",          one, "",                               Err("10.0.0.5")),
            ("",          "",          one, "eth0=fd00::5",                   Err("10.0.0.5")),
            ("",          "",          one, "eth0=fe80::1 wg0=10.8.0.1",      Err("10.0.0.5")),
            ("",          "",          one, "eth0=10.0.0.8 eth0=10.0.0.9",    Err("10.0.0.5")),
            ("",          "",          one, "ens3=10.0.0.9 ens4=10.1.0.9",    Err("10.0.0.5")),
            ("",          "wg0",       vpn, one,                              Err("10.8.0.1")),
            ("",          "wg0",       vpn, "eth0=10.0.0.9",                  Err("10.8.0.1")),
            ("wg0",       "192.0.2.1", vpn, one,                              Err("10.8.0.1")),
            ("",          "10.8.0.1",  "eth0=10.0.0.5 eth0=10.8.0.1", one,    Err("10.8.0.1")),
        ];
        for (listen, advertise, before, now, expected) in cases {
            let chosen = choose(listen, advertise, &machine(before)).unwrap();
            let result = choose_for_restart(&chosen, &machine(now))
                .map(|after| format!("{} {}", after.listen.ip(), after.advertise.ip()))
                .map_err(|missing| missing.lost.ip.to_string());
            let expected = expected.map(String::from).map_err(String::from);
            assert_eq!(result, expected, "{listen} {advertise}: from {before} to {now}");
        }
    }

    #[test]
    fn invalid_and_ambiguous_addresses_are_rejected() {
        let two = interfaces(&[("eth0", "10.0.0.5"), ("eth1", "192.168.1.5"), ("eth1", "192.168.1.6")]);
        let none = interfaces(&[("lo", "127.0.0.1")]);
        #[rustfmt::skip]
        let cases = [
            ("",          "",          &two,  "10.0.0.5 on eth0 and 192.168.1.5 on eth1"),
            ("",          "eth1",      &two,  "more than one address"),
            ("",          "eth7",      &two,  "invalid address 'eth7'"),
            ("",          "eth0:0",    &two,  "invalid port"),
            ("",          "0.0.0.0",   &two,  "must be a specific address"),
            ("eth0:99999", "",         &two,  "invalid port"),
            ("",          "",          &none, "none but loopback"),
        ];
        for (listen, advertise, machine, text) in cases {
            let error = choose(listen, advertise, machine).unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
        }
    }

    #[test]
    fn data_path_address_must_be_the_advertised_address() {
        let two = interfaces(&[("eth0", "10.0.0.5"), ("eth1", "192.168.1.5")]);
        #[rustfmt::skip]
        let cases = [
            ("",            true),
            ("10.0.0.5",    true),
            ("eth0",        true),
            ("192.168.1.5", false),
            ("eth1",        false),
            ("eth7",        false),
        ];
        for (text, is_accepted) in cases {
            assert_eq!(
                check_data_path(text, IpAddr::from([10, 0, 0, 5]), &two).is_ok(),
                is_accepted,
                "{text}"
            );
        }
    }

    #[test]
    fn manager_address_gets_default_port() {
        for (text, whole) in [
            ("10.0.0.1", "10.0.0.1:2377"),
            ("10.0.0.1:99", "10.0.0.1:99"),
            ("fd00::1", "[fd00::1]:2377"),
            ("[fd00::1]:99", "[fd00::1]:99"),
            ("manager-1", "manager-1:2377"),
            ("manager-1:99", "manager-1:99"),
        ] {
            assert_eq!(with_default_port(text), whole);
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(listen in ".{0,30}", advertise in ".{0,30}") {
            let _ = choose(&listen, &advertise, &interfaces(&[("eth0", "10.0.0.5")]));
            let _ = with_default_port(&listen);
        }
    }
}
