//! Notices whether another program has changed the packet filter. A node then only has to restore and test its rules after
//! such a change, and starts no programs while it is idle.

use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::socket::{MsgFlags, SockFlag, recv, send};
use tokio::time::Instant;
use traffic::netlink;

/// Types of the netlink messages `NFT_MSG_GETGEN` and `NFT_MSG_NEWGEN`, and of the attribute `NFTA_GEN_ID`.
const GENERATION_REQUEST: u16 = 10 << 8 | 16;
const GENERATION_RESPONSE: u16 = 10 << 8 | 15;
const GENERATION_ATTRIBUTE: u16 = 1;
/// After this time, the rules count as changed, because filters outside nftables have no generation.
const TRUST_TIME: Duration = Duration::from_secs(600);

/// Each change of nftables increases its generation by one. This is the number of changes by this process.
static OWN_CHANGES: AtomicU32 = AtomicU32::new(0);

/// The number of changes by other programs, and the time at which it was read.
#[derive(Default)]
pub struct RulesetWatch(Option<(u32, Instant)>);

impl RulesetWatch {
    /// Returns `false` if no other program has changed a rule since the last call that returned `true`.
    pub fn may_have_changed(&mut self) -> bool {
        let changes = generation().ok().map(|all| all.wrapping_sub(OWN_CHANGES.load(Ordering::Relaxed)));
        let is_same = self.0.is_some_and(|(seen, at)| Some(seen) == changes && at.elapsed() < TRUST_TIME);
        if !is_same {
            self.0 = changes.map(|changes| (changes, Instant::now()));
        }
        !is_same
    }

    /// Lets the next check report a change, so that the caller tries again to restore its rules.
    pub fn record_failure(&mut self) {
        self.0 = None;
    }
}

pub(super) fn record_own_change() {
    OWN_CHANGES.fetch_add(1, Ordering::Relaxed);
}

fn generation() -> io::Result<u32> {
    // The rules of `iptables-legacy` are not part of nftables.
    if std::fs::read("/proc/thread-self/net/ip_tables_names").is_ok_and(|names| !names.is_empty()) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let kernel = netlink::open(SockFlag::SOCK_NONBLOCK)?;
    let request = netlink::message(GENERATION_REQUEST, netlink::REQUEST, [0; 4], &[]);
    send(kernel.as_raw_fd(), &request, MsgFlags::empty())?;
    let mut response = [0; 256];
    let length = recv(kernel.as_raw_fd(), &mut response, MsgFlags::empty())?;
    let attributes = netlink::attributes_of(&response[..length], GENERATION_RESPONSE);
    let value = attributes.and_then(|attributes| netlink::find(attributes, GENERATION_ATTRIBUTE));
    Ok(u32::from_be_bytes(value.and_then(|value| value.try_into().ok()).ok_or(io::ErrorKind::InvalidData)?))
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};
    use tokio::process::Command;

    use super::*;
    use crate::machine::{nft, program};

    #[tokio::test]
    #[ignore = "needs root"]
    async fn only_changes_of_other_programs_count() {
        unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
        let mut watch = RulesetWatch::default();
        assert!(watch.may_have_changed());
        nft::apply("table ip own {}").await.unwrap();
        assert!(!watch.may_have_changed());
        program::run(Command::new("nft").arg("flush ruleset"), "nftables", "").await.unwrap();
        assert!(watch.may_have_changed());
        assert!(!watch.may_have_changed());
        watch.record_failure();
        assert!(watch.may_have_changed());
    }
}
