#!/bin/sh
# Builds the programs of an earlier commit, to be measured beside today's or upgraded from.
#
# Usage: scripts/build-base.sh COMMIT TARGET_DIR [PROFILE]
#
# PROFILE is release (the default) or dist. The commit gets today's definition of dist, also if it has none.
# With dev, its node and client are built with today's profile dev, which spares the dependencies.
#
# The commit is checked out to TARGET_DIR/base/source, its programs go to TARGET_DIR/base/bin. It is built in a
# copy of the target folder: dependencies with unchanged versions and features are reused, and cargo can not take
# one commit's crates for the other's, as it would in the same folder.
set -eu

cd "$(dirname "$0")/.."
if [ $# -lt 2 ] || [ $# -gt 3 ] || ! commit=$(git rev-parse --verify --quiet "$1^{commit}"); then
    echo "usage: scripts/build-base.sh COMMIT TARGET_DIR [PROFILE]; '${1:-}' has to be a commit" >&2
    exit 2
fi
# Cargo runs in another folder, so the path has to be absolute.
folder=$(realpath -m -- "$2")
source=$folder/base/source
programs=$folder/base/bin
profile=${3:-release}
dist=$(sed -n '/^\[profile\.dist\]$/,/^$/p' Cargo.toml)
names='raft-kv raft-kv-benchmark raft-kv-plugin'
output=$profile
if [ "$profile" = dev ]; then
    output=debug names='raft-kv raft-kv-client'
    export CARGO_INCREMENTAL=0
fi
stamp="$commit $profile $names"
[ "$profile" != dist ] || stamp="$stamp $dist"
if [ "$(cat "$programs/COMMIT" 2>/dev/null)" = "$stamp" ]; then exit 0; fi

target=$folder/base/target
rm -rf -- "$folder/base"
mkdir -p "$source" "$programs" "$target/$output"
# Cargo's lock keeps another build from changing the files meanwhile.
[ ! -d "$folder/$output/build" ] ||
    flock "$folder/$output/.cargo-lock" cp -a --reflink=auto -- "$folder/$output/build" "$target/$output/"
# Cargo goes by the files' times: they have to be newer than what was built.
git archive "$commit" | tar -x -m -C "$source"
echo "$dist" >"$folder/base/dist.toml"
if [ "$profile" = dev ]; then
    sed -i '/^\[profile\./,$d' "$source/Cargo.toml"
    # Optimising the commit's own crates would take longer than its tests.
    sed -n '/^\[profile\./,$p' Cargo.toml | grep -Ev '^raft-(kv|lite).* = \{ opt-level' >>"$source/Cargo.toml"
fi

# Today's library fits only the same version of RocksDB with the same features.
rocksdb_of() { grep -A 1 '^name = "librocksdb-sys"$' "$1/Cargo.lock"; grep '^rocksdb = ' "$1/Cargo.toml"; }
if [ "$(rocksdb_of .)" != "$(rocksdb_of "$source")" ]; then
    set -- env ROCKSDB_COMPILE=1 "${CARGO:-cargo}" build --profile "$profile"
elif [ "$profile" = dev ]; then
    set -- "${CARGO:-cargo}" build --config "$PWD/.cargo/config.toml"
else
    set -- "$PWD/scripts/cargo-profile.sh" "$profile" build --config "$PWD/.cargo/config.toml"
fi
for name in $names; do set -- "$@" --bin "$name"; done
(cd "$source" && CARGO_TARGET_DIR=$folder "$@" --config "$folder/base/dist.toml" --workspace --exclude raft-lite-sim \
    --locked --target-dir "$target")
for name in $names; do cp -- "$target/$output/$name" "$programs/"; done
rm -rf -- "$target"
echo "$stamp" >"$programs/COMMIT"
