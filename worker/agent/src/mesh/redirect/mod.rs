//! Redirects connections of this node's tasks to addresses of their cluster networks. The kernel redirects them to the
//! mesh, which forwards them like connections to published ports, on behalf of the task.
//!
//! `rules` creates the kernel rules, and `ping` selects the addresses that respond to `ping`.
//!
//! Not here: when the rules are needed (`attach`), and which service a redirected connection is for (`inlet`).

pub mod ping;
pub mod rules;

#[cfg(test)]
mod tests;
