# shellcheck shell=bash
# Functions that find and build earlier releases. Source this file in the repository's root, with set -euo pipefail.

# The golden files say what was released, because a clone may lack tags.
archives=scripts/golden/testdata

# list_releases prints the released versions, oldest first.
list_releases() {
  if compgen -G "$archives/*.zip" >/dev/null; then
    basename -a -s .zip "$archives"/*.zip | sort -V
  fi
}

# release_commit VERSION prints the commit of a release.
release_commit() {
  if ! git log -1 --format=%H --grep="^release: $1\$" -- "$archives/$1.zip" | grep .; then
    echo "v$1 is released, but this branch lacks the commit \"release: $1\": run git fetch --unshallow" >&2
    return 2
  fi
}

# build_release VERSION FILE [PACKAGE] builds the binary of a release, or another of its commands.
build_release() (
  commit=$(release_commit "$1")
  sources=$(mktemp -d)
  trap 'rm -rf "$sources"' EXIT
  git archive "$commit" | tar -x -C "$sources"
  go build -C "$sources" -o holdfast "${3:-./cmd/holdfast}"
  mv "$sources/holdfast" "$2"
)
