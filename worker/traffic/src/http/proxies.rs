//! Decides which senders may name the address of a client.
//!
//! A range such as `10.0.0.0/8` often contains more than the load balancers. Tasks connect from the subnet of their bridge, or
//! from the address of their node. These addresses are therefore only trusted if they are listed one by one.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use model::object::Cidr;
use tokio::time::Instant;

use crate::TrafficState;
use crate::bridges::local_ranges;

/// How long the addresses of this machine are cached.
const LOCAL_RANGES_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct LocalRanges(Mutex<Option<(Instant, Vec<Cidr>)>>);

pub(super) fn is_trusted(inner: &TrafficState, address: IpAddr) -> bool {
    let routes = inner.http.routes.borrow().clone();
    is_listed(&routes.table.trusted_proxies, address, || {
        address.is_loopback() || inner.links.has_node_at(address) || inner.http.local.contains(address)
    })
}

fn is_listed(proxies: &[Cidr], address: IpAddr, can_be_task: impl Fn() -> bool) -> bool {
    proxies.iter().any(|range| range.contains(address) && (range.first() == range.last() || !can_be_task()))
}

impl LocalRanges {
    /// Also returns `true` if the addresses of this machine are unknown.
    fn contains(&self, address: IpAddr) -> bool {
        let mut cached = self.0.lock().expect("no holder panics");
        if cached.as_ref().is_none_or(|(at, _)| at.elapsed() > LOCAL_RANGES_AGE_MAX) {
            *cached = local_ranges().map(|ranges| (Instant::now(), ranges));
        }
        cached.as_ref().is_none_or(|(_, ranges)| ranges.iter().any(|range| range.contains(address)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_do_not_include_tasks() {
        #[rustfmt::skip]
        let cases = [ // trusted proxies, whether a task can have the address, whether it is trusted
            ("10.0.0.0/8",  false, true),
            ("10.0.0.0/8",  true,  false),
            ("10.0.0.7/32", true,  true),
            ("10.0.0.8/32", false, false),
        ];
        for (range, can_be_task, expected) in cases {
            assert_eq!(
                is_listed(&[range.parse().unwrap()], [10, 0, 0, 7].into(), || can_be_task),
                expected,
                "{range}"
            );
        }
    }
}
