#!/usr/bin/env bash
# Runs the stages of a check. docs/internals/testing.md says when to use which.
#
#   scripts/check/check.sh test         quick; needs Go, git and make
#   scripts/check/check.sh ci           before a change lands; skips what this machine cannot run, unless CI is set
#   scripts/check/check.sh nightly      the tests of ci for longer, and more faults; skips nothing
#   scripts/check/check.sh prerelease   the process tests with TLS, many nodes and watchers, arm64, installation, Kubernetes, and other people's Redis software; skips nothing
#   scripts/check/check.sh list CHECK   the names of a check's stages
#   scripts/check/check.sh rotation     today's ROTATION, which selects the variants of nightly
#
# scripts/check/stages.sh describes how stages run. FULL=1 makes test run all cases of the long tests, as ci does.
# PAUSES=1 pauses the Go tests at random moments: see scripts/check/test.sh.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

work=$(mktemp -d)
source scripts/release/releases.sh
source scripts/check/logged.sh
source scripts/check/stages.sh
progress= # the process that shows the progress of a step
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
  logged test "$@" 2>&1 | show_failures || status=$?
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

# These flags of go test select a sample of the cases, and leave out the slow tests that have none.
sample=(-short -skip "^($(grep '^Test' scripts/check/slow-tests.txt | paste -s -d '|' -))\$")

quick() {
  export GOGC=${GOGC:-400}
  local unit=("${sample[@]}") walk=1s
  if [[ -n "${FULL:-}" ]]; then
    unit=(-short=false)
    walk=3s
  fi
  echo "The first run compiles all tests, which takes minutes. Later runs repeat only what has changed."
  step "build" "the binary compiles" make build
  step "unit tests" "packages and documents are correct" scripts/check/test.sh unit "${unit[@]}"
  step "simulation" "random faults break no guarantee" go run ./scripts/simulate -minutes 0.05
  step "random walk" "damaged disks lose nothing" scripts/check/test.sh walk -search "$walk"
  step "kill -9" "a real node dies, and no write is lost" scripts/check/test.sh kill
  echo
  echo "All passed in $SECONDS s. There is more, as docs/internals/testing.md describes:"
  echo "  make ci       before a change lands: race detector, linter, faults, browser"
  echo "  make nightly  the same for longer, after changes to replication or storage"
}

# has WHAT NEED... reports whether this machine meets all requirements: tools, or "root". If not, it notes that WHAT is skipped.
has() {
  local what=$1 need
  shift
  for need; do
    if [[ $need == root && "$(id -u)" == 0 ]] || [[ $need != root && -n "$(command -v "$need")" ]]; then
      continue
    fi
    echo "$what (needs $need)" >>"$SKIPPED"
    return 1
  done
}

# requiring NEED COMMAND... runs a command if this machine meets the requirement.
requiring() {
  ! has "${*:2}" "$1" || "${@:2}"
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
  /usr/bin/python3 -c 'import redis' 2>/dev/null || missing+=(python3-redis)
  ((${#missing[@]} > 0)) || return 0
  echo "installing ${missing[*]}"
  apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# It only type-checks: go vet for two more systems would take three minutes on a fresh machine.
other_systems() {
  go list -C scripts/bench/compare -deps ./... >/dev/null || return # a new import of the product needs go mod tidy there
  (cd .ci && go run ./typecheck -dir .. darwin/arm64 linux/arm64 && go run ./typecheck -dir ../scripts/bench/compare linux/amd64) || return

  # Applications on Windows may import these packages.
  local importable='./coordinator/... ./partition/... ./transport/... ./dataplane/admin ./dataplane/client/...'
  go run -C .ci ./typecheck -dir .. -packages "$importable" windows/amd64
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

# These stages only compute, and measure no time. The first six depend on nothing but the sources, so nightly does
# not repeat them.
ci_background() {
  local -x GOGC=400
  stage lint make lint
  stage javascript requiring npm make lint-javascript
  stage compatibility make compatibility
  stage workflows make lint-workflows
  stage other-systems other_systems
  stage systemd-units unit_exposure
  stage planted-bugs scripts/check/test.sh planted
  stage scenarios scripts/check/test.sh scenarios
  stage rules go run ./scripts/simulate -rules -sample 6
}

ci() {
  stage test env SKIPPED= FULL=1 make test
  in_background ci_background # real processes leave a third of the CPU time
  stage process-tests scripts/check/test.sh process -skip '^TestKilledNodeLosesNoWrite$' # make test has run that one
  stage python requiring micromamba make python-test
  stage clients scripts/check/test.sh clients
  stage large-pages env PAGE_SIZES=16384 scripts/check/test.sh pages -short # as on a Mac; nightly adds 64 KiB
  stage golden-files go run ./scripts/golden check
  stage examples go run ./scripts/chaos examples -duration 4s
  stage damaged-files make damage TRIALS=3
  stage power-losses requiring root make powerloss LOSSES=2
  await_background
  stage race-detector requiring "$cc" scripts/check/test.sh race "${sample[@]}" # make test has run all cases
  stage simulation go run ./scripts/simulate -minutes 0.5
  stage chaos full_chaos -duration 40s # the race detector's stage has compiled most packages
}

# These process tests need both CPUs, so each has a stage of its own.
many_partitions='^TestPrimariesOfManyPartitionsReturn$'
many_nodes='^TestManyNodesJoinAndLoseZone$'

# These download and build generators, which is too slow for make ci. As a stage of their own they run every night,
# whereas two of the three variants below would skip them.
generated_clients='^TestGeneratedGoClient$|^TestTypeScriptClients$'

# process_variant NAME runs the process tests in one of their three variants.
process_variant() {
  local in_other_stages="$many_partitions|$many_nodes|$generated_clients"
  case $1 in
    plain)
      scripts/check/test.sh process -skip "$in_other_stages"
      ;;
    certificates) # some tests skip themselves because they need connections without certificates
      HOLDFAST_TEST_SECURE=1 HOLDFAST_BACKUP_KEYS=2000 SKIPPED='' scripts/check/test.sh process -skip "$in_other_stages"
      ;;
    pauses) # all Go tests of make ci that use real time
      local -x PAUSES=1 HOLDFAST_NIGHTLY=
      scripts/check/test.sh unit -short && scripts/check/test.sh race "${sample[@]}" && scripts/check/test.sh process
      ;;
  esac
}

# The searches here end after a number of cases or an amount of CPU time, so a low priority does not weaken them.
nightly_background() {
  local -x GOGC=400
  stage random-walk make random-walk MINUTES=5
  stage planted-bugs scripts/check/test.sh planted -race
  stage scenarios scripts/check/test.sh scenarios
  stage rules go run ./scripts/simulate -rules -sample 30
  stage library-simulation env HOLDFAST_TEST_SCHEDULES=100 go test -count=1 -timeout 0 -run 'Drops|Leases' ./coordinator/cluster/simulation
  stage library-updates env HOLDFAST_TEST_SCHEDULES=30 go test -count=1 -timeout 0 -run Updates ./coordinator/cluster/simulation
  stage raft-faults env HOLDFAST_TEST_SCHEDULES=200 scripts/check/test.sh raft
  stage fuzz-tests scripts/check/test.sh fuzz # make ci runs only their seeds: the instrumented build alone takes minutes
}

# Six consecutive values of ROTATION cover all pairs of a variant and a memory limit. The lengths of the random
# searches are chosen for a budget of 150 minutes on two cores. Each night has new seeds.
nightly() {
  local variants=(plain certificates pauses) limits=(512 2048) endings=(disaster switch)
  local variant=${variants[ROTATION % 3]} limit=${limits[ROTATION % 2]}
  local ending=${endings[ROTATION % 2]} other_ending=${endings[1 - ROTATION % 2]}

  stage site make docs # make ci does not build it, so its failures are likely and should show early
  stage generated-clients scripts/check/test.sh process -run "$generated_clients"
  stage unit-tests scripts/check/test.sh unit
  stage simulation go run ./scripts/simulate -minutes 4
  in_background nightly_background
  stage "process-$variant" process_variant "$variant"
  stage golden-files go run ./scripts/golden check
  stage chaos chaos -duration 3m
  stage backups chaos -backups 200 -partitions 64 -large 0 -duration 2m
  stage continuous make chaos-backup CONTINUOUS="-gap -network namespaces -duration 2m -endings $ending"
  stage continuous-s3 make chaos-backup S3=1 CONTINUOUS="-encrypted -duration 2m -endings $other_ending"
  stage long-faults chaos -only long -clients 8 -lists 2 -watches 2
  stage upgrade make upgrade UPGRADE=-small
  stage upgrade-faults make upgrade UPGRADE="-small -faults -rounds 2"
  # The library's guide promises a new owner about 4 s after a server's death.
  stage examples go run ./scripts/chaos examples -duration 1m -longest 5s
  stage power-losses make powerloss LOSSES=30
  stage damaged-files make damage TRIALS=50
  await_background

  stage large-pages scripts/check/test.sh pages -short
  # unit-tests has measured the large files. The default timeout fits only the sample of make ci.
  stage race-detector env HOLDFAST_NIGHTLY= scripts/check/test.sh race -timeout 45m
  stage chaos-race full_chaos -duration 3m
  stage chaos-certificates chaos "${race_flags[@]}" -secure -duration 2m
  # Snapshots through modelled links would starve two CPUs.
  stage chaos-rented go run ./scripts/chaos -rented -network none -no-wipes -nodes 4 -keys 200 -large 0 -duration 150s
  stage lua-scripts go test ./dataplane/internal/api/redis/interpreter -timeout 30m -run TestRandomScripts -scripts 200000 -seed "$RANDOM"
  stage "overload-$limit" make overload OVERLOAD="-limits $limit"
  stage everyday make everyday
  stage many-partitions scripts/check/test.sh process -run "$many_partitions"
}

# upgrade_previous upgrades clusters and library servers of the previous release under load, and rolls them back.
upgrade_previous() {
  local old=$work/holdfast-previous server=$work/server-previous release
  release=$(list_releases | tail -1)
  build_release "$release" "$old" &&
    build_release "$release" "$server" ./coordinator/cluster/example/bbolt &&
    make upgrade OLD="$old" UPGRADE="-small -backups 1" &&
    make upgrade OLD="$old" UPGRADE="-small -types" &&
    make chaos-library EXAMPLES="-only bbolt -duration 10s -old '$old' -old-server '$server'"
}

prerelease() {
  stage upgrade-previous upgrade_previous
  # The standard installation uses TLS, but a release's nightly run has only the plain variant.
  stage process-certificates process_variant certificates
  stage many-nodes scripts/check/test.sh process -v -run "$many_nodes"
  stage crowd make crowd
  stage arm64 make arm64-test
  stage installation make install-test
  stage kubernetes make kubernetes-test
  stage redis-suite make redis-suite
  stage redis-clients make compare WHAT=clients
  stage redis-libraries make compare WHAT=libraries
  stage redis-locks make compare WHAT=locks
  stage redis-applications make applications
}

fail() {
  echo "$*" >&2
  exit 2
}

# prepare CHECK installs and builds what all stages of a check rely on.
prepare() {
  # shellcheck disable=SC2086 # the names have no spaces
  validate_stages "$1" ${STAGES:-}
  case $1 in
    ci)
      install_packages
      ;;
    nightly | prerelease)
      [[ "$(id -u)" == 0 ]] || fail "make $1 needs root, for network namespaces and a FUSE file system"
      [[ -n "$(command -v micromamba)" ]] || fail "make $1 needs micromamba, which installs Valkey and other programs from conda-forge"
      export CI=true HOLDFAST_NIGHTLY=1
      install_packages haproxy:haproxy nginx:nginx npm:npm curl:curl
      go clean -testcache # or unchanged packages would pass on the results of an earlier run
      ;;
  esac
  if [[ $1 == prerelease ]]; then
    install_packages mmdebstrap:mmdebstrap rpm:rpm ruby:ruby php:php-cli qemu-system-aarch64:qemu-system-arm cpio:cpio xz:xz-utils \
      tclsh:tcl :php-redis :ruby-redis :ruby-activesupport :ruby-rack-attack :ruby-redis-rack :php-illuminate-cache \
      :php-illuminate-redis :php-symfony-cache :php-symfony-lock :php-symfony-http-foundation :prometheus-redis-exporter
  fi
  GOGC=400 make build
}

cc=$(go env CC)
ROTATION=${ROTATION:-$(($(date +%s) / 86400 % 6))}
unset MAKELEVEL # or every nested make would print its directory

case "${1:-}" in
  test)
    quick
    ;;
  ci | prerelease)
    prepare "$1"
    run_check "$1"
    ;;
  nightly)
    [[ $ROTATION == [0-5] ]] || fail "ROTATION=$ROTATION is invalid; want a number from 0 to 5"
    prepare nightly
    run_check nightly "ROTATION=$ROTATION"
    ;;
  list)
    [[ "${2:-}" =~ ^(ci|nightly|prerelease)$ ]] || fail "usage: $0 list ci|nightly|prerelease"
    list_stages "$2"
    ;;
  rotation)
    echo "$ROTATION"
    ;;
  *)
    fail "usage: $0 test|ci|nightly|prerelease|list CHECK|rotation"
    ;;
esac
