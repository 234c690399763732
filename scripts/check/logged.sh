# shellcheck shell=bash
# Keeps the output of a failed check in a file. A random search may never fail in the same way again, so its seed must
# outlast both the terminal and the next run. Source this file in the repository's root, with set -euo pipefail.

run_time=$(date -u +%Y%m%dT%H%M%S)

# log_of NAME prints the path of a log of this run.
log_of() {
  echo "bin/logs/$1-$run_time-$$.log"
}

# logged NAME COMMAND... runs a command, and copies its output to a log that is deleted only if the command passes.
logged() {
  local log status=0
  log=$(log_of "$1")
  shift
  if [[ -n "${IS_LOGGED:-}" ]]; then # an outer call keeps the output
    "$@"
    return
  fi

  # A seed replays a failure only with the same code.
  mkdir -p "${log%/*}"
  echo "commit $(git describe --always --dirty --exclude='*' 2>/dev/null || echo unknown): $*" >"$log"

  # tee outlasts Ctrl-C, because a command that cleans up would otherwise die of SIGPIPE.
  IS_LOGGED=1 "$@" 2>&1 | tee -ai "$log" || status=$?
  if ((status == 0)); then
    rm "$log"
  else
    echo "This output is kept in $log"
  fi
  return "$status"
}
