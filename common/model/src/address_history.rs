//! Detects a node whose identity is in use on two machines, for example after a virtual machine was cloned. Pure.
//!
//! Both machines connect with the same certificate, so the address of the node alternates. A node that has moved
//! changes its address once.

use std::time::Duration;

use crate::time::Monotonic;

/// A node counts as copied when its address has changed back to the previous address this number of times in a row: two
/// machines then use its identity.
const COPY_ADDRESS_RETURNS: u32 = 4;
/// Maximum time between two address changes of a node that count towards `COPY_ADDRESS_RETURNS`.
const COPY_RETURN_WAIT: Duration = Duration::from_secs(10);

/// The addresses that a node has announced to this manager.
#[derive(Clone, Debug)]
pub struct AddressHistory<T> {
    /// The last address that the node kept for longer than `COPY_RETURN_WAIT`, or its first known address. If another
    /// machine uses a copy of the node's identity, this is the address of the original machine.
    first: T,
    before: Option<T>,
    present: T,
    /// Number of times in a row that the node returned to its previous address, each time within `COPY_RETURN_WAIT`.
    /// Two machines with the same identity cause such changes.
    returns: u32,
    changed_at: Monotonic,
}

impl<T: Clone + PartialEq> AddressHistory<T> {
    pub fn new(addr: T, now: Monotonic) -> Self {
        Self { first: addr.clone(), before: None, present: addr, returns: 0, changed_at: now }
    }

    /// Records the address from which the node sent a message. If two machines use the node's identity, and the message
    /// came from the second one, returns the address of the first.
    pub fn note(&mut self, addr: T, now: Monotonic) -> Option<T> {
        if now.since(self.changed_at) > COPY_RETURN_WAIT {
            self.first = self.present.clone();
            self.returns = 0;
        }
        let is_original = addr == self.first;
        if addr != self.present {
            self.returns = if self.before.as_ref() == Some(&addr) { self.returns + 1 } else { 0 };
            self.before = Some(std::mem::replace(&mut self.present, addr));
            self.changed_at = now;
        }
        (self.returns >= COPY_ADDRESS_RETURNS && !is_original).then(|| self.first.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn copy_is_distinguished_from_a_moved_node() {
        #[rustfmt::skip]
        let cases = [ // case, messages (second, address), is the last message rejected
            ("a copy competes with the original", vec![(1, 1), (1, 2), (1, 1), (2, 2), (2, 1), (2, 2)], true),
            ("the original stays",                vec![(1, 1), (1, 2), (1, 1), (2, 2), (2, 1), (2, 2), (2, 1)], false),
            ("a node reconnects",                 vec![(1, 1), (1, 1), (1, 1), (1, 1), (1, 1), (1, 1)], false),
            ("a node moves there and back",       vec![(1, 1), (5, 2), (9, 1)], false),
            ("a node moves often",                vec![(1, 1), (1, 2), (1, 3), (2, 4), (2, 5), (2, 6), (2, 7)], false),
            ("a laptop has two networks",         vec![(1, 1), (60, 2), (120, 1), (180, 2), (240, 1), (300, 2)], false),
            ("the original was switched off",     vec![(1, 1), (1, 2), (1, 1), (2, 2), (2, 1), (2, 2), (60, 2)], false),
        ];
        for (what, messages, refused) in cases {
            let at = |second| Monotonic(Duration::from_secs(second));
            let mut addresses = AddressHistory::new(messages[0].1, at(messages[0].0));
            let last = messages.into_iter().map(|(second, addr)| addresses.note(addr, at(second))).last();
            assert_eq!(last.flatten(), refused.then_some(1), "{what}");
        }
    }
}
