//! Containers of tasks, on every node.
//!
//! - `commit`: creates images from containers.
//! - `descriptions`, `shown_networks`: complete what the engine reports about containers.
//! - `docker_socket`: replaces mounts of the engine's socket.
//! - `forward`: forwards requests to the Docker Engine that runs the container.
//! - `serve`: handles requests of managers for the containers of this node's tasks, and for its images.

pub(crate) mod commit;
pub(crate) mod descriptions;
pub(crate) mod docker_socket;
pub(crate) mod forward;
pub(crate) mod operators;
pub(crate) mod serve;
pub(crate) mod shown_networks;
