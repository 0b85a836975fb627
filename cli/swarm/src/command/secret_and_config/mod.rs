//! `swarm secret` and `swarm config`: manage secrets and configs. Both commands share their implementation, but have
//! separate help texts.
//!
//! - `secret`, `config`: the subcommands and their help. `data`: reads or generates the value of a secret or config.

pub mod config;
mod create;
pub mod data;
mod history;
mod inspect;
mod ls;
mod rm;
mod rotate;
pub mod secret;

use model::object::PayloadKind;

/// Returns the first segment of the API's paths for secrets or configs.
fn path(kind: PayloadKind) -> &'static str {
    match kind {
        PayloadKind::Secret => "secrets",
        PayloadKind::Config => "configs",
    }
}
