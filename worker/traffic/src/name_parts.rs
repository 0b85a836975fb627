//! Parses the parts of DNS names that are not names of objects: slots and reversed addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use model::object::TaskSlot;

/// Parses the slot in a DNS label: a number, or the ID of a node.
pub fn slot(label: &str) -> Option<TaskSlot> {
    let number = label.parse().ok().map(TaskSlot::Number).filter(|slot| slot.to_string() == label);
    number.or_else(|| label.parse().ok().map(TaskSlot::Node))
}

/// Parses the address in a reverse DNS name such as `5.0.0.10.in-addr.arpa`. Returns `None` for any other name, and for
/// a reverse name that stands for a range of addresses.
pub fn reverse(name: &str) -> Option<IpAddr> {
    if let Some(octets) = name.strip_suffix(".in-addr.arpa") {
        let octets: Vec<&str> = octets.rsplit('.').collect();
        return octets.join(".").parse::<Ipv4Addr>().ok().map(IpAddr::V4);
    }
    let digits: Vec<&str> = name.strip_suffix(".ip6.arpa")?.rsplit('.').collect();
    let is_digit = |digit: &&str| digit.len() == 1 && digit.bytes().all(|byte| byte.is_ascii_hexdigit());
    if digits.len() != 32 || !digits.iter().all(is_digit) {
        return None;
    }
    let bits = u128::from_str_radix(&digits.concat(), 16).ok()?;
    Some(IpAddr::V6(Ipv6Addr::from_bits(bits)))
}
