#!/usr/bin/env bash
# Builds the plugin in a project below WORK, unless PROGRAMS has a board.wasm, and prints the module's path.
#
# Usage: build.sh WORK PROGRAMS
set -euo pipefail

module=$2/board.wasm
if [[ ! -f $module ]]; then
    here=$(dirname "$(realpath "$0")")
    mkdir -p "$1/board/src"
    cp "$here/index.ts" "$1/board/src"
    for file in package.json package-lock.json tsconfig.json; do
        sed 's/"name": "seats"/"name": "board"/' "$here/../../../plugins/seats-ts/$file" >"$1/board/$file"
    done
    "$2/raft-kv-plugin" build "$1/board" >&2
    module=$1/board/target/board.wasm
fi
realpath -e "$module"
