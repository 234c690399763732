#!/usr/bin/env bash
# Prints the version of the sources, for binaries and packages. It needs no tag, and only one commit of the history.
#
#   v0.7.0                                the commit "release: 0.7.0"
#   v0.7.0+20270102030405.g0123456789ab   a later commit, with its time and hash; .dirty follows if files have changed
#   v0.7.0+devel                          sources without git
#
# dpkg and rpm sort a later commit above its release, and below the next one.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

release=$(<cmd/holdfast/release.txt)
if [[ ! -e .git ]] || ! git rev-parse HEAD &>/dev/null; then
  echo "v$release+devel"
  exit
fi

last_commit() {
  TZ=UTC git log -1 --no-show-signature --date=format-local:%Y%m%d%H%M%S --format="$1"
}

changes=$(git status --porcelain --untracked-files=no)
if [[ -z "$changes" && "$(last_commit %s)" == "release: $release" ]]; then
  echo "v$release"
else
  hash=$(last_commit %H)
  echo "v$release+$(last_commit %cd).g${hash:0:12}${changes:+.dirty}"
fi
