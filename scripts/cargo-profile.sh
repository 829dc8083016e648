#!/bin/sh
# Runs cargo with the build profile `release` or `dist`. RocksDB's C++ is compiled for `release` only: `dist`
# changes nothing that a C++ compiler sees, so it links the same static library.
#
# Usage: scripts/cargo-profile.sh PROFILE COMMAND [ARGUMENT...]
#
#   CARGO, CARGO_FLAGS   as in the Makefile; the flags are for the release build that this script starts itself
#
# Do not export ROCKSDB_LIB_DIR instead: a release build that sees it discards its own RocksDB.
set -eu

case $#:${1:-} in
    0:* | 1:*) usable=false ;;
    *:release | *:dist) usable=true ;;
    *) usable=false ;;
esac
if ! $usable; then
    echo "usage: scripts/cargo-profile.sh PROFILE COMMAND [ARGUMENT...]; the profile is release or dist" >&2
    exit 2
fi
profile=$1 command=$2 cargo=${CARGO:-cargo}
shift 2

if [ "$profile" = dist ] && [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
    # The selection of `make run`, so that the features are the same. Cargo also reports the build scripts that
    # it did not have to run.
    # shellcheck disable=SC2086 # the flags are words
    messages=$(cd "$(dirname "$0")/.." && "$cargo" build --release --workspace --exclude raft-lite-sim \
        --bin raft-kv ${CARGO_FLAGS:-} --message-format json-render-diagnostics)
    ROCKSDB_LIB_DIR=$(printf '%s\n' "$messages" | grep '"reason":"build-script-executed"' |
        sed -n 's/.*"package_id":"[^"]*librocksdb-sys[@ ].*"out_dir":"\([^"]*\)".*/\1/p')
    if [ ! -f "$ROCKSDB_LIB_DIR/librocksdb.a" ]; then
        echo "cargo-profile: the release build has no librocksdb.a in '$ROCKSDB_LIB_DIR'; use PROFILE=release" >&2
        exit 3
    fi
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
fi
exec "$cargo" "$command" --profile "$profile" "$@"
