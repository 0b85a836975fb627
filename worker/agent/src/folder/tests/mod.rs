//! Tests that involve several modules of `folder`.

mod archive;
mod pack;
