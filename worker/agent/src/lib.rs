//! The worker part of a node: runs the tasks that the managers assign to the node. Every node has one, including
//! managers.
//!
//! From top to bottom, each level uses only the levels below:
//!
//! - `load`: measures the load of this node and its tasks; `entry`: adds and removes the entry addresses
//! - `session`: finds the leader, and registers the node there; `mesh`: the daemon's part of the routing mesh
//! - `agent`: applies the assignments from the managers, carries out the steps of each task, and reports the task states
//! - `task`: the state of the tasks, and the decision about their next step
//! - `setup`: converts an assigned task into the input of a runtime; `ready`: readiness checks; `saved_logs`: the
//!   logs of removed tasks
//! - `volume`: copies volumes between nodes; `lease`: kills tasks that may no longer write to shared data; `payloads`:
//!   secrets and configs, which are kept in memory only
//! - `runtime`: runs tasks as containers or processes
//! - `project`: unpacks the project files of stacks
//! - `folder`: the files of tasks; `machine`: processes, sockets and kernel rules; `describe`: resources and platform of
//!   this machine; `relays`: requests to the traffic process
//!
//! Not here: the process that forwards connections (the crate `traffic`).

pub mod agent;
pub mod describe;
pub mod entry;
pub mod folder;
pub mod lease;
pub mod load;
pub mod machine;
pub mod mesh;
pub mod payloads;
pub mod project;
pub mod ready;
mod relays;
pub mod runtime;
mod saved_logs;
pub mod session;
pub mod setup;
pub mod task;
#[cfg(test)]
mod testing;
pub mod volume;
