#!/usr/bin/env bash
# Copies the libraries of package-lock.json into page/vendor. The copies are committed, so a build needs no npm.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
vendor=$PWD/page/vendor

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp package.json package-lock.json "$work"
cd "$work"
npm ci --ignore-scripts --no-audit --no-fund
cd node_modules

# copy_module SOURCE NAME copies a module without the link to its source map. A browser resolves the name "preact" only
# with an import map, which is an inline script and so forbidden by the page's security policy.
copy_module() {
  sed -e 's|from"preact"|from"./preact.js"|' -e '/^\/\/# sourceMappingURL=/d' "$1" >"$vendor/$2"
}

rm -rf "$vendor"
mkdir "$vendor"
copy_module preact/dist/preact.mjs preact.js
copy_module preact/hooks/dist/hooks.mjs preact-hooks.js
copy_module htm/dist/htm.mjs htm.js
cp uplot/dist/uPlot.iife.min.js uplot/dist/uPlot.min.css "$vendor"

# A release's bill of materials takes the versions from these headings.
for name in preact htm uplot; do
  printf -- '---- npm package %s %s ----\n' "$name" "$(node -p "require('./$name/package.json').version")"
  cat "$name/LICENSE"
  echo
done >"$vendor/LICENSES.txt"
