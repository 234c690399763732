#!/usr/bin/env bash
# Compares the repository in the current directory with its latest release, and fails on each break that has no upgrade
# step in the changelog. A break is a line that has left one of the lists, or a message of oasdiff. Its step is an item
# under "### Upgrading" that is newer than that release, and ends with a comment for each break that it covers:
#
#   - **`--old` is now `--new`.** Rename the flag in your scripts.
#     <!-- breaks: holdfast node --old takes bool -->
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
document=coordinator/ops/openapi/openapi.yaml
status=0

# A release is the commit that adds its golden files.
baseline=$(git log -1 --format=%h --diff-filter=A -- 'scripts/golden/testdata/[0-9]*.zip')
released=$(git show "$baseline:CHANGELOG.md" | awk '/^## \[[0-9]/ && !count++ { print $2 }')

covered=$(mktemp)
trap 'rm -f "$covered"' EXIT
awk -v released="$released" '
  $1 == "##" && $2 == released { exit }
  /^#/ { isUpgrading = $0 == "### Upgrading" }
  /^[^ ]/ { isStep = isUpgrading && /^- [^<]/ }
  isStep && sub(/^ +<!-- breaks: /, "") && sub(/ -->$/, "")
' CHANGELOG.md >"$covered"

for list in scripts/compatibility/{go,commands,metrics}.txt; do
  promised=$(git show "$baseline:$list")
  if missing=$(grep -vxF -f "$list" -f "$covered" <<<"$promised"); then
    printf 'These lines have left %s:\n\n%s\n\n' "$list" "$missing"
    status=1
  fi
done

if ! git diff --quiet "$baseline" -- $document; then
  oasdiff=$(go tool -C "$here/../../.ci/oasdiff" -n oasdiff)
  "$oasdiff" breaking "$baseline:$document" $document --format singleline --fail-on WARN \
    --filter-extension x-internal --flatten-params --flatten-allof --severity-levels "$here/oasdiff-levels.txt" \
    --err-ignore "$covered" --warn-ignore "$covered" || status=1
fi

if ((status != 0)); then
  echo 'These changes break programs that work with the latest release. Undo them, unless users gain from them.'
  echo 'In that case, add the step that users must take under "### Upgrading" in CHANGELOG.md, and below the step'
  echo 'a comment <!-- breaks: LINE --> for each line.'
fi
exit $status
