#!/bin/sh
# Checks with cargo-semver-checks that code written against a release's client, backup library or SDK
# still compiles.
#
# Usage: scripts/check-api.sh COMMIT
#
# Both sides are documented here, with their own Cargo.lock and in one target folder: the tool would resolve
# and compile the dependencies anew for each. Exit codes: 0 compatible, 1 not, 2 bad usage or no such commit.
set -eu
cd "$(dirname "$0")/.."

if [ $# -ne 1 ]; then
    echo "usage: scripts/check-api.sh COMMIT" >&2
    exit 2
fi
if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
    echo "check-api: this clone lacks the release $1, so nothing was checked: run git fetch --unshallow" >&2
    exit 2
fi
scripts/install-deps.sh api
target=$(realpath -m -- "${CARGO_TARGET_DIR:-target}")
work=$target/api
mkdir -p "$work"

# Writes rustdoc's JSON for the sources in an archive. They get new times, so that cargo reads them again.
document() { # document SIDE
    rm -rf -- "$work/source" "$work/target/doc" "${work:?}/$1"
    mkdir "$work/source"
    tar -x -m -f "$work/source.tar" -C "$work/source"
    RUSTC_BOOTSTRAP=1 CARGO_PROFILE_DEV_DEBUG=0 \
        RUSTDOCFLAGS='-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow' \
        "${CARGO:-cargo}" doc --quiet --locked --lib --no-deps --all-features \
        --manifest-path "$work/source/Cargo.toml" --target-dir "$work/target" \
        -p raft-kv-client -p raft-kv-backup -p raft-kv-sdk
    mv -- "$work/target/doc" "$work/$1"
}

git archive -o "$work/source.tar" "$1"
document released
git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - -f "$work/source.tar"
document current

code=0
for crate in raft_kv_client raft_kv_backup raft_kv_sdk; do
    echo "check-api: $crate against $1" >&2
    # Version numbers excuse nothing: every release has to pass as a minor one.
    "$target/tools/bin/cargo-semver-checks" semver-checks --release-type minor \
        --baseline-rustdoc "$work/released/$crate.json" --current-rustdoc "$work/current/$crate.json" || code=1
done
exit "$code"
