#!/usr/bin/env bash
# Runs all checks that take too long for CI. Needs root, QEMU, an idle computer, and about five hours.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=.ci/requirements.sh
source .ci/requirements.sh

failed=()
# A failure does not end the run, so that one run shows all of them.
check() {
  printf '\n=== %s\n' "$*"
  "$@" || failed+=("$*")
}

check .ci/run
check tests/clients/run.sh
# This step also installs Traefik for one of the long tests.
check tests/clients/run.sh traefik
check env SWARM_TEST_FULL=1 cargo test --workspace --no-fail-fast -- --include-ignored --skip cost_of --skip picture_of
check env SWARM_SIM_SEEDS=200 cargo simulate --release
seed=$(date +%s)
check cargo counterexamples --seed "$seed" --time 1h
check cargo chaos --seed "$seed" --time 1h
check deploy/fuzz.sh 60
# The search has built the program with the features for tests.
check cargo build --release --package swarm
check tests/servers/run.sh ufw
check tests/servers/run.sh firewalld

for command in "${failed[@]}"; do echo "FAILED: $command"; done
[ ${#failed[@]} -eq 0 ]
