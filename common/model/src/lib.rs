//! The objects of a cluster, their rules, and their formats. This crate has no I/O, and depends on no network library.
//!
//! - `object`: the objects that the cluster stores. `engine_api`: their JSON form in Docker's API.
//! - `policy`: the `swarm.*` labels of these objects, as types.
//! - `wire`: messages between nodes. `identity`: keys and certificates.
//! - `member_state`: whether gossip considers a node alive.
//! - `limits`: limits that several modules use. `rate_limit`: enforces some of them. `backoff`: growing pauses.
//! - `size`: parses sizes. `selector`: selects objects by their labels. `foreign_text`: cleans texts from other programs.
//! - `metrics`: counters and histograms in Prometheus' text format. `program`: the version of this program.
//! - `time`, `random`: times and random numbers. `error_chain`: the texts of errors. `map_changes`: compares large tables.

pub mod address_history;
pub mod backoff;
pub mod engine_api;
pub mod error_chain;
pub mod foreign_text;
pub mod identity;
pub mod limits;
pub mod manual_clock;
pub mod map_changes;
pub mod member_state;
pub mod metrics;
pub mod object;
pub mod peer;
pub mod policy;
pub mod program;
pub mod random;
pub mod rate_limit;
pub mod selector;
pub mod size;
pub mod time;
pub mod wire;
