#!/bin/sh
# Builds the modules for scripts/record-data-folder.sh, with a release's own SDKs.
#
# Usage: scripts/record-modules.sh COMMIT PROGRAMS
#
# PROGRAMS is the folder with that release's raft-kv-plugin. It gets example.wasm, which is the release's
# plugins/seats, and seats.wasm and seats-ts.wasm, which also have the type of tests/fixtures/orders.*.
set -eu

if [ $# != 2 ] || [ ! -x "$2/raft-kv-plugin" ]; then
    echo "usage: scripts/record-modules.sh COMMIT PROGRAMS; PROGRAMS has to hold raft-kv-plugin" >&2
    exit 2
fi
programs=$(realpath -- "$2")
cd "$(dirname "$0")/.."
fixtures=$PWD/tests/fixtures
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
git archive "$1" | tar -x -m -C "$work"

build() { # build NAME
    "$programs/raft-kv-plugin" build .
    cp target/*.wasm "$programs/$1.wasm"
}

cd "$work/plugins/seats-ts"
npm pkg set name=seats-ts
cp "$fixtures/orders.ts" src
printf '%s\n' 'import { Order } from "./orders.js";' 'export const types = { Order };' >>src/index.ts
build seats-ts

cd ../seats
build example
sed -i 's/^#\[object(/&with(Order), /' src/lib.rs
cat "$fixtures/orders.rs" >>src/lib.rs
build seats
