#!/usr/bin/env bash
# Wraps rustc for the workspace's own crates (.cargo/config.toml). RUSTFLAGS or a second profile could add
# the same flags, but would compile every dependency again. Cargo does not rebuild after an edit of this file.
#
# It needs bash: dash drops variables with a hyphen in their names, such as CARGO_BIN_EXE_raft-kv.
#
# Usage: scripts/rustc.sh RUSTC ARGUMENT...
set -eu

for argument; do
    case $argument in
        --test)
            set -- "$@" -C overflow-checks=on -C debug-assertions=on
            # Optimising a test executable takes longer than it saves, except for those that simulate or measure.
            # The libraries that it links and the programs that it starts are optimised.
            case ${CARGO_PKG_NAME:-}/${CARGO_CRATE_NAME:-} in
                raft-lite-sim/* | raft-kv-controller/* | */hostile) ;;
                *) set -- "$@" -C opt-level=0 -C debuginfo=0 ;;
            esac
            ;;
        'feature="simulation"' | raft_lite_sim) set -- "$@" -C overflow-checks=on -C debug-assertions=on ;;
        # The command lines mostly wait for the cluster or call optimised libraries, and optimising them takes
        # ten times as long as compiling them. The profile dist does optimise them.
        /*/release/build/*/out)
            case ${CARGO_BIN_NAME:-} in
                raft-kv-client | raft-kv-plugin) set -- "$1" -C debug-assertions=off "${@:2}" -C opt-level=0 ;;
            esac
            [[ ! " $* " =~ \ [^/\ ]+/examples/[^/\ ]+\.rs\  ]] || set -- "$@" -C opt-level=0
            ;;
        # Cargo passes this search path only to the crates that depend on RocksDB.
        "native=${ROCKSDB_LIB_DIR:-}")
            [ -n "${ROCKSDB_STATIC+set}" ] || set -- "$@" -C "link-arg=-Wl,-rpath,$ROCKSDB_LIB_DIR"
            ;;
    esac
done
exec "$@"
