#!/usr/bin/env bash
# Checks that a program for Linux was built with the settings of a release. Releases have no symbols, so it searches for texts.
set -euo pipefail
program=$(realpath -e "${1:?usage: check-program.sh PROGRAM}")
status=0
contains() { grep --quiet --text --fixed-strings "$1" "$program"; }
fail() { echo "$program $1" >&2; status=1; }

contains p256-nistz.c || fail 'lacks the assembly code for P-256: do not optimize aws-lc-sys for size (OPENSSL_SMALL)'
contains 'only builds for tests contain the runtime fake' || fail 'contains the fake runtime: disable the feature fake-runtime'
! contains SWARM_TEST_ || fail 'contains switches for tests: disable debug assertions'
! contains 'time is already frozen' || fail "contains tokio's test-util: build it with --no-default-features"
exit $status
