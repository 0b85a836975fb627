//! Simulations in virtual time, without processes, sockets or pauses. Runs with the same seed are identical.
//!
//! `world` runs the control loop for the suites, and `invariants` contains their shared checks. The suites are:
//!
//! - `gossip`: failure detection. `nodes`: node states. `roles`: promotions and demotions.
//! - `scenarios`: services, as readable scripts.
//! - `clusters`: whole clusters with the real agents of the nodes.
//! - `stacks`: deployments during which the leader is killed.
//! - `rollouts`: canary and blue-green rollouts, with new leaders and faults.
//! - `features`: scaling, volume jobs, leases and certificates, with new leaders and failing writes.
//! - `schedules`: scheduled jobs, with killed leaders and clocks that jump.
//! - `upgrades`: clusters with two versions of the program.
//! - `formats`: encoded samples of all stored objects and messages. Not a simulation, but it needs the same crates.
//!
//! A small number of seeds runs by default. `SWARM_SIM_SEEDS=1000` runs more, and `SWARM_SIM_SEED=17` repeats one.

mod clusters;
mod features;
mod formats;
mod gossip;
mod invariants;
mod nodes;
mod roles;
mod rollouts;
mod scenarios;
mod schedules;
mod services;
mod stacks;
mod upgrades;
mod world;
