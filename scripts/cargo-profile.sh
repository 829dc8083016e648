#!/bin/sh
# Runs cargo with the build profile `release` or `dist`. `dist` links RocksDB statically and compiled from source,
# unless ROCKSDB_LIB_DIR is set. With ROCKSDB_FROM_SOURCE=yes both profiles always do.
#
# Usage: scripts/cargo-profile.sh PROFILE COMMAND [ARGUMENT...]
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

if [ "$profile:${ROCKSDB_LIB_DIR:-}" = dist: ] || [ "${ROCKSDB_FROM_SOURCE:-}" = yes ]; then
    ROCKSDB_LIB_DIR=$("$(dirname "$0")/rocksdb.sh" archive)
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
fi
exec "$cargo" "$command" --profile "$profile" "$@"
