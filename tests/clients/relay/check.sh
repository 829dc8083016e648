#!/usr/bin/env bash
# Prepares the Python and TypeScript clients, and runs the table on them and on the Rust client.
#
# Usage: check.sh PROGRAMS RUST_DRIVER [FILTER]
set -euo pipefail

here=$(dirname "$(realpath "$0")")
clients=$here/../../../client
work=${CARGO_TARGET_DIR:-$here/../../../target}/tools/relay
export PYTHONDONTWRITEBYTECODE=1 PIP_DISABLE_PIP_VERSION_CHECK=1

mkdir -p "$work"
cd "$work"
pins=("$clients/python/constraints.txt" "$clients"/typescript/package{,-lock}.json)
if ! cat "${pins[@]}" | cmp --silent - installed; then
    rm -rf python
    cp "${pins[@]}" .
    python3 -m pip install --quiet --target python --constraint constraints.txt httptools
    npm ci --ignore-scripts --no-audit --no-fund --prefer-offline --silent
    cat "${pins[@]}" >installed
fi
rm -rf src dist
cp -R "$clients"/typescript/{src,tsconfig.json} "$clients/typescript/test/driver.js" .
node_modules/.bin/tsc --noCheck
cp "$clients/python/tests/driver.py" .
PYTHONPATH=$clients/python/src:$PWD/python exec python3 "$here/run.py" "$@"
