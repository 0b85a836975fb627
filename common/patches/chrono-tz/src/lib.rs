//! Empty replacement for the crate `chrono-tz`. openraft depends on it through `display-more`, which never uses it.
//!
//! The original crate generates tables of all time zones when it is built, and depends on 12 more crates for this.
//!
//! `[patch.crates-io]` in the `Cargo.toml` of the workspace selects this crate. Delete it as soon as `display-more` no
//! longer depends on `chrono-tz`.
