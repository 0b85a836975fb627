//! Replaces the root CA. `authority` checks and starts a request, and `rotation` lets the nodes renew their certificates.
//!
//! This folder is pure.

pub mod authority;
pub mod rotation;
pub(crate) mod topic;
