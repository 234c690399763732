#!/usr/bin/env bash
# Runs the stages of a check. docs/internals/development.md says when to use which.
#
#   scripts/check.sh test       quick; needs Go, git and make
#   scripts/check.sh ci         before a change lands; skips what this machine cannot run, unless CI is set
#   scripts/check.sh nightly    the stages of ci for longer; skips nothing
#   scripts/check.sh soak N     simulation and chaos for N hours
#
# FROM="chaos" starts ci or nightly at that stage. FULL=1 makes test run all cases of the long tests, as ci does.
# PAUSES=1 pauses the Go tests at random moments: see scripts/test.sh.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

work=$(mktemp -d)
table=$work/table skipped=$work/skipped
touch "$table" "$skipped"
background= # the process group of the stages in the background
progress=   # the process that shows the progress of a step
trap '[[ -z "$background$progress" ]] || kill -- ${background:+"-$background"} $progress 2>/dev/null || true; rm -rf "$work"' EXIT

# show_progress LINE says how long a step has run, and how many of its packages have passed. On a terminal it
# rewrites the step's line each second. In a log it adds a line every 15 s.
show_progress() {
  local began=$SECONDS ticks=0 total passed text
  while sleep 1 >/dev/null 2>&1; do
    total=$(sed -n 's/^testing \([0-9]*\) packages$/\1/p' "$work/progress")
    passed=$(grep -c '^ok ' "$work/progress" || true)
    printf -v text '%s .. %3d s%s' "$1" $((SECONDS - began)) "${total:+, $passed of $total packages}"
    if [[ -t 1 ]]; then
      printf '\r%s' "$text"
    elif ((++ticks % 15 == 0)); then
      echo "$text"
    fi
  done
}

# show_failures reads the output of a step. It holds the output back until a test fails, and from then on prints it
# at once, so that nobody has to wait for the remaining tests.
show_failures() {
  local text has_failed=
  while IFS= read -r text || [[ -n "$text" ]]; do
    case $text in
      "ok "* | "go: downloading "* | "testing "*" packages")
        printf '%s\n' "$text" >>"$work/progress"
        continue
        ;;
      "--- FAIL"* | FAIL*) has_failed=1 ;;
    esac
    printf '%s\n' "$text" >>"$work/held"
    [[ -z "$has_failed" ]] || print_held
  done
}

# print_held replaces the line of progress with the output that was held back.
print_held() {
  [[ ! -t 1 ]] || printf '\r\033[K'
  cat "$work/held" >&2
  : >"$work/held"
}

# step NAME TEXT COMMAND... is a stage of make test. It prints one line, and the command's output only if it fails.
step() {
  local line began=$SECONDS status=0
  printf -v line '%-11s %-39s' "$1" "$2"
  shift 2
  : >"$work/progress" >"$work/held"
  show_progress "$line" &
  progress=$!
  "$@" 2>&1 | show_failures || status=$?
  kill "$progress"
  wait "$progress" 2>/dev/null || true
  progress=
  if ((status != 0)); then
    print_held
    printf '\n%s FAILED\n' "$line"
    exit 1
  fi
  [[ ! -t 1 ]] || printf '\r\033[K'
  printf '%s ok %3d s\n' "$line" $((SECONDS - began))
}

quick() {
  export GOGC=${GOGC:-400}
  local slow walk=1s
  slow=$(grep '^Test' scripts/slow-tests.txt | paste -s -d '|' -)
  local unit=(-short -skip "^($slow)\$")
  if [[ -n "${FULL:-}" ]]; then
    unit=(-short=false)
    walk=3s
  fi
  echo "The first run compiles all tests, which takes minutes. Later runs repeat only what has changed."
  step "build" "the binary compiles" make build
  step "unit tests" "packages and documents are correct" scripts/test.sh unit "${unit[@]}"
  step "simulation" "random faults break no guarantee" go run ./scripts/simulate -minutes 0.05
  step "random walk" "damaged disks lose nothing" scripts/test.sh walk -search "$walk"
  step "kill -9" "a real node dies, and no write is lost" scripts/test.sh kill
  echo
  echo "All passed in $SECONDS s. There is more, as docs/internals/development.md describes:"
  echo "  make ci       before a change lands: race detector, linter, faults, browser"
  echo "  make nightly  the same for longer, after changes to replication or storage"
}

# finish STATUS exits. After a success it prints the times of the stages and what was skipped.
# After a failure it prints nothing, so that the end of the output shows the cause.
finish() {
  local status=$1
  ((status == 0)) || exit "$status"
  printf '\n| stage | seconds |\n|---|---|\n'
  cat "$table"
  echo "| all | $SECONDS |"
  if [[ -s "$skipped" ]]; then
    printf '\nSkipped:\n'
    sort -u "$skipped" | sed 's/^/- /'
    if [[ -n "${CI:-}" ]]; then
      echo "Nothing may be skipped in CI and at night." >&2
      status=1
    fi
  fi
  exit "$status"
}

# run_stage NAME COMMAND... runs a stage, and adds its time to the table.
run_stage() {
  local name=$1 began=$SECONDS status=0
  shift
  echo "== $name"
  "$@" || status=$?
  ((status == 0)) || echo "== $name failed after $((SECONDS - began)) s"
  echo "| $name | $((SECONDS - began)) |" >>"$table"
  return "$status"
}

# stage NAME COMMAND... is run_stage from the stage FROM on. The first failure ends the check.
stage() {
  if [[ -n "${FROM:-}" && "$1" != "$FROM" ]]; then
    echo "| $1: before FROM | |" >>"$table"
    return
  fi
  FROM=
  run_stage "$@" || finish 1
}

# has WHAT NEED... reports whether this machine meets all requirements: tools, or "root". If not, it notes that WHAT is skipped.
has() {
  local what=$1 need
  shift
  for need; do
    if [[ $need == root && "$(id -u)" == 0 ]] || [[ $need != root && -n "$(command -v "$need")" ]]; then
      continue
    fi
    echo "$what (needs $need)" >>"$skipped"
    return 1
  done
}

# install_packages installs what is missing, if it runs as root on Debian. An argument is TOOL:PACKAGE, or :PACKAGE.
install_packages() {
  [[ "$(id -u)" == 0 ]] || return 0
  [[ -e /dev/net/tun ]] || { mkdir -p /dev/net && mknod /dev/net/tun c 10 200; } || return
  [[ -e /dev/fuse ]] || mknod /dev/fuse c 10 229 || return
  [[ -n "$(command -v apt-get)" ]] || return 0
  local need missing=()
  for need in "$cc:gcc libc6-dev" ip:iproute2 mkfs.ext4:e2fsprogs chromium-headless-shell:chromium-headless-shell promtool:prometheus node:nodejs systemd-analyze:systemd javac:default-jdk-headless redis-server:redis-server jq:jq openssl:openssl "$@"; do
    [[ $need != :* || "$(dpkg-query -Wf '${db:Status-Status}' "${need#:}" 2>/dev/null)" != installed ]] || continue
    # shellcheck disable=SC2206 # a tool may need several packages
    [[ -n "$(command -v "${need%%:*}")" ]] || missing+=(${need#*:})
  done
  /usr/bin/python3 -c 'import requests, redis' 2>/dev/null || missing+=(python3-requests python3-redis)
  ((${#missing[@]} > 0)) || return 0
  echo "installing ${missing[*]}"
  apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# It only type-checks: go vet for two more systems would take three minutes on a fresh machine.
other_systems() {
  go list -C scripts/compare -deps ./... >/dev/null || return # a new import of the product needs go mod tidy there
  (cd .ci && go run ./typecheck -dir .. darwin/arm64 linux/arm64 && go run ./typecheck -dir ../scripts/compare linux/amd64)
}

# unit_exposure fails if systemd rates a unit above 2.0 of 10.
unit_exposure() {
  has "rating of the systemd units" systemd-analyze || return 0
  local unit
  for unit in scripts/deploy/systemd/*.service; do
    systemd-analyze security --offline=true --threshold=20 "$unit" | tail -1 || return
  done
}

# chaos FLAG... injects faults into processes and, if this machine can, into links.
chaos() {
  local network=none
  if has "faults of links in chaos" root ip; then
    network=namespaces
  fi
  go run ./scripts/chaos -network "$network" "$@"
}

# The race detector makes the servers several times slower: a node that copies 8 MiB can miss its heartbeats.
race_flags=(-race -large 0 -clients 12 -lists 3 -watches 4)

# full_chaos FLAG... adds faults of disks and the race detector, if this machine can. With small memtables and
# WALs, the nodes also flush and send snapshots.
full_chaos() {
  local flags=(-small)
  if has "faults of disks in chaos" root; then
    flags+=(-grey)
  fi
  if has "the race detector in chaos" "$cc"; then
    flags+=("${race_flags[@]}")
  fi
  chaos "${flags[@]}" "$@"
}

# source_checks RUNNER RULES [-race] runs the stages that only compute, and measure no time.
source_checks() {
  local run=$1 GOGC=400
  export GOGC
  shift
  $run "lint" make lint &&
    $run "workflows" make lint-workflows &&
    $run "other systems" other_systems &&
    $run "systemd units" unit_exposure &&
    $run "planted bugs" scripts/test.sh planted ${2:+"$2"} &&
    $run "scenarios" scripts/test.sh scenarios &&
    $run "rules left out" go run ./scripts/simulate -rules -sample "$1"
}

# in_background COMMAND... runs a command with the lowest priority: it gets the CPUs while others wait.
in_background() {
  set -m # a process group of its own, so that it exits with this script
  (
    renice -n 19 -p "$(sh -c 'echo $PPID')" >/dev/null
    "$@" >"$work/background" 2>&1 || {
      cat "$work/background" # await_background repeats this, but perhaps many minutes later
      exit 1
    }
  ) </dev/null &
  background=$!
  set +m
}

await_background() {
  local status=0
  wait "$background" || status=$?
  background=
  cat "$work/background"
  return "$status"
}

ci() {
  stage "packages" install_packages
  stage "make test" env SKIPPED= FULL=1 make --no-print-directory test
  make -s build # FROM may have skipped it
  if [[ -n "${FROM:-}" ]]; then
    source_checks stage 6
  else
    in_background source_checks run_stage 6 # real processes leave a third of the CPU time
  fi
  stage "process tests" scripts/test.sh process
  stage "large pages" env PAGE_SIZES=16384 scripts/test.sh pages -short # as on a Mac; nightly adds 64 KiB
  stage "golden files" go run ./scripts/golden check
  stage "examples" go run ./scripts/chaos examples -duration 4s
  stage "damaged files" make damage TRIALS=3
  if has "power losses" root; then
    stage "power losses" make powerloss LOSSES=2
  fi
  [[ -z "$background" ]] || run_stage "rest of the stages in the background" await_background || finish 1
  if has "race detector" "$cc"; then
    stage "race detector" scripts/test.sh race -short # the stage "make test" has run all cases
  fi
  stage "simulation" go run ./scripts/simulate -minutes 0.5
  stage "chaos" full_chaos -duration 40s # the race detector's stage has compiled most packages
}

# with_pauses runs the Go tests of make ci that use real time, with random pauses.
with_pauses() (
  export PAUSES=1 HOLDFAST_NIGHTLY=
  scripts/test.sh unit -short && scripts/test.sh race -short && scripts/test.sh process
)

nightly() {
  if [[ "$(id -u)" != 0 ]]; then
    echo "make nightly needs root, for network namespaces and a FUSE file system" >&2
    exit 2
  fi
  if [[ -z "$(command -v micromamba)" ]]; then
    echo "make nightly needs micromamba, which installs Python libraries, applications, Valkey and Kubernetes from conda-forge" >&2
    exit 2
  fi
  export CI=true HOLDFAST_NIGHTLY=1
  run_stage "packages" install_packages haproxy:haproxy nginx:nginx mmdebstrap:mmdebstrap rpm:rpm npm:npm curl:curl ruby:ruby php:php-cli \
    :php-redis :ruby-redis :ruby-activesupport :ruby-rack-attack :ruby-redis-rack :php-illuminate-cache :php-illuminate-redis \
    :php-symfony-cache :php-symfony-lock :php-symfony-http-foundation :prometheus-redis-exporter || finish 1
  source_checks stage 30 -race
  stage "documentation site" make docs
  stage "unit tests" scripts/test.sh unit
  stage "large pages" scripts/test.sh pages -short
  stage "race detector" scripts/test.sh race
  stage "fuzz tests" scripts/test.sh fuzz # make ci runs only their seeds: the instrumented build alone takes minutes
  stage "random Lua scripts" go test ./dataplane/internal/api/redis/interpreter -timeout 30m -run TestRandomScripts -scripts 200000 -seed "$RANDOM"
  stage "simulation" go run ./scripts/simulate -minutes 8
  stage "random walk" make walk MINUTES=5
  stage "simulation of the library" env HOLDFAST_TEST_SCHEDULES=100 go test -count=1 -run 'Drops|Leases' ./coordinator/cluster/simulation
  local alone='^TestPrimariesOfManyPartitionsReturn$' # it needs both CPUs
  stage "process tests" scripts/test.sh process -skip "$alone"
  stage "process tests with certificates" env HOLDFAST_TEST_SECURE=1 HOLDFAST_BACKUP_KEYS=2000 SKIPPED= scripts/test.sh process -skip "$alone" # some have run without them
  stage "tests with pauses" with_pauses
  stage "installation" make install-test
  stage "Kubernetes" make kubernetes-test
  stage "Redis clients" make compare WHAT=clients
  stage "Redis libraries" make compare WHAT=libraries
  stage "Redis applications" make applications
  stage "locks during faults" make compare WHAT=locks
  stage "chaos" chaos -duration 6m
  stage "chaos with the race detector" full_chaos -duration 6m
  stage "chaos with certificates" chaos "${race_flags[@]}" -secure -duration 3m
  stage "chaos on rented machines" go run ./scripts/chaos -rented -network none -no-wipes -nodes 4 -keys 200 -large 0 -duration 150s # snapshots through modelled links would starve two CPUs
  stage "overload" make overload
  stage "everyday clients" make everyday
  stage "backups" chaos -backups 200 -partitions 64 -large 0 -duration 2m
  stage "continuous backups" make continuous CONTINUOUS="-gap -network namespaces -duration 2m"
  stage "continuous backups in S3" make continuous S3=1 CONTINUOUS="-encrypted -duration 2m"
  stage "long faults" chaos -only long -clients 8 -lists 2 -watches 2
  stage "golden files" go run ./scripts/golden check
  stage "upgrade" make upgrade UPGRADE=-small
  stage "upgrades with faults" make upgrade UPGRADE="-small -faults -rounds 2"
  stage "examples" go run ./scripts/chaos examples -duration 2m -longest 5s
  stage "power losses" make powerloss LOSSES=60
  stage "damaged files" make damage TRIALS=100
  stage "many partitions" scripts/test.sh process -run "$alone"
}

soak() {
  if [[ ! "${1:-}" =~ ^[1-9][0-9]*$ ]]; then
    echo "soak needs a whole number of hours: make soak HOURS=8" >&2
    exit 2
  fi
  local round
  stage "simulation" go run ./scripts/simulate -minutes "$(($1 * 20))"
  for ((round = 0; round < $1; round++)); do # a run keeps its whole history in memory
    stage "chaos" chaos -duration 20m
    stage "chaos with the race detector" full_chaos -duration 20m
  done
}

case "${1:-}" in
  test)
    quick
    ;;
  ci | nightly | soak)
    cc=$(go env CC)
    export SKIPPED=$skipped
    "$@"
    if [[ -n "${FROM:-}" ]]; then
      echo "there is no stage \"$FROM\"" >&2
      finish 2
    fi
    finish 0
    ;;
  *)
    echo "usage: $0 test|ci|nightly|soak HOURS" >&2
    exit 2
    ;;
esac
