#!/usr/bin/env bash
# Runs one kind of tests. scripts/check/check.sh says when each one runs.
#
#   unit         the product's packages and the documents
#   race         the packages that have goroutines, also those in scripts, with the race detector
#   planted      the tools that plant bugs: their edits still fit the sources
#   pages        the storage tests with the page sizes of other machines; PAGE_SIZES lists them in bytes
#   fuzz         new inputs for each fuzz test
#   scenarios    the simulator's own tests
#   walk         random walks through replication and transactions
#   raft         the coordinators' Raft group under random faults; HOLDFAST_TEST_SCHEDULES sets the length
#   process      the binary as real processes
#   kill         one of these tests, in which a node is killed
#   clients      the clients of all languages in the same scenarios
#
# Except for fuzz, more arguments go to go test. SKIPPED=FILE appends the names of skipped tests to that file,
# except for those that run only at night. PAUSES=1 pauses each test binary and its children for 500 ms at random
# moments, which needs Linux.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# make lint runs vet. With more memory, compiler and tests need a seventh less CPU time.
export GOFLAGS="${GOFLAGS:-} -vet=off" GOGC="${GOGC:-400}"

# run_with is the command that runs a test binary, if there is one. Then no cached result counts.
run_with=
if [[ -n "${PAUSES:-}" ]]; then
  go build -o bin/tools/pause ./scripts/check/pause
  run_with="'$PWD/bin/tools/pause'"
fi

# packages INCLUDED EXCLUDED prints the packages with tests whose directories match the first pattern and not the second.
packages() {
  go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | sed "s|^$(go list -m)|.|" | grep -E "^\./($1)$" | grep -Ev "^\./($2)$"
}

# go_test ARGUMENT... is go test, but reports packages as they finish and records skipped tests, except with -v.
go_test() {
  [[ -z "$run_with" ]] || set -- -count=1 -exec "$run_with" "$@"
  if [[ " $* " == *" -v "* && -z "${SKIPPED:-}" ]]; then
    go test "$@"
  else
    go test -json "$@" | go run ./scripts/check/testreport
  fi
}

# use_memory_for_files moves temporary files to a memory file system, if there is a suitable one.
use_memory_for_files() {
  [[ -z "${TMPDIR:-}" ]] || return 0 # the user has chosen a directory
  # Each node of a test reserves about 100 MB, and go test runs its binaries from the same directory.
  if grep ' /dev/shm ' /proc/mounts 2>/dev/null | tail -1 | grep -qv noexec && [[ -w /dev/shm && "$(df -Pk /dev/shm | awk 'NR == 2 { print $4 }')" -gt 5000000 ]]; then
    export TMPDIR=/dev/shm
  fi
}

# The simulator has one goroutine, and these packages have none: the race detector has nothing to find in them.
sequential='partition.*|coordinator/(access|core/.*|ops/openapi)|dataplane/simulation.*|dataplane/internal/(replication/(replica|routing|twophase|wire)|kv/(entry|codec|transaction))'
planting='scripts/(chaos|simulate|internal/overlay)'

# No unit test can see whether a sync reaches the disk, so the kinds unit and raft skip most syncs. All others make them.
skip_syncs="-ldflags=-X=$(go list -m)/coordinator/datadir.unsafeSkipSyncs=true"

kind=${1:-}
shift || true
# shellcheck disable=SC2086 # the names of packages have no spaces
case "$kind" in
  unit)
    use_memory_for_files
    list=$(packages '.*' 'dataplane/simulation.*|scripts/.*')
    echo "testing $(($(wc -l <<<"$list") + 1)) packages" # scripts/check/check.sh shows the progress
    # Tests that wait leave the CPUs to others.
    go_test -toolexec "'$PWD/scripts/check/test-toolexec.sh'" "$skip_syncs" -p 4 -parallel 4 "$@" $list ./scripts/check/documents
    ;;
  race)
    use_memory_for_files
    list=$(packages '.*' "$sequential|$planting|scripts/(check/documents|processtest|clienttest)")
    export GORACE="${GORACE:-} suppressions='$PWD/scripts/check/race-suppressions.txt'"
    # The detector itself can crash when two threads run timers of one synctest bubble (golang/go#78156). So each
    # package gets one thread. The detector finds races by the order of events, and needs no parallelism.
    # The test of replays takes a minute here, and runs the same code as the other tests of its package.
    CGO_ENABLED=1 go_test -race -cpu 1 -parallel 2 -p 3 -timeout 15m -skip '^TestSeedReplaysSchedule$' "$@" $list
    ;;
  planted)
    list=$(packages "$planting" '')
    go_test "$@" $list
    ;;
  pages)
    # Go's test cache does not see the variable, because the tests read it before they start.
    use_memory_for_files
    for size in ${PAGE_SIZES:-16384 65536}; do
      echo "pages of $size bytes"
      HOLDFAST_TEST_PAGE_SIZE=$size go test -count=1 "$@" ./dataplane/internal/storage{,/partitionfile} ./dataplane/backup/salvage
    done
    ;;
  fuzz)
    # A short run of each fuzz test. Inputs that fail are kept in testdata. Inputs that
    # reach new code are kept in Go's cache, so later runs continue from them.
    # - A number of inputs ends the run, because a time limit sometimes fails at its end.
    # - Each package is compiled once, because go test -fuzz compiles it for each test.
    binary=$(mktemp)
    trap 'rm -f "$binary"' EXIT
    cache=$(go env GOCACHE)/fuzz
    for dir in $(grep -rlE --include='*_test.go' '^func Fuzz' . | xargs -n1 dirname | sort -u); do
      go test -c -fuzz=. -o "$binary" "$dir"
      package=$(go list "$dir")
      for name in $(cd "$dir" && "$binary" -test.list '^Fuzz' | grep '^Fuzz'); do
        if ! out=$(cd "$dir" && "$binary" -test.run '^$' -test.fuzz "^$name\$" -test.fuzztime "${HOLDFAST_FUZZ_INPUTS:-2000}x" \
          -test.fuzzcachedir "$cache/$package" 2>&1); then
          echo "$out"
          exit 1
        fi
        echo "$package $name: $(grep -oE 'execs: [0-9]+' <<<"$out" | tail -1)"
      done
    done
    ;;
  walk)
    go test -count=1 -timeout 0 ./dataplane/simulation/walk "$@"
    ;;
  raft)
    use_memory_for_files
    go_test -count=1 -timeout 0 "$skip_syncs" -run '^TestRaftUnderRandomFaults$' "$@" ./coordinator
    ;;
  scenarios)
    # Some seeds are new each time, so cached results do not count. The timeout allows for make ci, which runs these
    # tests at the lowest priority.
    go_test -count=1 -timeout 30m "$@" ./dataplane/simulation ./dataplane/simulation/golden
    ;;
  process | kill)
    tests=./scripts/processtest
    # The other files import a browser's protocol, which takes long to compile.
    [[ $kind != kill ]] || tests=$(echo $tests/{kill,load,main,pauses}_test.go)
    # The servers run with the garbage collector's default, as those of users do.
    # A pause restarts a failover, which takes up to 3 s, so these tests get fewer pauses.
    run_with="env -u GOGC ${run_with:+$run_with -every 6s}"
    # The timeout only ends a hang. At night these tests take 35 minutes on two cores, and some machines are half as fast.
    HOLDFAST_BINARY="$PWD/bin/holdfast" go_test -parallel 4 -timeout 120m "$@" $tests
    ;;
  clients)
    # Go's test cache does not see the files that the drivers load.
    HOLDFAST_BINARY="$PWD/bin/holdfast" go_test -count=1 -parallel 4 "$@" ./scripts/clienttest
    ;;
  *)
    echo "usage: $0 unit|race|planted|pages|fuzz|walk|raft|scenarios|process|kill|clients" >&2
    exit 2
    ;;
esac
