//! Tests of the API over a real socket. The cluster behind the API consists only of a store.

mod boundary;
mod bounds;
mod client;
mod cluster_view;
mod docker;
mod docker_networks;
mod docker_payloads;
mod docker_services;
mod engine;
mod events;
mod explain;
mod fake;
mod images;
mod jobs;
mod load;
mod logs;
mod neighbours;
mod networks;
mod nodes;
mod operators;
mod overview;
mod payloads;
mod proposals;
mod registries;
mod remote_containers;
mod roles;
mod sdk;
mod services;
mod sides;
mod stacks;
mod swarm;
mod system;
mod tasks;
mod tcp;
mod volumes;
mod work;
mod worker_access;

/// `fake.rs` is also part of a fuzz program, and therefore refers to this crate by a name.
use crate as api;
