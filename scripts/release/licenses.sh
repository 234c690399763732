#!/usr/bin/env bash
# Prints the licences of everything that the binary contains for GOOS and GOARCH: Go's standard library,
# the modules that are linked, and the vendored files of the console. A module without a licence is an error.
set -euo pipefail
shopt -s nullglob
export LC_ALL=C
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# show TITLE FILE
show() {
  printf '\n======== %s ========\n\n' "$1"
  cat "$2"
}

echo "Holdfast contains the following software. The source code of each Go module is"
echo "available under its name and version, with \"go mod download NAME@VERSION\"."

# Some installations of Go lack its LICENSE. The Go project's modules have the same file.
packages=$(go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}}|{{.Dir}}|{{$.Dir}}{{end}}{{end}}' ./cmd/holdfast)
show "Go's standard library" "$(go list -m -f '{{.Dir}}' golang.org/x/sys)/LICENSE"

# A package may have a licence of its own, in its directory or in one above.
while IFS='|' read -r module top dir; do
  found=
  while [[ $dir == "$top"* ]]; do
    for file in "$dir"/{LICEN[CS]E,UNLICENSE,COPYING,NOTICE}*; do
      echo "$module${file#"$top"}|$file"
      found=1
    done
    dir=${dir%/*}
  done
  [[ -n $found ]] || { echo "$module has no file with a licence" >&2 && exit 1; }
done <<<"$packages" | sort -u | while IFS='|' read -r title file; do
  show "$title" "$file"
done

show "The console's libraries" coordinator/ops/console/page/vendor/LICENSES.txt
