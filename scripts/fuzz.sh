#!/usr/bin/env bash
# Runs fuzz targets under libFuzzer.
#
# Usage: scripts/fuzz.sh BUILD-FOLDER TARGET|all SECONDS [FEATURES]
#
# BUILD-FOLDER is an absolute path. It also keeps the corpus between runs. A failing input is
# minimised into tests/fuzz/regressions. Exit codes: 0 no target failed, 1 one did, others: it could not run.
set -euo pipefail
shopt -s nullglob
cd "$(dirname "$0")/../tests/fuzz"

build=$1 chosen=$2 seconds=$3 features=${4:-}
limits=(-max_len=4096 -timeout=10 -malloc_limit_mb=256)
machine=$(rustc -vV | sed -n 's/^host: //p')
driver=$build/$machine/release/raft-kv-fuzz-driver

build_driver() {
    local flags=-Cpasses=sancov-module option
    for option in level=4 inline-8bit-counters pc-table trace-compares; do
        flags+=" -Cllvm-args=-sanitizer-coverage-$option"
    done
    # The same versions as the node has. With --target, build scripts are not instrumented.
    cp ../../Cargo.lock driver/Cargo.lock
    RUSTFLAGS=$flags "${CARGO:-cargo}" build --release --manifest-path driver/Cargo.toml \
        --target "$machine" --target-dir "$build" --features "$features"
}

keep_failures() { # keep_failures TARGET FOLDER
    local input kept
    for input in "$2"/failed/*; do
        kept=regressions/$1/$(basename "$input")
        mkdir -p "regressions/$1"
        cp "$input" "$kept"
        # It overwrites the copy with each smaller input that fails too.
        "$driver" -timeout=10 -malloc_limit_mb=256 -minimize_crash=1 -max_total_time=20 \
            -exact_artifact_path="$kept" "$input" >/dev/null 2>&1 || true
        echo "fuzz: $1 fails on tests/fuzz/$kept" >&2
    done
}

build_driver
unset RAFTKV_FUZZ_TARGET
[[ $chosen != all ]] || chosen=$("$driver")
result=0
for target in $chosen; do
    export RAFTKV_FUZZ_TARGET=$target
    work=$build/work/$target
    rm -rf "$work"/{seeds,failed}
    mkdir -p "$work"/{seeds,found,failed}
    RAFTKV_FUZZ_SEEDS=$work/seeds "$driver"
    for input in "regressions/$target"/*; do cp "$input" "$work/seeds/seed-$(basename "$input")"; done
    echo "== $target"
    if ! "$driver" "${limits[@]}" -artifact_prefix="$work/failed/" -max_total_time="$seconds" \
        -verbosity=0 -print_funcs=0 -print_final_stats=1 "$work/found" "$work/seeds"; then
        keep_failures "$target" "$work"
        result=1
    fi
done
exit $result
