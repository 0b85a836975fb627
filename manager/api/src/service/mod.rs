//! Endpoints of services and tasks.

pub(crate) mod count;
pub(crate) mod explain;
pub(crate) mod handlers;
pub(crate) mod jobs;
pub mod rules;
mod slots;
pub(crate) mod tasks;
mod timeline;
