#!/bin/sh
# Builds the programs of an earlier commit, to be measured beside today's.
#
# Usage: scripts/build-base.sh COMMIT TARGET_DIR
#
# The commit is checked out to TARGET_DIR/base/source, its programs go to TARGET_DIR/base/bin. It is built in a
# copy of the target folder: dependencies with unchanged versions and features are reused, and cargo can not take
# one commit's crates for the other's, as it would in the same folder.
set -eu

cd "$(dirname "$0")/.."
if [ $# -ne 2 ] || ! commit=$(git rev-parse --verify --quiet "$1^{commit}"); then
    echo "usage: scripts/build-base.sh COMMIT TARGET_DIR; '${1:-}' has to be a commit" >&2
    exit 2
fi
# Cargo runs in another folder, so the path has to be absolute.
folder=$(realpath -m -- "$2")
source=$folder/base/source
programs=$folder/base/bin
if [ "$(cat "$programs/COMMIT" 2>/dev/null)" = "$commit" ]; then exit 0; fi

target=$folder/base/target
rm -rf -- "$folder/base"
mkdir -p "$source" "$programs" "$target/release"
for part in .fingerprint build deps; do
    [ ! -d "$folder/release/$part" ] || cp -a --reflink=auto -- "$folder/release/$part" "$target/release/"
done
# Cargo goes by the files' times: they have to be newer than what was built.
git archive "$commit" | tar -x -m -C "$source"
(cd "$source" && "${CARGO:-cargo}" build --release --workspace --exclude raft-lite-sim --locked \
    --bin raft-kv --bin raft-kv-benchmark --target-dir "$target")
cp -- "$target/release/raft-kv" "$target/release/raft-kv-benchmark" "$programs/"
rm -rf -- "$target"
echo "$commit" >"$programs/COMMIT"
