//! Tools of Docker's Swarm mode, unchanged. Each node has its own engine.

mod agents;
mod compose;
mod differences;
mod opentofu;
mod traefik;
mod volume_plugin;

use std::path::PathBuf;

use harness::{require, run};

/// Returns a path in the folder into which `.ci/dependencies.sh` installs OpenTofu, its provider and the newest Compose.
fn installed(path: &str) -> PathBuf {
    require::program("tofu").ancestors().nth(2).unwrap().join(path)
}

/// Writes a file into a new folder, and returns its path.
fn write_file(name: &str, content: &str) -> PathBuf {
    let path = run::folder().join(name);
    std::fs::write(&path, content).unwrap();
    path
}
