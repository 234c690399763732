# shellcheck shell=bash
# Runs the stages of a check. Source this file in the repository's root after logged.sh, with set -euo pipefail and
# with $work set to an empty directory.
#
# A check is a function that does nothing but call `stage NAME COMMAND...` for each of its stages. run_check runs all
# of them, even after a failure, and ends with a table of their times and results. A failed stage keeps its log in
# bin/logs, and the summary prints the command that repeats it. STAGES="chaos lint" selects some stages by name.

results=$work/results # one line for each finished stage: its name, seconds and result
background=           # the process group of the stages in the background

# list_stages CHECK prints the names of a check's stages.
list_stages() (
  stage() { echo "$1"; }
  in_background() { "$@"; }
  "$1"
)

# validate_stages CHECK NAME... fails unless the check has all of these stages.
validate_stages() {
  local all name
  all=$(list_stages "$1")
  for name in "${@:2}"; do
    if ! grep -qxF -- "$name" <<<"$all"; then
      echo "make $1 has no stage \"$name\"; want some of: ${all//$'\n'/ }" >&2
      return 2
    fi
  done
}

# without_skips FILE COMMAND... runs a command, which appends whatever it cannot run on this machine to the file
# $SKIPPED. That is a failure if CI is set.
without_skips() {
  local skipped=$1 status=0
  shift
  SKIPPED=$skipped "$@" || status=$?
  if [[ -s "$skipped" && -n "${CI:-}" ]]; then
    echo "Nothing may be skipped in CI and at night, but this stage has skipped:"
    sort -u "$skipped"
    return 1
  fi
  return "$status"
}

# stage NAME COMMAND... runs a stage and records its result.
stage() {
  local name=$1 began=$SECONDS result=passed
  shift
  [[ " $selected " == *" $name "* ]] || return 0

  echo "== $name"
  logged "$check/$name" without_skips "$work/$name.skipped" "$@" </dev/null || result=FAILED
  echo "== $name $result after $((SECONDS - began)) s"
  echo "$name $((SECONDS - began)) $result" >>"$results"
}

# in_background FUNCTION runs the stages of a function with the lowest priority, so that they use the CPU time that
# the following stages leave. They must not depend on real time. Only their starts and results are printed.
in_background() {
  await_background
  set -m # a process group of its own, which the caller's trap can end
  (
    renice -n 19 -p "$(sh -c 'echo $PPID')" >/dev/null
    "$@" | grep -a --line-buffered '^== '
  ) </dev/null &
  background=$!
  set +m
}

await_background() {
  [[ -z "$background" ]] || wait "$background" || true # run_check reports the stages that have no result
  background=
}

# run_check CHECK [VARIABLE=VALUE...] runs a check, and fails unless all its selected stages have passed. The
# variables become part of the command that repeats a stage. The results remain in bin/logs/CHECK/results.
run_check() {
  local check=$1 logs=bin/logs/$1 selected name
  selected=${STAGES:-$(list_stages "$1" | paste -s -d ' ' -)}
  unset STAGES MAKEFLAGS # they must not reach the checks that a stage may run
  mkdir -p "$logs"
  rm -f "$logs/results"
  : >"$results"

  "$1"
  await_background

  for name in $selected; do
    grep "^$name " "$results" || echo "$name 0 FAILED"
  done >"$logs/results"
  local failed
  failed=$(awk '$3 == "FAILED" { print $1 }' "$logs/results")

  # The causes are repeated here because CI may keep only the end of the output.
  for name in $failed; do
    printf '\n== the end of %s\n' "$(log_of "$check/$name")"
    tail -n 80 "$(log_of "$check/$name")" || true
  done

  printf '\n%-22s %7s  %s\n' stage time result
  { cat "$logs/results" && echo "all $SECONDS $([[ -z "$failed" ]] && echo passed || echo FAILED)"; } |
    awk '{ printf "%-22s %4d:%02d  %s\n", $1, $2 / 60, $2 % 60, $3 }'
  find "$work" -name '*.skipped' -exec cat {} + | sort -u | awk 'NR == 1 { print "\nSkipped:" } { print "- " $0 }'
  for name in $failed; do
    printf '\n%s failed. Its log is %s, and this command repeats it:\n    make %s STAGES=%s\n' \
      "$name" "$(log_of "$check/$name")" "$*" "$name"
  done
  [[ -z "$failed" ]]
}
