//! A range of IP addresses in CIDR notation: `10.0.1.0/24`, `fd00::/64`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A range of IP addresses. The bits after the prefix are zero.
///
/// The crate `ipnet` does the arithmetic. Its parser is not used, because it returns the same error for all invalid
/// texts and accepts bits after the prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cidr(IpNet);

/// Why a text or a pair of address and prefix length is not a valid address range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCidr {
    #[error("expected address/length")]
    Shape,
    #[error("the address is invalid")]
    Address,
    #[error("the length is not a number")]
    LengthWord,
    #[error("the length is too large")]
    Length,
    #[error("the address has bits after the prefix: use {0}")]
    HostBits(Cidr),
}

impl Cidr {
    /// Returns the range with this prefix length that contains `address`, or `None` if the address has fewer bits than
    /// `length`.
    pub fn around(address: IpAddr, length: u8) -> Option<Self> {
        IpNet::new(address, length).ok().map(|range| Self(range.trunc()))
    }

    pub fn base(&self) -> IpAddr {
        self.0.addr()
    }

    pub fn length(&self) -> u8 {
        self.0.prefix_len()
    }

    pub fn is_ipv4(&self) -> bool {
        self.base().is_ipv4()
    }

    /// Returns the lowest address of the range as a number.
    pub fn first(&self) -> u128 {
        to_number(self.base())
    }

    /// Returns the highest address of the range as a number.
    pub fn last(&self) -> u128 {
        to_number(self.0.broadcast())
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }

    /// Returns `true` if the range contains all addresses of `other`.
    pub fn covers(&self, other: &Cidr) -> bool {
        self.0.contains(&other.0)
    }

    pub fn overlaps(&self, other: &Cidr) -> bool {
        self.covers(other) || other.covers(self)
    }
}

/// Converts an address to a number: 32 bits for IPv4, 128 bits for IPv6.
pub fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

/// Converts a number to an address. Returns `None` if the number is too large for IPv4.
pub fn from_number(is_ipv4: bool, number: u128) -> Option<IpAddr> {
    if is_ipv4 {
        u32::try_from(number).ok().map(|number| IpAddr::V4(number.into()))
    } else {
        Some(IpAddr::V6(number.into()))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for Cidr {
    type Err = InvalidCidr;

    /// Parses a range in CIDR notation. Rejects an address with bits after the prefix, because the user may have meant
    /// another range.
    fn from_str(text: &str) -> Result<Self, InvalidCidr> {
        let (address, length) = text.split_once('/').ok_or(InvalidCidr::Shape)?;
        let address: IpAddr = address.parse().map_err(|_| InvalidCidr::Address)?;
        let length: u8 = length.parse().map_err(|_| InvalidCidr::LengthWord)?;
        let cidr = Self::around(address, length).ok_or(InvalidCidr::Length)?;
        if cidr.base() == address { Ok(cidr) } else { Err(InvalidCidr::HostBits(cidr)) }
    }
}

impl Serialize for Cidr {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.base(), self.length()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Cidr {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (base, length) = <(IpAddr, u8)>::deserialize(deserializer)?;
        Self::around(base, length)
            .filter(|cidr| cidr.base() == base)
            .ok_or_else(|| serde::de::Error::custom("invalid address range"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cidr(text: &str) -> Cidr {
        text.parse().expect("valid range")
    }

    #[test]
    fn texts() {
        #[rustfmt::skip]
        let cases = [
            ("10.0.1.0/24",  Ok(())),
            ("0.0.0.0/0",    Ok(())),
            ("fd00::/64",    Ok(())),
            ("::/0",         Ok(())),
            ("10.0.1.7/32",  Ok(())),
            ("10.0.1.7/24",  Err("the address has bits after the prefix: use 10.0.1.0/24")),
            ("10.0.1.0/33",  Err("the length is too large")),
            ("fd00::/129",   Err("the length is too large")),
            ("10.0.1.0/x",   Err("the length is not a number")),
            ("10.0.1.0/256", Err("the length is not a number")),
            ("10.0.1/24",    Err("the address is invalid")),
            ("10.0.1.0",     Err("expected address/length")),
        ];
        for (text, expected) in cases {
            let read = text.parse::<Cidr>();
            let shown = read.as_ref().map(Cidr::to_string).map_err(InvalidCidr::to_string);
            assert_eq!(shown, expected.map(|()| text.to_owned()).map_err(String::from), "{text}");
        }
    }

    #[test]
    fn what_overlaps_and_what_covers() {
        #[rustfmt::skip]
        let cases = [ // first range, second range, do they overlap, does the first one cover the second one
            ("10.0.0.0/8",  "10.1.0.0/16", true,  true),
            ("10.1.0.0/16", "10.0.0.0/8",  true,  false),
            ("10.0.0.0/24", "10.0.1.0/24", false, false),
            ("0.0.0.0/0",   "fd00::/64",   false, false),
            ("::/0",        "fd00::/64",   true,  true),
        ];
        for (one, other, overlap, covers) in cases {
            let (one, other) = (cidr(one), cidr(other));
            assert_eq!(
                (one.overlaps(&other), other.overlaps(&one), one.covers(&other)),
                (overlap, overlap, covers)
            );
        }
    }

    proptest! {
        #[test]
        fn range_contains_its_address(v4: bool, number: u128, length in 0u8..=128) {
            let number = if v4 { number & u128::from(u32::MAX) } else { number };
            let address = from_number(v4, number).expect("the number fits the address family");
            let Some(cidr) = Cidr::around(address, length) else {
                prop_assert!(v4 && length > 32);
                return Ok(());
            };
            prop_assert!(cidr.contains(address) && cidr.first() <= cidr.last());
            prop_assert_eq!(cidr.to_string().parse(), Ok(cidr));
            let bytes = crate::wire::codec::encode(&cidr);
            prop_assert_eq!(crate::wire::codec::decode::<Cidr>(&bytes).expect("valid range"), cidr);
        }
    }
}
