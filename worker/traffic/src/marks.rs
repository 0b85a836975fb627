//! Marks the sockets of the mesh, so that kernel rules can distinguish them from the sockets of other programs.

use std::os::fd::AsFd;

use nix::sys::socket::{setsockopt, sockopt};

/// Marks a listener of the mesh. Kernel rules pass connections of tasks to cluster networks only to marked sockets.
/// They are therefore valid exactly as long as the mesh is listening, even if the daemon is killed.
///
/// The mark is the option `IP_TRANSPARENT`, which only privileged programs can set. It has no other effect on a socket
/// that listens at addresses of its own machine. Without privileges, the socket stays unmarked, but then the daemon
/// cannot create any rules, either.
pub fn mark(listener: &impl AsFd) {
    let _ = setsockopt(listener, sockopt::IpTransparent, &true);
}
