//! The certificate authority (CA) of the cluster: issues certificates for nodes and API clients.
//!
//! - `admit`: checks join tokens and returns the role that they grant.
//! - `known`: recognizes nodes whose certificate has expired or belongs to an earlier root CA.
//! - `serve`: handles certificate requests. Any manager can do this, because the key of the root CA is in the store.
//! - `sign`: signs a certificate, with the key of the cluster or through an external CA.

pub mod admit;
pub mod known;
pub mod serve;
pub mod sign;
