#!/usr/bin/env bash
# Makes a release: checks the commit, writes the golden files, dates the changelog, commits, tags, and builds bin/dist.
# It pushes and publishes nothing. docs/internals/releases.md has the steps around it.
#
#   scripts/release/release.sh VERSION
#
# The checks take hours, so each result is recorded in bin/release-VERSION.txt at once, and a later run continues from
# there. A result counts until the product changes. UNAFFECTED="kubernetes installation" keeps the results of those
# stages of make prerelease after a fix that does not concern them. make nightly has no such exception.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
source scripts/release/releases.sh

resume="Commit the fix, and run make release again."

# The files that users receive or that decide what they receive, as pathspecs. The Dockerfile names the version of Go.
product=(cmd coordinator dataplane partition transport go.mod go.sum Dockerfile scripts/deploy scripts/release/dist scripts/release/{licenses,version}.sh
  ':!*.md' ':!*_test.go' ':!*.test.[jt]s' ':!*/bench.js' ':!*/python/tests' ':!*/benchmark.py')

uncommitted() {
  git status --porcelain --untracked-files=all
}

fail() {
  echo "make release: $*" >&2
  exit 2
}

version=${1:-}
version=${version#v}
unset MAKEFLAGS VERSION STAGES # other targets take the version from version.sh, and no stage may be left out
last=$(list_releases | tail -1)

[[ $version =~ ^(0|[1-9][0-9]*)(\.(0|[1-9][0-9]*)){2}$ ]] || fail "want a version such as VERSION=0.5.0"
[[ -z "$(git tag --list "v$version")" ]] || fail "the tag v$version exists"
[[ "$(printf '%s\n' "$last" "$version" | sort -V | tail -1)" != "$last" ]] || fail "v$last is released: want a higher version"
[[ -z "$last" ]] || release_commit "$last" >/dev/null
[[ -z "$(uncommitted)" ]] || fail "there are changes that are not committed"
awk '/^## /{ inside = $2 == "[Unreleased]" } inside && /^- /{ found = 1 } END { exit !found }' CHANGELOG.md ||
  fail "CHANGELOG.md lists nothing under [Unreleased]"
go_version=$(go env GOVERSION)
grep -qxF "FROM golang:${go_version#go} AS build" Dockerfile ||
  fail "this is $go_version, but the Dockerfile names another Go: change the Dockerfile, or set GOTOOLCHAIN"
prerelease_stages=$(scripts/check/check.sh list prerelease)
for stage in ${UNAFFECTED:-}; do
  grep -qxF -- "$stage" <<<"$prerelease_stages" || fail "UNAFFECTED names \"$stage\"; want some of: ${prerelease_stages//$'\n'/ }"
done

work=$(mktemp -d)
golden=$archives/$version.zip
trap 'rm -rf "$work" "$golden"' EXIT
head=$(git rev-parse --short=12 HEAD)

# A line of this file is a stage that has passed: its check, its name, the commit, and its seconds.
progress=bin/release-$version.txt
mkdir -p bin
touch "$progress"

# passed_on CHECK [STAGE] prints the commit on which a stage, or a check as a whole, has passed.
passed_on() {
  awk -v prefix="$1 ${2:+$2 }" 'index($0, prefix) == 1 { print $3; exit }' "$progress"
}

# has_same_product COMMIT reports whether only tests, tools and documents have changed since a commit.
has_same_product() {
  [[ -n "$1" ]] && git diff --quiet "$1" HEAD -- "${product[@]}"
}

# record CHECK [STAGE] replaces the lines of a stage, or of a whole check, with the results of the latest run.
record() {
  if [[ -n "$(uncommitted)" || "$(git rev-parse --short=12 HEAD)" != "$head" ]]; then
    fail "files have changed during the checks"
  fi
  {
    awk -v prefix="$1 ${2:+$2 }" 'index($0, prefix) != 1' "$progress"
    awk -v check="$1" -v commit="$head" '{ print check, $1, commit, $2 "s" }' "bin/logs/$1/results"
  } >"$progress.new"
  mv "$progress.new" "$progress"
}

make vulncheck # the database changes daily, so no earlier result counts

# These stages come first, because any fix that they cause would require another nightly run.
failed=
for stage in $prerelease_stages; do
  commit=$(passed_on prerelease "$stage")
  if has_same_product "$commit" || [[ -n "$commit" && " ${UNAFFECTED:-} " == *" $stage "* ]]; then
    echo "$stage has passed on $commit"
  elif STAGES=$stage scripts/check/check.sh prerelease; then
    record prerelease "$stage"
  else
    failed+=" $stage"
  fi
done
[[ -z "$failed" ]] || fail "these stages failed:$failed. Their logs are in bin/logs/prerelease. $resume"

commit=$(passed_on nightly)
if has_same_product "$commit"; then
  echo "make nightly has passed on $commit"
else
  # The first rotation includes all slow process tests, and the tighter memory limit. The stage process-certificates
  # of make prerelease has run the process tests with TLS.
  ROTATION=0 scripts/check/check.sh nightly || fail "make nightly failed, and must pass in one piece. $resume"
  record nightly
fi

make build
go run ./scripts/golden write "$version"
[[ "$(uncommitted)" == "?? $golden" ]] || fail "files have changed during the checks"
trap 'rm -rf "$work"' EXIT
awk -v heading="## [$version] - $(date -u +%F)" '{ print } $0 == "## [Unreleased]" { print ""; print heading }' CHANGELOG.md >"$work/changelog"
cp "$work/changelog" CHANGELOG.md
echo "$version" >cmd/holdfast/release.txt
git add CHANGELOG.md cmd/holdfast/release.txt "$golden"
git commit --quiet -m "release: $version" -m "These stages have passed, each on the commit beside it:" -m "$(<"$progress")"
git tag -a "v$version" -m "Holdfast $version"
make dist || fail "v$version is tagged, but not built: rerun make dist"
echo "Holdfast $version is in bin/dist. To publish it: git push --follow-tags, and upload these files."
