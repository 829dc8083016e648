#!/usr/bin/env bash
# Packs the SDK, the client and the crates below it with `cargo package`, which builds each from its archive.
#
# Usage: scripts/check-packages.sh
#
# The archives go to packages/package/ in cargo's target directory. Other crates are compiled once, unoptimised.
# Exit codes: 0 all crates build, others failed.
set -euo pipefail
cd "$(dirname "$0")/.."

crates=(raft-kv-sdk-macros raft-kv-sdk raft-kv-formats raft-kv-pacing raft-kv-proto raft-kv-text raft-kv-tls raft-kv-client)
target=$(realpath -m -- "${CARGO_TARGET_DIR:-target}")/packages

# The archives depend on each other through a temporary registry, whose name has no host before the hyphen.
# Cargo takes a registry's versions for immutable, and would reuse the sources and builds of an earlier run.
for crate in "${crates[@]}"; do
    rm -rf -- "${CARGO_HOME:-$HOME/.cargo}"/registry/src/-*/"$crate"-[0-9]* "$target/debug/build/$crate"
done

CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 "${CARGO:-cargo}" package --locked --allow-dirty --no-metadata \
    --target-dir "$target" "${crates[@]/#/--package=}"
