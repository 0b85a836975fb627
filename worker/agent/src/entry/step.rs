//! Decides what this node does with one entry address. Pure.

use std::net::IpAddr;

use model::object::Cidr;
use model::object::cidr::to_number;
use model::object::entry::EntryAddressState;
use traffic::bridges::is_container_bridge;

/// An address of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceAddress {
    pub interface: String,
    pub address: IpAddr,
    pub prefix_length: u8,
    /// `true` if this node has added the address. It never changes any other one.
    pub is_entry: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryDuty {
    /// The current leader has selected this node to hold the entry addresses.
    Take,
    /// Like `Take`, shortly after an interruption. The leader may have selected another node in the meantime.
    TakeIfFree,
    /// This node has no leader, so its selection may be outdated.
    Keep,
    /// Like `Keep`, for a node that reaches no other node. It can only serve its own tasks.
    Offer,
    Release,
}

/// Each `&str` is the name of an interface. An address is free if no other machine responds at it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum EntryStep<'a> {
    Report(EntryAddressState),
    AddIfFree(&'a str),
    Renew(&'a str),
    /// Removes the address if it is not free.
    RenewIfFree(&'a str),
    /// Like `RenewIfFree`, and also removes the address if another node asks for it.
    Offer(&'a str),
    Release(&'a str),
}

pub(super) fn next(address: IpAddr, present: &[InterfaceAddress], duty: EntryDuty) -> EntryStep<'_> {
    let find = |is_entry| present.iter().find(|found| found.address == address && found.is_entry == is_entry);
    if let Some(InterfaceAddress { interface, .. }) = find(true) {
        return match duty {
            EntryDuty::Take => EntryStep::Renew(interface),
            EntryDuty::TakeIfFree | EntryDuty::Keep => EntryStep::RenewIfFree(interface),
            EntryDuty::Offer => EntryStep::Offer(interface),
            EntryDuty::Release => EntryStep::Release(interface),
        };
    }
    if find(false).is_some() {
        return EntryStep::Report(EntryAddressState::Configured);
    }
    let subnet =
        present.iter().filter(|found| is_in_subnet(address, found)).max_by_key(|found| found.prefix_length);
    match (subnet, duty) {
        (None, _) => EntryStep::Report(EntryAddressState::NoSubnet),
        (Some(found), EntryDuty::Take | EntryDuty::TakeIfFree) => EntryStep::AddIfFree(&found.interface),
        (Some(_), EntryDuty::Keep | EntryDuty::Offer | EntryDuty::Release) => {
            EntryStep::Report(EntryAddressState::Standby)
        }
    }
}

/// The first and the last address of a subnet belong to no machine.
fn is_in_subnet(address: IpAddr, found: &InterfaceAddress) -> bool {
    let subnet = Cidr::around(found.address, found.prefix_length).filter(|subnet| subnet.contains(address));
    !is_container_bridge(&found.interface)
        && subnet.is_some_and(|subnet| ![subnet.first(), subnet.last()].contains(&to_number(address)))
}

#[cfg(test)]
mod tests {
    use super::EntryAddressState::*;
    use super::EntryDuty::{Keep, Take};
    use super::EntryStep::*;
    use super::*;

    #[test]
    fn only_own_addresses_are_changed() {
        let present = [
            ("eth0", "10.0.0.1", 24, false),
            ("eth0", "10.0.0.100", 32, true),
            ("eth1", "fd00::1", 64, false),
            ("docker0", "172.17.0.1", 16, false),
        ];
        let present = present.map(|(interface, address, prefix_length, is_entry)| InterfaceAddress {
            interface: interface.into(),
            address: address.parse().unwrap(),
            prefix_length,
            is_entry,
        });
        #[rustfmt::skip]
        let cases = [ // address, duty, expected step
            ("10.0.0.100", Take,               Renew("eth0")),
            ("10.0.0.100", Keep,               RenewIfFree("eth0")),
            ("10.0.0.100", EntryDuty::Release, Release("eth0")),
            ("fd00::100",  Take,               AddIfFree("eth1")),
            ("fd00::100",  Keep,               Report(Standby)),
            ("10.0.0.1",   Take,               Report(Configured)),
            ("10.0.0.1",   EntryDuty::Release, Report(Configured)),
            ("10.0.1.100", Take,               Report(NoSubnet)),
            ("10.0.0.255", Take,               Report(NoSubnet)),
            ("172.17.0.9", Take,               Report(NoSubnet)),
        ];
        for (address, duty, step) in cases {
            assert_eq!(next(address.parse().unwrap(), &present, duty), step, "{address} {duty:?}");
        }
    }
}
