//! Limits the number of connections whose client has not authenticated yet: unfinished TLS handshakes of the API, and
//! connections to the dashboard without a valid request. A new connection is always accepted. At the limit, an older
//! unfinished handshake is evicted instead.
//!
//! The evicted handshake is the oldest one of the address with the most unfinished handshakes. Clients that connect and
//! send nothing therefore cannot block others, unless they use as many addresses as handshakes are allowed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use tokio_util::sync::CancellationToken;

/// The unfinished handshakes of a listener.
pub struct Handshakes {
    /// Maximum number of unfinished handshakes. At least 1.
    max: usize,
    unfinished: Mutex<UnfinishedHandshakes>,
}

#[derive(Default)]
struct UnfinishedHandshakes {
    /// Number of handshakes that have started, including finished ones. The next handshake gets this number.
    started: u64,
    /// Number of unfinished handshakes.
    count: usize,
    /// Unfinished handshakes by client address, and then by number. The oldest handshake of an address comes first.
    by_address: BTreeMap<IpAddr, BTreeMap<u64, CancellationToken>>,
}

/// An unfinished handshake. Dropping this value marks the handshake as finished.
pub struct Handshake {
    all: Arc<Handshakes>,
    address: IpAddr,
    number: u64,
    /// Cancelled if the handshake is evicted in favour of a new one.
    pub evicted: CancellationToken,
}

impl Handshakes {
    /// Permits `max` unfinished handshakes. `max` must be at least 1.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, unfinished: Mutex::default() })
    }

    /// Registers a handshake with the client at `address`. If `max` handshakes are already unfinished, evicts one of
    /// them.
    pub fn start(self: &Arc<Self>, address: IpAddr) -> Handshake {
        let mut unfinished = self.unfinished.lock().expect("no holder panics");
        if unfinished.count >= self.max {
            unfinished.evict();
        }
        let evicted = CancellationToken::new();
        let number = unfinished.started;
        unfinished.started += 1;
        unfinished.count += 1;
        unfinished.by_address.entry(address).or_default().insert(number, evicted.clone());
        Handshake { all: self.clone(), address, number, evicted }
    }
}

impl UnfinishedHandshakes {
    /// Evicts the oldest handshake of the address with the most unfinished handshakes.
    fn evict(&mut self) {
        let oldest = |own: &BTreeMap<u64, CancellationToken>| own.keys().next().copied().map(Reverse);
        let most = self.by_address.iter().max_by_key(|(_, own)| (own.len(), oldest(own)));
        let Some((address, Some(Reverse(number)))) = most.map(|(address, own)| (*address, oldest(own)))
        else {
            return;
        };
        if let Some(evicted) = self.remove(address, number) {
            evicted.cancel();
        }
    }

    fn remove(&mut self, address: IpAddr, number: u64) -> Option<CancellationToken> {
        let own = self.by_address.get_mut(&address)?;
        let removed = own.remove(&number)?;
        if own.is_empty() {
            self.by_address.remove(&address);
        }
        self.count -= 1;
        Some(removed)
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        // Has no effect on an evicted handshake, which was already removed.
        let _ = self.all.unfinished.lock().expect("no holder panics").remove(self.address, self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        [127, 0, 0, last].into()
    }

    #[test]
    fn the_oldest_handshake_of_the_address_with_the_most_is_evicted() {
        #[rustfmt::skip]
        let cases = [ // addresses of unfinished handshakes, in order; index of the evicted one
            (&[1, 1, 1, 1][..], Some(0)),
            (&[2, 1, 1, 3],     Some(1)),
            (&[1, 2, 2, 1],     Some(0)),
            (&[4, 3, 2, 1],     Some(0)),
            (&[1, 1, 1],        None),
        ];
        for (addresses, evicted) in cases {
            let all = Handshakes::new(4);
            let started: Vec<Handshake> = addresses.iter().map(|last| all.start(address(*last))).collect();
            let newest = all.start(address(9));
            let found = started.iter().position(|handshake| handshake.evicted.is_cancelled());
            assert_eq!(found, evicted, "{addresses:?}");
            assert!(!newest.evicted.is_cancelled());
        }
    }

    #[test]
    fn finished_handshakes_make_room() {
        let all = Handshakes::new(2);
        let first = all.start(address(1));
        for last in 2..9 {
            drop(all.start(address(last)));
        }
        assert!(!first.evicted.is_cancelled());
        let _second = all.start(address(1));
        let _third = all.start(address(1));
        assert!(first.evicted.is_cancelled());
        drop(first);
        let unfinished = all.unfinished.lock().unwrap();
        assert_eq!((unfinished.count, unfinished.by_address.len()), (2, 1));
    }
}
