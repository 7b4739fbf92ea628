#!/usr/bin/env bash
# Lint the JavaScript files that biome.json includes, and check their format.
#   bash scripts/javascript.sh            check
#   bash scripts/javascript.sh --write    format them, and apply the safe fixes
# It installs Biome into node_modules, and needs the Node.js that package.json names.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

required=$(sed -nE 's/.*"node": ">=([0-9]+)".*/\1/p' package.json)
if [[ ! "$(node --version 2>/dev/null)" =~ ^v([0-9]+) ]] || ((BASH_REMATCH[1] < required)); then
    echo "The JavaScript linter needs Node.js $required or newer: install it from nodejs.org, and run this again." >&2
    exit 2
fi
if [[ ! node_modules/.package-lock.json -nt package-lock.json ]]; then
    npm ci --loglevel error --ignore-scripts --no-audit --no-fund --no-update-notifier >&2
fi
exec node_modules/.bin/biome check --error-on-warnings "$@"
