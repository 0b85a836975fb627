//! Access control: identifies the caller, checks what the caller's role permits, and describes the request for the
//! audit log.
//!
//! - `caller`: who has sent a request. `redact`: what viewers see.
//! - `proposal`: the one check of all writes. `owners`: the stack of each object. `author`: who has changed a service.
//! - `sandbox`: what happens when an operator first changes a stack. `references`: what a service may use.
//! - `privileges`, `settings`: the settings that need an admin.
//!
//! Not here: what a limited caller can read (`context::limited`).

mod author;
pub(crate) mod caller;
mod neighbours;
mod owners;
pub(crate) mod privileges;
pub(crate) mod proposal;
pub(crate) mod redact;
pub(crate) mod references;
pub(crate) mod sandbox;
pub(crate) mod settings;
