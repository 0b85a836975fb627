//! The worker part of a node: runs the tasks that the managers assign to the node. Every node has one, including
//! managers.
//!
//! - `agent`: applies the assignments from the managers, starts a runner for each task, and reports the task states.
//! - `session`: finds the leader, registers the node there, and reconnects when the leader changes.
//! - `runtime`: the backends that run tasks: containers, processes, and a fake for tests.
//! - `task`: decides the next step of each task and carries it out.
//! - `setup`: converts an assigned task into the input of a runtime. `ready`: readiness checks. `logs`: log streams of
//!   tasks.
//! - `mesh`: the routing mesh, which connects any node to a task and resolves service names. `traffic`: the process
//!   that forwards its connections.
//! - `volume`: copies volumes between nodes. `lease`: kills tasks that may no longer write to shared data.
//! - `project`: unpacks the project files of stacks.
//! - `folder_helper`: a child process that reads and deletes the folders of tasks.
//! - `confine`: limits the files and system calls of this helper and of the traffic process.
//! - `load`: measures the load of this node and its tasks.
//! - `payloads`: secrets and configs that tasks of this node use. They are kept in memory only.
//! - `disk`: the journal that preserves assignments and task states when the daemon restarts.
//! - `describe`: resources and platform of this machine. `keyed_locks`: one lock per key, such as a task or a port.

pub mod agent;
mod confine;
pub mod describe;
pub mod disk;
pub mod folder_helper;
mod keyed_locks;
pub mod lease;
pub mod load;
pub mod logs;
pub mod mesh;
pub mod payloads;
pub mod project;
pub mod ready;
pub mod runtime;
pub mod session;
pub mod setup;
pub mod task;
pub mod traffic;
pub mod volume;
#[cfg(test)]
mod world_test;
