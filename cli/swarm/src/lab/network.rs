//! Loopback addresses of a lab. Each lab has a network `127.x.y.0/24`, which depends on the path of the lab's
//! directory.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use model::limits::LAB_NODES_MAX;

/// UDP port of all nodes in a lab, which have different IP addresses. This is not the default port of a daemon, because
/// a normal daemon on this machine occupies that port on all addresses.
const NODE_PORT: u16 = 2387;
/// Values for the second byte of a lab's network address.
const SECOND: std::ops::Range<u8> = 200..250;

/// Returns a network whose first `count` addresses are free. Prefers the network that belongs to the lab's directory.
pub fn free_network(folder: &Path, count: usize) -> Option<LabNetwork> {
    candidates(folder).find(|network| (0..count).all(|index| is_free(network.addr(index))))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabNetwork {
    second: u8,
    third: u8,
}

impl LabNetwork {
    /// Returns the address that the node with this index listens on.
    pub fn addr(self, index: usize) -> SocketAddr {
        let host = u8::try_from(index + 1).expect("a network has more addresses than a lab has nodes");
        (Ipv4Addr::new(127, self.second, self.third, host), NODE_PORT).into()
    }
}

const _: () = assert!(LAB_NODES_MAX < 254);

/// Returns all networks that a lab can use, beginning with a network that depends on the path `folder`. A lab that is
/// created again in the same directory therefore gets the same addresses.
fn candidates(folder: &Path) -> impl Iterator<Item = LabNetwork> {
    let count = usize::from(SECOND.end - SECOND.start) * 256;
    // FNV-1a hash, which has the same result on every machine and in every version of the program.
    let mix = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let hash = folder.as_os_str().as_bytes().iter().fold(0x811c_9dc5, mix);
    let first = hash as usize % count;
    (0..count).map(move |step| {
        let index = (first + step) % count;
        let second = SECOND.start
            + u8::try_from(index / 256).expect("the quotient is less than the size of the range");
        LabNetwork { second, third: u8::try_from(index % 256).expect("a remainder of 256") }
    })
}

fn is_free(addr: SocketAddr) -> bool {
    UdpSocket::bind(addr).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lab_network_depends_on_folder() {
        let first = |folder: &str| candidates(Path::new(folder)).next();
        assert_eq!(first("/labs/lab"), first("/labs/lab"));
        assert_ne!(first("/labs/lab"), first("/labs/lab2"));
        assert_ne!(first("/labs/lab"), first("/others/lab"));
        let all: std::collections::HashSet<_> =
            candidates(Path::new("/labs/lab")).map(|network| network.addr(0)).collect();
        assert_eq!(all.len(), 50 * 256);
    }

    #[test]
    fn network_in_use_is_skipped() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let before = free_network(folder.path(), 3).expect("free");
        let _taken = UdpSocket::bind(before.addr(2)).expect("free");
        assert_ne!(free_network(folder.path(), 3).expect("another network is free"), before);
        assert_eq!(free_network(folder.path(), 2).expect("free"), before);
    }
}
