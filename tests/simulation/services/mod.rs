//! Simulation of services in virtual time, with the real control loop, the real store and simulated workers.
//!
//! - `cluster`: the world with its workers. `rules`: the invariants that are checked after every write.
//! - `operations`: what users and faults do to the cluster.
//! - `worker`: simulated worker. The image of a task determines its behaviour.
//! - `traffic`: requests, and the gates of rollouts.
//! - `random`: random operations and faults. `convergence`: what must hold afterwards.
//! - `script`: commands of scenarios. `settings`: their arguments. `show`: their output.
//! - `node_age`: replacements of old nodes.
//! - `secrets`: secrets, their versions and their rotation. `networks`: networks and assigned addresses.

pub mod cluster;
pub mod convergence;
pub mod networks;
mod node_age;
mod operations;
pub mod random;
mod reboot;
mod rules;
pub mod script;
mod secrets;
mod settings;
pub mod show;
pub mod traffic;
mod volumes;
pub mod worker;
