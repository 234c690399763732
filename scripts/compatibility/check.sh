#!/usr/bin/env bash
# Checks the promises of docs/reference/compatibility.md: the lists must describe this build, and whatever it breaks
# must have an upgrade step.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

status=0
go run -C .ci ./goapi .. || status=1
go test -run KeepTheirPromises ./cmd/holdfast || status=1

if [[ "$(git rev-parse --is-shallow-repository 2>/dev/null)" == false ]]; then
  scripts/compatibility/breaks.sh || status=1
else
  echo "the comparison with the latest release (needs a full clone)" | tee -a "${SKIPPED:-/dev/null}"
fi

((status == 0)) || echo 'See "How to change a public interface" in docs/internals/development.md.'
exit $status
