#!/usr/bin/env bash
# Wraps rustc for the development build (`make quick`): incremental, barely optimised, with overflow checks.
# Cargo keeps the outputs of each wrapper apart, and shares the dependencies between them.
#
# Usage: scripts/rustc-quick.sh RUSTC ARGUMENT...
set -eu

# Only the crates that work on every entry and row are worth optimising.
case ${CARGO_PKG_NAME:-} in
    raft-lite | raft-kv-engine | raft-kv-sandbox | raft-kv-storage | raft-kv-formats | raft-kv-common) level=1 ;;
    *) level=0 ;;
esac

previous=
for argument; do
    if [[ $previous == --out-dir && $argument == */deps ]]; then
        set -- "$@" -C "opt-level=$level" -C lto=off -C codegen-units=256 -C debuginfo=0 \
            -C debug-assertions=off -C overflow-checks=on -C "incremental=${argument%/deps}/incremental"
    fi
    previous=$argument
done
exec "${0%/*}/rustc.sh" "$@"
