//! Redirects connections of this node's tasks to addresses of their cluster networks. The kernel redirects them to the
//! mesh, which forwards them like connections to published ports, on behalf of the task.
//!
//! - `rules`: creates the kernel rules. `nft`: applies them. `socket`: marks the sockets that redirected connections
//!   may reach. `conntrack`: finds the original destination of a datagram. `ping`: selects the addresses that respond
//!   to `ping`. `caller`: passes the address of a caller to a container. `program`: runs `nft` and `ip`.
//!
//! Not here: when the rules are needed (`attach`), and which service a redirected connection is for (`inlet`).

pub mod caller;
pub mod conntrack;
pub mod nft;
pub mod ping;
pub mod program;
pub mod rules;
pub mod socket;

#[cfg(test)]
mod kernel_test;
