//! Requests on the second socket, `cluster.sock`. Programs for a single Docker host can use this socket without any
//! change, and then show the containers, images and volumes of all nodes.
//!
//! - `handlers`: responds to the requests that concern all nodes (`responder::all_nodes`).
//! - `merge`: merges the responses of nodes.
//! - `networks`: finds the cluster networks of containers.
//! - `node_filter`: filters lists by node.
//! - `select`: finds a container in the responses of nodes.
//!
//! Only managers serve these requests. `worker_access` forwards them from workers.

pub(crate) mod handlers;
mod merge;
mod networks;
mod node_filter;
mod select;
