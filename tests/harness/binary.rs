//! Builds the `swarm` program under test from this workspace, with the same profile as the tests.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Environment variable with the path of an existing `swarm` program, which is used instead of building one.
const OVERRIDE: &str = "SWARM_BIN";

/// Returns the path of the `swarm` program. The first call builds it if its sources have changed.
pub fn swarm() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| match std::env::var_os(OVERRIDE) {
        Some(path) => PathBuf::from(path),
        None => build(),
    })
}

/// Builds `swarm` with cargo. `cargo test` only builds the test programs, so without this step the program could be
/// missing or outdated. If nothing has changed, cargo returns quickly.
fn build() -> PathBuf {
    let profile_folder = profile_folder(&std::env::current_exe().expect("the test program has a path"));
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../Cargo.toml");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // All cargo commands select the same features, so this build reuses everything that `cargo test` has compiled.
    cargo.args(["build", "--quiet", "--package", "swarm", "--bin", "swarm"]);
    cargo.arg("--manifest-path").arg(manifest);
    if let Some(target) = profile_folder.parent() {
        cargo.arg("--target-dir").arg(target);
    }
    match profile_folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => {}
        Some(profile) => {
            cargo.args(["--profile", profile, "--features", "daemon/fake-runtime"]);
        }
    }
    // Remove the variables that cargo sets for tests. Build scripts would treat them as a change and run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") || text == "LD_LIBRARY_PATH"
        {
            cargo.env_remove(&name);
        }
    }
    let output = cargo.output().expect("start cargo");
    assert!(output.status.success(), "cargo build: {}", String::from_utf8_lossy(&output.stderr));
    profile_folder.join("swarm")
}

/// Returns the folder of the build profile: `…/target/debug` for the test program
/// `…/target/debug/build/cluster/0123456789abcdef/out/cluster-0123456789abcdef`.
fn profile_folder(test: &Path) -> PathBuf {
    let folder = test.parent().expect("the test program is in a folder");
    if folder.ends_with("out") { folder.ancestors().nth(4).unwrap_or(folder).into() } else { folder.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_folder_is_found_from_test_program() {
        for (test, folder) in [
            ("/a/target/debug/build/cluster/01/out/cluster-01", "/a/target/debug"),
            ("/a/target/release/build/benches/01/out/measure-01", "/a/target/release"),
            ("/a/target/debug/x", "/a/target/debug"),
        ] {
            assert_eq!(profile_folder(Path::new(test)), Path::new(folder));
        }
    }
}
