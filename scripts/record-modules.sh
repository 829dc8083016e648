#!/bin/sh
# Builds the modules for the other scripts/record-*.sh, with a release's own SDKs.
#
# Usage: scripts/record-modules.sh COMMIT PROGRAMS
#
# PROGRAMS is the folder with that release's raft-kv-plugin. It gets these modules:
#   example.wasm                   the release's plugins/seats
#   seats.wasm, seats-ts.wasm      with the type of tests/fixtures/orders.*, under the first rules of workflows
#   seats-2.wasm, seats-ts-2.wasm  the same with `workflows = 2`
#   prices-1.wasm, prices-2.wasm   two layouts of tests/fixtures/prices.rs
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
    mv target/*.wasm "$programs/$1.wasm"
}

cd "$work/plugins/seats-ts"
npm pkg set name=seats-ts
cp "$fixtures/orders.ts" src
printf '%s\n' 'import { Order } from "./orders.js";' 'export const types = { Order };' >>src/index.ts
npm pkg set --json raftkv.workflows=1
build seats-ts
npm pkg set name=seats-ts-2
npm pkg set --json raftkv.workflows=2
build seats-ts-2

cd ../seats
build example
sed -i 's/^#\[object(/&with(Order), /' src/lib.rs
cat "$fixtures/orders.rs" >>src/lib.rs
build seats
sed -i 's/name = "seats"/name = "seats-2", workflows = 2/' src/lib.rs
build seats-2

sed -i 's/^name = .*/name = "prices"/' Cargo.toml
for layout in 1 2; do
    sed -i "s/^version = .*/version = \"$layout.0.0\"/" Cargo.toml
    # The way back takes so much fuel that a few thousand rows need a retreat.
    slow='{ (0..100_000).for_each(|n| _ = std::hint::black_box(n)); Ok(cents / 100) }'
    sed "s#Ok(cents / 100)#$slow#" "$fixtures/prices.rs" >src/lib.rs
    echo "raft_kv_sdk::plugin!(Shop, wake, layout: LAYOUT_$layout);" >>src/lib.rs
    build prices-$layout
done
