#!/usr/bin/env bash
# Runs the tests that `cargo test --workspace` leaves out. Needs root and the programs of .ci/dependencies.sh.
#
#   tests/run.sh [OPTION…]       the tests of CI, with a share of the long tests
#   tests/run.sh all [OPTION…]   with all long tests
#
# The options are those of `cargo nextest run`, such as a part of a test's name.
set -euo pipefail
cd "$(dirname "$0")/.."

SHARES=16
# In these programs, `#[ignore]` marks a long test. In all others, it marks a test that needs root or a program.
REAL='binary(=cluster) + binary(=docker) + binary(=scenarios)'
# These measure or generate something, and check nothing.
excluded='test(::cost_of_) + test(::picture_of_)'

nextest() { cargo nextest "$1" --workspace --lib --bin swarm --test '*' "${@:2}"; }
ignored_in() { nextest list --run-ignored only --message-format oneline --filterset "$1" | cut -d ' ' -f 2; }
as_filter() { sed 's/.*/test(=&) +/' | tr '\n' ' '; echo 'none()'; }

# needs WHAT TEST COMMAND: leaves a test out if the command fails. This is only for what CI cannot always install.
needs() {
  sh -c "$3" &>/dev/null && return
  echo "SKIPPED: $2 needs $1"
  excluded+=" + test($2)"
}
needs IPv6 '/(one_port_serves_ipv4_and|cluster_works_with)_ipv6/' "grep ' lo$' /proc/net/if_inet6"
needs Landlock a_confined_process_can_only \
  "unshare --mount sh -c 'mount -t securityfs none /mnt && grep landlock /mnt/lsm'"
needs 'core dumps' daemon_writes_no_core_dump 'ulimit -c unlimited && grep . /proc/sys/kernel/core_pattern'
needs 'the kernel module nft_meta_bridge' containers_are_isolated_without_the_rule \
  "unshare --net nft 'add table bridge t; add chain bridge t c; add rule bridge t c meta ibrname x'"
needs SeaweedFS '/scheduled_backup_to_s3|restored_over_ssh/' 'command -v weed'
needs actionlint passes_actionlint 'command -v actionlint'
needs keepalived entry::speed:: 'command -v keepalived'
needs Traefik '/(stacks|tools)::traefik::/' 'command -v traefik'
needs 'OpenTofu and Compose' '/tools::(opentofu|compose)::/' 'command -v tofu'
needs 'rclone and FUSE' tools::volume_plugin:: 'command -v rclone && test -c /dev/fuse'

if [ "${1:-}" = all ]; then
  shift
else
  # Only the code selects the share, so that a later change of a document selects the same tests.
  share=$(($(git ls-files --stage '*.rs' | cksum | cut -d ' ' -f 1) % SHARES))
  echo "Long tests: share $((share + 1)) of $SHARES"
  excluded+=" + $(ignored_in "$REAL" | awk "NR % $SHARES != $share" | as_filter)"
  excluded+=' + test(entry::speed::)' # needs an idle machine
fi
with_requirements=$(ignored_in "not ($REAL)" | as_filter)
# Without this variable, each test would call cargo to build the program.
SWARM_BIN=${SWARM_BIN:-$(realpath -e "${CARGO_TARGET_DIR:-target}/debug/swarm")} \
  nextest run --run-ignored all --filterset "($REAL + $with_requirements) - ($excluded)" "$@"
