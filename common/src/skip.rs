//! Reports tests that this machine cannot run. Only tests use this module.
//!
//! Rust's test runner cannot ignore a test that has started. `tests/harness/runner.sh` therefore corrects its output.

use std::fs::File;
use std::io::Write;

/// Environment variable with a comma-separated list of requirements, for example `docker`. If one of them is missing,
/// tests that need it fail instead of being skipped.
const REQUIRE: &str = "SWARM_TESTS_REQUIRE";
/// Environment variable with the path of the file from which `runner.sh` reads the skipped tests.
const SKIPPED_FILE: &str = "SWARM_TESTS_SKIPPED_FILE";

/// Reports that `test`, or a part of it, was skipped because `what` is not available. Call it on the thread of the test,
/// which has the test's full name.
///
/// # Panics
///
/// Panics if `SWARM_TESTS_REQUIRE` contains `what`.
pub fn skipped(test: &str, what: &str, reason: &str) {
    let required = std::env::var(REQUIRE).unwrap_or_default();
    assert!(
        !required.split(',').any(|name| name.trim() == what),
        "{test} needs {what}, which {REQUIRE} lists as available: {reason}"
    );
    // The test runner hides the output of `eprintln` if a test passes. A single write keeps the line in one piece.
    let _ = std::io::stderr().write_all(format!("SKIPPED: {test}: no {what}: {reason}\n").as_bytes());
    if let Some(path) = std::env::var_os(SKIPPED_FILE) {
        let line = format!("{} {what}\n", std::thread::current().name().unwrap_or(test));
        let written =
            File::options().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
        written.expect("the runner has created the file");
    }
}
