#!/usr/bin/env bash
# Builds the fuzz program and runs its targets.
#
#   tests/fuzz/run.sh [SECONDS_PER_TARGET] [TARGET...]      default: 60 seconds for each of all targets
#   tests/fuzz/run.sh reproduce TARGET FILE                 runs a single input
#   tests/fuzz/run.sh build                                 only builds the program
#
# Interesting inputs are stored in tests/fuzz/corpus/, and later runs continue with them. Inputs that cause a failure
# are stored in tests/fuzz/artifacts/. The stable compiler supports the necessary instrumentation, so no other
# toolchain is needed. libFuzzer is written in C++ and requires g++. FUZZ_JOBS sets the number of targets that run at
# the same time (default: number of processors).
#
# FUZZ_QUICK=1 reuses the libraries that were built for the tests, which saves minutes. They are not instrumented, so
# libFuzzer only mutates the seeds at random.
set -euo pipefail
cd "$(dirname "$0")/../.."
top=$PWD
fuzz=$top/tests/fuzz
target_folder=${CARGO_TARGET_DIR:-$top/target}

# Time limit for a single input, and memory limit for a target.
input_seconds=10 memory_mb=2048

# Packages that are instrumented.
packages=(fuzz)
options=(--bin fuzz)
if [ "${FUZZ_QUICK:-}" != 1 ]; then
  packages+=(system gossip store raft control effects api server agent)
  export CARGO_INCREMENTAL=0
  # Cargo does not notice the instrumentation. The other optimization level keeps this build apart from that of the tests.
  for package in "${packages[@]}"; do options+=(--config "profile.dev.package.$package.opt-level=1"); done
fi
FUZZ_PACKAGES=${packages[*]} RUSTC_WRAPPER="$top/tests/fuzz/rustc.sh" \
  cargo build --workspace --features libfuzzer "${options[@]}"
if [ "${1:-}" = build ]; then exit; fi

program=$target_folder/debug/fuzz
# Without SWARM_FUZZ_TARGET, the program prints its targets. Messages of libFuzzer go to stderr.
targets_known=$("$program" 2>/dev/null)

check_target() {
  grep -qxF "$1" <<<"$targets_known" && return
  echo "unknown fuzz target $1. Available targets: $(xargs <<<"$targets_known")" >&2
  return 1
}

# fuzz_one SECONDS TARGET: prints one line after a successful run. After a failure, prints the log and how to reproduce
# it.
fuzz_one() {
  local seconds=$1 target=$2 corpus artifacts log first covered runs
  corpus=$fuzz/corpus/$target artifacts=$fuzz/artifacts/$target log=$fuzz/artifacts/$target.log
  mkdir -p "$corpus" "$artifacts"
  export SWARM_FUZZ_TARGET=$target
  SWARM_FUZZ_SEEDS=$corpus "$program" 2>/dev/null
  if "$program" -max_total_time="$seconds" -timeout="$input_seconds" -rss_limit_mb="$memory_mb" -max_len=8192 \
    -use_value_profile=1 -keep_seed=1 -print_final_stats=1 -artifact_prefix="$artifacts/" "$corpus" >"$log" 2>&1; then
    covered=$(grep -aoE 'cov: [0-9]+' "$log" | tail -1 | grep -oE '[0-9]+')
    first=$(grep -aoE 'INITED cov: [0-9]+' "$log" | grep -oE '[0-9]+')
    runs=$(grep -aoE 'average_exec_per_sec: +[0-9]+' "$log" | grep -oE '[0-9]+$')
    printf '%-16s %8s runs/s, coverage %s -> %s\n' "$target" "$runs" "$first" "$covered"
  else
    printf '\n%s FAILED. Last lines of its log:\n' "$target"
    tail -60 "$log"
    printf '\nTo reproduce the failure, use the FILE in the log: tests/fuzz/run.sh reproduce %s FILE\n' "$target"
    return 1
  fi
}

if [ "${1:-}" = reproduce ]; then
  target=$2 file=$(realpath "$3")
  check_target "$target"
  SWARM_FUZZ_TARGET=$target exec "$program" -timeout="$input_seconds" "$file"
fi

seconds=${1:-60}
shift || true
targets=("$@")
if [ ${#targets[@]} -eq 0 ]; then mapfile -t targets <<<"$targets_known"; fi
for target in "${targets[@]}"; do check_target "$target"; done

export -f fuzz_one
export fuzz program input_seconds memory_mb
printf '%s\0' "${targets[@]}" |
  xargs -0 -n1 -P "${FUZZ_JOBS:-$(nproc)}" bash -c 'set -euo pipefail; fuzz_one "$0" "$1"' "$seconds"
