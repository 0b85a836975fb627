//! Containers of tasks, on every node.
//!
//! - `commit`: creates images from containers.
//! - `forward`: forwards requests to the Docker Engine that runs the container.
//! - `serve`: handles requests of managers for the containers of this node's tasks, and for its images.

pub(crate) mod commit;
pub(crate) mod forward;
pub(crate) mod operators;
pub(crate) mod serve;
