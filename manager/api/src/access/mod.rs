//! Access control: identifies the caller, checks what the caller's role permits, and describes the request for the
//! audit log.
//!
//! - `caller`: who has sent a request. `redact`: what viewers see.
//! - `proposal`: the one check of all writes, with the rules in `services`, `payloads`, `networks` and `volumes`.
//! - `privileges`: the settings that need an admin. `registries`: the registries that operators may use.
//! - `control`, `author`: record who has changed a service.

mod author;
pub(crate) mod caller;
pub(crate) mod control;
pub(crate) mod groups;
mod networks;
mod payloads;
pub(crate) mod privileges;
pub(crate) mod proposal;
pub(crate) mod redact;
pub(crate) mod registries;
mod services;
mod volumes;
