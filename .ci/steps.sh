# Runs the steps of .ci/run with time limits. The first failure ends the run.
#
# A step writes to a file instead of a pipe, because the reader of a pipe waits for every process that has inherited it.

# Time limits for one step and for the whole run. They only end a run that hangs, not one on a slow machine.
step_seconds_max=${CI_STEP_SECONDS_MAX:-3600}
run_seconds_max=${CI_RUN_SECONDS_MAX:-5300}

summary=()
logs=$(mktemp -d)
# Process of each running step, by the name of the step.
declare -A running=()

stop_steps() {
  local process
  for process in "${running[@]}"; do kill -KILL -- "-$process" 2>/dev/null || true; done
  rm -rf "$logs"
}
trap stop_steps EXIT

# step NAME COMMAND...: runs a command, prints its output and records its duration.
step() {
  start_step "$@"
  finish_step "$1"
}

# start_step NAME COMMAND...: starts a command in the background.
start_step() {
  local name=$1
  shift
  printf '\n=== %s: %s\n' "$name" "$*" >"$logs/$name"
  # Job control gives the step its own process group. Without it, the step and its children would also ignore SIGINT.
  set -m
  "$@" >>"$logs/$name" 2>&1 &
  set +m
  running[$name]=$!
}

# finish_step NAME: prints the output of a started step until it ends, and records how long the run waited for it.
finish_step() {
  local name=$1 process=${running[$1]} begin=$SECONDS
  local seconds=$((run_seconds_max - SECONDS))
  seconds=$((seconds > step_seconds_max ? step_seconds_max : seconds > 0 ? seconds : 1))
  if ! timeout --foreground "$seconds" tail -n +1 -f -s 0.2 --pid="$process" "$logs/$name"; then
    printf '\n=== time limit reached. Processes:\n'
    ps -N --ppid 2 --forest -o pid,stat,etime,time,wchan:20,args | cut -c 1-240
    fail "$name" "$begin"
  fi
  wait "$process" || fail "$name" "$begin"
  unset 'running[$name]'
  summary+=("$(printf '%5d s  %s' $((SECONDS - begin)) "$name")")
  printf '=== %s took %d s (%d s in all)\n' "$name" $((SECONDS - begin)) "$SECONDS"
}

fail() {
  # The output of a failed test can be far from the end of a long log.
  grep -ah -A 8 ' panicked at ' "$logs/$1" | cut -c 1-200 | tail -n 40 || true
  printf '\n=== FAILED: %s, after %d s (%d s in all)\n' "$1" $((SECONDS - $2)) "$SECONDS"
  exit 1
}
