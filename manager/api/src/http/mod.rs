//! HTTP building blocks without any knowledge of the cluster: requests, responses, errors and limits.

pub(crate) mod blocking_body;
pub(crate) mod body;
pub(crate) mod connection;
pub mod error;
pub(crate) mod filter;
pub mod json;
mod known_errors;
pub(crate) mod members;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod stall;
pub(crate) mod time;
pub(crate) mod trace;
pub(crate) mod unread_body;
