//! Reports tests that this machine cannot run, even if the test runner hides the output of passing tests.

use std::io::Write;

/// Environment variable with a comma-separated list of requirements, for example `docker`. If one of them is missing,
/// tests that need it fail instead of being skipped.
const REQUIRE: &str = "SWARM_TESTS_REQUIRE";

/// Reports that `test` was skipped because `what` is not available. Panics if `SWARM_TESTS_REQUIRE` contains `what`.
pub fn skipped(test: &str, what: &str, reason: &str) {
    let required = std::env::var(REQUIRE).unwrap_or_default();
    assert!(
        !required.split(',').any(|name| name.trim() == what),
        "{test} needs {what}, which {REQUIRE} lists as available: {reason}"
    );
    // The test runner hides the output of `eprintln` if a test passes.
    let _ = writeln!(std::io::stderr(), "SKIPPED: {test}: no {what}: {reason}");
}
