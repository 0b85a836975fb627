//! Exists so that Cargo considers the build dependencies in `Cargo.toml`.

fn main() {}
