//! A manager: replicates the cluster state with the other managers, decides what should change, and serves the API.
//!
//! - `manager`: starts and stops a manager.
//! - `store`, `decide`, `problems`, `load` and `root_ca`: the state of the cluster, and pure functions that decide what
//!   should change. They are in a crate of their own, `manager/control`.
//! - `api` and `audit`: the HTTP API and its audit log, in the crate `manager/api`.
//! - `raft`: replicates the state between the managers. `forward`: writes and reads from any manager.
//! - `control`: the leader's loop that makes and writes the decisions. `effects`: the I/O that they request.
//! - `contacts`: nodes through which a manager finds the others. `copies`: detects node identities that are in use
//!   twice.
//! - `dispatch`: sessions with nodes. `secret_driver`: secrets from external providers. `ca`: certificates and join
//!   tokens.
//! - `images`: distributes images between nodes without a registry.
//! - `blobs`: stores large project files outside of the Raft log.
//! - `metrics`: Prometheus metrics of the manager.

mod blobs;
pub mod ca;
pub mod contacts;
pub mod dispatch;
pub mod effects;
pub mod forward;
pub mod images;
pub mod leader;
pub mod manager;
pub mod metrics;
pub mod raft;
pub mod secret_driver;
