#!/usr/bin/env bash
# Checks the promises of docs/reference/compatibility.md, and that the lists of promises only grow.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

here=scripts/compatibility
document=coordinator/ops/openapi/openapi.yaml
status=0

go run -C .ci ./goapi .. || status=1
go test -run KeepTheirPromises ./cmd/holdfast || status=1

# The baseline is the latest release, or before 0.7.0 the commit that began the promise.
if [[ "$(git rev-parse --is-shallow-repository 2>/dev/null)" != false ]]; then
  echo "the comparison with the latest release (needs a full clone)" | tee -a "${SKIPPED:-/dev/null}"
  exit $status
fi
baseline=$(git log -1 --format=%h --diff-filter=A -- 'scripts/golden/testdata/[0-9]*.zip' $here/check.sh)

for list in $here/{go,commands,metrics}.txt; do
  promised=$(git show "$baseline:$list")
  if missing=$(grep -vxF -f "$list" -f $here/exceptions.txt <<<"$promised"); then
    printf '%s may only grow. Restore these lines, and what they promise:\n\n%s\n\n' "$list" "$missing"
    status=1
  fi
done

if ! go tool -C .ci/oasdiff oasdiff breaking "$baseline:$document" "$PWD/$document" --format singleline --fail-on WARN \
  --filter-extension x-internal --flatten-params --flatten-allof --severity-levels "$PWD/$here/oasdiff-levels.txt" \
  --err-ignore "$PWD/$here/exceptions.txt" --warn-ignore "$PWD/$here/exceptions.txt"; then
  echo "The HTTP API must stay compatible with that of $baseline. Undo these changes, and add optional fields or new operations instead."
  status=1
fi

((status == 0)) || echo 'See "How to change a public interface" in docs/internals/development.md.'
exit $status
