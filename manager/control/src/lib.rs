//! The state of the cluster, and pure functions that decide what should change. A manager replicates this state and
//! carries out the decisions.
//!
//! - `store`: tables of objects, their versions, and a change feed.
//! - `boundary`: what the services of a stack may use, and what its operators may see.
//! - `decide`: what the leader should change next.
//! - `deployments`: whether the deployment of a stack has succeeded or failed.
//! - `entry`: which node has the entry addresses, and which nodes the entry program publishes.
//! - `http`: the routes by domain that the labels of services request, and when certificates are ordered.
//! - `images`: which images the cluster needs, and which nodes keep copies of them.
//! - `maintenance`: whether the cluster can do without a node, and how old nodes are replaced.
//! - `problems`: what is wrong with the cluster, since when, and which command helps. `notify`: the messages about it.
//! - `load`: load of nodes, services and tasks, as the nodes report it to the leader. It is not replicated.
//! - `rollout`: whether the new tasks of a canary or blue-green rollout pass their gates.
//! - `scaling`: how many replicas the load of a service needs.
//! - `root_ca`: validates a request to replace the root CA, and starts and completes the replacement.

pub mod boundary;
pub mod decide;
pub mod deployments;
pub mod entry;
pub mod http;
pub mod images;
pub mod load;
pub mod maintenance;
pub mod notify;
pub mod problems;
pub mod rollout;
pub mod root_ca;
pub mod scaling;
pub mod store;
#[cfg(test)]
mod tests;

/// Lets effects read snapshots without depending on the rest of the store.
pub use self::store::Tables;
