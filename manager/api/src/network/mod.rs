//! Endpoints of networks, and of containers that are started on networks of the cluster.

mod container_spec;
pub(crate) mod containers;
pub(crate) mod handlers;
mod listing;
pub(crate) mod rules;
mod worker;
