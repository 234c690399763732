#!/usr/bin/env bash
# Prints the instructions of one write in BenchmarkThreeNodes. The arguments name its cases; default: all.
# Each case is counted twice. The second count is the control.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if [[ -z "$(command -v valgrind)" ]]; then
  echo "counting instructions needs valgrind (Debian: apt-get install valgrind)" >&2
  exit 2
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
go test -vet=off -c -o "$work/test" ./dataplane/internal/storage
cases=$("$work/test" -test.run '^$' -test.bench '^BenchmarkThreeNodes$' -test.benchtime 1x -test.cpu 1 | awk -F '[/ \t]' '/ns\/op/ { printf "%s ", $2 }')

# total CASE WRITES prints the instructions of a whole run. Garbage collection and preemption would depend on time.
total() {
  if ! GOGC=off GOMAXPROCS=1 GODEBUG=asyncpreemptoff=1 valgrind --tool=cachegrind --cache-sim=no --cachegrind-out-file="$work/counts" \
    "$work/test" -test.run '^$' -test.bench "^BenchmarkThreeNodes\$/^$1\$" -test.benchtime "$2x" >"$work/log" 2>&1; then
    cat "$work/log" >&2
    return 1
  fi
  awk '/^summary:/ { print $2 }' "$work/counts"
}

# each CASE prints the instructions of a write. The difference of two runs excludes the setup.
each() {
  local writes=5120 short long
  short=$(total "$1" $writes)
  long=$(total "$1" $((3 * writes)))
  echo $(((long - short) / (2 * writes)))
}

printf '%-24s %12s %8s\n' case instructions control
# shellcheck disable=SC2048 # the names have no spaces
for name in ${*:-$cases}; do
  if [[ " $cases" != *" $name "* ]]; then
    echo "unknown case $name; want one of: $cases" >&2
    exit 2
  fi
  count=$(each "$name")
  control=$(each "$name")
  printf '%-24s %12d %8d\n' "$name" "$count" "$control"
done
