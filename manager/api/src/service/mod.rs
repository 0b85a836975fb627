//! Endpoints of services and tasks.

pub(crate) mod count;
pub(crate) mod explain;
pub(crate) mod handlers;
pub(crate) mod jobs;
mod read_back;
pub mod rules;
mod slots;
pub(crate) mod tasks;
mod timeline;
