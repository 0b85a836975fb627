#!/usr/bin/env bash
# Runs all checks that take too long for CI. Needs root, QEMU, keepalived, an idle computer, and about seven hours.
set -euo pipefail
cd "$(dirname "$0")/.."

failed=()
# A failure does not end the run, so that one run shows all of them.
check() {
  printf '\n=== %s\n' "$*"
  "$@" || failed+=("$*")
}

check .ci/run
check tests/clients/run.sh
check tests/clients/run.sh traefik
check env SWARM_TEST_FULL=1 cargo test --workspace --no-fail-fast
check env SWARM_TEST_FULL=1 tests/run.sh all
check env SWARM_SIM_SEEDS=200 cargo simulate --release
seed=$(date +%s)
check cargo counterexamples --seed "$seed" --time 1h
check cargo chaos --seed "$seed" --time 1h
check tests/fuzz/run.sh 60
# The search has built the program with the fake runtime.
check cargo build --release --no-default-features --package swarm
check deploy/release/check-program.sh target/release/swarm
check env SWARM=target/release/swarm tests/databases/run.sh
check tests/servers/run.sh ufw
check tests/servers/run.sh firewalld

# The test signs further versions, so it needs a release with a key of its own.
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
minisign -G -W -p "$folder/public" -s "$folder/secret" >/dev/null
SWARM_PUBLIC_KEYS=$(tail -n 1 "$folder/public")
export SWARM_PUBLIC_KEYS SWARM_SECRET_KEY=$folder/secret RELEASE=$folder/release
export SWARM_DOWNLOAD_URL=http://localhost SWARM_MAINTAINER='Test <test@example.com>'
# shellcheck source=deploy/release/tools.sh
source deploy/release/tools.sh
check deploy/release/build.sh "$RELEASE" linux-amd64
# A second build in other folders must give the same files.
git clone --quiet . "$folder/clone"
check env CARGO_HOME="$folder/cargo" CARGO_TARGET_DIR="$folder/target" "$folder/clone/deploy/release/build.sh" "$folder/second" linux-amd64
check diff --recursive --brief "$RELEASE" "$folder/second"
check tests/servers/lifecycle.sh
check env MACHINES=tests/servers/machines.sh tests/servers/lifecycle.sh

for command in "${failed[@]}"; do echo "FAILED: $command"; done
[ ${#failed[@]} -eq 0 ]
