//! Simulations of the leader's control loop for nodes and roles, in one thread and in virtual time.
//!
//! - `nodes`: a cluster with gossip, sessions and a leader that writes the node states. `sessions`: a node's side of
//!   its session.
//! - `roles`: promotions and demotions while managers fail and return. `group`: their Raft group.
//! - `schedule`: queue of future events.

pub mod group;
pub mod nodes;
pub mod roles;
pub mod schedule;
pub mod sessions;
