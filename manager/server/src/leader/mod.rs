//! The shell around the control loop: waits for events, writes decisions and logs them, while this manager is the leader.
//!
//! - `leadership`: starts and stops the loop. `term`: runs it during one term.
//! - `writer`: writes its proposals. `reasons`: logs its decisions. `role_steps`: changes the Raft group.
//! - `from_gossip`, `traffic_probes`: sources of events about nodes.
//!
//! Not here: the decisions (the crate `control`), and the I/O that they request (the crate `effects`).

pub mod from_gossip;
pub mod leadership;
mod reasons;
mod role_steps;
pub mod term;
mod traffic_probes;
mod writer;
