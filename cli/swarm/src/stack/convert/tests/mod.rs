//! Tests that involve several modules of `convert`.

pub(super) mod convert;
mod docker;
mod stack;
