//! Checks what a test needs from this machine, so that the test fails at once, with the reason.

use std::path::PathBuf;

/// Returns the path of a program, given by its name or its absolute path.
pub fn program(name: &str) -> PathBuf {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&folders).find_map(|folder| folder.join(name).canonicalize().ok());
    found.unwrap_or_else(|| panic!("this test needs {name}: run .ci/dependencies.sh"))
}

pub fn programs(names: &[&str]) {
    for name in names {
        program(name);
    }
}

pub fn root() {
    assert!(nix::unistd::geteuid().is_root(), "this test needs root");
}
