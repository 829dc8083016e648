#!/bin/sh
# Runs one stage of the tests; the programs have to be built.
#
# Usage: scripts/run-tests.sh STAGE PROGRAMS CARGO-OPTION...
#
#   unit         the tests inside libraries and programs
#   integration  the tests in the crates' `tests` folders, which includes all on real processes
#   doc          the examples in rustdoc
#   long         the long form of one random test, for under two minutes; the commit's hash chooses it
#
# PROGRAMS is the folder of the built programs. All stages need the same cargo options, or cargo resolves
# other features and compiles again. With cargo-nextest on the PATH tests of all suites run side by side,
# which takes a third of the time: most of them wait for clusters. Cargo alone does as well.
# Exit codes: 0 all passed, 1 not all, 2 bad usage.
set -u

usage() {
    echo "usage: scripts/run-tests.sh unit|integration|doc|long PROGRAMS CARGO-OPTION..." >&2
    exit 2
}
[ $# -ge 2 ] || usage

cd "$(dirname "$0")/.."
cargo=${CARGO:-cargo}
stage=$1
RAFTKV_TEST_BINARIES=$(cd "$2" && pwd) || exit 1
export RAFTKV_TEST_BINARIES
shift 2

has_nextest() {
    "$cargo" nextest --version >/dev/null 2>&1
}

nextest() { # nextest FILTER CARGO-OPTION...
    "$cargo" nextest run --test-threads $((2 * $(nproc))) -E "$@"
}

long_form() { # long_form CARGO-OPTION...
    commit=$(git rev-parse HEAD 2>/dev/null | cut -c 1-7)
    filter=
    case $((0x${commit:-0} % 4)) in
        0) name=chaos settings='RAFTKV_TEST_CHAOS=80' ;;
        1) name=keyspaces filter=chaos:: settings='RAFTKV_TEST_CHAOS=80' ;;
        2) name=watch filter=chaos:: settings='RAFTKV_TEST_CHAOS=60' ;;
        # A minute is too short to compare latencies.
        *) name=hostile settings='RAFTKV_TEST_HOSTILE_SECONDS=60 RAFTKV_TEST_ANY_LATENCY=1' ;;
    esac
    echo "long form: $name, with $settings"
    # shellcheck disable=SC2086 # The settings are several words.
    env $settings "$cargo" test "$@" --test "$name" -- --nocapture $filter
}

case $stage in
    unit)
        if has_nextest; then
            nextest 'not kind(test)' "$@"
        else
            "$cargo" test "$@" --no-fail-fast --lib --bins
        fi
        ;;
    integration)
        if has_nextest; then
            nextest 'kind(test)' "$@"
        else
            "$cargo" test "$@" --no-fail-fast --test '*'
        fi
        ;;
    doc) "$cargo" test "$@" --no-fail-fast --doc ;;
    long) long_form "$@" ;;
    *) usage ;;
esac || exit 1
