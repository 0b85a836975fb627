//! The dispatcher: holds a session with each node, sends the assignments to the nodes, and receives their reports.
//!
//! - `session`: one session, and the list of all open sessions.
//! - `assignments`: the tasks of a node, as the difference to what the node already has.
//! - `payloads`: the secrets and configs that a node needs.
//! - `mesh`: the services that a node can connect to, and the location of their tasks.
//! - `routes`: the routes by domain and their certificates, which all nodes receive.
//! - `attach`: attaches a container that was started with `docker run --network` to cluster networks.
//! - `attached`: attached containers as nodes see them.
//! - `affected`: the nodes that a change affects.
//! - `follow`: wakes the sessions of these nodes.

pub mod affected;
pub mod assignments;
pub mod attach;
mod attached;
mod batches;
pub mod follow;
pub mod mesh;
pub mod payloads;
mod routes;
pub mod session;

pub use session::Sessions;
