#!/bin/sh
# Runner for test programs that makes them report the duration of each test. `deploy/slowest-tests.sh` lists the
# slowest.
#
#   CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER=deploy/run-timed.sh cargo test --workspace
#
# `--report-time` is an unstable option of Rust's test runner. RUSTC_BOOTSTRAP makes it available on a stable toolchain.
# Only the test program gets this variable. For cargo and rustc, it would change the fingerprint of every crate.
case $1 in
  */deps/*) RUSTC_BOOTSTRAP=1 exec "$(dirname "$0")/../tests/harness/runner.sh" "$@" -Zunstable-options --report-time ;;
  *) exec "$@" ;;
esac
