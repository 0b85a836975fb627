#!/usr/bin/env bash
# Runs a test program, and reports the tests that have called `common::skip::skipped` as ignored instead of passed.
#
# Cargo starts every program through this script (`.cargo/config.toml`). Other programs than tests run unchanged.
[[ $1 =~ /deps/[^/]+$ && $1 != */deps/measure-* ]] || exec "$@"

# Each line of this file has the name of a test and the missing requirement.
SWARM_TESTS_SKIPPED_FILE=$(mktemp) || exit
export SWARM_TESTS_SKIPPED_FILE
trap 'rm -f "$SWARM_TESTS_SKIPPED_FILE"' EXIT
# Marks the end of the output, because a process that a test leaves behind can keep the pipe open.
end="end of $SWARM_TESTS_SKIPPED_FILE"

correct_results() {
  local -A missing=()
  local result='^test ([^ ]+)( - should panic)? \.\.\. ok' summary='^(test result: .* )([0-9]+)( passed; .* )([0-9]+)( ignored;.*)'
  local part line start='' status name what
  while true; do
    IFS= read -r -t 1 part
    status=$?
    # Shows an incomplete line, such as the dots of `--quiet`, after the timeout.
    if ((status > 128)); then
      printf %s "$part"
      start+=$part
      continue
    fi
    if ((status != 0)) || [[ $part == *"$end" ]]; then
      printf %s "${part%"$end"}"
      return
    fi
    while read -r -u 3 name what; do missing[$name]=$what; done
    line=$start$part
    if [[ $line =~ $result && ${missing[${BASH_REMATCH[1]}]} ]]; then
      part="${part%ok*}ignored, no ${missing[${BASH_REMATCH[1]}]}"
    elif [[ $line =~ ^\ {4}([[:alnum:]_:]+)$ && $in_failures ]]; then
      # A test that has skipped one part can still fail in another.
      unset "missing[${BASH_REMATCH[1]}]"
    elif [[ $part =~ $summary ]]; then
      set -- "${BASH_REMATCH[@]:1}"
      part=$1$(($2 - ${#missing[@]}))$3$(($4 + ${#missing[@]}))$5
    elif [[ $line == failures: ]]; then
      local in_failures=1
    fi
    printf '%s\n' "$part"
    start=''
  done 3<"$SWARM_TESTS_SKIPPED_FILE"
}

{
  "$@"
  status=$?
  echo "$end"
  exit "$status"
} | correct_results
exit "${PIPESTATUS[0]}"
